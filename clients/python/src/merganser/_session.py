"""The contexts that the reads of a session must cover."""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Container

from merganser._data import KeyParts

KEYS_MAX = 8192
CONTEXTS_MAX = 8


class Session:
    """The known contexts of the most recently used keys.

    Contexts are signed, so a client cannot merge them. A key has several if its requests ran concurrently.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._known: OrderedDict[KeyParts, list[bytes]] = OrderedDict()

    def known(self, key: KeyParts) -> list[bytes]:
        with self._lock:
            return self._known.get(key, [])

    def keys_of(self, partition: bytes) -> list[KeyParts]:
        with self._lock:
            return [key for key in self._known if key[0] == partition]

    def record(self, key: KeyParts, covered: Container[bytes], context: bytes) -> None:
        """Records the context of a reply, which replaces the `covered` contexts of its request."""
        if not context:
            return
        with self._lock:
            kept = [known for known in self._known.pop(key, []) if known != context and known not in covered]
            self._known[key] = [*kept, context][-CONTEXTS_MAX:]
            if len(self._known) > KEYS_MAX:
                self._known.popitem(last=False)

    def record_invalid(self, key: KeyParts, refused: Container[bytes]) -> None:
        """Forgets all keys if the `refused` contexts include a known one.

        What invalidates one context, such as truncating the keyspace, invalidates those of all keys.
        """
        with self._lock:
            if any(known in refused for known in self._known.get(key, [])):
                self._known.clear()
