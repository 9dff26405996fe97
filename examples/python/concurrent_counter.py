"""Counts from many tasks with asyncio. Run it in the directory where `merganser dev` is running."""

import asyncio
import os

import merganser


async def main() -> None:
    nodes = os.environ.get("MERGANSER_NODE", "localhost:7401")
    tls = os.environ.get("MERGANSER_TLS", "merganser-data/client")
    async with merganser.aio.connect(nodes, tls=tls) as db:
        await db.admin.create_keyspace("hits", policy="lattice:pn-counter", exist_ok=True)
        visits = db.keyspace("hits").counter("visits")

        async def visit() -> None:
            try:
                await visits.add(1)
            except merganser.Uncertain as error:
                await db.retry(error)  # The same request id, so the visit counts once.

        await asyncio.gather(*(visit() for _ in range(20)))
        print(await visits.get())


asyncio.run(main())
