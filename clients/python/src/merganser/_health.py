"""Notices that a node hangs, and ends the attempts that wait for it; see docs/decisions/retries.md.

While an attempt has no reply, its node is probed with `Now`. A node that answers is only slow, and keeps the
attempt. The probes run in a task, or in a blocking client on a thread, which ends when nothing waits.
"""

import asyncio
import threading
from collections.abc import Awaitable
from contextlib import suppress
from time import monotonic

from merganser import errors
from merganser._modes import finish
from merganser._transport import NOW, Transport, sleep
from merganser._wait import CURRENT, Wait
from merganser.v1.kv_pb2 import NowRequest

# The seconds between probes while a reply is due.
_PROBE_PERIOD = 0.2
# The seconds between probes during a long poll, and while the node hangs.
_SLOW_PROBE_PERIOD = 1.0
# The least time for which an attempt stays at its node.
_FAILOVER_MIN = 0.6
# A probe times out this much sooner than an attempt may leave, because it begins later.
_PROBE_DELAY = 0.25
# How long a slow reply makes later attempts wait longer.
_SLOWEST_FOR = 10


class Health:
    """The recent behavior of one node."""

    def __init__(self, transport: Transport, *, blocking: bool) -> None:
        self._transport = transport
        self._blocking = blocking
        self._is_hung = False
        self._failed_probes = 0
        self._probed_at = 0.0
        self._replied_at = 0.0
        # The longest recent attempt that succeeded, and when it ended.
        self._slowest = 0.0, 0.0
        self._waits: set[Wait] = set()
        self._lock = threading.Lock()
        self._is_running = False
        self._task: asyncio.Task[None] | None = None

    def is_hung(self) -> bool:
        """Returns whether the last probe has failed. If so, it repeats the probe from time to time."""
        if self._is_hung and monotonic() - self._probed_at >= _SLOW_PROBE_PERIOD:
            self._start()
        return self._is_hung

    async def monitor[T](self, attempt: Awaitable[T], *, may_leave: bool, is_long_poll: bool = False) -> T:
        """Runs an attempt, and probes the node meanwhile."""
        failed_probes = self._failed_probes
        wait = Wait(monotonic(), _SLOW_PROBE_PERIOD if is_long_poll else _PROBE_PERIOD)
        if may_leave and (is_long_poll or not self._is_hung):
            wait.leave_at = wait.began + self._failover_after()
        self._waits.add(wait)
        self._start()
        previous = CURRENT.get()
        CURRENT.set(wait)
        try:
            reply = await attempt
        except errors.Error as error:
            may_be_cancelled = wait.has_left or self._failed_probes != failed_probes
            if wait.leave_at is None or not may_be_cancelled or not isinstance(error, errors.Unavailable):
                raise
            # Blocking calls can only be cancelled all at once, so this write may yet be stored.
            if wait.has_sent_write:
                await sleep(max(wait.leave_at - monotonic(), 0), blocking=self._blocking)
            reason = f"{self._transport.address}: the node or its disk has stopped responding"
            raise errors.Unavailable(reason, sent=error.sent) from None
        finally:
            CURRENT.set(previous)
            self._waits.discard(wait)
        if not is_long_poll:
            now = self._replied_at = monotonic()
            if now - wait.began >= self._recent_slowest():
                self._slowest = now - wait.began, now
        return reply

    async def close(self) -> None:
        if self._task is not None and self._task.cancel():
            await asyncio.wait([self._task])

    def _recent_slowest(self) -> float:
        seconds, at = self._slowest
        return seconds if monotonic() - at < _SLOWEST_FOR else 0

    def _failover_after(self) -> float:
        return max(_FAILOVER_MIN, 2 * self._recent_slowest())

    def _start(self) -> None:
        with self._lock:
            if self._is_running:
                return
            if not self._blocking:
                self._task = asyncio.create_task(self._run())
                self._is_running = True
                return
            # No thread can be started while the interpreter exits. Attempts then last until their timeout.
            with suppress(RuntimeError):
                threading.Thread(
                    target=lambda: finish(self._run()), name="merganser-probes", daemon=True
                ).start()
                self._is_running = True

    async def _run(self) -> None:
        CURRENT.set(None)
        if self._is_hung:
            await self._probe()
        pause = _PROBE_PERIOD
        while True:
            await sleep(pause, blocking=self._blocking)
            with self._lock:
                waits = self._waits.copy()
                if not waits:
                    self._is_running = False
                    return
            due = min(max(wait.began, self._probed_at) + wait.probe_period for wait in waits)
            pause = min(max(due - monotonic(), 0), _PROBE_PERIOD)
            if pause == 0:
                await self._probe()

    async def _probe(self) -> None:
        self._probed_at = monotonic()
        try:
            reply = await self._transport.call(NOW, NowRequest(), self._failover_after() - _PROBE_DELAY)
            self._is_hung = reply.disk_stalled
        except errors.Error as error:
            # On a busy connection, the probe may only be queued behind other requests.
            self._is_hung = isinstance(error, errors.Unavailable) and self._replied_at < self._probed_at
        if self._is_hung:
            self._failed_probes += 1
            for wait in self._waits.copy():
                wait.leave()
