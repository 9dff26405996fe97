"""Decides which requests to one node share a stream. docs/decisions/storage.md gives the reasons."""

import asyncio
import itertools
import os
import queue
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from time import monotonic
from typing import Any, NamedTuple

from google.protobuf.message import Message

from merganser import errors
from merganser._decode import from_problem, protocol_error
from merganser._http2 import Connection
from merganser._retry import jitter
from merganser._settings import Settings
from merganser._stream import Request, Result, Stream
from merganser._wait import on_leave
from merganser.v1.kv_pb2 import PipelineRequest

# A stream is opened after this many requests have overlapped with others, so that a useless one costs little.
_OVERLAPS_TO_OPEN = 32
# A larger message would hold up those behind it.
_MESSAGE_BYTES_MAX = 32 << 10
# How many seconds reads use unary calls after a larger reply.
_LARGE_REPLIES_FOR = 1
# The seconds between streams that fail to open. They double, because each failure costs a connection.
_BACKOFF_MIN = 0.1
_BACKOFF_MAX = 10

# The event loop of all blocking clients, by process id. A forked child must not close its parent's.
_background_loops: dict[int, asyncio.AbstractEventLoop] = {}


class Fields(NamedTuple):
    """The fields of `PipelineRequest` and `PipelineReply` that carry a method's messages."""

    request: str
    reply: str


