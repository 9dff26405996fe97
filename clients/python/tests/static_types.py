"""Checked by mypy, not run: each client's methods have the types that its callers expect."""

from typing import Any, assert_type

import merganser
from merganser import aio


def blocking(db: merganser.Client) -> None:
    carts = db.keyspace("carts", read="all")
    entry = assert_type(carts.get(("ada", b"1")), merganser.Entry)
    assert_type(entry.put("milk"), merganser.WriteReply)
    assert_type(list(carts.scan("ada")), list[merganser.Entry])
    assert_type(carts.batch_get(["ada"]), list[merganser.Entry | merganser.Error])
    assert_type(carts.counter("ada").get(), int)
    assert_type(next(carts.watch("ada")), merganser.WatchEvent)
    assert_type([conflict.key for conflict in carts.conflicts.list()], list[bytes])
    carts.put("ada", 1)  # type: ignore[arg-type]
    db.keyspace("carts", raed="all")  # type: ignore[call-arg]


async def with_asyncio(db: aio.Client) -> None:
    carts = assert_type(db.keyspace("carts").with_session(), aio.Keyspace)
    entry = assert_type(await carts.get("ada"), aio.Entry)
    assert_type(await entry.put("milk"), merganser.WriteReply)
    assert_type([entry async for entry in carts.scan()], list[aio.Entry])
    assert_type(await carts.document("ada").get(), dict[str, Any] | None)
    assert_type(await anext(carts.watch("ada")), aio.WatchEvent)

    async def join(values: list[bytes]) -> bytes:
        return b",".join(values)

    assert_type(await carts.update("ada", join), aio.Entry)
    carts.get("ada")  # type: ignore[unused-coroutine]
