"""Limits how many requests run at once. docs/decisions/pipelining.md gives the reasons."""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from time import monotonic
from typing import TypeVar

from merganser import errors
from merganser._flag import Flag
from merganser._retry import is_retryable

T = TypeVar("T")

_WAITING_MAX = 100_000


class Limiter:
    """A semaphore whose waiters take their turns in order, and give up only if the queue has stalled."""

    def __init__(self, slots: int, *, blocking: bool) -> None:
        self._blocking = blocking
        self._lock = threading.Lock()
        self._free = slots
        self._waiting: OrderedDict[Flag, None] = OrderedDict()
        self._answered_at = 0.0

    async def run(self, send: Callable[[], Awaitable[T]], timeout: float) -> T:
        """Calls `send` in its turn, unless no earlier request gets a final answer for `timeout` seconds."""
        if (turn := self._enter()) is not None:
            await self._wait(turn, timeout)
        try:
            result = await send()
            self._answered_at = monotonic()
            return result
        except errors.Error as error:
            if not is_retryable(error):
                self._answered_at = monotonic()
            raise
        finally:
            self._leave()

    def _enter(self) -> Flag | None:
        with self._lock:
            if self._free:
                self._free -= 1
                return None
            if len(self._waiting) >= _WAITING_MAX:
                raise errors.Unavailable(f"not sent, because {_WAITING_MAX} requests are waiting", sent=False)
            turn = Flag(blocking=self._blocking)
            self._waiting[turn] = None
            return turn

    async def _wait(self, turn: Flag, timeout: float) -> None:
        left = timeout
        try:
            while not await turn.wait(left):
                left = self._answered_at + timeout - monotonic()
                if left <= 0:
                    raise errors.Unavailable("not sent, because earlier requests got no answer", sent=False)
        except BaseException:
            with self._lock:
                self._waiting.pop(turn, None)
            if turn.is_set:
                self._leave()
            raise

    def _leave(self) -> None:
        with self._lock:
            if self._waiting:
                self._waiting.popitem(last=False)[0].set()
            else:
                self._free += 1
