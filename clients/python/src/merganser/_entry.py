"""The result of a read, and writes that are based on it."""

from __future__ import annotations

from collections.abc import Sequence

from merganser import errors
from merganser._data import Data, KeyParts
from merganser._decode import protocol_error
from merganser._modes import Handle, Mode, operation
from merganser._scope import Scope
from merganser._settings import Duration
from merganser.v1 import kv_pb2 as kv


class Entry(Handle[Mode]):
    """A key's versions and their causal context. A write through it replaces exactly these versions.

    After a write, it holds that write and its context. Do not write through one entry concurrently.
    """

    def __init__(self, scope: Scope, key: KeyParts, reply: kv.GetReply) -> None:
        self._blocking = scope.cluster.blocking
        self._scope = scope
        self._key = key
        self._set(reply)

    @property
    def key(self) -> bytes:
        """The key, or the partition key if there is a sort key."""
        return self._key[0]

    @property
    def sort_key(self) -> bytes:
        """The sort key, which is empty if there is none."""
        return self._key[1]

    @property
    def found(self) -> bool:
        """Whether the key has a value or siblings, rather than being missing, deleted or expired."""
        return self._reply.state == kv.STATE_FOUND

    @property
    def value(self) -> bytes | None:
        """The value, or None if there is none. Raises `Unresolved` if the key has siblings; see `values`."""
        reply = self._reply
        if reply.state != kv.STATE_FOUND:
            return None
        # Quarantined operands of a lattice are listed next to its value, but do not conflict with it.
        versions = [sibling for sibling in reply.siblings if not sibling.apart]
        if len(versions) != 1:
            why = reply.resolution.reason or "merge its `values` and put the result"
            raise errors.Unresolved(f"the key has {len(reply.siblings)} concurrent versions: {why}")
        return versions[0].value if versions[0].HasField("value") else None

    @property
    def values(self) -> list[bytes]:
        """The values of all siblings: none for a missing key, and several after concurrent writes."""
        siblings = self._reply.siblings if self.found else ()
        return [sibling.value for sibling in siblings if sibling.HasField("value") and not sibling.apart]

    @property
    def siblings(self) -> Sequence[kv.Sibling]:
        """All versions, including concurrent deletes, with their content types, timestamps and expiry."""
        return self._reply.siblings

    @property
    def context(self) -> bytes:
        """The opaque causal context. It can be stored, and passed to `Keyspace.put` later."""
        return self._reply.context

    @property
    def revision(self) -> bytes | None:
        """The value's fencing token, or None if there is no value or the keyspace is not atomic.

        A later write of the key has a greater one, even after a delete. `WriteReply.revision` is the same.
        """
        return self._reply.revision or None

    @property
    def base(self) -> bytes | None:
        """What to store beside `context` and pass to `Keyspace.put`, so that three-way merges can use it."""
        return self.value if self._reply.accepts_base else None

    @property
    def resolution(self) -> kv.Resolution:
        """How the read handled conflicting versions. Its `report` says what a merge discarded."""
        return self._reply.resolution

    @property
    def merge(self) -> kv.WriteMerge | None:
        """How the last write was merged with others, and what that discarded. None if it was not merged.

        After a merge, the entry holds the value that was sent, and further puts need no read. A conditional
        write or a delete needs a `refresh`, because the entry has not seen the stored value.
        """
        return self._merge

    @property
    def acks(self) -> kv.Acks:
        """The replicas that responded to the last read or write."""
        return self._reply.acks

    @operation
    async def put(
        self,
        value: Data,
        *,
        if_unchanged: bool = False,
        ttl: Duration | None = None,
        content_type: str | None = None,
        request_id: bytes | None = None,
    ) -> kv.WriteReply:
        """Replaces this entry's versions. With `if_unchanged`, raises `Changed` if the key has others.

        In an atomic keyspace, every write through an entry has that condition.
        """
        return await self._write(self._put_request(value, if_unchanged, ttl, content_type, request_id))

    @operation
    async def delete(
        self, *, if_unchanged: bool = False, request_id: bytes | None = None
    ) -> kv.WriteReply | None:
        """Deletes this entry's versions. Returns None if the read found nothing to delete.

        Any other version stays, such as the result of a merged put. The reply's `siblings` is then above 1.
        """
        if not self.context:
            return None
        request = self._scope.delete_request(
            self._key, context=self.context, if_unchanged=if_unchanged, request_id=request_id
        )
        return await self._write(request)

    @operation
    async def refresh(self) -> None:
        """Reads the key again."""
        self._set(await self._scope.get(self._scope.get_request(self._key)))

    def __bool__(self) -> bool:
        """The same as `found`."""
        return self.found

    def __repr__(self) -> str:
        return f"<Entry {self._key if self.sort_key else self.key!r}: {len(self.values)} value(s)>"

    def _set(self, reply: kv.GetReply) -> None:
        if reply.state == kv.STATE_FOUND and not reply.siblings:
            raise protocol_error("the key is reported as found, but has no value")
        for sibling in reply.siblings:
            if sibling.WhichOneof("content") is None:
                raise protocol_error("a sibling has no content")
        self._reply = reply
        self._merge: kv.WriteMerge | None = None

    def _put_request(
        self,
        value: Data,
        if_unchanged: bool,
        ttl: Duration | None,
        content_type: str | None,
        request_id: bytes | None,
    ) -> kv.PutRequest:
        request = self._scope.put_request(
            self._key,
            value,
            context=self.context,
            if_unchanged=if_unchanged,
            base=self.base,
            ttl=ttl,
            content_type=content_type,
            request_id=request_id,
        )
        request.can_send_base = self._reply.merges_at_write and request.HasField("base")
        return request

    async def _write(self, request: kv.PutRequest | kv.DeleteRequest) -> kv.WriteReply:
        before = self._reply

        def on_written(reply: kv.WriteReply) -> None:
            if self._reply is not before:
                return  # The entry has been read or written again before this write was retried.
            self._reply = kv.GetReply(state=kv.STATE_DELETED, context=reply.context, acks=reply.acks)
            self._reply.merges_at_write = before.merges_at_write
            self._merge = reply.merge if reply.HasField("merge") else None
            if isinstance(request, kv.PutRequest):
                self._reply.accepts_base = reply.accepts_base
                self._reply.revision = reply.revision
                self._reply.state = kv.STATE_FOUND
                self._reply.siblings.add(
                    value=request.value, dots=[reply.dot], content_type=request.content_type
                )

        return await self._scope.write(request, on_written)
