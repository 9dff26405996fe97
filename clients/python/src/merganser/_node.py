"""Single attempts at one node: their deadlines, and replies that are too large for one message."""

from collections.abc import Sequence
from contextlib import suppress
from copy import deepcopy
from time import monotonic

from google.protobuf.message import Message

from merganser import errors
from merganser._decode import TOO_OLD, protocol_error, too_large
from merganser._health import Health
from merganser._lookup import Lookup
from merganser._pipeline import Fields
from merganser._transport import NOW, Method, Transport
from merganser._wait import store_by
from merganser.v1 import kv_pb2 as kv
from merganser.v1.cluster_pb2 import TopologyReply, TopologyRequest

type BatchableRequest = kv.PutRequest | kv.DeleteRequest | kv.ApplyRequest
type WriteRequest = BatchableRequest | kv.PatchRequest
type ReadRequest = kv.GetRequest | kv.QueryRequest | kv.ScanRequest | kv.OutcomeRequest

_GET = Method("Kv/Get", kv.GetRequest, kv.GetReply, fields=Fields("get", "get"))
_GET_STREAM = Method("Kv/GetStream", kv.GetRequest, kv.GetFrame, "unary_stream")
_TOPOLOGY = Method("Cluster/Topology", TopologyRequest, TopologyReply, "unary_stream")
_WRITES: dict[type, Method[kv.WriteReply]] = {
    kv.PutRequest: Method("Kv/Put", kv.PutRequest, kv.WriteReply, fields=Fields("put", "write")),
    kv.PatchRequest: Method("Kv/Patch", kv.PatchRequest, kv.WriteReply),
    kv.DeleteRequest: Method("Kv/Delete", kv.DeleteRequest, kv.WriteReply, fields=Fields("delete", "write")),
    kv.ApplyRequest: Method("Kv/Apply", kv.ApplyRequest, kv.WriteReply, fields=Fields("apply", "write")),
}

# Clocks drift apart by at most a few milliseconds in this many seconds.
_CLOCK_FRESH_FOR = 30
_STREAMED_BYTES_MAX = 256 << 20


class Node:
    """One node. Each method makes one attempt, which may take `limit` seconds."""

    def __init__(self, transport: Transport, *, blocking: bool) -> None:
        self.transport = transport
        self.health = Health(transport, blocking=blocking)
        self.failing_until = 0.0
        """Until this time, other nodes are tried first."""
        # The node's clock, and when that reading arrived.
        self._clock: tuple[kv.NowReply, float] | None = None
        self._clock_lookup = Lookup[tuple[kv.NowReply, float]](transport.address, blocking=blocking)
        self._topology_lookup = Lookup[TopologyReply](transport.address, blocking=blocking)

    async def read[Reply: Message](self, method: Method[Reply], request: ReadRequest, limit: float) -> Reply:
        request.timeout_ms = timeout_ms(limit)
        return await self.transport.call(method, request, limit)

    async def get(self, request: kv.GetRequest, limit: float) -> kv.GetReply:
        deadline = monotonic() + limit
        request.timeout_ms = timeout_ms(limit)
        try:
            return await self.transport.call(_GET, request, limit)
        except errors.TooLarge as error:
            if error.what != "reply":
                raise
        assembly = _Assembly()
        await self.transport.stream(_GET_STREAM, request, deadline - monotonic(), assembly.add)
        return assembly.finish()

    async def write(self, request: WriteRequest, limit: float, first_sent: float | None) -> kv.WriteReply:
        deadline = monotonic() + limit
        # The node usually has the base, so it is withheld until the node asks for it.
        if (without_base := _without_base(request)) is not None:
            with suppress(errors.BaseNeeded):
                return await self._write(without_base, deadline, first_sent)
        return await self._write(request, deadline, first_sent)

    async def _write(self, request: WriteRequest, deadline: float, first_sent: float | None) -> kv.WriteReply:
        method = _WRITES[type(request)]
        try:
            return await self.transport.call(
                method, request, await self.stamp([request], deadline, first_sent, may_fail_over=True)
            )
        except errors.Late:
            # The node has restarted since it reported its clock, or needs longer to store the write.
            self.forget_clock()
        return await self.transport.call(method, request, await self.stamp([request], deadline, first_sent))

    async def stamp(
        self,
        requests: Sequence[WriteRequest],
        deadline: float,
        first_sent: float | None,
        *,
        may_fail_over: bool = False,
    ) -> float:
        """Sets the times in writes that are about to be sent, and returns the seconds until `deadline`.

        `until` is the deadline on the node's own clock, so that the node refuses a delayed write that this
        client has already retried elsewhere. `first_sent` is set for a retry.
        """
        clock, now = self._clock, monotonic()
        if clock is None or now - clock[1] > _CLOCK_FRESH_FOR:
            clock = await self._clock_lookup.get(self._read_clock, deadline - now)
            now = monotonic()
        if now >= deadline:
            raise errors.Unavailable(f"{self.transport.address}: no time is left for the write", sent=False)
        reading, read_at = clock
        boot, running_ms = reading.moment.session, reading.moment.running_ms
        if may_fail_over and not reading.cancels_duplicate_operations:
            may_fail_over = not any(isinstance(request, kv.ApplyRequest) for request in requests)
        stored_by = store_by(can_be_limited=may_fail_over)
        wait_ms = timeout_ms(deadline - now)
        for request in requests:
            request.timeout_ms = wait_ms
            until = request.until
            until.session = boot
            until.running_ms = running_ms + int((now - read_at) * 1000) + wait_ms
            until.store_by_ms = 0 if stored_by is None else running_ms + int((stored_by - read_at) * 1000)
            if first_sent is not None and request.retry_of_ms_ago:
                request.retry_of_ms_ago = max(int((now - first_sent) * 1000), 1)
        return deadline - now

    async def topology(self, limit: float) -> TopologyReply:
        """Returns the node's topology. A failure says that the request which waits for it was not sent."""
        return await self._topology_lookup.get(self._read_topology, limit)

    async def _read_topology(self, limit: float) -> TopologyReply:
        replies: list[TopologyReply] = []
        try:
            await self.transport.stream(_TOPOLOGY, TopologyRequest(), limit, replies.append, first_only=True)
        except (errors.Unavailable, errors.ServerError) as error:
            raise errors.Unavailable(str(error), sent=False) from None
        if not replies:
            raise errors.Unavailable(f"{self.transport.address}: it sent no topology", sent=False)
        return replies[0]

    def cancels_duplicates(self, request: object) -> bool:
        """Returns whether the node has said that attempts of this write at several nodes count once."""
        clock = self._clock
        if clock is None:
            return False
        return clock[0].cancels_duplicate_operations or not isinstance(request, kv.ApplyRequest)

    def forget_clock(self) -> None:
        self._clock = None

    async def _read_clock(self, limit: float) -> tuple[kv.NowReply, float]:
        try:
            reply = await self.transport.call(NOW, kv.NowRequest(), limit)
            if not reply.HasField("moment"):
                raise protocol_error(f"{self.transport.address}: the reply to `Now` has no time")
            if not reply.heeds_store_by:
                raise protocol_error(f"{self.transport.address}: {TOO_OLD}")
        except (errors.Unavailable, errors.ServerError) as error:
            # Whatever became of this call, the write was not sent.
            raise errors.Unavailable(str(error), sent=False) from None
        clock = self._clock = reply, monotonic()
        return clock


