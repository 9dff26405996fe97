"""How a watch ends. The conformance suite covers its events."""

import asyncio
import threading

import pytest

import merganser
from merganser.v1 import kv_pb2 as kv


@pytest.fixture
def parked(node):
    """Lets a watch start, and holds its first long poll. The event is set when that has arrived."""
    arrived, released = threading.Event(), threading.Event()

    def hold():
        arrived.set()
        released.wait()
        return kv.WatchReply()

    node.replies["Watch"] = [kv.WatchReply(cursor=b"1"), hold, kv.WatchReply(cursor=b"2")]
    yield arrived
    released.set()


def test_closing_the_blocking_client_ends_a_waiting_watch(node, parked):
    db = merganser.connect(node.address)
    threading.Thread(target=lambda: parked.wait() and db.close()).start()
    with pytest.raises(merganser.Refused, match="closed"):
        list(db.keyspace("k").watch("a"))


@pytest.mark.parametrize("closes", [True, False], ids=["closed client", "cancelled task"])
def test_an_asyncio_watch_outlasts_a_cancellation_but_not_its_client(node, parked, closes):
    async def run():
        async with merganser.aio.connect(node.address) as db:
            watch = db.keyspace("k").watch("a")
            assert await anext(watch) == merganser.Synced(b"1")
            waiting = asyncio.ensure_future(anext(watch))
            await asyncio.to_thread(parked.wait)
            if closes:
                await db.close()
            else:
                waiting.cancel()
            with pytest.raises(merganser.Refused if closes else asyncio.CancelledError):
                await waiting
            if not closes:
                assert await anext(watch) == merganser.Synced(b"2")
                assert node.requests["Watch"][-1].cursor == b"1"

    asyncio.run(run())
