"""An offline editor of a shared shopping list. README.md describes its commands."""

import json
import os
import sys
from dataclasses import asdict, dataclass, field
from pathlib import Path

import merganser

USAGE = "usage: editor.py FILE show | add NAME [QUANTITY] | remove NAME | sync"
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
    """The exact bytes that were read with that context, in hexadecimal."""


def parse_list(value: object) -> dict[str, int]:
    if not isinstance(value, dict) or not all(isinstance(quantity, int) for quantity in value.values()):
        raise ValueError("a shopping list must be an object of whole numbers")
    return dict(value)


def load(file: Path) -> Copy:
    try:
        copy = Copy(**json.loads(file.read_bytes()))
        copy.items = parse_list(copy.items)
    except FileNotFoundError:
        return Copy()
    except (TypeError, ValueError):
        raise ValueError(f"{file} is not a file of this editor") from None
    return copy


def save(file: Path, copy: Copy) -> None:
    partial = file.with_name(f"{file.name}.partial")
    partial.write_text(json.dumps(asdict(copy)))
    partial.replace(file)


def sync(file: Path, copy: Copy, lists: merganser.Keyspace) -> Copy:
    if copy.items != copy.synced:
        base = None if copy.base is None else bytes.fromhex(copy.base)
        written = lists.put(KEY, json.dumps(copy.items), context=bytes.fromhex(copy.context), base=base)
        # If the read below fails, the next sync must not send these edits again.
        save(file, Copy(copy.items, copy.items, written.context.hex()))

    entry = lists.get(KEY)
    items: dict[str, int] = {}
    for value in entry.values:
        for name, quantity in parse_list(json.loads(value)).items():
            items[name] = max(quantity, items.get(name, quantity))
    if len(entry.values) > 1:  # The cluster no longer has the common ancestor.
        entry.put(json.dumps(items))
    return Copy(items, items, entry.context.hex(), None if entry.base is None else entry.base.hex())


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
        case ["sync"]:
            nodes = os.environ.get("MERGANSER_NODE", "localhost:7401")
            tls = os.environ.get("MERGANSER_TLS", "merganser-data/client")
            with merganser.connect(nodes, tls=None if tls == "none" else tls) as db:
                copy = sync(file, copy, db.keyspace("lists", content_type="application/json").with_session())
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
