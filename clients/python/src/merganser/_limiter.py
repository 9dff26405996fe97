"""Limits how many requests run at once. docs/decisions/storage.md gives the reasons."""

import asyncio
import threading
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from time import monotonic

from merganser import errors
from merganser._flag import Flag
from merganser._reply_sizes import ReplySizes
from merganser._retry import is_retryable

_WAITING_MAX = 100_000
_SLOT_BYTES = 32 << 10
# This part of an explicit timeout is kept for the answer. A write that is sent later would end as uncertain.
_ANSWER_SHARE = 0.1


@dataclass(slots=True)
class _Claim:
    size: Callable[[], int]
    slots: int = 0


class Limiter:
    """A semaphore whose waiters take their turns in order."""

    def __init__(self, slots: int, *, blocking: bool) -> None:
        self._blocking = blocking
        self._lock = threading.RLock()  # The garbage collector can end an abandoned request at any time.
        self._free = slots
        self._waiting: OrderedDict[Flag, _Claim] = OrderedDict()
        self._answered_at = 0.0
        self.replies = ReplySizes()

    async def run[T](
        self,
        send: Callable[[], Awaitable[T]],
        timeout: float,
        size: Callable[[], int] = lambda: 0,
        deadline: float | None = None,
    ) -> T:
        """Calls `send` in its turn, unless no earlier request gets a final answer for `timeout` seconds.

        With a `deadline`, it instead gives up shortly before that. `size` is asked when the turn comes.
        """
        claim = _Claim(size)
        turn = self._enter(claim)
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
            self._leave(turn, claim)

    def _grant(self, claim: _Claim) -> None:
        claim.slots = 1 + claim.size() // _SLOT_BYTES
        self._free -= claim.slots

    def _enter(self, claim: _Claim) -> Flag | None:
        with self._lock:
            if self._free > 0:
                self._grant(claim)
                return None
            if len(self._waiting) >= _WAITING_MAX:
                raise errors.Unavailable(f"not sent, because {_WAITING_MAX} requests are waiting", sent=False)
            turn = Flag(blocking=self._blocking)
            self._waiting[turn] = claim
            return turn

    async def _wait(self, turn: Flag, timeout: float) -> None:
        left = timeout
        while not await turn.wait(left):
            left = self._answered_at + timeout - monotonic()
            if left <= 0:
                raise errors.Unavailable("not sent, because earlier requests got no answer", sent=False)

    def _leave(self, turn: Flag | None, claim: _Claim) -> None:
        with self._lock:
            if turn is not None and not turn.is_set:
                del self._waiting[turn]
                return
            self._free += claim.slots
            while self._waiting and self._free > 0:
                following, next_claim = self._waiting.popitem(last=False)
                self._grant(next_claim)
                following.set()
