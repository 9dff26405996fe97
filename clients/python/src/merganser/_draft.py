"""Decodes stored documents for an update's function, and turns its result into the text to put."""

from typing import Any, NoReturn

from merganser import errors
from merganser._data import KeyParts, from_json, to_json, unexpected_value
from merganser._decode import invalid
from merganser._scope import Scope

_CONTAINERS = dict, list


class Draft:
    """The documents that a function edits, one for each stored value.

    Decoding and encoding rounds numbers, and drops white space and escapes. So a draft encodes each document
    before the function can change it, and a node applies only the difference to the stored text.
    """

    def __init__(self, scope: Scope, key: KeyParts, values: list[bytes]) -> None:
        self._scope = scope
        self._key = key
        self._former_objects: list[object] = []
        # A number such as 1e400 is decoded as an infinity, which then need not be the function's mistake.
        self._has_infinity = False
        self.documents = [
            parse_document(value, object_hook=self._note_object, parse_constant=_refuse) for value in values
        ]
        self._sources = list(zip(values, map(self._encode, self.documents), strict=True))

    def has_part(self, result: object) -> bool:
        """Returns whether `result` is a dictionary that is in one of the documents, or was there at first."""
        if not isinstance(result, dict):
            return False
        if id(result) in map(id, self._former_objects):
            return True
        # The result cannot be inside its own members, which rules out most of a document that was copied.
        seen = set(map(id, result.values()))
        unvisited: list[Any] = [*self.documents]
        while unvisited:
            part = unvisited.pop()
            if part is result:
                return True
            if id(part) not in seen:
                seen.add(id(part))
                inners = part.values() if isinstance(part, dict) else part
                unvisited += [inner for inner in inners if isinstance(inner, _CONTAINERS)]
        return False

    async def text_of(self, function: str, result: object) -> bytes:
        """Returns the text of `result`, in which all that `function` has not touched keeps its bytes."""
        if not isinstance(result, dict):
            raise invalid(function, f"it must return the new document, not {type(result).__name__}")
        edited = to_json(result, allow_infinity=self._has_infinity)
        if all(stored == encoded for stored, encoded in self._sources):
            return edited
        return await self._scope.rewrite(self._key, self._sources, edited)

    def _note_object(self, decoded: object) -> object:
        self._former_objects.append(decoded)
        return decoded

    def _encode(self, document: object) -> bytes:
        try:
            return to_json(document)
        except errors.InvalidArgument:
            self._has_infinity = True
            return to_json(document, allow_infinity=True)


def parse_document(value: bytes, **hooks: Any) -> dict[str, Any]:
    """`hooks` are those of `json.loads`."""
    document = from_json(value, **hooks)
    if not isinstance(document, dict):
        raise unexpected_value("the value is not a JSON object")
    return document


def _refuse(constant: str) -> NoReturn:
    raise unexpected_value(f"the value is not JSON: it contains {constant}")
