"""Compares the client's throughput with that of the bare stubs, on a running `merganser dev`.

The stubs make unary calls, with what docs/how-to/use-grpc-stubs.md asks for: a deadline and a request id.
Short rounds of the two alternate, so that a change in the machine's load affects both. The ratio of their CPU
times shows what the ratio of throughputs would be if the cluster were never the bottleneck.
"""

import argparse
import asyncio
import functools
import itertools
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc

import merganser
from merganser.v1 import kv_pb2, kv_pb2_grpc

KEYSPACE = "python-bench"
KEYS = [f"key-{number}".encode() for number in range(640)]
VALUE = os.urandom(1024)
TASKS = 64
THREADS = ThreadPoolExecutor(TASKS)

Call = Callable[[bytes], Any]


def stub_calls(channel: Any) -> dict[str, Call]:
    stub_class: Any = kv_pb2_grpc.KvStub
    stub, prefix, numbers = stub_class(channel), os.urandom(8), itertools.count(1)

    def put(key: bytes) -> Any:
        request_id = prefix + next(numbers).to_bytes(8, "big")
        request = kv_pb2.PutRequest(
            keyspace=KEYSPACE, key=key, value=VALUE, blind=True, request_id=request_id
        )
        return stub.Put(request, timeout=3)

    return {"put": put, "get": lambda key: stub.Get(kv_pb2.GetRequest(keyspace=KEYSPACE, key=key), timeout=3)}


def client_calls(keyspace: Any) -> dict[str, Call]:
    return {"put": lambda key: keyspace.put(key, VALUE, blind=True), "get": lambda key: keyspace.get(key)}


async def one_at_a_time(call: Call) -> None:
    for key in KEYS:
        call(key)


async def in_threads(call: Call) -> None:
    def thread(start: int) -> None:
        for key in KEYS[start::TASKS]:
            call(key)

    list(THREADS.map(thread, range(TASKS)))


async def concurrently(call: Call) -> None:
    async def task(keys: list[bytes]) -> None:
        for key in keys:
            await call(key)

    await asyncio.gather(*(task(KEYS[start::TASKS]) for start in range(TASKS)))


async def compare(name: str, run: Callable[[Call], Any], stubs: Call, client: Call, seconds: float) -> None:
    await run(stubs)
    await run(client)
    wall, cpu, rounds = {stubs: 0.0, client: 0.0}, {stubs: 0.0, client: 0.0}, 0
    while sum(wall.values()) < seconds:
        for call in (stubs, client) if rounds % 2 else (client, stubs):
            began, cpu_began = time.perf_counter(), time.process_time()
            await run(call)
            wall[call] += time.perf_counter() - began
            cpu[call] += time.process_time() - cpu_began
        rounds += 1
    calls = rounds * len(KEYS)
    print(
        f"{name:<25} stubs {calls / wall[stubs]:6.0f}/s  client {calls / wall[client]:6.0f}/s  "
        f"ratio {wall[stubs] / wall[client]:4.0%}  by CPU time {cpu[stubs] / cpu[client]:4.0%}"
    )


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", default=os.environ.get("MERGANSER_NODE", "localhost:7401").split(",")[0])
    parser.add_argument("--tls", default=os.environ.get("MERGANSER_TLS", "merganser-data/client"))
    parser.add_argument("--seconds", type=float, default=5, help="for each of the six comparisons")
    args = parser.parse_args()
    files = (Path(args.tls, name).read_bytes() for name in ("ca.crt", "tls.key", "tls.crt"))
    credentials = grpc.ssl_channel_credentials(*files)
    measure = functools.partial(compare, seconds=args.seconds)

    with (
        merganser.connect(args.node, tls=args.tls) as db,
        grpc.secure_channel(args.node, credentials) as channel,
    ):
        db.admin.create_keyspace(KEYSPACE, policy="lww", durability="none", exist_ok=True)
        stubs, client = stub_calls(channel), client_calls(db.keyspace(KEYSPACE))
        for name in stubs:
            await measure(f"blocking {name}", one_at_a_time, stubs[name], client[name])
            await measure(f"blocking {name}, {TASKS} threads", in_threads, stubs[name], client[name])

    async with (
        merganser.aio.connect(args.node, tls=args.tls) as aio_db,
        grpc.aio.secure_channel(args.node, credentials) as aio_channel,
    ):
        stubs, client = stub_calls(aio_channel), client_calls(aio_db.keyspace(KEYSPACE))
        for name in stubs:
            await measure(f"asyncio {name}, {TASKS} tasks", concurrently, stubs[name], client[name])


if __name__ == "__main__":
    asyncio.run(main())
