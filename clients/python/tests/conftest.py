"""A scripted node. The conformance suite covers failover and real clusters."""

import asyncio
import collections
import inspect
import json
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest
from google.protobuf import any_pb2
from google.rpc import status_pb2

import merganser
from merganser.v1 import cluster_pb2, conflicts_pb2, keyspaces_pb2
from merganser.v1 import kv_pb2 as kv

# This poller runs every five seconds, which completes a handshake with grpcio's server but not with a node.
os.environ["GRPC_CLIENT_CHANNEL_BACKUP_POLL_INTERVAL_MS"] = "0"
FAILURES = json.loads((Path(__file__).parents[2] / "conformance" / "failures.json").read_text())
CODES = {code.value[0]: code for code in grpc.StatusCode}


def add_advice(problem):
    """Adds the advice that a node gives for this kind of problem, unless the test has set some."""
    row = FAILURES.get(problem.WhichOneof("detail"))
    if row and not problem.retry and not problem.effect:
        problem.MergeFrom(kv.Problem(**{name: f"{name}_{row[name]}".upper() for name in ("effect", "retry")}))


class Node(grpc.GenericRpcHandler):
    """Records requests by method name, and answers from `replies`, or else with an empty reply."""

    def __init__(self):
        self.requests = collections.defaultdict(list)
        self.replies = collections.defaultdict(list)
        self.address = ""

    def service(self, details):
        service, name = details.method.rsplit(".", 1)[1].split("/")
        if name == "Topology":
            reply = cluster_pb2.TopologyReply().SerializeToString()
            return grpc.unary_stream_rpc_method_handler(lambda *_: iter([reply]))
        file = {"Kv": kv, "Keyspaces": keyspaces_pb2, "Conflicts": conflicts_pb2}[service]
        method = file.DESCRIPTOR.services_by_name[service].methods_by_name[name]

        def handle(request, context):
            self.requests[name].append(request)
            if name == "Now":
                return kv.NowReply(moment=kv.Moment(session=7, running_ms=1000), heeds_store_by=True)
            if not self.replies[name]:
                return getattr(file, method.output_type.name)()
            reply = self.replies[name].pop(0)
            if callable(reply):
                reply = reply()
            if isinstance(reply, kv.BatchGetReply | kv.BatchWriteReply):
                for item in reply.items:
                    add_advice(item.problem)
            if isinstance(reply, kv.Problem):
                add_advice(reply)
                detail = any_pb2.Any()
                detail.Pack(reply)
                status = status_pb2.Status(details=[detail]).SerializeToString()
                context.set_trailing_metadata([("grpc-status-details-bin", status)])
                context.abort(CODES[reply.code] if reply.code else grpc.StatusCode.ABORTED, "scripted")
            return reply

        parse = getattr(file, method.input_type.name).FromString
        return grpc.unary_unary_rpc_method_handler(handle, parse, lambda reply: reply.SerializeToString())


def serve():
    node = Node()
    server = grpc.server(ThreadPoolExecutor(4), handlers=[node])
    node.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    server.start()
    yield node
    server.stop(None).wait()


@pytest.fixture
def node():
    yield from serve()


@pytest.fixture
def other_node():
    yield from serve()


@pytest.fixture
def done():
    """Returns the result of a call of either client."""
    loop = asyncio.new_event_loop()
    yield lambda result: loop.run_until_complete(result) if inspect.isawaitable(result) else result
    loop.close()


@pytest.fixture(params=[merganser, merganser.aio], ids=["blocking", "asyncio"])
def db(request, node, done):
    db = request.param.connect(node.address, attempts_max=2)
    yield db
    done(db.close())
