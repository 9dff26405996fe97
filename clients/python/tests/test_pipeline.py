"""Pipelines against grpcio's server. The conformance suite covers what they share with the other clients."""

import asyncio
import os
import queue
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

import merganser
from merganser.v1 import kv_pb2 as kv
from merganser.v1 import kv_pb2_grpc

PATIENT = {"timeout": 60, "attempt_timeout": 60, "attempts_max": 1}


def found(value):
    return kv.GetReply(state=kv.STATE_FOUND, siblings=[kv.Sibling(value=value)])


class Node(kv_pb2_grpc.KvServicer):
    """A get finds the way by which it came. On a stream, some keys have a special effect."""

    def __init__(self):
        self.address = ""
        self.refuses_streams = False
        self.streams = []
        """The headers and the requests of each."""
        self.held = queue.Queue()
        self.release = threading.Event()

    def Now(self, request, context):
        return kv.NowReply(moment=kv.Moment(session=7), heeds_store_by=True)

    def Get(self, request, context):
        if request.key == b"held":
            self.hold()
        return found(b"unary")

    def Put(self, request, context):
        return kv.WriteReply(context=b"unary")

    def Pipeline(self, requests, context):
        seen = []
        self.streams.append((dict(context.invocation_metadata()), seen))
        if self.refuses_streams:
            context.abort(grpc.StatusCode.UNIMPLEMENTED, "no streams")
        for request in requests:
            seen.append(request)
            key = request.get.key or request.put.key
            if key == b"breaks":
                context.abort(grpc.StatusCode.INVALID_ARGUMENT, "this is about another request")
            elif key == b"unanswered":
                self.held.put(context)
            elif request.HasField("put"):
                yield kv.PipelineReply(id=request.id, write=kv.WriteReply(context=b"stream"))
            else:
                if key == b"held":
                    self.hold()
                size = int(key) if key.isdigit() else 0
                yield kv.PipelineReply(id=request.id, get=found(b"stream".ljust(size)))

    def hold(self):
        self.held.put(None)
        self.release.wait(60)


@pytest.fixture
def node():
    node = Node()
    # The windows of flow control then stay at 64 KiB, as at a proxy.
    node.server = grpc.server(ThreadPoolExecutor(16), options=[("grpc.http2.bdp_probe", 0)])
    kv_pb2_grpc.add_KvServicer_to_server(node, node.server)
    node.address = f"127.0.0.1:{node.server.add_insecure_port('127.0.0.1:0')}"
    node.server.start()
    yield node
    node.release.set()
    node.server.stop(None).wait()


@pytest.fixture(params=[merganser, merganser.aio], ids=["blocking", "asyncio"])
def keys(request, node, done):
    db = request.param.connect(node.address, pipelined=True, token="t" * 256, **PATIENT)
    yield db.keyspace("k")
    done(db.close())


def test_only_overlapping_requests_are_pipelined(node):
    with merganser.connect(node.address, **PATIENT) as db, ThreadPoolExecutor(1) as pool:
        keys = db.keyspace("k")
        assert {keys.get("a").value for _ in range(40)} == {b"unary"}
        assert node.streams == []
        pool.submit(keys.get, "held")
        node.held.get(timeout=60)
        assert any(keys.get("a").value == b"stream" for _ in range(10_000))
        node.release.set()


def test_a_refused_stream_fails_no_write(keys, node, done):
    node.refuses_streams = True
    assert done(keys.put("a", "v", blind=True)).context == b"unary"
    assert len(node.streams) == 1


def test_refused_streams_back_off(keys, node, done, monkeypatch):
    monkeypatch.setattr("merganser._pipeline._BACKOFF_MIN", 600)
    node.refuses_streams = True
    assert {done(keys.get("a")).value for _ in range(10)} == {b"unary"}
    assert len(node.streams) == 1


def test_a_broken_stream_makes_a_write_uncertain(keys, done):
    with pytest.raises(merganser.Uncertain):
        done(keys.put("breaks", "v", blind=True))
    assert done(keys.get("a")).value == b"stream"


def test_streams_are_replaced_before_a_mebibyte(keys, node, done):
    for _ in range(40):
        assert done(keys.put("a", os.urandom(30_000), blind=True)).context == b"stream"
    for headers, seen in node.streams:
        assert headers["authorization"] == "Bearer " + "t" * 256
        assert sum(request.ByteSize() + 5 for request in seen) < 1 << 20


