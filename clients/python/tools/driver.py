"""The driver of the conformance suite; see clients/conformance/README.md. `--asyncio` selects that client."""

import asyncio
import collections
import functools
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


def decode_cursor(command: Json) -> bytes:
    cursor = decode(command.get("cursor", ""))
    return cursor.encode() if isinstance(cursor, str) else cursor


def key_of(command: Json) -> merganser.Key:
    key = decode(command["key"])
    return (key, decode(command["sort_key"])) if "sort_key" in command else key


def request_id_of(command: Json) -> bytes | None:
    return bytes.fromhex(command["request_id"]) if "request_id" in command else None


def value_options(command: Json) -> Json:
    ttl = command["ttl_ms"] / 1000 if "ttl_ms" in command else None
    return {"ttl": ttl, "content_type": command.get("content_type")}


def values_of(entry: merganser.Entry[Any]) -> Json:
    return {"values": [encode(value) for value in entry.values]}


def written(reply: merganser.WriteReply | None) -> Json:
    if reply is None:
        return {}
    merge = reply.merge
    return {
        "siblings": reply.siblings,
        "revision": reply.revision.hex() or None,
        "discarded": list(merge.report.discarded),
        "log_entry": merge.log_entry,
        "duplicate": merge.duplicate,
    }


async def edit_document(document: Any, command: Json) -> Json:
    field, discarded = command["field"], []

    def edit(old: Json) -> Json:
        if "json" in command:
            return old | {field: [*old.get(field, []), command["json"]]}
        return old | {field: old.get(field, 0) + 1}

    on_conflict = (lambda siblings: {"siblings": len(siblings)}) if command.get("resolve") else None
    await done(
        document.update(
            edit,
            if_unchanged=command.get("if_unchanged"),
            on_conflict=on_conflict,
            on_merge=lambda merge: discarded.extend(merge.report.discarded),
        )
    )
    return {"discarded": discarded}


def code_of(error: BaseException) -> str:
    return error.code if isinstance(error, merganser.Error) else "untyped"


def failure(error: Exception) -> Json:
    reply: Json = {"error": code_of(error), "message": f"{type(error).__name__}: {error}"}
    reply["forgotten"] = isinstance(error, merganser.Uncertain) and error.forgotten
    if isinstance(error, merganser.Uncertain) and error.dot is not None:
        reply["dot"] = error.dot.counter
    return reply


async def done(result: Any) -> Any:
    """Returns the result of a call of either client."""
    return await result if inspect.isawaitable(result) else result


async def collect(items: Any, use_asyncio: bool) -> list[Any]:
    return [item async for item in items] if use_asyncio else list(items)


def event_of(event: merganser.WatchEvent[Any]) -> Json:
    match event:
        case merganser.Entry():
            return {"type": "changed", "sort_key": encode(event.sort_key), **values_of(event)}
        case merganser.Removed():
            return {"type": "removed", "sort_key": encode(event.sort_key)}
        case merganser.Synced():
            return {"type": "synced", "cursor": encode(event.cursor)}
        case merganser.Interrupted():
            return {"type": "interrupted", "error": event.error.code}
        case merganser.Reset():
            return {"type": "reset"}


def feed_event_of(event: merganser.FeedEvent[Any]) -> Json:
    match event:
        case merganser.Entry() | merganser.Removed():
            return event_of(event) | {"key": encode(event.key)}
        case merganser.Checkpoint():
            progress = {"caught_up": event.caught_up, "lag_ms": round(event.lag * 1000)}
            return {"type": "checkpoint", "cursor": encode(event.cursor), **progress}
        case merganser.Reset():
            return {"type": "reset", "reason": event.reason}
        case merganser.ListingDone():
            return {"type": "listing_done"}
        case merganser.Interrupted():
            return event_of(event)


def contents_of(versions: Any) -> list[str | Json | None]:
    return [encode(version.content.value) for version in versions]


