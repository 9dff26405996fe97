"""An event that threads wait for in the blocking client, and tasks in the asyncio client."""

from __future__ import annotations

import asyncio
import threading


class Flag:
    """Once set, it stays set."""

    __slots__ = ("_event", "_waiters", "is_set")

    def __init__(self, *, blocking: bool) -> None:
        self.is_set = False
        self._event = threading.Event() if blocking else None
        self._waiters: list[asyncio.Future[None]] = []

    def set(self) -> None:
        self.is_set = True
        if self._event is not None:
            self._event.set()
        for waiter in self._waiters:
            _wake(waiter)

    async def wait(self, seconds: float | None) -> bool:
        """Returns whether the flag was set in time."""
        if self._event is not None:
            return self._event.wait(seconds)
        if self.is_set:
            return True
        # Before Python 3.12, `asyncio.wait_for` costs a task, and can swallow a cancellation.
        loop = asyncio.get_running_loop()
        waiter = loop.create_future()
        timer = None if seconds is None else loop.call_later(seconds, _wake, waiter)
        self._waiters.append(waiter)
        try:
            await waiter
        finally:
            self._waiters.remove(waiter)
            if timer is not None:
                timer.cancel()
        return self.is_set


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
