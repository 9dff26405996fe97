"""The result of a read, and writes that are based on it."""

from collections.abc import Sequence
from time import monotonic

from merganser import errors
from merganser._data import Data, KeyParts, value_bytes
from merganser._decode import check_resolved, protocol_error
from merganser._limiter import Limiter
from merganser._modes import Handle, Mode, operation
from merganser._retry import is_retryable
from merganser._scope import PendingWrite, Scope
from merganser._settings import Duration
from merganser.v1 import kv_pb2 as kv


class Entry(Handle[Mode]):
    """A key's versions and their causal context. A write through it replaces exactly these versions.

    After a write, it holds that write and its context. Overlapping writes take effect in the order in which
    they began. If one was uncertain or cancelled, the next retries it first. A write with `if_unchanged`
    or in an atomic keyspace instead refers to what the entry held when it began.
    """

    def __init__(self, scope: Scope, key: KeyParts, reply: kv.GetReply) -> None:
        self._blocking = scope.cluster.blocking
        self._scope = scope
        self._key = key
        self._turns = Limiter(1, blocking=self._blocking)
        self._writes_begun = 0
        self._is_atomic = reply.atomic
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
        """The value, or None if there is none.

        Raises `Unresolved` if the key has siblings, or operands that are not merged; see `values`.
        """
        reply = self._reply
        if reply.state != kv.STATE_FOUND:
            return None
        check_resolved(reply.resolution)
        if len(reply.siblings) != 1 or reply.siblings[0].apart:
            count = len(reply.siblings)
            raise errors.Unresolved(
                f"the key has {count} concurrent versions: merge its `values` and put the result"
            )
        return reply.siblings[0].value if reply.siblings[0].HasField("value") else None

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
        data = value_bytes("value", value)
        deadline = self._scope.deadline()
        checked = None
        if if_unchanged or self._is_atomic:
            checked = self._put_request(data, if_unchanged, ttl, content_type, request_id)

        async def send() -> kv.WriteReply:
            if checked is not None:
                return await self._write(checked, deadline)
            await self._settle(request_id, deadline)
            return await self._write(self._put_request(data, False, ttl, content_type, request_id), deadline)

        self._writes_begun += 1
        return await self._turns.run(send, self._scope.timeout, deadline=deadline)

    @operation
    async def delete(
        self, *, if_unchanged: bool = False, request_id: bytes | None = None
    ) -> kv.WriteReply | None:
        """Deletes this entry's versions. Returns None, and sends nothing, if the entry has no context.

        Any other version stays, and the reply's `siblings` is then above 1. If a document has been edited
        since it was read, the delete raises `Changed`.
        """
        seen, deadline = self.context, self._scope.deadline()
        is_conditional = if_unchanged or self._is_atomic

        async def send() -> kv.WriteReply | None:
            if not is_conditional:
                await self._settle(request_id, deadline)
            context = seen if is_conditional else self.context
            if not context:
                return None
            request = self._scope.delete_request(
                self._key, context=context, if_unchanged=if_unchanged, request_id=request_id
            )
            return await self._write(request, deadline)

        self._writes_begun += 1
        return await self._turns.run(send, self._scope.timeout, deadline=deadline)

    @operation
    async def refresh(self) -> None:
        """Reads the key again. If a write begins meanwhile, the entry follows that write instead."""
        writes_begun, deadline = self._writes_begun, self._scope.deadline()

        async def read() -> None:
            reply = await self._scope.get(self._scope.get_request(self._key), deadline)
            # A waiting write must not replace versions that its caller has never seen.
            if self._writes_begun == writes_begun:
                self._set(reply)

        await self._turns.run(read, self._scope.timeout, deadline=deadline)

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
        self._uncertain: PendingWrite | None = None

    async def _settle(self, request_id: bytes | None, deadline: float | None) -> None:
        """Retries an uncertain write, because the next one can replace it only with its context."""
        pending = self._uncertain
        if pending is None or pending.request.request_id == request_id:
            return
        try:
            await pending.resend(deadline)
        except errors.Error as error:
            if self._uncertain is None:
                return  # The caller's own retry has succeeded meanwhile.
            reason = "not sent, because the entry's previous write could not be confirmed"
            if is_retryable(error):
                raise errors.Unavailable(reason, sent=False) from error
            self._uncertain = None
            if not isinstance(error, errors.Uncertain):
                raise
            # The caller would take `Uncertain` for the outcome of the new write.
            raise errors.Changed(f"{reason}; read the key again", context=b"") from error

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

    async def _write(
        self,
        request: kv.PutRequest | kv.DeleteRequest,
        deadline: float | None = None,
        first_sent: float | None = None,
    ) -> kv.WriteReply:
        before = self._reply

        def on_written(reply: kv.WriteReply) -> None:
            if self._reply is not before:
                return  # The entry has been read or written again before this write was retried.
            after = kv.GetReply(state=kv.STATE_DELETED, context=reply.context, acks=reply.acks)
            after.merges_at_write = before.merges_at_write
            if isinstance(request, kv.PutRequest):
                after.accepts_base = reply.accepts_base
                after.revision = reply.revision
                after.state = kv.STATE_FOUND
                after.siblings.add(value=request.value, dots=[reply.dot], content_type=request.content_type)
            self._set(after)
            self._merge = reply.merge if reply.HasField("merge") else None

        attempts: list[float] = []
        try:
            return await self._scope.write(
                request, on_written, deadline, lambda: attempts.append(monotonic()), first_sent
            )
        except BaseException as error:
            # A cancellation leaves the outcome unknown too, unless the write was still in the queue.
            is_unknown = isinstance(error, errors.Uncertain) or not isinstance(error, errors.Error)
            if attempts and is_unknown and self._reply is before:
                self._uncertain = PendingWrite(self._scope, request, attempts[0], on_written)
            raise
