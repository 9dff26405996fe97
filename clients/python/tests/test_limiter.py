import asyncio

import pytest

import merganser
from merganser._limiter import Limiter
from merganser.v1 import kv_pb2 as kv


def test_turns_follow_sizes_and_skip_cancelled_requests():
    async def main():
        limiter, events = Limiter(4, blocking=False), []

        async def large():
            tasks[1].cancel()
            await asyncio.wait([tasks[1]])
            events.append("large")

        async def small():
            events.append("small")

        runs = [limiter.run(large, 60, size=lambda: 1 << 20), limiter.run(small, 60), limiter.run(small, 60)]
        tasks = [asyncio.create_task(run) for run in runs]
        await asyncio.wait(tasks)
        assert events == ["large", "small"]
        assert limiter._free == 4

    asyncio.run(main())


def test_a_write_cancelled_in_the_queue_is_never_sent(node):
    async def main():
        db = merganser.aio.connect(node.address, in_flight_max=1)
        entry, limiter = await db.keyspace("k").get("a"), db._cluster._process().limiter

        async def cancel_a_put():
            put = asyncio.ensure_future(entry.put("1"))
            for _ in range(10):
                await asyncio.sleep(0)
            assert limiter._waiting
            put.cancel()
            await asyncio.wait([put])

        await limiter.run(cancel_a_put, 60)
        await entry.put("2")
        await db.close()

    asyncio.run(main())
    assert [put.value for put in node.requests["Put"]] == [b"2"]


def test_an_explicit_timeout_includes_the_queue(node):
    async def main():
        db = merganser.aio.connect(node.address, in_flight_max=1, timeout=0.01)
        with pytest.raises(merganser.Unavailable, match="ran out in the queue"):
            await db._cluster._process().limiter.run(lambda: db.keyspace("k").get("a"), 60)
        await db.close()

    asyncio.run(main())


def test_a_read_weighs_as_much_as_earlier_replies(db, node, done):
    node.replies["Get"] = [kv.GetReply(state=kv.STATE_FOUND, siblings=[kv.Sibling(value=bytes(1 << 20))])]
    node.replies["Get"].append(kv.GetReply())
    for name in "large", "small":
        done(db.keyspace(name).get("a"))
    estimate = db._cluster._process().limiter.replies.estimate
    assert estimate("small") < estimate("new") < estimate("large")