def test_a_burst_waits_for_flow_control(node):
    async def main():
        async with merganser.aio.connect(node.address, pipelined=True, **PATIENT) as db:
            puts = (db.keyspace("k").put("a", bytes(30_000), blind=True) for _ in range(15))
            assert {reply.context for reply in await asyncio.gather(*puts)} == {b"stream"}

    asyncio.run(main())


def test_large_values_use_unary_calls(keys, done, monkeypatch):
    monkeypatch.setattr("merganser._pipeline._LARGE_REPLIES_FOR", 600)
    assert done(keys.put("a", bytes(40_000), blind=True)).context == b"unary"
    assert len(done(keys.get("1000000")).value) == 1_000_000
    assert done(keys.get("a")).value == b"unary"
    assert done(keys.put("a", "v", blind=True)).context == b"stream"


def test_receive_windows_are_restored(keys, done, monkeypatch):
    monkeypatch.setattr("merganser._pipeline._LARGE_REPLIES_FOR", 0)
    for _ in range(10):
        assert len(done(keys.get("2000000")).value) == 2_000_000


def test_a_cancellation_ends_only_its_request(node):
    async def main():
        async with merganser.aio.connect(node.address, pipelined=True, **PATIENT) as db:
            keys = db.keyspace("k")
            cancelled = asyncio.create_task(keys.get("unanswered"))
            context, ended = await asyncio.to_thread(node.held.get, timeout=60), threading.Event()
            context.add_callback(ended.set)
            assert (await keys.get("a")).value == b"stream"
            other = asyncio.create_task(keys.get("held"))
            await asyncio.to_thread(node.held.get, timeout=60)
            cancelled.cancel()
            await asyncio.wait([cancelled])
            node.release.set()
            assert (await other).value == b"stream"
            assert await asyncio.to_thread(ended.wait, 60)

    asyncio.run(main())


def test_goaway_is_a_lost_reply(node):
    with merganser.connect(node.address, pipelined=True, **PATIENT) as db, ThreadPoolExecutor(1) as pool:
        put = pool.submit(db.keyspace("k").put, "unanswered", "v", blind=True)
        node.held.get(timeout=60)
        node.server.stop(600)
        error = put.exception()
        assert isinstance(error, merganser.Uncertain)
        assert "connection" in str(error)


def test_closing_interrupts_a_blocking_request(node):
    db = merganser.connect(node.address, pipelined=True, **PATIENT)
    with ThreadPoolExecutor(1) as pool:
        put = pool.submit(db.keyspace("k").put, "unanswered", "v", blind=True)
        node.held.get(timeout=60)
        db.close()
        assert isinstance(put.exception(), merganser.Uncertain)


def test_streams_bypass_no_proxy_or_option(node, monkeypatch):
    def is_pipelined(**options):
        with merganser.connect(node.address, pipelined=True, channel_options=options) as db:
            return db._cluster.nodes().usable[0].transport._pipeline is not None

    for name in ("grpc_proxy", "http_proxy", "no_grpc_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("https_proxy", f"http://{node.address}")
    assert is_pipelined()
    assert not is_pipelined(**{"grpc.enable_http_proxy": 1})
    assert not is_pipelined(**{"grpc.default_authority": "other"})
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    assert is_pipelined(**{"grpc.enable_http_proxy": 1})


FORKING = """
import asyncio, os, sys, merganser
keys = merganser.connect(sys.argv[1], pipelined=True, attempt_timeout=60).keyspace("k")
assert keys.get("a").value == b"stream"
if os.fork() == 0:
    os._exit(keys.get("a").value != b"stream")
assert os.wait()[1] == 0
assert keys.get("a").value == b"stream"

async def main():
    keys = merganser.aio.connect(sys.argv[1], pipelined=True, attempt_timeout=60).keyspace("k")
    assert (await keys.get("a")).value == b"stream"
asyncio.run(main())
"""


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this platform cannot fork")
def test_an_open_stream_allows_fork_and_exit(node):
    subprocess.run([sys.executable, "-c", FORKING, node.address], check=True, timeout=60)
