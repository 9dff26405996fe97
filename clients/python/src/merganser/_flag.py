"""An event that threads wait for in the blocking client, and tasks in the asyncio client."""

import asyncio
import threading
from contextlib import suppress


class Flag:
    """Once set, it stays set."""

    __slots__ = ("_event", "is_set")

    def __init__(self, *, blocking: bool) -> None:
        self.is_set = False
        self._event = threading.Event() if blocking else asyncio.Event()

    def set(self) -> None:
        self.is_set = True
        self._event.set()

    async def wait(self, seconds: float | None) -> bool:
        """Returns whether the flag was set in time."""
        if isinstance(self._event, threading.Event):
            return self._event.wait(seconds)
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._event.wait()
        return self.is_set
