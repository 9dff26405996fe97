"""The change feed of a keyspace, as an iterator of events."""

from collections import deque
from dataclasses import dataclass
from typing import TypeAlias

from merganser import errors
from merganser._decode import invalid
from merganser._entry import Entry
from merganser._events import Interrupted, Removed, Reset
from merganser._modes import Asyncio, Blocking, Handle, Mode, finish
from merganser._polling import Poller
from merganser._scope import Scope
from merganser._transport import Method
from merganser.v1 import kv_pb2 as kv

_CHANGES = Method("Kv/Changes", kv.ChangesRequest, kv.ChangesReply)


@dataclass(frozen=True)
class ListingDone:
    """The listing that began with the last `Reset` is complete. Keys that it did not deliver are gone."""


@dataclass(frozen=True)
class Checkpoint:
    """Store the effects of all earlier events, and with or after them the cursor.

    An idle feed repeats this once a minute.
    """

    cursor: bytes
    """A feed in any process can continue from it."""
    caught_up: bool
    """Whether the listing is complete and no further changes are waiting."""
    lag: float
    """The age of the oldest change that is waiting, in seconds. 0 if none is known."""


FeedEvent: TypeAlias = Entry[Mode] | Removed | Checkpoint | Reset | ListingDone | Interrupted
"""An `Entry` is the new state of a key that has a value."""


class Feed(Handle[Mode]):
    """An endless iterator of `FeedEvent`s, for `for` or `async for`. It polls only while it is iterated.

    It reports states, not writes: it may skip or repeat a key's intermediate states, but never misses the
    final one. It raises only a permanent error or a failure to start, and does not take part in a session.
    """

    def __init__(self, scope: Scope, request: kv.ChangesRequest, *, allow_reset: bool) -> None:
        self._blocking = scope.cluster.blocking
        self._scope = scope
        self._request = request
        self._allow_reset = allow_reset
        self._was_reset = False
        self._poller = Poller(scope, _CHANGES, request)
        # The rest of the last reply. A large item is read only in its turn, so at most one is in memory.
        self._steps: deque[kv.ScanItem | Reset | ListingDone | Checkpoint] = deque()

    def close(self) -> None:
        """Ends the iteration, even if it is waiting in another thread or task. It is not awaited."""
        self._poller.close()

    def __iter__(self: Feed[Blocking]) -> Feed[Blocking]:
        return self

    def __next__(self: Feed[Blocking]) -> FeedEvent[Blocking]:
        if not self._blocking:
            raise TypeError("iterate over a feed of the asyncio client with `async for`")
        if (event := finish(self._next())) is None:
            raise StopIteration
        return event

    def __aiter__(self: Feed[Asyncio]) -> Feed[Asyncio]:
        return self

    async def __anext__(self: Feed[Asyncio]) -> FeedEvent[Asyncio]:
        """Returns the next event. Cancelling this, as `asyncio.wait_for` does, loses none."""
        if self._blocking:
            raise TypeError("iterate over a feed of the blocking client with `for`")
        if (event := await self._next()) is None:
            raise StopAsyncIteration
        return event

    async def _next(self) -> FeedEvent[Mode] | None:
        if self._poller.closed:
            return None
        try:
            return await self._advance()
        except errors.Error as error:
            if self._poller.closed:
                return None
            # The cursor has not passed these steps, so the next poll repeats them. Without a cursor, that is
            # a reset.
            self._steps.clear()
            can_repeat = self._allow_reset or self._request.cursor or not self._was_reset
            # A node has accepted the request. A listing needs all nodes, so one that is down must not be
            # fatal.
            if isinstance(error, errors.NotEnoughReplicas):
                self._poller.started = True
            if self._poller.survives(error) and can_repeat:
                return Interrupted(error)
            self.close()
            raise

    async def _advance(self) -> FeedEvent[Mode]:
        if not self._steps:
            await self._poll()
        step = self._steps[0]
        event = await self._read(step) if isinstance(step, kv.ScanItem) else step
        self._steps.popleft()
        if isinstance(event, Checkpoint):
            self._request.cursor = event.cursor
        return event

    async def _read(self, item: kv.ScanItem) -> Entry[Mode] | Removed:
        entry: Entry[Mode] = Entry(self._scope, (item.key, item.sort_key), await self._poller.read(item))
        return entry if entry.found else Removed(item.key, item.sort_key)

    async def _poll(self) -> None:
        """Fetches a reply, and queues its steps."""
        reply = await self._poller.poll()
        if reply.reset:
            if self._request.cursor and not self._allow_reset:
                raise invalid(
                    "cursor",
                    f"the feed cannot continue from it ({reply.reset_reason}); discard it and all keys that "
                    "it delivered, or handle resets and pass `allow_reset=True`",
                )
            # The caller may now discard its keys, so no later poll may continue from the old cursor.
            self._request.cursor = b""
            self._was_reset = True
            self._steps.append(Reset(reply.reset_reason))
        self._steps.extend(reply.items)
        if reply.listing_done:
            self._steps.append(ListingDone())
        self._steps.append(Checkpoint(reply.cursor, caught_up=not reply.more, lag=reply.lag_ms / 1000))
