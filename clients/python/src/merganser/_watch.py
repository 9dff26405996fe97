"""Watches of one key or of a range of one partition. `_polling` fetches the replies."""

from collections import deque

from merganser import errors
from merganser._decode import protocol_error
from merganser._delta import Base
from merganser._entry import Entry
from merganser._events import Differences, Interrupted, WatchEvent
from merganser._modes import Asyncio, Blocking, Handle, Mode, finish
from merganser._polling import Poller
from merganser._scope import Scope
from merganser._transport import Method
from merganser.v1 import kv_pb2 as kv

_WATCH = Method("Kv/Watch", kv.WatchRequest, kv.WatchReply)


class Watch(Handle[Mode]):
    """An endless iterator of `WatchEvent`s, for `for` or `async for`. It polls only while it is iterated.

    It reports states, not writes: it may skip or repeat a key's intermediate states, but never misses the
    final one. It raises only a permanent error or a failure to start, and does not take part in a session.
    """

    def __init__(self, scope: Scope, request: kv.WatchRequest) -> None:
        self._blocking = scope.cluster.blocking
        self._scope = scope
        self._request = request
        self._base = Base()
        self._differences = Differences()
        self._poller = Poller(scope, _WATCH, request)
        # The remaining items of the last reply, whether it ends a listing, and whether more changes wait.
        self._reply: tuple[deque[kv.ScanItem], bool, bool] | None = None

    def close(self) -> None:
        """Ends the iteration, even if it is waiting in another thread or task. It is not awaited."""
        self._poller.close()

    def __iter__(self: Watch[Blocking]) -> Watch[Blocking]:
        return self

    def __next__(self: Watch[Blocking]) -> WatchEvent[Blocking]:
        if not self._blocking:
            raise TypeError("iterate over a watch of the asyncio client with `async for`")
        if (event := finish(self._next())) is None:
            raise StopIteration
        return event

    def __aiter__(self: Watch[Asyncio]) -> Watch[Asyncio]:
        return self

    async def __anext__(self: Watch[Asyncio]) -> WatchEvent[Asyncio]:
        """Returns the next event. Cancelling this, as `asyncio.wait_for` does, loses none."""
        if self._blocking:
            raise TypeError("iterate over a watch of the blocking client with `for`")
        if (event := await self._next()) is None:
            raise StopAsyncIteration
        return event

    async def _next(self) -> WatchEvent[Mode] | None:
        while not self._poller.closed:
            if self._differences.events:
                return self._differences.events.popleft()
            try:
                await self._advance()
            except errors.Error as error:
                if self._reply is not None:
                    # The cursor is already past an item that could not be read, so list the range again.
                    self._request.cursor = b""
                self._reply = None
                if self._poller.survives(error):
                    self._differences.events.append(Interrupted(error))
                elif not self._poller.closed:
                    raise
        return None

    async def _advance(self) -> None:
        """Takes the next item of the last reply, or else polls."""
        if self._reply is None:
            reply = await self._poll()
            if reply.reset:
                self._differences.begin_listing()
            self._request.cursor = reply.cursor
            self._reply = deque(reply.items), reply.listing_done, reply.more
        items, listing_done, more = self._reply
        if items:
            await self._accept(items[0])
            items.popleft()
        else:
            self._differences.end_reply(listing_done, more, self._request.cursor)
            self._reply = None

    async def _poll(self) -> kv.WatchReply:
        """Returns the next reply with its item restored. After an unusable delta, asks without a base."""
        for _ in range(2):
            if self._request.HasField("sort_key"):
                self._request.delta_base = self._base.token
            reply = await self._poller.poll()
            if not reply.HasField("item_delta"):
                return reply
            if (item := self._base.restore(reply.item_delta)) is not None:
                reply.items.append(item)
                return reply
        raise protocol_error("the item of a watch cannot be decoded")

    async def _accept(self, item: kv.ScanItem) -> None:
        reply = await self._poller.read(item)
        entry: Entry[Mode] = Entry(self._scope, (item.key, item.sort_key), reply)
        self._differences.record(entry, reply.SerializeToString())
