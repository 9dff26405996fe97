"""An offline editor of a shared shopping list. README.md describes its commands."""

import json
import os
import sys
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import merganser

USAGE = "usage: editor.py FILE show | add NAME [QUANTITY] | remove NAME | sync | resolve"
KEY = "shopping"


@dataclass
class Copy:
    """The contents of the local file."""

    items: dict[str, int] = field(default_factory=dict)
    synced: dict[str, int] = field(default_factory=dict)
    """The list before the local edits."""
    context: str = ""
    """The causal context of `synced`, in hexadecimal."""
    base: str | None = None
    """The exact bytes that were read or put with that context, in hexadecimal."""
    sending: dict[str, int] | None = None
    """A list that was sent with that context, but not acknowledged."""


def from_document(document: Any) -> dict[str, int]:
    try:
        return {str(item["name"]): int(item["quantity"]) for item in document["items"]}
    except KeyError, TypeError:
        raise ValueError("a shopping list must have `items` with a name and a quantity") from None


def to_document(items: dict[str, int]) -> dict[str, Any]:
    return {"items": [{"name": name, "quantity": quantity} for name, quantity in items.items()]}


def unite(siblings: list[dict[str, Any]]) -> dict[str, Any]:
    items: dict[str, int] = {}
    for sibling in siblings:
        for name, quantity in from_document(sibling).items():
            items[name] = max(quantity, items.get(name, quantity))
    return to_document(items)


def load(file: Path) -> Copy:
    try:
        copy = Copy(**json.loads(file.read_bytes()))
        copy.items = dict(copy.items)
    except FileNotFoundError:
        return Copy()
    except TypeError, ValueError:
        raise ValueError(f"{file} is not a file of this editor") from None
    return copy


def save(file: Path, copy: Copy) -> None:
    partial = file.with_name(f"{file.name}.partial")
    partial.write_text(json.dumps(asdict(copy)))
    partial.replace(file)


def send(file: Path, copy: Copy, items: dict[str, int], lists: merganser.Keyspace) -> Copy:
    copy.sending = items
    save(file, copy)
    value = json.dumps(to_document(items)).encode()
    base = None if copy.base is None else bytes.fromhex(copy.base)
    written = lists.put(KEY, value, context=bytes.fromhex(copy.context), base=base)
    for path in written.merge.report.discarded:
        print(f"one of two changes to {json.dumps(path)} was discarded", file=sys.stderr)
    copy = Copy(copy.items, items, written.context.hex(), value.hex() if written.accepts_base else None)
    save(file, copy)
    return copy


def fetch(copy: Copy, lists: merganser.Keyspace) -> Copy:
    entry = lists.get(KEY, after=bytes.fromhex(copy.context))
    value = entry.value
    if value is None:
        value = json.dumps(to_document({})).encode()
        entry.put(value)
    items = from_document(json.loads(value))
    return Copy(dict(items), items, entry.context.hex(), None if entry.base is None else entry.base.hex())


def sync(file: Path, copy: Copy, lists: merganser.Keyspace) -> Copy:
    if not copy.context:  # A new editor adds its items to the shared list.
        added, copy = copy.items, fetch(copy, lists)
        copy.items |= added
    if copy.sending is not None:  # The cluster recognizes a resend only if it is unchanged.
        copy = send(file, copy, copy.sending, lists)
    if copy.items != copy.synced:
        copy = send(file, copy, copy.items, lists)
    return fetch(copy, lists)


def run(file: Path, command: list[str]) -> int:
    copy = load(file)
    match command:
        case ["show"]:
            pass
        case ["add", name] if name:
            copy.items[name] = 1
        case ["add", name, number] if name and number.isdecimal() and 0 < int(number) < 2**53:
            copy.items[name] = int(number)
        case ["remove", name]:
            copy.items.pop(name, None)
        case ["sync" | "resolve" as verb]:
            nodes = os.environ.get("MERGANSER_NODE", "localhost:7401")
            tls = os.environ.get("MERGANSER_TLS", "merganser-data/client")
            with merganser.connect(nodes, tls=None if tls == "none" else tls) as db:
                lists = db.keyspace("lists", content_type="application/json")
                if verb == "resolve":
                    lists.document(KEY).update(lambda old: old or to_document({}), on_conflict=unite)
                copy = sync(file, copy, lists)
        case _:
            print(USAGE, file=sys.stderr)
            return 2
    save(file, copy)
    for name, quantity in sorted(copy.items.items()):
        print(name if name.isprintable() else json.dumps(name), quantity)
    return 0


def main() -> int:
    if len(sys.argv) < 3:
        print(USAGE, file=sys.stderr)
        return 2
    try:
        return run(Path(sys.argv[1]), sys.argv[2:])
    except (merganser.Error, OSError, ValueError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
