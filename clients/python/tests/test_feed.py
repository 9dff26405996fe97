"""How a feed ends. The conformance suite covers its events."""

import asyncio
import threading

import pytest

import merganser
from merganser.v1 import kv_pb2 as kv


@pytest.fixture
def parked(node):
    """Lets a feed start, and holds its first long poll. The event is set when that has arrived."""
    arrived, released = threading.Event(), threading.Event()

    def hold():
        arrived.set()
        released.wait()
        return kv.ChangesReply(cursor=b"lost")

    node.replies["Changes"] = [kv.ChangesReply(cursor=b"1"), hold, kv.ChangesReply(cursor=b"2")]
    yield arrived
    released.set()


def test_close_ends_a_waiting_feed(node, parked):
    with merganser.connect(node.address) as db:
        feed = db.keyspace("k").changes()
        threading.Thread(target=lambda: parked.wait() and feed.close()).start()
        assert [event.cursor for event in feed] == [b"1"]


def test_cancellation_keeps_the_cursor(node, parked):
    async def run():
        async with merganser.aio.connect(node.address) as db:
            feed = db.keyspace("k").changes()
            assert (await anext(feed)).cursor == b"1"
            waiting = asyncio.ensure_future(anext(feed))
            await asyncio.to_thread(parked.wait)
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            assert (await anext(feed)).cursor == b"2"
            assert node.requests["Changes"][-1].cursor == b"1"

    asyncio.run(run())


def test_a_refused_reset_is_final(node):
    node.replies["Changes"] = [kv.ChangesReply(cursor=b"new", reset=True)]
    with merganser.connect(node.address) as db:
        feed = db.keyspace("k").changes(cursor=b"old")
        with pytest.raises(merganser.InvalidArgument, match="allow_reset"):
            next(feed)
        assert list(feed) == []
