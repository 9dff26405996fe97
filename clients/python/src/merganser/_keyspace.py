"""The handle through which applications read and write a keyspace."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Unpack

from merganser import errors
from merganser._batch import Write, batch_get, batch_write
from merganser._conflicts import Conflicts
from merganser._data import Data, Key, key_parts, opaque_bytes, to_bytes, value_bytes
from merganser._decode import invalid
from merganser._entry import Entry
from merganser._feed import Feed
from merganser._lease import Lease, acquire
from merganser._modes import Handle, Mode, operation
from merganser._scan import Scan
from merganser._scope import KeyspaceOptions, Outcome, Scope
from merganser._session import Session
from merganser._settings import Duration
from merganser._typed import Counter, Document, Map, Set
from merganser._update import Change, call_change, update
from merganser._watch import Watch
from merganser.v1.kv_pb2 import ChangesRequest, Dot, PatchRequest, ScanRequest, WatchRequest, WriteReply


class Keyspace(Handle[Mode]):
    """A keyspace, with options for its requests. A key is a string, bytes or `(partition, sort_key)`."""

    def __init__(self, scope: Scope) -> None:
        self._blocking = scope.cluster.blocking
        self._scope = scope

    @property
    def name(self) -> str:
        """The name of the keyspace."""
        return self._scope.name

    @property
    def conflicts(self) -> Conflicts[Mode]:
        """The handle for listing, explaining, settling and undoing this keyspace's conflicts."""
        return Conflicts(self._scope)

    def with_options(self, **options: Unpack[KeyspaceOptions]) -> Keyspace[Mode]:
        """Returns a handle with these options changed. It shares this handle's session."""
        scope = self._scope
        return Keyspace(Scope(scope.cluster, scope.name, scope.options | options, scope.session))

    def with_session(self) -> Keyspace[Mode]:
        """Returns a handle with a session of its own, whose reads also never go back.

        Any handle reads what its client has written. This one remembers the last 8,192 keys that were written
        or read through it, and also covers scans of a partition. A read raises `Stale` if no reachable
        replica is up to date.
        """
        scope = self._scope
        return Keyspace(Scope(scope.cluster, scope.name, scope.options, Session(includes_reads=True)))

    @operation
    async def get(self, key: Key, *, siblings: bool = False, after: bytes = b"") -> Entry[Mode]:
        """Reads a key. The keyspace's policy resolves conflicts, unless `siblings` is set.

        The result includes every write that the context `after` covers, or the read raises `Stale`.
        """
        scope, parts = self._scope, key_parts(key)
        return Entry(scope, parts, await scope.get(scope.get_request(parts, siblings=siblings, after=after)))

    @operation
    async def put(
        self,
        key: Key,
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
    ) -> WriteReply:
        """Stores a value of at most 1 MiB. `Entry.put` supplies `context` and `base` by itself.

        Except in a lattice keyspace, one of these is required:

        - `context` replaces the versions that it covers. With `if_unchanged`, the put raises `Changed` if the
          key has others. `base` is the `Entry.base` of the read that returned the context, or the value
          of the put that returned it, if that reply has `accepts_base`.
        - `base` is enough in a keyspace that merges at write. If `context` is missing, empty or no longer
          valid, as after a restore, the change from `base` to `value` is merged into the current document.
        - `if_absent` raises `Changed` if the key has a value.
        - `blind` adds a sibling to the existing versions, or overwrites them in `lww` and atomic keyspaces.

        Of two puts that race on a condition, at most one succeeds. The check needs a majority of the key's
        primaries, and otherwise raises `NotEnoughReplicas`. In an atomic keyspace, `context` is always a
        condition, and the reply's `revision` is a fencing token. Elsewhere `revision` is empty.
        In a keyspace that merges at write, the reply's `merge` says what a merge discarded.

        Like every write, it takes a `request_id` of 16 bytes; see `Client.new_request_id`.
        """
        request = self._scope.put_request(
            key_parts(key),
            value,
            context=context,
            if_unchanged=if_unchanged,
            if_absent=if_absent,
            blind=blind,
            base=base,
            ttl=ttl,
            content_type=content_type,
            request_id=request_id,
        )
        return await self._scope.write(request)

    @operation
    async def delete(
        self,
        key: Key,
        *,
        context: bytes | None = None,
        if_unchanged: bool = False,
        blind: bool = False,
        request_id: bytes | None = None,
    ) -> WriteReply:
        """Deletes the versions that `context` covers; see `put`. `blind` needs `lww` or `atomic`."""
        scope = self._scope
        request = scope.delete_request(
            key_parts(key), context=context, if_unchanged=if_unchanged, blind=blind, request_id=request_id
        )
        return await scope.write(request)

    @operation
    async def update(
        self,
        key: Key,
        change: Change[list[bytes], Data],
        *,
        if_unchanged: bool | None = None,
        ttl: Duration | None = None,
        content_type: str | None = None,
    ) -> Entry[Mode]:
        """Replaces a key's values with `change(values)`, and returns the written entry.

        `values` is empty for a missing key, and has several items if the key has siblings. If another write
        comes in between, `change` is called again with the new values. After 100 rounds this raises
        `Changed`; the timeout applies to each request. `if_unchanged` selects which writes count:

        - By default, in a keyspace that merges at write, only those that changed the same part of the value.
          In other keyspaces, all do.
        - With True, all do, which protects a rule across fields.
        - With False, none do. The keyspace's policy settles the conflict, and may discard a change.

        The check needs a majority of the key's primaries, and otherwise raises `NotEnoughReplicas`. Every
        retry repeats it. In an atomic keyspace, all writes count.

        The value keeps its expiry and its content type, unless this call or the handle sets them.
        """
        scope = self._scope
        return await update(
            scope,
            key_parts(key),
            lambda entry: call_change(scope, change, entry.values),
            if_unchanged=if_unchanged,
            ttl=ttl,
            content_type=content_type,
        )

    @operation
    async def patch(
        self,
        key: Key,
        operations: Sequence[Mapping[str, object]] | Data,
        *,
        context: bytes = b"",
        base: bytes | None = None,
        if_unchanged: bool = False,
        ttl: Duration | None = None,
        request_id: bytes | None = None,
    ) -> WriteReply:
        """Applies a JSON Patch (RFC 6902), or its text, in a keyspace that merges at write.

        It edits the current document, and raises `InvalidValue` if it does not fit. With an entry's `context`
        and `base`, it edits the document of that entry, and the result is merged like a put. Use that if the
        patch has array indexes, which other writes may shift. See `put` for the other arguments.

        The document keeps its expiry, unless this call or the handle sets one. The reply's context covers no
        version, so read the key before a put.
        """
        request = self._scope.patch_request(
            key_parts(key),
            operations,
            PatchRequest.FORMAT_JSON_PATCH,
            context=context,
            base=base,
            if_unchanged=if_unchanged,
            ttl=ttl,
            request_id=request_id,
        )
        return await self._scope.write(request)

    @operation
    async def merge_patch(
        self,
        key: Key,
        fields: Mapping[str, object] | Data,
        *,
        context: bytes = b"",
        base: bytes | None = None,
        if_unchanged: bool = False,
        ttl: Duration | None = None,
        request_id: bytes | None = None,
    ) -> WriteReply:
        """Like `patch`, with a JSON Merge Patch (RFC 7396). It creates a missing document."""
        request = self._scope.patch_request(
            key_parts(key),
            dict(fields) if isinstance(fields, Mapping) else fields,
            PatchRequest.FORMAT_MERGE_PATCH,
            context=context,
            base=base,
            if_unchanged=if_unchanged,
            ttl=ttl,
            request_id=request_id,
        )
        return await self._scope.write(request)

    @operation
    async def apply(
        self,
        key: Key,
        op: Data,
        *,
        after: bytes = b"",
        ttl: Duration | None = None,
        extend_ttl: bool | None = None,
        query: Data | None = None,
        require_read_quorum: bool | None = None,
        observed: Sequence[Dot] = (),
        request_id: bytes | None = None,
    ) -> WriteReply:
        """Applies an operation of the keyspace's replicated type. See `get` for `after`.

        If the key has no value, the new one expires after `ttl`. With `extend_ttl`, an existing value, too,
        lives for at least that time from now.

        `query` is run on the state right after the operation, and the reply's `answer` has its result. If it
        fails, the operation has no effect.

        A removal takes what R primaries have, and what this client or the operations with the `observed` dots
        have added. If fewer primaries answer, a removal without a `context` raises `NotEnoughReplicas`. Other
        operations then report `missed_read_quorum`, or fail too with `require_read_quorum`.
        """
        request = self._scope.apply_request(
            key_parts(key),
            op,
            after=after,
            ttl=ttl,
            extend_ttl=extend_ttl,
            query=query,
            require_read_quorum=require_read_quorum,
            observed=observed,
            request_id=request_id,
        )
        return await self._scope.write(request)

    @operation
    async def query(self, key: Key, path: Data = b"", *, after: bytes = b"") -> bytes | None:
        """Queries the keyspace's replicated type. Returns None for a missing key. See `get` for `after`.

        Raises `Unresolved` if the answer would lack a write that is quarantined or not yet validated.
        """
        return await self._scope.query(key_parts(key), path, after=after)

    @operation
    async def outcome(self, key: Key, request_id: bytes) -> Outcome:
        """Looks up the write with an `Uncertain.request_id`. Lattice keyspaces do not support this."""
        return await self._scope.outcome(key_parts(key), request_id)

    @operation
    async def batch_get(self, keys: Iterable[Key]) -> list[Entry[Mode] | errors.Error]:
        """Reads many keys, and returns an entry or an error for each, in order."""
        return await batch_get(self._scope, keys)

    @operation
    async def batch_write(self, writes: Iterable[Write]) -> list[WriteReply | errors.Error]:
        """Performs many writes, and returns a reply or an error for each, in order. It is not a transaction.

        A large batch is sent in parts of at most 1,000 items, and the timeout applies to each part.
        """
        return await batch_write(self._scope, writes)

    def scan(
        self,
        partition: Data | None = None,
        *,
        prefix: Data = b"",
        start: Data = b"",
        stop: Data = b"",
        backwards: bool = False,
        segment: tuple[int, int] = (0, 0),
        page_limit: int = 0,
        query: Data | None = None,
    ) -> Scan[Mode]:
        """Scans a partition in sort key order, or the whole keyspace in an unspecified order.

        In a partition, the sort keys have `prefix` and lie from `start` up to, but not including, `stop`.
        In a keyspace, `segment=(i, n)` selects one of `n` disjoint parts, which can be scanned in parallel.

        For a replicated type, `query` makes each entry's value the answer to it: `""` gives a counter's
        total. Such a scan does not wait for the writes of a session.
        """
        if not 0 <= page_limit <= 4096:
            raise invalid("page_limit", "it must be from 1 to 4,096, or 0 for the default")
        if segment != (0, 0) and not 0 <= segment[0] < segment[1] <= 65_536:
            raise invalid("segment", "it must be (i, n) with 0 <= i < n <= 65,536")
        request = ScanRequest(
            keyspace=self.name,
            key=b"" if partition is None else key_parts((partition, b""))[0],
            sort_prefix=to_bytes("prefix", prefix),
            sort_from=to_bytes("start", start),
            sort_to=to_bytes("stop", stop),
            backwards=backwards,
            segment=segment[0],
            segments=segment[1],
            limit=page_limit,
            query=None if query is None else to_bytes("query", query),
            read=self._scope.read_quorum,
        )
        return Scan(self._scope, request)

    def watch(self, key: Key, *, cursor: bytes | None = None, query: Data | None = None) -> Watch[Mode]:
        """Watches one key, from the `cursor` of a `Synced` event if there is one. See `scan` for `query`."""
        partition, sort = key_parts(key)
        return self._watch(WatchRequest(key=partition, sort_key=sort), cursor, query)

    def watch_partition(
        self,
        partition: Data,
        *,
        prefix: Data = b"",
        start: Data = b"",
        stop: Data = b"",
        cursor: bytes | None = None,
        query: Data | None = None,
    ) -> Watch[Mode]:
        """Like `watch`, for the keys of a partition that `scan` would return."""
        request = WatchRequest(
            key=key_parts((partition, b""))[0],
            sort_prefix=to_bytes("prefix", prefix),
            sort_from=to_bytes("start", start),
            sort_to=to_bytes("stop", stop),
        )
        return self._watch(request, cursor, query)

    def changes(
        self,
        *,
        cursor: bytes | None = None,
        allow_reset: bool = False,
        segment: tuple[int, int] = (0, 1),
        page_limit: int = 0,
        query: Data | None = None,
        from_now: bool = False,
    ) -> Feed[Mode]:
        """Follows the keyspace from the `cursor` of a `Checkpoint`, or else lists all keys first.

        The keyspace needs the setting `change_feed`. `allow_reset` declares that the caller handles `Reset`
        at any time. Without it, a feed that cannot continue from its cursor raises `InvalidArgument`, because
        a caller that ignored the reset would keep deleted keys forever.

        `from_now` starts without a listing, both at first and after a reset, which also works while a node is
        down. Every change after `Reset` is delivered, and no `ListingDone` follows.

        `segment=(i, n)` selects one of `n` disjoint parts. A cursor also works for any part of its segment.
        `page_limit` is the most keys between two checkpoints. See `scan` for `query`.
        """
        if not 0 <= page_limit <= 4096:
            raise invalid("page_limit", "it must be from 1 to 4,096, or 0 for the default")
        if not 0 <= segment[0] < segment[1] <= 64:
            raise invalid("segment", "it must be (i, n) with 0 <= i < n <= 64")
        request = ChangesRequest(
            keyspace=self.name,
            cursor=opaque_bytes("cursor", cursor or b""),
            segment=segment[0],
            segments=segment[1],
            limit=page_limit,
            query=None if query is None else to_bytes("query", query),
            from_now=from_now,
        )
        return Feed(self._scope, request, allow_reset=allow_reset)

    @operation
    async def acquire_lease(
        self, key: Key, holder: Data, *, ttl: Duration, wait: Duration | None = None
    ) -> Lease[Mode]:
        """Waits until `key` is free, stores `holder` in it, and keeps renewing it. Needs an atomic keyspace.

        If this process dies, the lease ends within `ttl`, which is from 3 seconds to a day. If another holder
        still has it after `wait`, this raises `Changed`; 0 tries once.
        """
        return await acquire(self._scope, key_parts(key), value_bytes("holder", holder), ttl, wait)

    def counter(self, key: Key) -> Counter[Mode]:
        """Returns a view of a key in a `lattice:pn-counter` keyspace."""
        return Counter(self._scope, key)

    def set(self, key: Key) -> Set[Mode]:
        """Returns a view of a key in a `lattice:or-set` keyspace."""
        return Set(self._scope, key)

    def map(self, key: Key) -> Map[Mode]:
        """Returns a view of a key in a `lattice:lww-map` keyspace."""
        return Map(self._scope, key)

    def document(self, key: Key) -> Document[Mode]:
        """Returns a view of a key in a `json-merge` keyspace."""
        return Document(self._scope, key)

    def __repr__(self) -> str:
        return f"<Keyspace {self.name!r}>"

    def _watch(self, request: WatchRequest, cursor: bytes | None, query: Data | None) -> Watch[Mode]:
        if query is not None:
            request.query = to_bytes("query", query)
        cursor = opaque_bytes("cursor", cursor or b"")
        request.MergeFrom(WatchRequest(keyspace=self.name, cursor=cursor, read=self._scope.read_quorum))
        return Watch(self._scope, request)
