"""Limits how many requests run at once. docs/decisions/pipelining.md gives the reasons."""

from __future__ import annotations

import asyncio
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
_SLOT_BYTES = 32 << 10
# This part of an explicit timeout is kept for the answer. A write that is sent later would end as uncertain.
_ANSWER_SHARE = 0.1


class Limiter:
    """A semaphore whose waiters take their turns in order."""

    def __init__(self, slots: int, *, blocking: bool) -> None:
        self._blocking = blocking
        self._lock = threading.RLock()  # The garbage collector can end an abandoned request at any time.
        self._free = slots
        self._waiting: OrderedDict[Flag, int] = OrderedDict()
        self._answered_at = 0.0

    async def run(
        self, send: Callable[[], Awaitable[T]], timeout: float, size: int = 0, deadline: float | None = None
    ) -> T:
        """Calls `send` in its turn, unless no earlier request gets a final answer for `timeout` seconds.

        With a `deadline`, it instead gives up shortly before that.
        """
        slots = 1 + size // _SLOT_BYTES
        turn = self._enter(slots)
        try:
            if not self._blocking:
                # Starting the other tasks of a burst can take seconds, which the default timeout omits.
                await asyncio.sleep(0)
            if deadline is not None:
                latest = deadline - timeout * _ANSWER_SHARE
                has_turn = turn is None or await turn.wait(latest - monotonic())
                if not has_turn or monotonic() >= latest:
                    raise errors.Unavailable("not sent, because its time ran out in the queue", sent=False)
            elif turn is not None:
                await self._wait(turn, timeout)
            result = await send()
            self._answered_at = monotonic()
            return result
        except errors.Error as error:
            if not is_retryable(error):
                self._answered_at = monotonic()
            raise
        finally:
            self._leave(turn, slots)

    def _enter(self, slots: int) -> Flag | None:
        with self._lock:
            if self._free > 0:
                self._free -= slots
                return None
            if len(self._waiting) >= _WAITING_MAX:
                raise errors.Unavailable(f"not sent, because {_WAITING_MAX} requests are waiting", sent=False)
            turn = Flag(blocking=self._blocking)
            self._waiting[turn] = slots
            return turn

    async def _wait(self, turn: Flag, timeout: float) -> None:
        left = timeout
        while not await turn.wait(left):
            left = self._answered_at + timeout - monotonic()
            if left <= 0:
                raise errors.Unavailable("not sent, because earlier requests got no answer", sent=False)

    def _leave(self, turn: Flag | None, slots: int) -> None:
        with self._lock:
            if turn is not None and not turn.is_set:
                del self._waiting[turn]
                return
            self._free += slots
            while self._waiting and self._free > 0:
                following, needed = self._waiting.popitem(last=False)
                self._free -= needed
                following.set()
