"""Keys, values and JSON as callers give them, and their conversion to bytes."""

import json
from collections.abc import Callable
from typing import Any, TypeAlias

from merganser import errors
from merganser._decode import invalid, too_large

Data: TypeAlias = str | bytes | bytearray | memoryview
"""Bytes. A string stands for its UTF-8 encoding."""
Key: TypeAlias = Data | tuple[Data, Data]
"""A key, or a partition key and a sort key. Together they have 1 to 256 bytes."""
type KeyParts = tuple[bytes, bytes]

KEY_BYTES_MAX = 256
VALUE_BYTES_MAX = 1 << 20


def to_bytes(field: str, data: Data) -> bytes:
    if isinstance(data, bytes):
        return data
    if isinstance(data, str):
        try:
            return data.encode()
        except UnicodeEncodeError as error:
            raise invalid(field, f"the string cannot be encoded as UTF-8: {error.reason}") from None
    if isinstance(data, bytearray | memoryview):
        return bytes(data)
    raise invalid(field, f"expected str or bytes, not {type(data).__name__}")


def opaque_bytes(field: str, data: object) -> bytes:
    """Checks something that a node returned earlier. A string is probably its hexadecimal or Base64 form."""
    if not isinstance(data, bytes | bytearray | memoryview):
        raise invalid(field, f"expected bytes, not {type(data).__name__}")
    return bytes(data)


def key_parts(key: Key) -> KeyParts:
    """Returns the partition key and the sort key, which is empty if there is none."""
    if isinstance(key, tuple) and len(key) == 2:
        partition, sort = to_bytes("key", key[0]), to_bytes("sort_key", key[1])
    else:
        partition, sort = to_bytes("key", key), b""
    if not partition:
        raise invalid("key", "it is empty")
    if len(partition) + len(sort) > KEY_BYTES_MAX:
        raise too_large("key", len(partition) + len(sort), KEY_BYTES_MAX)
    return partition, sort


def value_bytes(field: str, data: Data) -> bytes:
    value = to_bytes(field, data)
    if len(value) > VALUE_BYTES_MAX:
        raise too_large(field, len(value), VALUE_BYTES_MAX)
    return value


def to_json(value: object) -> str:
    try:
        return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    except (TypeError, ValueError, RecursionError) as error:
        raise invalid("value", f"it cannot be written as JSON: {error}") from None


def from_json(data: bytes, parse_float: Callable[[str], float] | None = None) -> Any:
    try:
        return json.loads(data, parse_float=parse_float)
    except (ValueError, RecursionError) as error:
        raise unexpected_value(f"the value is not JSON: {error}") from None


def unexpected_value(reason: str) -> errors.InvalidValue:
    """Returns the error for a stored value that is not of the type that the caller asked for."""
    return errors.InvalidValue(reason, kind="malformed", reason=reason)
