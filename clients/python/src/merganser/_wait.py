"""Lets `Health` cancel the call for which an attempt waits."""

from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from time import monotonic

# More seconds than two clocks drift apart while a reading is fresh.
_CLOCK_DRIFT = 0.05


@dataclass(slots=True, eq=False)
class Wait:
    """One attempt at a node that is being probed."""

    began: float
    probe_period: float
    leave_at: float | None = None
    """None if the attempt must stay at its node."""
    cancel: Callable[[], object] | None = None
    """Makes the current call raise `Unavailable`."""
    has_sent_write: bool = False
    has_left: bool = False

    def leave(self) -> None:
        if self.leave_at is not None and self.cancel is not None:
            self.has_left = True
            self.cancel()


CURRENT: ContextVar[Wait | None] = ContextVar("merganser_wait", default=None)


def may_leave() -> bool:
    wait = CURRENT.get()
    return wait is not None and wait.leave_at is not None


def has_left() -> bool:
    wait = CURRENT.get()
    return wait is not None and wait.has_left


def on_leave(cancel: Callable[[], object]) -> None:
    """Says how to cancel the call that the current attempt has just begun."""
    wait = CURRENT.get()
    if wait is not None and wait.leave_at is not None:
        wait.cancel = cancel


def store_by(*, can_be_limited: bool) -> float | None:
    """Returns the time by which a write that is about to be sent must be stored.

    Unless the write can be limited in this way, the attempt stays at its node.
    """
    wait = CURRENT.get()
    if wait is None or wait.leave_at is None:
        return None
    wait.has_sent_write = True
    if can_be_limited and monotonic() < wait.leave_at - _CLOCK_DRIFT:
        return wait.leave_at - _CLOCK_DRIFT
    wait.leave_at = None
    return None
