"""Remembers the contexts that later reads and patches must cover, so that a client reads its own writes."""

import os
import threading
from collections import OrderedDict
from collections.abc import Collection
from typing import NamedTuple

KEYS_MAX = 8192
CONTEXTS_MAX = 8

# A keyspace, a key and a sort key.
type Name = tuple[str, bytes, bytes]


class Known(NamedTuple):
    """The fields of `kv.Session`. Contexts are signed, so a client cannot merge them."""

    contexts: tuple[bytes, ...] = ()
    primary_copies: int = 0


_NOTHING = Known()


class Session:
    """What is known of the most recent keys: those that were written and, if `includes_reads`, read."""

    def __init__(self, *, includes_reads: bool) -> None:
        self.includes_reads = includes_reads
        # By process id, because a forked child may inherit a lock that is held.
        self._locks: dict[int, threading.Lock] = {}
        self._known: OrderedDict[Name, Known] = OrderedDict()

    def known(self, name: Name) -> Known:
        return self._known.get(name, _NOTHING)

    def names_in(self, partition: bytes) -> list[Name]:
        with self._lock():
            return [name for name in self._known if name[1] == partition]

    def record_write(self, name: Name, covered: Collection[bytes], context: bytes, copies: int) -> None:
        """Records the context of a reply, which replaces the `covered` contexts of its request."""
        if context:
            with self._lock():
                self._replace(name, covered, context, copies)

    def record_read(self, name: Name, covered: Collection[bytes], context: bytes) -> None:
        """Like `record_write`. The context lacks the writes that the node has given up, and may be empty."""
        if not (covered or self.includes_reads):
            return
        with self._lock():
            known = self.known(name)
            if self.includes_reads:
                # Nothing says how many primaries have what a read has found.
                self._replace(name, covered, context, 0)
            elif any(earlier in covered for earlier in known.contexts):
                self._replace(name, covered, context, known.primary_copies)

    def _replace(self, name: Name, covered: Collection[bytes], context: bytes, copies: int) -> None:
        known = self.known(name)
        contexts = [earlier for earlier in known.contexts if earlier != context and earlier not in covered]
        if contexts:
            copies = min(copies, known.primary_copies)
        if context:
            contexts.append(context)
        if not contexts:
            self._known.pop(name, None)
            return
        # `known` takes no lock, so the key must never be absent in between.
        self._known[name] = Known(tuple(contexts[-CONTEXTS_MAX:]), copies)
        self._known.move_to_end(name)
        if len(self._known) > KEYS_MAX:
            self._known.popitem(last=False)

    def _lock(self) -> threading.Lock:
        return self._locks.setdefault(os.getpid(), threading.Lock())
