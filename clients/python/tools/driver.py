"""The driver of the conformance suite; see clients/conformance/README.md. `--asyncio` selects that client."""

import asyncio
import collections
import inspect
import json
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import merganser

Json = dict[str, Any]


def decode(data: str | Json) -> str | bytes:
    return data if isinstance(data, str) else bytes.fromhex(data["hex"])


def encode(data: bytes | None) -> str | Json | None:
    if data is None:
        return None
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"hex": data.hex()}


def key_of(command: Json) -> merganser.Key:
    key = decode(command["key"])
    return (key, decode(command["sort_key"])) if "sort_key" in command else key


def values_of(entry: merganser.Entry[Any]) -> Json:
    return {"values": [encode(value) for value in entry.values]}


def code_of(error: BaseException) -> str:
    return error.code if isinstance(error, merganser.Error) else "untyped"


def failure(error: Exception) -> Json:
    reply: Json = {"error": code_of(error), "message": f"{type(error).__name__}: {error}"}
    if isinstance(error, merganser.Uncertain) and error.dot is not None:
        reply["dot"] = error.dot.counter
    return reply


async def done(result: Any) -> Any:
    """Returns the result of a call of either client."""
    return await result if inspect.isawaitable(result) else result


class Driver:
    def __init__(self, use_asyncio: bool) -> None:
        self.use_asyncio = use_asyncio
        self.db: Any = None
        self.entry: Any = None
        self.uncertain: merganser.Uncertain | None = None
        self.sessions: dict[str, Any] = {}

    async def reply(self, command: Json) -> Json:
        try:
            return {"ok": await self.perform(command)}
        except Exception as error:  # noqa: BLE001 (reported as `untyped`)
            if isinstance(error, merganser.Uncertain):
                self.uncertain = error
            return failure(error)

    async def perform(self, command: Json) -> Json:
        match command["op"], command.get("mode"):
            case "connect", _:
                await self.connect(command)
            case "value", _:
                return {"value": encode(self.entry.value)}
            case "put", "entry" | "if_unchanged" as mode:
                await done(self.entry.put(decode(command["value"]), if_unchanged=mode == "if_unchanged"))
            case "delete", "entry" | "if_unchanged" as mode:
                await done(self.entry.delete(if_unchanged=mode == "if_unchanged"))
            case "retry", _:
                await done(self.db.retry(self.uncertain))
            case "outcome", _:
                return {"applied": await done(self.db.outcome(self.uncertain)) != "unknown"}
            case "create_keyspace", _:
                await done(self.db.admin.create_keyspace(command["name"], policy=command["policy"]))
            case "configure_keyspace", _:
                change = self.db.admin.configure_keyspace(
                    command["name"], siblings_max=command["siblings_max"]
                )
                return {"siblings_max": (await done(change)).settings.siblings_max}
            case "upload_plugin", _:
                plugin = await done(self.db.admin.upload_plugin(command["file"], name=command["name"]))
                return {"hash": plugin.hash.hex()}
            case "scan" | "batch_get" | "batch_write", _:
                return {"items": await self.on_many_keys(self.keyspace(command), command)}
            case _:
                return await self.on_one_key(self.keyspace(command), key_of(command), command)
        return {}

    async def connect(self, command: Json) -> None:
        await self.close()
        options: Json = {name: command[name] for name in ("tls", "token", "attempts_max") if name in command}
        for name in ("timeout", "attempt_timeout"):
            if f"{name}_ms" in command:
                options[name] = command[f"{name}_ms"] / 1000
        connect = merganser.aio.connect if self.use_asyncio else merganser.connect
        self.db, self.sessions = connect(command["addresses"], **options), {}

    async def close(self) -> None:
        if self.db is not None:
            await done(self.db.close())

    def keyspace(self, command: Json) -> Any:
        keyspace = self.db.keyspace(command["keyspace"])
        if command.get("session"):
            keyspace = self.sessions.setdefault(keyspace.name, keyspace.with_session())
        return keyspace.with_options(read=command.get("read"), write=command.get("write"))

    async def on_one_key(self, keyspace: Any, key: merganser.Key, command: Json) -> Json:
        match command["op"]:
            case "get":
                self.entry = await done(keyspace.get(key))
                return values_of(self.entry)
            case "put":
                options = {command["mode"]: True, "content_type": command.get("content_type")}
                if "ttl_ms" in command:
                    options["ttl"] = command["ttl_ms"] / 1000
                await done(keyspace.put(key, decode(command["value"]), **options))
            case "delete":
                await done(keyspace.delete(key, blind=True))
            case "update":
                given = decode(command["append"])
                last = given.encode() if isinstance(given, str) else given
                await done(keyspace.update(key, lambda values: b",".join([*sorted(values), last])))
            case "apply":
                await done(keyspace.apply(key, decode(command["operation"])))
            case "query":
                return {"result": encode(await done(keyspace.query(key, decode(command["path"]))) or b"")}
            case "counter_add":
                await done(keyspace.counter(key).add(command["amount"]))
            case "counter_get":
                return {"value": await done(keyspace.counter(key).get())}
            case "set_add":
                await done(keyspace.set(key).add(command["member"]))
            case "set_remove":
                await done(keyspace.set(key).remove(command["member"]))
            case "set_members":
                return {"members": sorted(await done(keyspace.set(key).get()))}
            case "map_set":
                await done(keyspace.map(key).set({command["field"]: command["json"]}))
            case "map_remove":
                await done(keyspace.map(key).remove(command["field"]))
            case "map_get":
                return {"json": await done(keyspace.map(key).get())}
            case "document_set":
                await done(
                    keyspace.document(key).update(lambda old: old | {command["field"]: command["json"]})
                )
            case "document_get":
                return {"json": await done(keyspace.document(key).get())}
            case "increments":
                return await self.increments(keyspace.counter(key), command["count"], command["concurrency"])
            case unknown:
                raise ValueError(f"unknown op {unknown}")
        return {}

    async def on_many_keys(self, keyspace: Any, command: Json) -> list[Json]:
        if command["op"] == "scan":
            scan = keyspace.scan(
                decode(command["key"]) if "key" in command else None,
                prefix=decode(command.get("prefix", "")),
                start=decode(command.get("from", "")),
                stop=decode(command.get("to", "")),
                backwards=command.get("backwards", False),
                page_limit=command.get("page_limit", 0),
            )
            entries = [entry async for entry in scan] if self.use_asyncio else list(scan)
            return [{"key": encode(e.key), "sort_key": encode(e.sort_key), **values_of(e)} for e in entries]
        if command["op"] == "batch_get":
            results = await done(keyspace.batch_get([decode(key) for key in command["keys"]]))
            return [failure(it) if isinstance(it, merganser.Error) else values_of(it) for it in results]
        writes = [
            merganser.Apply(key_of(item), decode(item["operation"]))
            if "operation" in item
            else merganser.Put(key_of(item), decode(item["value"]), blind=True)
            for item in command["items"]
        ]
        results = await done(keyspace.batch_write(writes))
        return [failure(it) if isinstance(it, merganser.Error) else {} for it in results]

    async def increments(self, counter: Any, count: int, concurrency: int) -> Json:
        if self.use_asyncio:
            slots = asyncio.Semaphore(concurrency)

            async def add() -> None:
                async with slots:
                    await counter.add(1)

            results = await asyncio.gather(*(add() for _ in range(count)), return_exceptions=True)
        else:
            with ThreadPoolExecutor(concurrency) as pool:
                results = [
                    future.exception() for future in [pool.submit(counter.add, 1) for _ in range(count)]
                ]
        errors = collections.Counter(code_of(result) for result in results if result is not None)
        return {"acknowledged": count - errors.total(), "errors": errors}


async def main() -> None:
    driver = Driver("--asyncio" in sys.argv)
    for line in sys.stdin.buffer:
        print(json.dumps(await driver.reply(json.loads(line))), flush=True)
    await driver.close()


if __name__ == "__main__":
    asyncio.run(main())
