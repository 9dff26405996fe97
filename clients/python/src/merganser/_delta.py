"""Restores the items that a node sends to a watch as deltas (`ItemDelta` in kv.proto)."""

from google.protobuf.message import DecodeError

from merganser.v1 import kv_pb2 as kv

_ITEM_BYTES_MAX = 4 << 20
# Enough for every length and offset within an item.
_VARINT_BYTES_MAX = 4


class Base:
    """The last item that came with a token."""

    def __init__(self) -> None:
        self.token = b""
        self._encoded = b""

    def restore(self, sent: kv.ItemDelta) -> kv.ScanItem | None:
        """Returns the item, which becomes the base. If it cannot be restored, the base is dropped."""
        token, base = self.token, self._encoded
        self.token = self._encoded = b""
        if sent.base and sent.base != token:
            return None
        try:
            encoded = apply_delta(base, sent.data) if sent.base else sent.data
            item = kv.ScanItem.FromString(encoded)
        except ValueError, DecodeError:
            return None
        self.token, self._encoded = sent.token, encoded
        return item


def apply_delta(base: bytes, delta: bytes) -> bytes:
    """Raises `ValueError` if the delta is malformed."""
    length, at = _varint(delta, 0)
    if length > _ITEM_BYTES_MAX:
        raise ValueError("the result is too large")
    result = bytearray()
    while at < len(delta):
        literal, at = _varint(delta, at)
        result += delta[at : at + literal]
        copied, at = _varint(delta, at + literal)
        start, at = _varint(delta, at) if copied else (0, at)
        if start + copied > len(base) or len(result) + copied > length:
            raise ValueError("an instruction is out of bounds")
        result += memoryview(base)[start : start + copied]
    if len(result) != length:
        raise ValueError("the result is incomplete")
    return bytes(result)


def _varint(data: bytes, at: int) -> tuple[int, int]:
    """Returns a number and the offset after it."""
    number = 0
    for index, byte in enumerate(data[at : at + _VARINT_BYTES_MAX]):
        number |= (byte & 0x7F) << (7 * index)
        if byte < 0x80:
            return number, at + index + 1
    raise ValueError("a number is incomplete or too large")
