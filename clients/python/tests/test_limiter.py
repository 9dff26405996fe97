import asyncio

from merganser._limiter import Limiter


def test_turns_follow_sizes_and_skip_cancelled_requests():
    async def main():
        limiter, events = Limiter(4, blocking=False), []

        async def large():
            tasks[1].cancel()
            await asyncio.wait([tasks[1]])
            events.append("large")

        async def small():
            events.append("small")

        runs = [limiter.run(large, 60, size=1 << 20), limiter.run(small, 60), limiter.run(small, 60)]
        tasks = [asyncio.create_task(run) for run in runs]
        await asyncio.wait(tasks)
        assert events == ["large", "small"]
        assert limiter._free == 4

    asyncio.run(main())