def note_unknown_effect(request: WriteRequest) -> None:
    """Prepares a write for the attempts after one that may have been applied."""
    # A busy key may answer a marked retry with `Uncertain`, so `Node.stamp` marks a write only from now on.
    request.retry_of_ms_ago = 1


def _without_base(request: WriteRequest) -> WriteRequest | None:
    """Returns a copy without the base, if it has one that a node would ask for."""
    is_asked_for = (
        request.can_send_base if isinstance(request, kv.PutRequest) else isinstance(request, kv.PatchRequest)
    )
    if not is_asked_for or not request.HasField("base"):
        return None
    request = deepcopy(request)
    request.ClearField("base")
    return request


def timeout_ms(limit: float) -> int:
    """Returns how long a node may wait for replicas, so that its typed error arrives within `limit`."""
    return max(int((limit * 0.9 if limit < 2.5 else limit - 0.25) * 1000), 1)


class _Assembly:
    """Reassembles a reply from the frames of `GetStream`."""

    def __init__(self) -> None:
        self._reply: kv.GetReply | None = None
        self._incomplete: dict[int, bytearray] = {}
        self._size = 0

    def add(self, frame: kv.GetFrame) -> None:
        chunk = frame.chunk
        if self._reply is None and frame.HasField("header"):
            self._reply = frame.header
            siblings = enumerate(frame.header.siblings)
            self._incomplete = {
                i: bytearray() for i, sibling in siblings if not sibling.HasField("tombstone")
            }
        elif self._reply is not None and frame.HasField("chunk") and chunk.index in self._incomplete:
            self._size += len(chunk.bytes)
            if self._size > _STREAMED_BYTES_MAX:
                raise too_large("reply", self._size, _STREAMED_BYTES_MAX)
            self._incomplete[chunk.index] += chunk.bytes
            if chunk.last:
                self._reply.siblings[chunk.index].value = bytes(self._incomplete.pop(chunk.index))
        else:
            raise protocol_error("the frames of a streamed get are out of order")

    def finish(self) -> kv.GetReply:
        if self._reply is None or self._incomplete:
            raise protocol_error("a streamed get ended early")
        return self._reply