class Driver:
    def __init__(self, use_asyncio: bool) -> None:
        self.use_asyncio = use_asyncio
        self.db: Any = None
        self.entry: Any = None
        self.lease: Any = None
        self.watch: Any = None
        self.idle: list[Any] = []
        self.uncertain: merganser.Uncertain | None = None
        self.sessions: dict[str, Any] = {}

    async def reply(self, command: Json) -> Json:
        try:
            if self.use_asyncio and "abandon_ms" in command:
                return {"ok": await asyncio.wait_for(self.perform(command), command["abandon_ms"] / 1000)}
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
                return written(
                    await done(self.entry.put(decode(command["value"]), if_unchanged=mode == "if_unchanged"))
                )
            case "delete", "entry" | "if_unchanged" as mode:
                return written(await done(self.entry.delete(if_unchanged=mode == "if_unchanged")))
            case "overlapping_puts", mode:
                return {"codes": await self.overlapping_puts(command["values"], mode == "if_unchanged")}
            case "new_request_id", _:
                return {"request_id": self.db.new_request_id().hex()}
            case "retry", _:
                await done(self.db.retry(self.uncertain))
            case "outcome", _:
                return {"applied": await done(self.db.outcome(self.uncertain)) != "unknown"}
            case "create_keyspace", _:
                copies = {entry["datacenter"]: entry["n"] for entry in command.get("copies", [])}
                create = self.db.admin.create_keyspace(
                    command["name"], policy=command["policy"], copies=copies
                )
                created = await done(create)
                return {
                    "copies": [
                        {"datacenter": entry.datacenter, "n": entry.n} for entry in created.settings.copies
                    ],
                    "waiting": len(created.prepared.waiting),
                }
            case "ensure_keyspace", _:
                wanted = {"policy": command["policy"], "ttl": command["ttl_ms"] / 1000}
                await done(self.db.admin.create_keyspace(command["name"], exist_ok=True, **wanted))
            case "attach", _:
                settings = {name: command[name] for name in ("policy", "compaction")}
                settings["conflict_log"] = command["conflict_log_ms"] / 1000
                await done(self.db.admin.configure_keyspace(command["name"], **settings))
            case "rollback_keyspace", _:
                await done(self.db.admin.rollback_keyspace(command["name"]))
            case "events", _:
                return {"events": await self.events()}
            case "changes", _:
                return {"events": await self.changes(command)}
            case "set_change_feed", _:
                seconds = command["change_feed_ms"] / 1000
                keyspace = await done(self.db.admin.configure_keyspace(command["name"], change_feed=seconds))
                return {"change_feed_ms": keyspace.settings.change_feed_ms}
            case "conflicts" | "explain" | "conflict_log" | "undo" | "resolve" | "dry_run", _:
                return await self.on_conflicts(self.keyspace(command).conflicts, command)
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
        names = (
            "tls",
            "token",
            "attempts_max",
            "in_flight_max",
            "local_datacenter",
            "pipelined",
            "follow_topology",
        )
        options: Json = {name: command[name] for name in names if name in command}
        for name in ("timeout", "attempt_timeout"):
            if f"{name}_ms" in command:
                options[name] = command[f"{name}_ms"] / 1000
        connect = merganser.aio.connect if self.use_asyncio else merganser.connect
        self.db, self.sessions = connect(command["addresses"], **options), {}

    async def close(self) -> None:
        while self.idle:
            watch, running = self.idle.pop()
            watch.close()
            await running
        if self.db is not None:
            await done(self.db.close())

    def keyspace(self, command: Json) -> Any:
        keyspace = self.db.keyspace(command["keyspace"])
        if command.get("session"):
            keyspace = self.sessions.setdefault(keyspace.name, keyspace.with_session())
        if not self.use_asyncio and "abandon_ms" in command:
            keyspace = keyspace.with_options(timeout=command["abandon_ms"] / 1000)
        return keyspace.with_options(
            read=command.get("read"), write=command.get("write"), renew_ttl=command.get("renew_ttl", False)
        )

    def basis(self, command: Json) -> Json:
        if command["mode"] == "base":
            return {"base": self.entry.base}
        if command["mode"] == "empty_context":
            return {"context": b"", "base": self.entry.base}
        if command["mode"] == "saved":
            return {"context": self.entry.context, "base": self.entry.base}
        return {"context": self.entry.context} if command["mode"] == "context" else {command["mode"]: True}

    async def on_one_key(self, keyspace: Any, key: merganser.Key, command: Json) -> Json:
        match command["op"]:
            case "get":
                self.entry = await done(keyspace.get(key))
                revision = self.entry.revision
                return values_of(self.entry) | {"revision": revision.hex() if revision else None}
            case "put":
                options = {
                    **self.basis(command),
                    **value_options(command),
                    "request_id": request_id_of(command),
                }
                return written(await done(keyspace.put(key, decode(command["value"]), **options)))
            case "delete":
                return written(
                    await done(keyspace.delete(key, **self.basis(command), request_id=request_id_of(command)))
                )
            case "patch" | "merge_patch" as method:
                options = self.basis(command) if "mode" in command else {}
                patch = getattr(keyspace, method)(
                    key, command["json"], **options, request_id=request_id_of(command)
                )
                return written(await done(patch))
            case "document_edit":
                return await edit_document(keyspace.document(key), command)
            case "update":
                given = decode(command["append"])
                last = given.encode() if isinstance(given, str) else given
                await done(
                    keyspace.update(
                        key, lambda values: b",".join([*sorted(values), last]), **value_options(command)
                    )
                )
            case "apply":
                applying = keyspace.apply(
                    key,
                    decode(command["operation"]),
                    ttl=value_options(command)["ttl"],
                    extend_ttl=command.get("extend_ttl"),
                    require_read_quorum=command.get("require_read_quorum"),
                    query=command.get("query"),
                    request_id=request_id_of(command),
                )
                if (reply := await done(applying)).HasField("answer"):
                    return {
                        "result": encode(reply.answer.result),
                        "expires_at_ms": reply.answer.expires_at_ms,
                    }
                return {"missed_read_quorum": reply.missed_read_quorum}
            case "query":
                return {"result": encode(await done(keyspace.query(key, decode(command["path"]))) or b"")}
            case "counter_add":
                await done(keyspace.counter(key).add(command["amount"], request_id=request_id_of(command)))
            case "counter_add_and_get":
                limited = keyspace.with_options(ttl=value_options(command)["ttl"])
                return {"value": await done(limited.counter(key).add_and_get(command["amount"]))}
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
            case "watch":
                self.watch = keyspace.watch(key, cursor=decode_cursor(command))
            case "watch_partition":
                prefix, start, stop = (decode(command.get(name, "")) for name in ("prefix", "from", "to"))
                self.watch = keyspace.watch_partition(
                    key,
                    prefix=prefix,
                    start=start,
                    stop=stop,
                    cursor=decode_cursor(command),
                    query=command.get("query"),
                )
            case "acquire_lease":
                times = {"ttl": command["ttl_ms"] / 1000, "wait": None if command.get("wait") else 0}
                self.lease = await done(keyspace.acquire_lease(key, command["value"], **times))
                return {"token": self.lease.token.hex()}
            case "lease_held":
                if command.get("wait"):
                    await done(self.lease.wait_ended())
                return {"held": self.lease.held}
            case "release_lease":
                await done(self.lease.release())
            case "idle_watches":
                self.idle += [self.in_background(keyspace.watch(key)) for _ in range(command["count"])]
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
                query=command.get("query"),
            )
            entries = await collect(scan, self.use_asyncio)
            return [{"key": encode(e.key), "sort_key": encode(e.sort_key), **values_of(e)} for e in entries]
        if command["op"] == "batch_get":
            results = await done(keyspace.batch_get([decode(key) for key in command["keys"]]))
            return [failure(it) if isinstance(it, merganser.Error) else values_of(it) for it in results]
        writes = [
            merganser.Apply(key_of(item), decode(item["operation"]), request_id=request_id_of(item))
            if "operation" in item
            else merganser.Put(key_of(item), decode(item["value"]), **self.basis({"mode": "blind", **item}))
            for item in command["items"]
        ]
        results = await done(keyspace.batch_write(writes))
        return [failure(it) if isinstance(it, merganser.Error) else {} for it in results]

    async def events(self) -> list[Json]:
        events: list[Json] = []
        while not events or events[-1]["type"] not in ("synced", "interrupted"):
            events.append(event_of(await anext(self.watch) if self.use_asyncio else next(self.watch)))
        return events

    async def changes(self, command: Json) -> list[Json]:
        feed = self.keyspace(command).changes(
            cursor=decode_cursor(command),
            from_now=command.get("from_now", False),
            allow_reset=command.get("allow_reset", False),
            segment=(command.get("segment", 0), command.get("segments", 1)),
            page_limit=command.get("page_limit", 0),
            query=command.get("query"),
        )
        events, checkpoints = [], 0
        while True:
            event = await anext(feed) if self.use_asyncio else next(feed)
            events.append(feed_event_of(event))
            if isinstance(event, merganser.Checkpoint):
                checkpoints += 1
                if checkpoints == command["checkpoints"] if "checkpoints" in command else event.caught_up:
                    return events

    def in_background(self, watch: Any) -> tuple[Any, Any]:
        if self.use_asyncio:
            return watch, asyncio.create_task(collect(watch, True))
        return watch, asyncio.wrap_future(ThreadPoolExecutor(1).submit(lambda: list(watch)))

    async def on_conflicts(self, conflicts: Any, command: Json) -> Json:
        match command["op"]:
            case "conflicts":
                listed = await collect(conflicts.list(), self.use_asyncio)
                return {"sort_keys": [encode(conflict.sort_key) for conflict in listed]}
            case "explain":
                return {"values": contents_of((await done(conflicts.explain(key_of(command)))).versions)}
            case "conflict_log":
                entries = await collect(conflicts.log(key_of(command)), self.use_asyncio)
                return {"ids": [entry.id for entry in entries]}
            case "undo":
                entry = await done(conflicts.entry(command["id"]))
                pick = entry.inputs[command["pick"]].dots[0] if "pick" in command else None
                await done(conflicts.undo(entry.id, pick=pick, force=command.get("force", False)))
                return {"values": contents_of(entry.inputs)}
            case "resolve":
                explained = await done(conflicts.explain(key_of(command)))
                choice: Json = {"value": decode(command["value"])} if "value" in command else {"delete": True}
                if "pick" in command:
                    choice = {"pick": explained.versions[command["pick"]].dots[0]}
                await done(conflicts.resolve(key_of(command), explained.context, **choice))
                return {}
            case _:
                run = conflicts.dry_run(command.get("name"), module=command.get("file"))
                pages = await collect(run, self.use_asyncio)
                return {"values": contents_of(finding.after for page in pages for finding in page.findings)}

    async def overlapping_puts(self, values: list[str], if_unchanged: bool) -> list[str]:
        put = functools.partial(self.entry.put, if_unchanged=if_unchanged)
        calls = [put(value) if self.use_asyncio else asyncio.to_thread(put, value) for value in values]
        results = await asyncio.gather(*calls, return_exceptions=True)
        return [code_of(result) if isinstance(result, BaseException) else "ok" for result in results]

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
    # Idle watches run while the driver waits for a command.
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        print(json.dumps(await driver.reply(json.loads(line))), flush=True)
    await driver.close()


if __name__ == "__main__":
    asyncio.run(main())
