"""Builds and sends the requests for single keys of one keyspace, with the options of one handle."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from time import monotonic
from typing import Literal, TypeAlias, TypedDict

from google.protobuf.message import Message

from merganser import errors
from merganser._cluster import Cluster, Placement
from merganser._data import Data, KeyParts, opaque_bytes, to_bytes, to_json, value_bytes
from merganser._decode import TOO_OLD, check_resolved, invalid, protocol_error
from merganser._node import Node, ReadRequest, WriteRequest
from merganser._observed import latest
from merganser._pipeline import Fields
from merganser._retry import is_plugin_timeout, write_outcome
from merganser._session import Session
from merganser._settings import Duration, check_names, milliseconds, timeout_seconds
from merganser._transport import REWRITE, Method
from merganser.v1 import kv_pb2 as kv

Quorum: TypeAlias = Literal["one", "quorum", "all", "local_one", "local_quorum", "each_quorum"] | int
"""How many of a key's replicas must respond: in all datacenters together, in the client's, or in each."""
Outcome: TypeAlias = Literal["live", "replaced", "unknown"]
"""What became of a write. `unknown` is not final, because an unreachable replica may have it."""

_QUERY = Method("Kv/Query", kv.QueryRequest, kv.QueryReply, fields=Fields("query", "query"))
_GET_OUTCOME = Method("Kv/GetOutcome", kv.OutcomeRequest, kv.OutcomeReply)
_LEVELS = {
    "one": kv.Quorum.LEVEL_ONE,
    "quorum": kv.Quorum.LEVEL_QUORUM,
    "all": kv.Quorum.LEVEL_ALL,
    "local_one": kv.Quorum.LEVEL_LOCAL_ONE,
    "local_quorum": kv.Quorum.LEVEL_LOCAL_QUORUM,
    "each_quorum": kv.Quorum.LEVEL_EACH_QUORUM,
}
_OUTCOMES: dict[int, Outcome] = {
    kv.OutcomeReply.EFFECT_LIVE: "live",
    kv.OutcomeReply.EFFECT_REPLACED: "replaced",
}
# A node's limit on a request, less a margin for the fields that are set later.
_REQUEST_BYTES_MAX = (2 << 20) - 1024
_REQUEST_ID_BYTES = 16


class KeyspaceOptions(TypedDict, total=False):
    """The options of a `Keyspace` handle. None selects the keyspace's own setting."""

    read: Quorum | None
    write: Quorum | None
    strict: bool | None
    """Whether only primaries count toward quorums, rather than fallback replicas too."""
    ttl: Duration | None
    """The time after which a value reads as deleted. 0 means never."""
    extend_ttl: bool
    """Whether an operation also gives the TTL to a value that exists, rather than only to a new one."""
    renew_ttl: bool
    """Whether an update restarts the keyspace's TTL, instead of keeping the value's expiry."""
    require_read_quorum: bool
    """Whether an operation raises `NotEnoughReplicas` rather than succeed with `missed_read_quorum`."""
    content_type: str
    timeout: Duration
    """For a whole request, including its retries. Default: the client's."""


@dataclass(frozen=True)
class PendingWrite:
    """Everything that is needed to send an uncertain write again."""

    scope: Scope
    request: WriteRequest
    first_sent: float
    on_written: Callable[[kv.WriteReply], None] | None

    async def retry(self, earlier: errors.Uncertain) -> kv.WriteReply:
        try:
            return await self.resend()
        except errors.Error as error:
            # The earlier call may have taken effect, which only a conclusive `Changed` rules out.
            raise self.attach(write_outcome([earlier, error])) from None

    async def resend(self, deadline: float | None = None) -> kv.WriteReply:
        """Like `retry`, but an error describes only the new attempts."""
        reply = await self.scope.cluster.write(
            self.request, self.scope.timeout, self.first_sent, deadline=deadline or self.scope.deadline()
        )
        self.scope.record_write(self.request, reply)
        if self.on_written is not None:
            self.on_written(reply)
        return reply

    def attach(self, error: errors.Error) -> errors.Error:
        """Makes `error` refer to this write, if it is uncertain."""
        if isinstance(error, errors.Uncertain):
            error.request_id, error._pending = self.request.request_id, self
        return error


