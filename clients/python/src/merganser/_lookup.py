"""Lets concurrent requests share a call that each of them needs before it can be sent."""

import asyncio
import copy
import threading
from collections.abc import Awaitable, Callable
from concurrent import futures
from time import monotonic

from merganser import errors


class Lookup[T]:
    """A call to one node, of which at most one is in flight. The first request makes it, and others wait."""

    def __init__(self, address: str, *, blocking: bool) -> None:
        self._address = address
        self._blocking = blocking
        self._lock = threading.Lock()
        # Its result is None if the request that made the call was cancelled.
        self._in_flight: futures.Future[T | errors.Error | None] | None = None

    async def get(self, call: Callable[[float], Awaitable[T]], limit: float) -> T:
        """Returns the result of the call in flight, or else of `call`, within `limit` seconds."""
        deadline = monotonic() + limit
        while (left := deadline - monotonic()) > 0:
            with self._lock:
                shared = self._in_flight
                if shared is None:
                    own = self._in_flight = futures.Future()
            if shared is None:
                return await self._share(call(left), own)
            if self._blocking:
                futures.wait([shared], timeout=left)
            else:
                await asyncio.wait([asyncio.wrap_future(shared)], timeout=left)
            outcome = shared.result() if shared.done() else None
            if isinstance(outcome, errors.Error):
                raise copy.copy(outcome)  # Each request gets a traceback of its own.
            if outcome is not None:
                return outcome
        raise errors.Unavailable(f"{self._address}: no response in time", sent=False)

    async def _share(self, call: Awaitable[T], shared: futures.Future[T | errors.Error | None]) -> T:
        outcome: T | errors.Error | None = None
        try:
            outcome = result = await call
        except errors.Error as error:
            outcome = error
            raise
        finally:
            self._in_flight = None
            shared.set_result(outcome)
        return result
