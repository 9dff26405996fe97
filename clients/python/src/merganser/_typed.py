"""Typed views of single keys, for the built-in counter, set, map and JSON plugins."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from merganser._data import Data, Key, from_json, key_parts, to_json, unexpected_value
from merganser._decode import invalid, protocol_error
from merganser._draft import Draft, parse_document
from merganser._entry import Entry
from merganser._modes import Handle, Mode, operation
from merganser._observed import latest
from merganser._scope import Scope
from merganser._settings import Duration
from merganser._update import Change, call_change, update
from merganser.v1.kv_pb2 import STATE_FOUND, Dot, WriteMerge, WriteReply


class _View(Handle[Mode]):
    def __init__(self, scope: Scope, key: Key) -> None:
        self._blocking = scope.cluster.blocking
        self._scope = scope
        self._key = key_parts(key)
        # The client remembers these too, but only for its most recent keys.
        self._dots: list[Dot] = []

    async def _apply(self, op: Data, request_id: bytes | None) -> WriteReply:
        request = self._scope.apply_request(self._key, op, observed=self._dots, request_id=request_id)
        return await self._scope.write(request, self._observe)

    def _observe(self, reply: WriteReply) -> None:
        if reply.HasField("dot"):
            self._dots = latest([*self._dots, reply.dot])

    async def _query[T](self, path: str, kind: type[T]) -> T:
        """Returns a query's JSON result, or the empty value of `kind` for a missing key."""
        return self._parse(await self._scope.query(self._key, path), kind)

    def _parse[T](self, result: bytes | None, kind: type[T]) -> T:
        value = kind() if result is None else from_json(result)
        if not isinstance(value, kind):
            name = type(self).__name__.lower()
            raise unexpected_value(f"the keyspace `{self._scope.name}` does not hold a {name} at this key")
        return value


class Counter(_View[Mode]):
    """A key of a `lattice:pn-counter` keyspace. Concurrent changes add up, and a retry counts once."""

    @operation
    async def add(self, amount: int = 1, *, request_id: bytes | None = None) -> WriteReply:
        """Adds a whole number, which may be negative."""
        return await self._apply(_addition(amount), request_id)

    @operation
    async def add_and_get(self, amount: int = 1, *, request_id: bytes | None = None) -> int:
        """Like `add`, and returns the total right after it. A retry's total may include later changes."""
        request = self._scope.apply_request(
            self._key, _addition(amount), query="", observed=self._dots, request_id=request_id
        )
        reply = await self._scope.write(request, self._observe)
        if not reply.HasField("answer"):
            raise protocol_error("the amount was added, but the reply has no total")
        # Only a retry can find that the counter has expired since.
        return self._parse(reply.answer.result if reply.answer.state == STATE_FOUND else None, int)

    @operation
    async def reset(self, *, request_id: bytes | None = None) -> WriteReply:
        """Subtracts what has been counted. Concurrent additions survive."""
        return await self._apply("reset", request_id)

    @operation
    async def get(self) -> int:
        """Returns the total, which is 0 for a missing key."""
        return await self._query("", int)


class Set(_View[Mode]):
    """A key of a `lattice:or-set` keyspace: a set of strings. An addition survives a concurrent removal."""

    @operation
    async def add(self, member: str, *more: str, request_id: bytes | None = None) -> WriteReply:
        """Adds members."""
        return await self._apply(to_json({"add": [member, *more] if more else member}), request_id)

    @operation
    async def remove(self, member: str, *more: str, request_id: bytes | None = None) -> WriteReply:
        """Removes members, if they are present."""
        return await self._apply(to_json({"remove": [member, *more] if more else member}), request_id)

    @operation
    async def clear(self, *, request_id: bytes | None = None) -> WriteReply:
        """Removes all members."""
        return await self._apply('{"clear":true}', request_id)

    @operation
    async def contains(self, member: str) -> bool:
        """Returns whether the set has a member."""
        return await self._query(f"has/{member}", bool)

    @operation
    async def get(self) -> set[str]:
        """Returns the members, which are none for a missing key."""
        return set(await self._query("", list))


