"""One call of `Kv.Pipeline`, and the requests on it. All of this runs on one event loop."""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from time import monotonic

from google.protobuf.message import DecodeError

from merganser import errors
from merganser._http2 import Connection
from merganser.v1.kv_pb2 import PipelineReply

type Result = tuple[PipelineReply, int] | errors.Error | None
"""A reply and its size, or a failure, or None if the request was not sent and needs a unary call."""

# The limits of a stream. It is replaced once it has reached half of any of them.
_SECONDS_MAX = 10
# By default, nginx ends a call whose messages together exceed 1 MiB.
_BYTES_MAX = 1_000_000
# By default, a node stops reading a stream that has this many unanswered requests.
_PENDING_MAX = 512

_PREFIX_BYTES = 5
# An empty request, which every node answers with an error and without any effect.
_PROBE = b""


@dataclass(slots=True, eq=False)
class Request:
    """A serialized `PipelineRequest`, and who waits for its result."""

    id: int
    message: bytes
    deadline: float
    deliver: Callable[[Result], object]
    stream: Stream | None = None
    timer: asyncio.TimerHandle | None = None
    is_sent: bool = False

    def abandon(self) -> None:
        if self.stream is not None:
            self.stream.abandon(self)


class Stream:
    """Sends requests only once the node has answered a probe, so a refused stream leaves none uncertain.

    `on_change` is called when it becomes ready, and when it is retired.
    """

    def __init__(
        self,
        address: str,
        connection: Connection,
        headers: Iterable[tuple[str, str]],
        open_timeout: float,
        on_change: Callable[[Stream], None],
    ) -> None:
        self.is_retired = False
        """Whether it takes no more requests. It ends with the last reply."""
        self._address = address
        self._connection = connection
        self._on_change = on_change
        self._loop = asyncio.get_running_loop()
        self._ready_at: float | None = None
        self._bytes = 0
        self._pending: dict[int, Request] = {}
        self._queue: list[Request] = []
        self._timer = self._loop.call_later(open_timeout, self.drain)
        self._call_id = connection.begin("/merganser.v1.Kv/Pipeline", headers, self)
        connection.send(self._call_id, [_PROBE])

    def usage(self, size: int) -> float:
        """Returns the highest fraction of a limit that it would use with another request."""
        # The timer alone would not do, because the event loop may have been stopped.
        age = 0 if self._ready_at is None else monotonic() - self._ready_at
        pending, sent = len(self._pending) + 1, self._bytes + _PREFIX_BYTES + size
        return max(age / _SECONDS_MAX, sent / _BYTES_MAX, pending / _PENDING_MAX)

    def add(self, request: Request) -> None:
        request.stream = self
        request.timer = self._loop.call_later(request.deadline - monotonic(), self.abandon, request)
        self._pending[request.id] = request
        self._bytes += _PREFIX_BYTES + len(request.message)
        if not self._queue and self._ready_at is not None:
            # The requests of one iteration of the event loop share a write.
            self._loop.call_soon(self._flush)
        self._queue.append(request)

    def abandon(self, request: Request) -> None:
        """Ends a request that has timed out or was cancelled."""
        if request.id not in self._pending:
            return
        reason = f"{self._address}: no response in time"
        self._finish(request, errors.Unavailable(reason, sent=request.is_sent))
        # The request still counts toward the node's limit, and only the end of the stream can cancel it.
        if request.is_sent:
            self.retire()

    def retire(self) -> None:
        if not self.is_retired:
            self.is_retired = True
            self._timer.cancel()
            self._on_change(self)
        self._end_if_done()

    def drain(self) -> None:
        """Retires the stream, and hands back the requests that it has not sent."""
        queue, self._queue = self._queue, []
        for request in queue:
            self._finish(request, None)
        self.retire()

    def on_message(self, message: bytes) -> None:
        try:
            reply = PipelineReply.FromString(message)
        except DecodeError:
            self._connection.end(self._call_id, "a reply cannot be decoded")
            return
        if self._ready_at is None:
            self._ready_at = monotonic()
            self._timer.cancel()
            self._timer = self._loop.call_later(_SECONDS_MAX, self.retire)
            self._on_change(self)
            self._flush()
        elif (request := self._pending.get(reply.id)) is not None:
            self._finish(request, (reply, len(message)))

    def on_end(self, reason: str) -> None:
        # Whatever ended the stream says nothing about the effect of a request on it.
        for request in list(self._pending.values()):
            if request.is_sent:
                self._finish(request, errors.Unavailable(f"{self._address}: {reason}", sent=True))
        self.drain()

    def _flush(self) -> None:
        queue, self._queue = self._queue, []
        waiting = [request for request in queue if request.id in self._pending]
        for request in waiting:
            request.is_sent = True
        if waiting:
            self._connection.send(self._call_id, [request.message for request in waiting])

    def _finish(self, request: Request, result: Result) -> None:
        if self._pending.pop(request.id, None) is None:
            return
        if request.timer is not None:
            request.timer.cancel()
        request.deliver(result)
        self._end_if_done()

    def _end_if_done(self) -> None:
        if self.is_retired and not self._pending:
            self._connection.end(self._call_id, "the stream was retired")
