"""The part of HTTP/2 (RFC 9113) that a client needs for streaming gRPC calls, on asyncio.

Only pipelines use it, because grpcio spends more time on a message of a stream than on a whole unary call.
It does not decode the headers of a response, so it never learns a call's status. A pipeline needs none: each
reply carries its own error.
"""

from __future__ import annotations

import asyncio
import ssl
import struct
from collections.abc import Iterable
from typing import Protocol, cast

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
# The types of frames, their flags, and the ids of settings.
_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
_END_STREAM, _ACK, _END_HEADERS, _PADDED = 1, 1, 4, 8
_ENABLE_PUSH, _INITIAL_WINDOW_SIZE = 2, 4
_CANCEL = 8

# The length and type together, the flags, and the stream.
_FRAME_HEADER = struct.Struct(">IBI")
# gRPC's prefix of a message: whether it is compressed, and its length.
_MESSAGE_HEADER = struct.Struct(">BI")
_SETTING = struct.Struct(">HI")
_NUMBER = struct.Struct(">I")
_NUMBER_MASK = (1 << 31) - 1

_FRAME_BYTES_MAX = 16_384
_DEFAULT_WINDOW = 65_535
_RECEIVE_WINDOW = 16 << 20
# Twice the largest reply of a node.
_MESSAGE_BYTES_MAX = 8 << 20


class Receiver(Protocol):
    """Gets the events of a call."""

    def on_message(self, message: bytes) -> None: ...
    def on_goaway(self) -> None:
        """The server is about to close the connection, and may still reply."""

    def on_end(self, reason: str) -> None: ...


class _Call:
    def __init__(self, receiver: Receiver, window: int) -> None:
        self.receiver = receiver
        self.window = window
        self.unsent = bytearray()
        self.received = bytearray()
        self.consumed = 0