class Map(_View[Mode]):
    """A key of a `lattice:lww-map` keyspace: named JSON values. The latest write of each field wins."""

    @operation
    async def set(self, fields: Mapping[str, object], *, request_id: bytes | None = None) -> WriteReply:
        """Sets these fields, and keeps the others."""
        return await self._apply(to_json({"set": dict(fields)}), request_id)

    @operation
    async def remove(self, field: str, *more: str, request_id: bytes | None = None) -> WriteReply:
        """Removes fields, if they are present."""
        return await self._apply(to_json({"remove": [field, *more] if more else field}), request_id)

    @operation
    async def clear(self, *, request_id: bytes | None = None) -> WriteReply:
        """Removes all fields."""
        return await self._apply('{"clear":true}', request_id)

    @operation
    async def get(self) -> dict[str, Any]:
        """Returns all fields, which are none for a missing key."""
        return await self._query("", dict)


class Document(_View[Mode]):
    """A key of a `json-merge` keyspace: a JSON object whose concurrent edits are merged field by field."""

    @operation
    async def get(self) -> dict[str, Any] | None:
        """Returns the document, or None for a missing key. Raises `Unresolved` if it has siblings."""
        reply = await self._scope.get(self._scope.get_request(self._key))
        value = Entry(self._scope, self._key, reply).value
        return None if value is None else parse_document(value)

    @operation
    async def update(
        self,
        change: Change[dict[str, Any], dict[str, Any]],
        *,
        if_unchanged: bool | None = None,
        ttl: Duration | None = None,
        on_conflict: Change[list[dict[str, Any]], dict[str, Any]] | None = None,
        on_merge: Change[WriteMerge, object] | None = None,
    ) -> dict[str, Any]:
        """Replaces the document (`{}` if missing) with `change(document)`, and returns the result.

        To replace the document with one of its parts, return a copy. The part itself is taken for a mistake.

        What `change` does not touch keeps its bytes. See `Keyspace.update` for `if_unchanged` and `ttl`, and
        for how often `change` is called.

        Siblings that the plugin could not merge are passed to `on_conflict`. Its result is stored, and then
        edited. Without it, they raise `Unresolved`. If the edit is merged with concurrent writes, `on_merge`
        gets the report; the returned document does not include those writes.
        """
        document: dict[str, Any] = {}

        async def edit(entry: Entry[Any]) -> bytes:
            nonlocal document
            value = entry.value
            draft = Draft(self._scope, self._key, [b"{}" if value is None else value])
            given = draft.documents[0]
            document = await call_change(self._scope, change, given)
            # `lambda board: board["todo"].pop()` would otherwise replace the board with one card.
            if document is not given and draft.has_part(document):
                raise invalid(
                    "change", "it returned a part of the document; return all of it, or a copy of the part"
                )
            return await draft.text_of("change", document)

        async def resolve(choose: Change[list[dict[str, Any]], dict[str, Any]], entry: Entry[Any]) -> bytes:
            draft = Draft(self._scope, self._key, entry.values)
            resolved: dict[str, Any] = await call_change(self._scope, choose, draft.documents)
            return await draft.text_of("on_conflict", resolved)

        def on_result(entry: Entry[Any]) -> None:
            nonlocal document
            document = parse_document(entry.value or b"{}")

        written = await update(
            self._scope,
            self._key,
            edit,
            if_unchanged=if_unchanged,
            ttl=ttl,
            content_type=None,
            default_content_type="application/json",
            resolve=None if on_conflict is None else partial(resolve, on_conflict),
            on_result=on_result,
        )
        if on_merge is not None and written.merge is not None:
            await call_change(self._scope, on_merge, written.merge)
        return document


def _addition(amount: int) -> str:
    if not isinstance(amount, int) or not -(1 << 63) <= amount < 1 << 63:
        raise invalid("amount", "it must be a whole number of 64 bits")
    return f"{amount:+d}"