class Pipeline:
    """The streams to one node. They live on the client's event loop, or in a blocking client on a thread."""

    def __init__(self, address: str, settings: Settings, *, blocking: bool) -> None:
        self._address = address
        self._settings = settings
        self._blocking = blocking
        self._is_forced = settings.pipelined is True
        self._loop = None if blocking else asyncio.get_running_loop()
        # Threads can change a list and advance a counter without a lock.
        self._in_flight: list[None] = []
        self._ids = itertools.count(1)
        self._overlaps = itertools.count(1)
        self._large_replies_until = 0.0
        # Only the event loop changes the rest.
        self._connections: list[Connection] = []
        self._current: Stream | None = None
        self._opening: Stream | None = None
        self._closed = False
        self._backoff = _BACKOFF_MIN
        self._reopen_at = 0.0

    async def call[Reply: Message](
        self, fields: Fields, request: Message, limit: float, unary: Callable[[float], Awaitable[Reply]]
    ) -> Reply:
        """Sends a request on a stream, or else with `unary`, which takes the seconds that remain."""
        is_alone = not self._in_flight and not self._is_forced
        self._in_flight.append(None)
        try:
            if is_alone:
                return await unary(limit)
            now, is_read = monotonic(), fields.reply != "write"
            result = None
            if self._admits(request, is_read, now):
                result = await self._send(fields, request, now + limit)
            if isinstance(result, errors.Error):
                raise result
            if result is None:
                reply = await unary(now + limit - monotonic())
                size = reply.ByteSize() if is_read else 0
            else:
                reply, size = _unwrap(result[0], fields), result[1]
            if is_read and size > _MESSAGE_BYTES_MAX:
                self._large_replies_until = monotonic() + _LARGE_REPLIES_FOR
            return reply
        finally:
            self._in_flight.pop()

    async def close(self) -> None:
        """Interrupts the requests of a blocking client, and waits for those of an asyncio client."""
        self._closed = True
        if self._loop is None or self._loop.is_closed():
            return
        if self._blocking:
            self._loop.call_soon_threadsafe(self._interrupt)
            return
        for stream in (self._opening, self._current):
            if stream is not None:
                stream.drain()
        for connection in self._connections:
            await asyncio.shield(connection.closed)

    def _admits(self, request: Message, is_read: bool, now: float) -> bool:
        if is_read and now < self._large_replies_until:
            return False
        if self._current is None and not self._is_forced and next(self._overlaps) % _OVERLAPS_TO_OPEN:
            return False
        return request.ByteSize() <= _MESSAGE_BYTES_MAX

    async def _send(self, fields: Fields, request: Message, deadline: float) -> Result:
        request_id = next(self._ids)
        content: dict[str, Any] = {fields.request: request}
        message = PipelineRequest(id=request_id, **content).SerializeToString()
        if self._blocking:
            return self._send_and_block(request_id, message, deadline)
        result: asyncio.Future[Result] = asyncio.get_running_loop().create_future()

        def deliver(value: Result) -> None:
            if not result.done():
                result.set_result(value)

        pending = Request(request_id, message, deadline, deliver)
        self._submit(pending)
        on_leave(pending.abandon)
        try:
            return await result
        except asyncio.CancelledError:
            pending.abandon()
            raise

    def _send_and_block(self, request_id: int, message: bytes, deadline: float) -> Result:
        loop = self._loop = self._loop or _background_loop()
        if loop is None:
            return None
        results: queue.SimpleQueue[Result] = queue.SimpleQueue()
        pending = Request(request_id, message, deadline, results.put)
        loop.call_soon_threadsafe(self._submit, pending)
        on_leave(lambda: loop.call_soon_threadsafe(pending.abandon))
        # The event loop enforces the deadline. This one matters only if its thread has been stopped.
        with suppress(queue.Empty):
            return results.get(timeout=max(deadline - monotonic(), 0) + 1)
        return errors.Unavailable(f"{self._address}: no response in time", sent=True)

    def _submit(self, request: Request) -> None:
        if self._closed or monotonic() >= request.deadline:
            request.deliver(None)
            return
        size = len(request.message)
        usage = 1 if self._current is None else self._current.usage(size)
        if self._current is not None and usage > 1:
            self._current.retire()
        if usage > 0.5 and self._opening is None and monotonic() >= self._reopen_at:
            self._opening = self._open()
        if self._current is not None:
            self._current.add(request)
        elif self._is_forced and self._opening is not None and self._opening.usage(size) <= 1:
            self._opening.add(request)
        else:
            request.deliver(None)

    def _open(self) -> Stream:
        settings = self._settings
        self._connections = [each for each in self._connections if not each.closed.done()]
        if not self._connections or not self._connections[-1].takes_calls:
            self._connections.append(Connection(self._address, settings.tls_context))
        connection = self._connections[-1]
        return Stream(self._address, connection, settings.headers, settings.attempt_timeout, self._on_change)

    def _on_change(self, stream: Stream) -> None:
        if stream is self._current:
            self._current = None
        elif stream is self._opening:
            # The old stream also goes if the new one has failed, or else each request would open another.
            old, self._opening = self._current, None
            self._current = None if stream.is_retired else stream
            if stream.is_retired:
                self._reopen_at = monotonic() + self._backoff * (1 + jitter()) / 2
                self._backoff = min(2 * self._backoff, _BACKOFF_MAX)
            else:
                self._backoff = _BACKOFF_MIN
            if old is not None:
                old.retire()

    def _interrupt(self) -> None:
        for connection in self._connections:
            connection.close("the client is closed")


def _unwrap(reply: Any, fields: Fields) -> Any:
    outcome = reply.WhichOneof("outcome")
    if outcome == "problem":
        raise from_problem(reply.problem)
    if outcome != fields.reply:
        raise protocol_error("a pipelined reply does not match its request")
    return getattr(reply, outcome)


def _background_loop() -> asyncio.AbstractEventLoop | None:
    """Returns None if no thread can be started, as while the interpreter exits."""
    pid = os.getpid()
    if pid not in _background_loops:
        loop = asyncio.SelectorEventLoop()
        thread = threading.Thread(target=loop.run_forever, name="merganser-pipelines", daemon=True)
        try:
            thread.start()
        except RuntimeError:
            loop.close()
            return None
        if _background_loops.setdefault(pid, loop) is not loop:
            loop.call_soon_threadsafe(loop.stop)  # Another thread was faster.
            thread.join()
            loop.close()
    return _background_loops[pid]