class Connection(asyncio.Protocol):
    """A connection that closes when its last call ends. Calls may begin while it is still connecting."""

    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        loop = asyncio.get_running_loop()
        self.takes_calls = True
        self.closed = loop.create_future()
        self._address = address
        self._tls = tls
        self._transport: asyncio.Transport | None = None
        self._calls: dict[int, _Call] = {}
        self._next_id = 1
        self._window = self._initial_window = _DEFAULT_WINDOW
        self._consumed = 0
        self._input = bytearray()
        self._output = bytearray(_PREFACE)
        settings = _SETTING.pack(_ENABLE_PUSH, 0) + _SETTING.pack(_INITIAL_WINDOW_SIZE, _RECEIVE_WINDOW)
        self._add_frame(_SETTINGS, 0, 0, settings)
        self._add_frame(_WINDOW_UPDATE, 0, 0, _NUMBER.pack(_RECEIVE_WINDOW - _DEFAULT_WINDOW))
        self._connecting = loop.create_task(self._connect())

    def begin(self, path: str, headers: Iterable[tuple[str, str]], receiver: Receiver) -> int:
        """Begins a call, and returns its id."""
        call_id, self._next_id = self._next_id, self._next_id + 2
        if self._next_id > _NUMBER_MASK:
            self.takes_calls = False
        self._calls[call_id] = _Call(receiver, self._initial_window)
        fields = [
            (":method", "POST"),
            (":scheme", "http" if self._tls is None else "https"),
            (":path", path),
            (":authority", self._address),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
            *headers,
        ]
        self._add_frame(_HEADERS, _END_HEADERS, call_id, _header_block(fields))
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
            self._add_frame(_RST_STREAM, 0, call_id, _NUMBER.pack(_CANCEL))
            self._remove(call_id, reason)
            self._flush()

    def close(self, reason: str) -> None:
        """Closes the connection, and ends its calls."""
        if self.closed.done():
            return
        self.closed.set_result(None)
        self.takes_calls = False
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
        self._input += data
        while len(self._input) >= _FRAME_HEADER.size and not self.closed.done():
            length_and_type, flags, call_id = _FRAME_HEADER.unpack_from(self._input)
            length, kind = divmod(length_and_type, 256)
            end = _FRAME_HEADER.size + length
            if length > _FRAME_BYTES_MAX:
                self.close("the server does not speak HTTP/2")
            elif len(self._input) < end:
                break
            else:
                payload = self._input[_FRAME_HEADER.size : end]
                del self._input[:end]
                try:
                    self._on_frame(kind, flags, call_id & _NUMBER_MASK, payload)
                except (struct.error, IndexError):
                    self.close("the server sent a malformed HTTP/2 frame")
        self._flush()

    async def _connect(self) -> None:
        host, _, port = self._address.rpartition(":")
        loop = asyncio.get_running_loop()
        try:
            await loop.create_connection(lambda: self, host.strip("[]"), int(port), ssl=self._tls)
        # The last two come from resolving a name: a malformed one, or any while the interpreter exits.
        except (OSError, ValueError, RuntimeError) as error:
            self.close(f"cannot connect: {error}")

    def _on_frame(self, kind: int, flags: int, call_id: int, payload: bytearray) -> None:
        call = self._calls.get(call_id)
        if kind == _DATA:
            self._consumed = self._replenish(0, self._consumed + len(payload))
            if call is not None:
                call.consumed = self._replenish(call_id, call.consumed + len(payload))
                call.received += payload[1 : len(payload) - payload[0]] if flags & _PADDED else payload
                self._deliver(call_id, call)
        elif kind == _WINDOW_UPDATE:
            increment = _NUMBER.unpack(payload)[0] & _NUMBER_MASK
            if call_id == 0:
                self._window += increment
            elif call is not None:
                call.window += increment
        elif kind == _SETTINGS and not flags & _ACK:
            for setting, value in _SETTING.iter_unpack(payload):
                if setting == _INITIAL_WINDOW_SIZE:
                    for each in self._calls.values():
                        each.window += value - self._initial_window
                    self._initial_window = value
            self._add_frame(_SETTINGS, _ACK, 0, b"")
        elif kind == _PING and not flags & _ACK:
            self._add_frame(_PING, _ACK, 0, payload)
        elif kind == _GOAWAY:
            self.takes_calls = False
            for each in list(self._calls.values()):
                each.receiver.on_goaway()
        elif kind == _RST_STREAM:
            self._remove(call_id, "the stream was reset")
        if kind in (_DATA, _HEADERS) and flags & _END_STREAM:
            self.end(call_id, "the stream was closed")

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

    def _replenish(self, call_id: int, consumed: int) -> int:
        """Restores a receive window once half of it is consumed. Returns what is still consumed."""
        if consumed < _RECEIVE_WINDOW // 2:
            return consumed
        self._add_frame(_WINDOW_UPDATE, 0, call_id, _NUMBER.pack(consumed))
        return 0

    def _remove(self, call_id: int, reason: str) -> None:
        call = self._calls.pop(call_id, None)
        if call is not None:
            call.receiver.on_end(reason)
            if not self._calls:
                self.close(reason)

    def _add_frame(self, kind: int, flags: int, call_id: int, payload: bytes | bytearray) -> None:
        self._output += _FRAME_HEADER.pack(len(payload) << 8 | kind, flags, call_id)
        self._output += payload

    def _flush(self) -> None:
        for call_id, call in self._calls.items():
            while (size := min(len(call.unsent), call.window, self._window, _FRAME_BYTES_MAX)) > 0:
                self._add_frame(_DATA, 0, call_id, call.unsent[:size])
                del call.unsent[:size]
                call.window -= size
                self._window -= size
        if self._output and self._transport is not None:
            output, self._output = self._output, bytearray()
            self._transport.write(output)


def _header_block(fields: Iterable[tuple[str, str]]) -> bytearray:
    """Encodes headers in HPACK (RFC 7541) without compression."""
    block = bytearray(b"\x20")  # The dynamic table has size 0, which suits every server.
    for field in fields:
        block.append(0x10)  # A literal name and value follow, which no proxy may index.
        for text in field:
            encoded = text.encode()
            block += _hpack_length(len(encoded)) + encoded
    return block


def _hpack_length(length: int) -> bytearray:
    if length < 127:
        return bytearray([length])
    encoded, rest = bytearray([127]), length - 127
    while rest >= 128:
        encoded.append(rest % 128 + 128)
        rest //= 128
    encoded.append(rest)
    return encoded
