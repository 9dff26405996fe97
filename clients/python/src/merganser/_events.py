"""The events of a watch, and how replies become events. It does no I/O."""

from collections import deque
from dataclasses import dataclass
from typing import Any, TypeAlias

from merganser import errors
from merganser._data import KeyParts
from merganser._entry import Entry
from merganser._modes import Mode

_KEYS_MAX = 65_536


@dataclass(frozen=True)
class Reset:
    """Discard all keys and the saved cursor; the current keys follow.

    A watch without a cursor begins with this. It occurs again only if the watch was resumed or has more than
    65,536 keys.

    A feed without a cursor begins with this too. Otherwise it occurs there only with `allow_reset`. To keep
    serving the old keys, mark them instead, and discard those that are still marked at `ListingDone`.
    """

    reason: str = ""
    """Why a feed could not continue from its cursor, for people."""


@dataclass(frozen=True)
class Removed:
    """A key was deleted or has expired."""

    key: bytes
    sort_key: bytes


@dataclass(frozen=True)
class Synced:
    """The events so far cover the whole range. An idle watch repeats this once a minute."""

    cursor: bytes
    """Save this together with the keys. A watch in any process can continue from it."""


@dataclass(frozen=True)
class Interrupted:
    """No node can serve the watch or feed, which goes on. The keys may be outdated until it has caught up."""

    error: errors.Error


WatchEvent: TypeAlias = Entry[Mode] | Reset | Removed | Synced | Interrupted
"""An `Entry` is the new state of a key that has a value."""


class Differences:
    """Reports only how a repeated listing differs from what the caller holds, as far as that is known."""

    def __init__(self) -> None:
        self.events: deque[WatchEvent[Any]] = deque()
        # A hash of the state of each key that the caller holds. None if they are unknown or too many.
        self._held: dict[KeyParts, int] | None = None
        # During a listing, the held keys that it has not named yet.
        self._unlisted: set[KeyParts] | None = None

    def begin_listing(self) -> None:
        if self._held is None:
            self._held = {}
            self.events.append(Reset())
        self._unlisted = set(self._held)

    def record(self, entry: Entry[Any], state: bytes) -> None:
        """Records an item of a reply. `state` is its encoding."""
        key = entry.key, entry.sort_key
        if self._unlisted is not None:
            self._unlisted.discard(key)
        if not entry.found:
            self._remove(key)
            return
        if self._held is not None:
            if self._held.get(key) == hash(state):
                return
            self._held[key] = hash(state)
            if len(self._held) > _KEYS_MAX:
                self._held = None
        self.events.append(entry)

    def end_reply(self, listing_done: bool, more: bool, cursor: bytes) -> None:
        if listing_done:
            for key in sorted(self._unlisted or ()):
                self._remove(key)
            self._unlisted = None
        # A watch that resumed in the middle of a listing could not tell which keys are gone.
        if self._unlisted is None and not more:
            self.events.append(Synced(cursor))

    def _remove(self, key: KeyParts) -> None:
        if self._held is None or self._held.pop(key, None) is not None:
            self.events.append(Removed(*key))
