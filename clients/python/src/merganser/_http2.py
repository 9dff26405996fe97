"""Streaming gRPC calls on asyncio, over the HTTP/2 of the package `h2`.

Only pipelines use it, because grpcio spends more time on a message of a stream than on a whole unary call.
It ignores a call's status, because each reply of a pipeline carries its own error.

The streams have a connection of their own. A TCP balancer can give it to another node, which then
converts the deadlines that were set on the first node's clock.
"""

import asyncio
import ssl
import struct
from collections.abc import Iterable
from contextlib import suppress
from typing import Protocol, cast

from h2 import events
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes

# gRPC's prefix of a message: whether it is compressed, and its length.
_MESSAGE_HEADER = struct.Struct(">BI")
_RECEIVE_WINDOW = 16 << 20
# Twice the largest reply of a node.
_MESSAGE_BYTES_MAX = 8 << 20


class Receiver(Protocol):
    """Gets the events of a call."""

    def on_message(self, message: bytes) -> None: ...
    def on_end(self, reason: str) -> None: ...


class _Call:
    def __init__(self, receiver: Receiver) -> None:
        self.receiver = receiver
        self.unsent = bytearray()
        self.received = bytearray()


class Connection(asyncio.Protocol):
    """A connection that closes when its last call ends. Calls may begin while it is still connecting."""

    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        loop = asyncio.get_running_loop()
        self.closed = loop.create_future()
        self._address = address
        self._tls = tls
        self._transport: asyncio.Transport | None = None
        self._calls: dict[int, _Call] = {}
        self._is_receiving = False
        self._h2 = H2Connection()
        self._h2.initiate_connection()
        self._h2.update_settings(
            {SettingCodes.ENABLE_PUSH: 0, SettingCodes.INITIAL_WINDOW_SIZE: _RECEIVE_WINDOW}
        )
        self._h2.increment_flow_control_window(_RECEIVE_WINDOW)
        self._connecting = loop.create_task(self._connect())

    @property
    def takes_calls(self) -> bool:
        has_ids = self._h2.highest_outbound_stream_id < self._h2.HIGHEST_ALLOWED_STREAM_ID
        has_room = len(self._calls) < self._h2.remote_settings.max_concurrent_streams
        return has_ids and has_room and not self.closed.done()

    def begin(self, path: str, headers: Iterable[tuple[str, str]], receiver: Receiver) -> int:
        """Begins a call, and returns its id."""
        call_id = self._h2.get_next_available_stream_id()
        self._calls[call_id] = _Call(receiver)
        fields = [
            (":method", "POST"),
            (":scheme", "http" if self._tls is None else "https"),
            (":path", path),
            (":authority", self._address),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
            *headers,
        ]
        self._h2.send_headers(call_id, fields)
        return call_id

    def send(self, call_id: int, messages: Iterable[bytes]) -> None:
        """Sends messages in one write, as far as flow control allows. The rest follows by itself."""
        unsent = self._calls[call_id].unsent
        for message in messages:
            unsent += _MESSAGE_HEADER.pack(0, len(message))
            unsent += message
        self._flush()

    def end(self, call_id: int, reason: str) -> None:
        """Cancels a call, unless it has ended already."""
        if call_id in self._calls:
            with suppress(ProtocolError):  # The server may have closed it in the same packet.
                self._h2.reset_stream(call_id, ErrorCodes.CANCEL)
            self._remove(call_id, reason)
            self._flush()

    def close(self, reason: str) -> None:
        """Closes the connection, and ends its calls."""
        if self.closed.done():
            return
        self.closed.set_result(None)
        self._connecting.cancel()
        if self._transport is not None:
            self._transport.abort()
            self._transport = None
        for call_id in list(self._calls):
            self._remove(call_id, reason)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if self.closed.done():
            transport.close()
            return
        self._transport = cast("asyncio.Transport", transport)
        self._flush()

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self.close(f"the connection was lost: {error}" if error else "the connection was closed")

    def data_received(self, data: bytes) -> None:
        # `h2` is ahead of its events, so nothing is sent until all of them are handled.
        self._is_receiving = True
        try:
            for event in self._h2.receive_data(data):
                self._on_event(event)
        except ProtocolError as error:
            self.close(f"the HTTP/2 connection ended: {error}")
        finally:
            self._is_receiving = False
        self._flush()

    async def _connect(self) -> None:
        host, _, port = self._address.rpartition(":")
        loop = asyncio.get_running_loop()
        try:
            await loop.create_connection(lambda: self, host.strip("[]"), int(port), ssl=self._tls)
        # The last two come from resolving a name: a malformed one, or any while the interpreter exits.
        except (OSError, ValueError, RuntimeError) as error:
            self.close(f"cannot connect: {error}")

    def _on_event(self, event: events.Event) -> None:
        if isinstance(event, events.DataReceived):
            self._h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            if (call := self._calls.get(event.stream_id)) is not None:
                call.received += event.data
                self._deliver(event.stream_id, call)
        elif isinstance(event, events.StreamEnded):
            self.end(event.stream_id, "the stream was closed")
        elif isinstance(event, events.StreamReset):
            self._remove(event.stream_id, "the stream was reset")
        elif isinstance(event, events.ConnectionTerminated):
            # `h2` accepts no frame after GOAWAY, so the outstanding replies are lost.
            self.close("the server is closing the connection")

    def _deliver(self, call_id: int, call: _Call) -> None:
        received = call.received
        while len(received) >= _MESSAGE_HEADER.size and call_id in self._calls:
            is_compressed, length = _MESSAGE_HEADER.unpack_from(received)
            end = _MESSAGE_HEADER.size + length
            if is_compressed or length > _MESSAGE_BYTES_MAX:
                self.end(call_id, "the response is not a gRPC message")
            elif len(received) < end:
                break
            else:
                message = bytes(received[_MESSAGE_HEADER.size : end])
                del received[:end]
                call.receiver.on_message(message)

    def _remove(self, call_id: int, reason: str) -> None:
        call = self._calls.pop(call_id, None)
        if call is not None:
            call.receiver.on_end(reason)
            if not self._calls:
                self.close(reason)

    def _flush(self) -> None:
        if self._transport is None or self._is_receiving:
            return
        for call_id, call in self._calls.items():
            while call.unsent and (window := self._h2.local_flow_control_window(call_id)) > 0:
                size = min(window, self._h2.max_outbound_frame_size)
                self._h2.send_data(call_id, bytes(call.unsent[:size]))
                del call.unsent[:size]
        if output := self._h2.data_to_send():
            self._transport.write(output)
