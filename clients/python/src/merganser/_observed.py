"""Remembers the dots of a client's operations.

Its later operations name them, so that a removal takes the client's own additions even at a node that has yet
to receive them.
"""

import os
import threading
from collections.abc import Iterable

from merganser.v1.kv_pb2 import ApplyRequest, Dot

# A client remembers at least this many keys, and at most twice as many.
_KEYS_MIN = 8192
# The protocol's limit on the dots of one operation.
_DOTS_MAX = 16

type _Name = tuple[str, bytes, bytes]


def latest(dots: Iterable[Dot]) -> list[Dot]:
    """Returns the highest dot of each of the most recent actors."""
    counters: dict[int, int] = {}
    for dot in dots:
        counters[dot.actor] = max(counters.pop(dot.actor, 0), dot.counter)
    return [Dot(actor=actor, counter=counter) for actor, counter in counters.items()][-_DOTS_MAX:]


class Observed:
    """The dots of the most recently written keys."""

    def __init__(self) -> None:
        # By process id, because a forked child may inherit a lock that is held.
        self._locks: dict[int, threading.Lock] = {}
        self._young: dict[_Name, list[Dot]] = {}
        self._old: dict[_Name, list[Dot]] = {}

    def dots(self, name: _Name) -> list[Dot]:
        return self._young.get(name) or self._old.get(name, [])

    def record(self, request: ApplyRequest, dot: Dot) -> None:
        name = request.keyspace, request.key, request.sort_key
        with self._locks.setdefault(os.getpid(), threading.Lock()):
            dots = latest([*self.dots(name), dot])
            if len(self._young) >= _KEYS_MIN:
                self._old, self._young = self._young, {}
            self._young[name] = dots
