"""Keys, values and JSON as callers give them, and their conversion to bytes."""

import json
import re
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

_STRING_OR_CONSTANT = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|Infinity|NaN')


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


def to_json(value: object, *, allow_infinity: bool = False) -> bytes:
    """With `allow_infinity`, an infinity is written as a number that parses to it."""
    try:
        text = json.dumps(value, ensure_ascii=False, allow_nan=allow_infinity, separators=(",", ":"))
        if allow_infinity:
            text = _STRING_OR_CONSTANT.sub(_without_constant, text)
    except (TypeError, ValueError, RecursionError) as error:
        raise invalid("value", f"it cannot be written as JSON: {error}") from None
    # UTF-8 has no encoding for half a surrogate pair. Python's escape for it is the same as JSON's.
    return text.encode(errors="backslashreplace")


def _without_constant(token: re.Match[str]) -> str:
    if token[0] == "NaN":
        raise ValueError("it contains NaN")
    return "1e999" if token[0] == "Infinity" else token[0]


def from_json(data: bytes, **hooks: Any) -> Any:
    """`hooks` are those of `json.loads`."""
    try:
        try:
            return json.loads(data, **hooks)
        except json.JSONDecodeError:
            raise
        except ValueError:
            return json.loads(data, parse_int=_integer, **hooks)
    except (ValueError, RecursionError) as error:
        raise unexpected_value(f"the value is not JSON: {error}") from None


def _integer(text: str) -> int | float:
    """An integer with more digits than `sys.get_int_max_str_digits()` becomes an infinity, as 1e400 does."""
    try:
        return int(text)
    except ValueError:
        return float(text)


def unexpected_value(reason: str) -> errors.InvalidValue:
    """Returns the error for a stored value that is not of the type that the caller asked for."""
    return errors.InvalidValue(reason, kind="malformed", reason=reason)
