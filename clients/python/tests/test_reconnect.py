"""The server runs in another process, because one in this process would do the client's network I/O too."""

import socket
import subprocess
import sys
import time

import pytest

import merganser

SERVER = """
import sys, grpc
from concurrent.futures import ThreadPoolExecutor
empty_reply = grpc.unary_unary_rpc_method_handler(lambda request, context: b"")
methods = grpc.method_handlers_generic_handler("merganser.v1.Kv", {"Get": empty_reply})
server = grpc.server(ThreadPoolExecutor(1), handlers=[methods])
server.add_insecure_port(sys.argv[1])
server.start()
print("ready", flush=True)
sys.stdin.read()
"""


@pytest.mark.parametrize("api", [merganser, merganser.aio], ids=["blocking", "asyncio"])
def test_reconnects_after_an_outage(api, done):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{unused.getsockname()[1]}"
    db = api.connect(address, attempts_max=2)
    with pytest.raises(merganser.errors.Unavailable):
        done(db.keyspace("k").get("key"))

    command = [sys.executable, "-c", SERVER, address]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        assert server.stdout.readline() == b"ready\n"
        entry = None
        for _ in range(30):
            try:
                entry = done(db.keyspace("k").get("key"))
                break
            except merganser.errors.Unavailable:
                time.sleep(1)
        done(db.close())
    assert entry is not None
