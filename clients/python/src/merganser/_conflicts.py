"""The conflicts of one keyspace. The results are the messages of `conflicts.proto`."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator

from google.protobuf.message import Message

from merganser import errors
from merganser._admin import TIMEOUT_MIN, module_bytes
from merganser._data import Data, Key, key_parts, opaque_bytes, to_bytes, value_bytes
from merganser._decode import invalid, protocol_error
from merganser._modes import Asyncio, Blocking, Handle, Mode, finish, operation
from merganser._scope import Scope
from merganser._settings import Duration, FilePath, milliseconds
from merganser._transport import Method
from merganser.v1 import conflicts_pb2 as pb
from merganser.v1.kv_pb2 import Dot, WriteReply

_LIST = Method("Conflicts/List", pb.ListConflictsRequest, pb.ListConflictsReply)
_EXPLAIN = Method("Conflicts/Explain", pb.ExplainRequest, pb.ExplainReply)
_LOG = Method("Conflicts/Log", pb.ConflictLogRequest, pb.ConflictLogReply)
_GET_ENTRY = Method("Conflicts/GetEntry", pb.GetConflictEntryRequest, pb.ConflictEntry)
_UNDO = Method("Conflicts/Undo", pb.UndoRequest, WriteReply)
_RESOLVE = Method("Conflicts/Resolve", pb.ResolveRequest, WriteReply)
_DRY_RUN = Method("Conflicts/DryRun", pb.DryRunRequest, pb.DryRunReply)

# The node may have to compile the candidate.
_DRY_RUN_TIMEOUT_MIN = 120


class Listing[T, Mode = Blocking](Handle[Mode]):
    """Items to iterate over, with `for` or `async for`. Pages are fetched as needed."""

    def __init__(self, scope: Scope, fetch: Callable[[bytes], Awaitable[tuple[Iterable[T], bytes]]]) -> None:
        self._blocking = scope.cluster.blocking
        self._fetch = fetch

    def __iter__(self: Listing[T, Blocking]) -> Iterator[T]:
        if not self._blocking:
            raise TypeError("iterate over a listing of the asyncio client with `async for`")
        token: bytes | None = b""
        while token is not None:
            items, token = finish(self._page(token))
            yield from items

    async def __aiter__(self: Listing[T, Asyncio]) -> AsyncIterator[T]:
        token: bytes | None = b""
        while token is not None:
            items, token = await self._page(token)
            for item in items:
                yield item

    async def _page(self, token: bytes) -> tuple[Iterable[T], bytes | None]:
        items, following = await self._fetch(token)
        if token and following == token:
            raise protocol_error("the listing made no progress: the next page token equals the current one")
        return items, following or None


class Conflicts(Handle[Mode]):
    """Inspects and settles conflicts, outside any session. A version is named by any of its `dots`.

    If `undo` or `resolve` raises `UncertainChange`, `explain` shows whether it took effect.
    """

    def __init__(self, scope: Scope) -> None:
        self._blocking = scope.cluster.blocking
        self._scope = scope

    def list(self) -> Listing[pb.OpenConflict, Mode]:
        """Lists the keys that have concurrent versions, without reading their values."""

        async def fetch(page: bytes) -> tuple[Iterable[pb.OpenConflict], bytes]:
            request = pb.ListConflictsRequest(
                keyspace=self._scope.name, page=page, read=self._scope.read_quorum
            )
            reply = await self._read(_LIST, request)
            return reply.conflicts, reply.next

        return Listing(self._scope, fetch)

    @operation
    async def explain(self, key: Key, *, whole: Dot | None = None) -> pb.ExplainReply:
        """Returns a key's versions, what each replica holds, and what the policy answers.

        If the values exceed 4 MiB together, they are truncated, except that of the version `whole`.
        """
        partition, sort = key_parts(key)
        request = _build(
            pb.ExplainRequest, keyspace=self._scope.name, key=partition, sort_key=sort, whole=whole
        )
        return await self._read(_EXPLAIN, request)

    def log(self, key: Key | None = None) -> Listing[pb.ConflictEntry, Mode]:
        """Lists the logged resolutions of one key or of all, newest first, with 128 bytes of each value."""
        partition, sort = (b"", b"") if key is None else key_parts(key)

        async def fetch(page: bytes) -> tuple[Iterable[pb.ConflictEntry], bytes]:
            request = pb.ConflictLogRequest(
                keyspace=self._scope.name, key=partition, sort_key=sort, page=page
            )
            reply = await self._read(_LOG, request)
            return reply.entries, reply.next

        return Listing(self._scope, fetch)

    @operation
    async def entry(self, entry_id: str, *, whole: Dot | None = None) -> pb.ConflictEntry:
        """Returns an entry of the log with its values. See `explain` for `whole`."""
        request = _build(pb.GetConflictEntryRequest, keyspace=self._scope.name, id=entry_id, whole=whole)
        return await self._read(_GET_ENTRY, request)

    @operation
    async def undo(
        self,
        entry_id: str,
        *,
        pick: Dot | None = None,
        force: bool = False,
        ttl: Duration | None = None,
        keep_later: bool = False,
    ) -> WriteReply:
        """Replaces a logged resolution with its input `pick`, or with the only input that it dropped.

        Raises `Changed` if the key was written since, unless `force` is set, or `keep_later`, which merges
        the input with the later edits. `ttl` sets a new expiry.
        """
        request = _build(pb.UndoRequest, id=entry_id, input=pick, force=force, keep_later=keep_later)
        return await self._write(_UNDO, request, ttl)

    @operation
    async def resolve(
        self,
        key: Key,
        context: bytes,
        *,
        pick: Dot | None = None,
        value: Data | None = None,
        delete: bool = False,
        content_type: str = "",
        ttl: Duration | None = None,
    ) -> WriteReply:
        """Replaces the versions that `context` covers with one of them, with a value or with a delete.

        The context comes from `explain` or a get. Raises `Changed` if the key has other versions.
        """
        if (pick is not None) + (value is not None) + delete != 1:
            raise invalid("pick", "give exactly one of `pick`, `value` and `delete`")
        request = _build(
            pb.ResolveRequest, context=opaque_bytes("context", context), pick=pick, content_type=content_type
        )
        request.key, request.sort_key = key_parts(key)
        if value is not None:
            request.value = value_bytes("value", value)
        if delete:
            request.delete = True
        return await self._write(_RESOLVE, request, ttl)

    def dry_run(
        self,
        plugin: str | None = None,
        *,
        module: bytes | FilePath | None = None,
        plugin_config: Data | None = None,
        plugin_budget: int = 0,
    ) -> Listing[pb.DryRunReply, Mode]:
        """Runs a known `plugin` or a Wasm `module` on the open and logged conflicts, and changes nothing.

        It yields a report for each page of conflicts. The other arguments default to the keyspace's settings.
        """
        if (plugin is None) == (module is None):
            raise invalid("plugin", "give exactly one of `plugin` and `module`")
        candidate = _build(
            pb.DryRunRequest,
            plugin=plugin,
            module=None if module is None else module_bytes(module),
            plugin_config=None if plugin_config is None else to_bytes("plugin_config", plugin_config),
            plugin_budget=plugin_budget,
        )

        async def fetch(page: bytes) -> tuple[Iterable[pb.DryRunReply], bytes]:
            request = pb.DryRunRequest(keyspace=self._scope.name, page=page)
            request.MergeFrom(candidate)
            try:
                # Like an upload, a module that may have crashed one node is not sent to the next.
                reply = await self._change(_DRY_RUN, request, _DRY_RUN_TIMEOUT_MIN)
            except errors.UncertainChange as error:
                raise error.__cause__ or error from None
            return [reply], reply.next

        return Listing(self._scope, fetch)

    async def _read[Reply: Message](self, method: Method[Reply], request: Message) -> Reply:
        return await self._scope.cluster.read(
            lambda node, limit: node.transport.call(method, request, limit), self._scope.timeout
        )

    async def _write(
        self, method: Method[WriteReply], request: pb.UndoRequest | pb.ResolveRequest, ttl: Duration | None
    ) -> WriteReply:
        scope = self._scope
        request.keyspace, request.request_id = scope.name, scope.cluster.request_id()
        if scope.write_quorum is not None:
            request.write.CopyFrom(scope.write_quorum)
        if ttl is not None:
            request.ttl_ms = milliseconds("ttl", ttl)
        return await self._change(method, request, TIMEOUT_MIN)

    async def _change[Reply: Message](
        self, method: Method[Reply], request: Message, timeout_min: float
    ) -> Reply:
        return await self._scope.cluster.change(
            lambda node, limit: node.transport.call(method, request, limit),
            max(self._scope.timeout, timeout_min),
        )


def _build[Request: Message](kind: type[Request], **fields: object) -> Request:
    """Builds a message from the caller's arguments, and names one that has the wrong type."""
    request = kind()
    for name, value in fields.items():
        try:
            request.MergeFrom(kind(**{name: value}))
        except (TypeError, ValueError) as error:
            raise invalid(name, str(error)) from None
    return request