class Scope:
    """A keyspace's name, options and session."""

    def __init__(self, cluster: Cluster, name: str, options: KeyspaceOptions, session: Session) -> None:
        check_names(options, KeyspaceOptions.__annotations__)
        self.cluster = cluster
        self.name = to_bytes("keyspace", name).decode(errors="replace")
        self.options = options
        self.session = session
        self.timeout = timeout_seconds("timeout", options.get("timeout", cluster.settings.timeout))
        self.read_quorum = _quorum("read", options.get("read"), options.get("strict"))
        self.write_quorum = _quorum("write", options.get("write"), options.get("strict"))
        ttl = options.get("ttl")
        self._ttl_ms = None if ttl is None else milliseconds("ttl", ttl)
        self._content_type = options.get("content_type")

    def deadline(self) -> float | None:
        """Returns when a call that begins now must end. The default timeout starts only after the queue."""
        is_explicit = "timeout" in self.options or self.cluster.settings.is_timeout_explicit
        return monotonic() + self.timeout if is_explicit else None

    def get_request(self, key: KeyParts, *, siblings: bool = False, after: bytes = b"") -> kv.GetRequest:
        request = kv.GetRequest(keyspace=self.name, key=key[0], sort_key=key[1], read=self.read_quorum)
        if siblings:
            request.want = kv.WANT_SIBLINGS
        if after:
            request.at_least.append(opaque_bytes("after", after))
        self._add_session(request)
        return request

    def put_request(
        self,
        key: KeyParts,
        value: Data,
        *,
        context: bytes | None = None,
        if_unchanged: bool = False,
        if_absent: bool = False,
        blind: bool = False,
        base: bytes | None = None,
        ttl: Duration | None = None,
        content_type: str | None = None,
        request_id: bytes | None = None,
    ) -> kv.PutRequest:
        if (context is not None) + if_absent + blind > 1:
            raise invalid("context", "give only one of `context`, `if_absent` and `blind`")
        if context is None and if_unchanged:
            raise invalid("context", "`if_unchanged` requires it")
        if base is not None and (if_absent or blind):
            raise invalid("base", "it cannot be combined with `if_absent` or `blind`")
        request = kv.PutRequest(
            keyspace=self.name,
            key=key[0],
            sort_key=key[1],
            value=value_bytes("value", value),
            write=self.write_quorum,
            ttl_ms=self._ttl_ms if ttl is None else milliseconds("ttl", ttl),
            content_type=self._content_type if content_type is None else content_type,
        )
        if context:
            context = opaque_bytes("context", context)
            if if_unchanged:
                request.if_unchanged_since = context
            else:
                request.context = context
        elif if_absent or if_unchanged:  # An empty context means that the read found nothing.
            request.if_absent = True
        elif base is None and (blind or context is not None):
            request.blind = True
        # The node can find the base of a valid context, so such a put is never refused for the size of both.
        if (
            base is not None
            and not request.if_absent
            and request.ByteSize() + len(base) <= _REQUEST_BYTES_MAX
        ):
            request.base = to_bytes("base", base)
        request.request_id = self._request_id(request_id)
        request.may_be_retry = request_id is not None
        return request

    def patch_request(
        self,
        key: KeyParts,
        patch: object,
        patch_format: kv.PatchRequest.Format,
        *,
        context: bytes,
        base: bytes | None,
        if_unchanged: bool,
        ttl: Duration | None,
        request_id: bytes | None,
    ) -> kv.PatchRequest:
        context = opaque_bytes("context", context)
        if not context and (if_unchanged or base is not None):
            raise errors.ContextRequired("`if_unchanged` and `base` require the context of a document")
        text = patch if isinstance(patch, str | bytes | bytearray | memoryview) else to_json(patch)
        request = kv.PatchRequest(
            keyspace=self.name,
            key=key[0],
            sort_key=key[1],
            patch=value_bytes("patch", text),
            format=patch_format,
            context=None if if_unchanged else context,
            if_unchanged_since=context if if_unchanged else None,
            base=None if base is None else value_bytes("base", base),
            ttl_ms=self._ttl_ms if ttl is None else milliseconds("ttl", ttl),
            write=self.write_quorum,
            request_id=self._request_id(request_id),
            may_be_retry=request_id is not None,
        )
        if not context:
            self._add_session(request)
        return request

    def delete_request(
        self,
        key: KeyParts,
        *,
        context: bytes | None = None,
        if_unchanged: bool = False,
        blind: bool = False,
        request_id: bytes | None = None,
    ) -> kv.DeleteRequest:
        if blind and (context is not None or if_unchanged):
            raise invalid("blind", "a blind delete has neither a context nor a condition")
        context = opaque_bytes("context", context) if context else None
        return kv.DeleteRequest(
            keyspace=self.name,
            key=key[0],
            sort_key=key[1],
            context=None if if_unchanged else context,
            if_unchanged_since=context if if_unchanged else None,
            blind=blind,
            write=self.write_quorum,
            request_id=self._request_id(request_id),
            may_be_retry=request_id is not None,
        )

    def apply_request(
        self,
        key: KeyParts,
        op: Data,
        *,
        after: bytes = b"",
        ttl: Duration | None = None,
        extend_ttl: bool | None = None,
        query: Data | None = None,
        require_read_quorum: bool | None = None,
        observed: Sequence[kv.Dot] = (),
        request_id: bytes | None = None,
    ) -> kv.ApplyRequest:
        if require_read_quorum is None:
            require_read_quorum = self.options.get("require_read_quorum")
        if not all(isinstance(dot, kv.Dot) for dot in observed):
            raise invalid("observed", "expected the `dot` of each earlier reply")
        own = self.cluster.observed.dots((self.name, *key))
        return kv.ApplyRequest(
            keyspace=self.name,
            key=key[0],
            sort_key=key[1],
            op=value_bytes("operation", op),
            context=opaque_bytes("after", after) if after else None,
            ttl_ms=self._ttl_ms if ttl is None else milliseconds("ttl", ttl),
            extend_ttl=bool(self.options.get("extend_ttl") if extend_ttl is None else extend_ttl),
            query=None if query is None else value_bytes("query", query),
            require_read_quorum=bool(require_read_quorum),
            observed=latest([*observed, *own]) if observed else own,
            write=self.write_quorum,
            request_id=self._request_id(request_id),
            may_be_retry=request_id is not None,
        )

    async def get(self, request: kv.GetRequest, deadline: float | None = None) -> kv.GetReply:
        # The replies whose merge ran out of time. Their siblings are the result if no retry does better.
        unmerged: list[kv.GetReply] = []

        async def attempt(node: Node, limit: float) -> kv.GetReply:
            reply = await node.get(request, limit)
            resolution = reply.resolution
            if resolution.kind == kv.Resolution.KIND_UNRESOLVED and is_plugin_timeout(resolution):
                unmerged.append(reply)
                raise errors.Unresolved(resolution.reason, cause=kv.Unresolved.CAUSE_TIMED_OUT)
            return reply

        try:
            reply = await self.cluster.read(attempt, self.timeout, request, deadline or self.deadline())
        except errors.Error:
            if not unmerged:
                raise
            reply = unmerged[-1]
        self.record_read(request, reply)
        return reply

    async def read[Reply: Message](self, method: Method[Reply], request: ReadRequest) -> Reply:
        return await self.cluster.read(
            lambda node, limit: node.read(method, request, limit), self.timeout, request, self.deadline()
        )

    async def query(self, key: KeyParts, path: Data, *, after: bytes = b"") -> bytes | None:
        request = kv.QueryRequest(
            keyspace=self.name,
            key=key[0],
            sort_key=key[1],
            path=value_bytes("path", path),
            read=self.read_quorum,
            at_least=[opaque_bytes("after", after)] if after else [],
        )
        self._add_session(request)
        reply = await self.read(_QUERY, request)
        self.record_read(request, reply)
        check_resolved(reply.resolution)
        return reply.result if reply.state == kv.STATE_FOUND else None

    async def outcome(self, key: KeyParts, write: bytes | kv.Dot) -> Outcome:
        request = kv.OutcomeRequest(keyspace=self.name, key=key[0], sort_key=key[1], read=self.read_quorum)
        if isinstance(write, kv.Dot):
            request.dot.CopyFrom(write)
        else:
            request.request_id = opaque_bytes("request_id", write)
        return _OUTCOMES.get((await self.read(_GET_OUTCOME, request)).effect, "unknown")

    async def rewrite(self, key: KeyParts, sources: Sequence[tuple[bytes, bytes]], edited: bytes) -> bytes:
        """Has a node apply an edit to stored texts, each paired with its encoding. That changes nothing."""
        request = kv.RewriteRequest(keyspace=self.name, edited=edited)
        for stored, encoded in sources:
            request.sources.add(stored=stored, encoded=encoded)
        # `ByteSize` would serialize the request.
        size = len(edited) + sum(len(stored) + len(encoded) for stored, encoded in sources)
        reply = await self.cluster.read(
            lambda node, limit: node.transport.call(REWRITE, request, limit),
            self.timeout,
            Placement(self.name, key[0], size),
            self.deadline(),
        )
        if not (value := reply.value):
            raise protocol_error("the reply to `Rewrite` has no value")
        return value

    async def write(
        self,
        request: WriteRequest,
        on_written: Callable[[kv.WriteReply], None] | None = None,
        deadline: float | None = None,
        on_attempt: Callable[[], None] | None = None,
        first_sent: float | None = None,
    ) -> kv.WriteReply:
        """Sends a write, and calls `on_written` once it or a later `Client.retry` has succeeded."""
        began = first_sent or monotonic()
        try:
            reply = await self.cluster.write(
                request, self.timeout, first_sent, deadline=deadline or self.deadline(), on_attempt=on_attempt
            )
        except errors.Error as error:
            PendingWrite(self, request, began, on_written).attach(error)
            raise
        self.record_write(request, reply)
        if on_written is not None:
            on_written(reply)
        return reply

    def record_read(
        self, request: kv.GetRequest | kv.QueryRequest, reply: kv.GetReply | kv.QueryReply
    ) -> None:
        if not reply.heeds_at_least and request.at_least:
            raise protocol_error(TOO_OLD)
        if self.session.includes_reads or request.HasField("session"):
            name = self.name, request.key, request.sort_key
            self.session.record_read(name, request.session.contexts[:], reply.context)

    def record_write(self, request: WriteRequest, reply: kv.WriteReply) -> None:
        if isinstance(request, kv.ApplyRequest) and reply.HasField("dot"):
            self.cluster.observed.record(request, reply.dot)
        name = self.name, request.key, request.sort_key
        self.session.record_write(name, _covered_by(request), reply.context, reply.primary_copies)

    def _request_id(self, chosen: bytes | None) -> bytes:
        if chosen is None:
            return self.cluster.request_id()
        chosen = opaque_bytes("request_id", chosen)
        if len(chosen) != _REQUEST_ID_BYTES:
            raise invalid("request_id", f"it must have {_REQUEST_ID_BYTES} bytes, not {len(chosen)}")
        return chosen

    def _add_session(self, request: kv.GetRequest | kv.QueryRequest | kv.PatchRequest) -> None:
        contexts, primary_copies = self.session.known((self.name, request.key, request.sort_key))
        if contexts:
            session = request.session
            session.contexts.extend(contexts)
            session.primary_copies = primary_copies


