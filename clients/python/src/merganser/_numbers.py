"""Keeps the digits of the JSON numbers that an update does not touch."""

import re
import secrets

from merganser._data import to_json
from merganser._decode import invalid

# Marks the strings that carry numbers through `json.dumps`. It never leaves this module.
_MARK = secrets.token_hex(16)
_MARKED = re.compile(f'"{_MARK}([^"]+)"')


class Numbers:
    """The floats of one document, and the text from which each was parsed.

    A float holds about 17 digits, so writing it back can change the number, and a merge would take that for
    an edit. Floats are recognized by identity, which survives moving and copying, but not arithmetic.
    """

    def __init__(self) -> None:
        # Holding each float keeps its id from being reused.
        self._texts: dict[int, tuple[float, str]] = {}

    def parse(self, text: str) -> float:
        number = float(text)
        if repr(number) != text:
            self._texts[id(number)] = number, text
        return number

    def to_json(self, document: object) -> str:
        if not self._texts:
            return to_json(document)
        try:
            return _MARKED.sub(r"\1", to_json(self._mark(document)))
        except RecursionError:
            raise invalid("value", "it contains itself, or is nested too deeply") from None

    def _mark(self, value: object) -> object:
        if isinstance(value, dict):
            return {name: self._mark(inner) for name, inner in value.items()}
        if isinstance(value, list | tuple):
            return [self._mark(inner) for inner in value]
        if id(value) in self._texts:
            return _MARK + self._texts[id(value)][1]
        return value