def _covered_by(request: WriteRequest) -> Sequence[bytes]:
    """Returns the contexts of a write that the context of its reply covers."""
    if isinstance(request, kv.ApplyRequest):
        return ()
    if isinstance(request, kv.PatchRequest):
        # A patch with a chosen id may repeat one that came before the writes of its session.
        return () if request.may_be_retry else request.session.contexts[:]
    if isinstance(request, kv.PutRequest) and request.update_run == kv.PutRequest.UPDATE_RUN_RERUN:
        return ()  # The reply to a duplicate covers only the earlier attempt.
    return request.context, request.if_unchanged_since


def _quorum(field: str, quorum: Quorum | None, strict: bool | None) -> kv.Quorum | None:
    if quorum is None and strict is None:
        return None
    wire = kv.Quorum()
    if isinstance(quorum, int) and 0 < quorum < 1 << 32:
        wire.replicas = quorum
    elif isinstance(quorum, str) and quorum.lower() in _LEVELS:
        wire.level = _LEVELS[quorum.lower()]
    elif quorum is None:
        wire.level = kv.Quorum.LEVEL_KEYSPACE
    else:
        names = ", ".join(map(repr, _LEVELS))
        raise invalid(field, f"{quorum!r} is not a quorum; use {names} or a positive number")
    if strict is not None:
        wire.strictness = kv.Quorum.STRICTNESS_STRICT if strict else kv.Quorum.STRICTNESS_SLOPPY
    return wire
