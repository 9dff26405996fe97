"""What is particular to this client, in both of its modes."""

import asyncio
import os
import pickle
import re
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest

import merganser
from merganser import Apply, Delete, Put, _session
from merganser.v1 import keyspaces_pb2
from merganser.v1 import kv_pb2 as kv

UNCERTAIN = kv.Problem(uncertain={"dot": {"actor": 1, "counter": 3}})
RESOLVED = {"kind": kv.Resolution.KIND_RESOLVED}


def found(*values, context=b"read", **fields):
    siblings = [{"tombstone": True} if value is None else {"value": value} for value in values]
    return kv.GetReply(
        state=kv.STATE_FOUND, siblings=siblings, context=context, heeds_at_least=True, **fields
    )


def test_a_value_beside_a_concurrent_delete_is_not_the_value(db, node, done):
    node.replies["Get"] = [found(b"", None)]
    entry = done(db.keyspace("k").get("a"))
    assert entry.values == [b""]
    with pytest.raises(merganser.Unresolved, match="2 concurrent versions"):
        _ = entry.value


def test_an_entry_is_true_if_its_key_was_found(db, node, done):
    node.replies["Get"] = [found(b""), kv.GetReply(state=kv.STATE_DELETED), kv.GetReply()]
    assert [bool(done(db.keyspace("k").get("a"))) for _ in range(3)] == [True, False, False]


def test_only_the_asyncio_client_awaits_the_function_of_an_update(node, done):
    async def change(document):
        await asyncio.sleep(0)
        return document | {"b": 2}

    with merganser.connect(node.address) as db, pytest.raises(merganser.InvalidArgument, match="asyncio"):
        db.keyspace("k").document("a").update(change)
    node.replies["Get"] = [found(b'{"a":1}')]
    db = merganser.aio.connect(node.address)
    done(db.keyspace("k").document("a").update(change))
    done(db.close())
    assert [put.value for put in node.requests["Put"]] == [b'{"a":1,"b":2}']


def test_options_reach_the_wire(db, node, done):
    keyspace = db.keyspace("k", write="all", ttl=timedelta(minutes=1)).with_options(strict=True, read=2)
    done(keyspace.put(("é/%", b"\xff"), bytearray(b"v"), blind=True))
    done(keyspace.put("a", "v", if_absent=True, ttl=0.0001))
    done(keyspace.get("a"))
    first, second = node.requests["Put"]
    assert (first.key, first.sort_key, first.value, first.ttl_ms) == ("é/%".encode(), b"\xff", b"v", 60_000)
    assert first.write == kv.Quorum(level="LEVEL_ALL", strictness="STRICTNESS_STRICT")
    assert (second.if_absent, second.ttl_ms) == (True, 1)
    assert node.requests["Get"][0].read.replicas == 2


def test_a_put_with_a_base_is_never_blind(db, node, done):
    keyspace = db.keyspace("k")
    done(keyspace.put("a", bytes(1 << 20), context=b"", base=bytes(1 << 20)))
    [put] = node.requests["Put"]
    assert not put.blind and not put.HasField("base")
    for option in ("blind", "if_absent", "if_unchanged"):
        with pytest.raises(merganser.InvalidArgument):
            done(keyspace.put("a", "new", base=b"old", **{option: True}))


def test_a_base_is_sent_if_it_is_accepted_and_fits(db, node, done):
    def base_sent(reply, value="new"):
        node.replies["Get"] = [reply]
        entry = done(db.keyspace("k").get("a"))
        done(entry.put(value))
        assert entry.base is None
        return node.requests["Put"][-1].base

    assert base_sent(found(b"old", accepts_base=True)) == b"old"
    assert base_sent(found(b"old", accepts_base=True, resolution=RESOLVED)) == b"old"
    assert base_sent(found(b"old", resolution=RESOLVED)) == b""
    assert base_sent(found(bytes(1 << 20), accepts_base=True), bytes(1 << 20)) == b""


def test_a_retry_stays_uncertain_until_it_succeeds_and_then_updates_its_entry(db, node, done):
    node.replies["Get"] = [found(b"old")]
    node.replies["Put"] = [UNCERTAIN, UNCERTAIN, kv.Problem(changed={}), kv.WriteReply(context=b"written")]
    entry = done(db.keyspace("k").get("a"))
    with pytest.raises(merganser.Uncertain) as first:
        done(entry.put("new"))
    with pytest.raises(merganser.Uncertain) as second:
        done(db.retry(first.value))
    assert entry.value == b"old"
    done(db.retry(second.value))
    assert (entry.value, entry.context) == (b"new", b"written")
    assert {put.request_id for put in node.requests["Put"]} == {first.value.request_id}

    copy = pickle.loads(pickle.dumps(second.value))
    assert (copy.request_id, copy.dot.counter) == (first.value.request_id, 3)
    with pytest.raises(merganser.InvalidArgument):
        done(db.retry(copy))


def test_a_batch_reports_each_item_and_retries_only_the_failed_ones(db, node, done):
    written, uncertain = {"reply": {}}, {"problem": UNCERTAIN}
    node.replies["BatchWrite"] = [
        kv.BatchWriteReply(items=[written, uncertain, {"problem": {"changed": {}}}]),
        kv.BatchWriteReply(items=[uncertain]),
    ]
    writes = [Put("a", "v", blind=True), Put("", "v"), Apply("b", "+1"), Delete("c", context=b"c")]
    results = done(db.keyspace("k").batch_write(writes))
    kinds = [merganser.WriteReply, merganser.InvalidArgument, merganser.Uncertain, merganser.Changed]
    assert [type(result) for result in results] == kinds
    done(db.retry(results[2]))
    first, second = node.requests["BatchWrite"]
    sent = [first.items[1].apply, *(item.apply for item in second.items), *node.requests["Apply"]]
    assert [apply.request_id for apply in sent] == [results[2].request_id] * 3


def test_a_scan_in_a_session_rereads_what_the_page_lacks(db, node, done):
    keyspace = db.keyspace("k").with_session()
    node.replies["Put"] = [kv.WriteReply(context=context) for context in (b"w1", b"w2", b"w3", b"w9")]
    for sort_key in "1239":
        done(keyspace.put(("p", sort_key), "new", blind=True))
    shown = {b"2": found(b"deleted since"), b"3": found(b"new", context=b"w3"), b"4": found(b"other")}
    items = [{"key": b"p", "sort_key": sort_key, "reply": reply} for sort_key, reply in shown.items()]
    node.replies["Scan"] = [kv.ScanReply(items=items, sort_to=b"5", next=b"more")]
    fresh = [found(b"new"), kv.GetReply(state=kv.STATE_DELETED, heeds_at_least=True)]
    node.replies["BatchGet"] = [kv.BatchGetReply(items=[{"reply": reply} for reply in fresh])]
    page = done(keyspace.scan("p").page())
    assert [(key[1], entry.value) for key, entry in page.items.items()] == [
        (b"1", b"new"),
        (b"3", b"new"),
        (b"4", b"other"),
    ]
    assert [get.session.contexts[0] for get in node.requests["BatchGet"][0].items] == [b"w1", b"w2"]


def test_a_session_is_bounded():
    session = _session.Session(includes_reads=False)
    for number in range(_session.KEYS_MAX + 1):
        session.record_write(("k", b"%d" % number, b""), (), b"context", 2)
    for number in range(20):
        session.record_write(("k", b"1", b""), (), b"%d" % number, 2)
    assert session.known(("k", b"0", b"")).contexts == ()
    assert session.known(("k", b"1", b"")).contexts == tuple(b"%d" % number for number in range(12, 20))


def test_a_setting_can_be_changed_to_its_zero_value(db, node, done):
    done(
        db.admin.configure_keyspace(
            "k", durability="sync", quorums="strict", ttl=0, reset=["write_back_delay"]
        )
    )
    request = node.requests["Update"][0]
    assert request.reset == ["write_back_delay_ms", "durability"]
    assert request.settings == keyspaces_pb2.KeyspaceSettings(quorums="QUORUMS_STRICT", ttl_ms=0)


@pytest.mark.parametrize(
    ("field", "call"),
    [
        ("key", lambda db: db.keyspace("k").get(7)),
        ("key", lambda db: db.keyspace("k").get("\ud800")),
        ("key", lambda db: db.keyspace("k").scan("")),
        ("keys", lambda db: db.keyspace("k").batch_get("ab")),
        ("value", lambda db: db.keyspace("k").update("a", lambda values: None)),
        ("value", lambda db: db.keyspace("k").map("a").set({"x": float("nan")})),
        ("change", lambda db: db.keyspace("k").document("a").update(lambda document: document.clear())),
        ("context", lambda db: db.keyspace("k").put("a", "v", blind=True, context=b"c")),
        ("context", lambda db: db.keyspace("k").put("a", "v", if_unchanged=True)),
        ("context", lambda db: db.keyspace("k").put("a", "v", context="00ff")),
        ("context", lambda db: db.keyspace("k").delete("a", context="00ff")),
        ("after", lambda db: db.keyspace("k").apply("a", "+1", after="00ff")),
        ("amount", lambda db: db.keyspace("k").counter("a").add(0.5)),
        ("ttl", lambda db: db.keyspace("k", ttl=-1)),
        ("timeout", lambda db: db.keyspace("k", timeout=float("nan"))),
        ("read", lambda db: db.keyspace("k", read="most")),
        ("raed", lambda db: db.keyspace("k", raed="all")),
        ("durability", lambda db: db.admin.create_keyspace("k", durability="always")),
    ],
)
def test_bad_arguments_write_nothing(db, node, done, field, call):
    with pytest.raises(merganser.InvalidArgument) as raised:
        done(call(db))
    assert raised.value.field == field
    assert node.requests.keys() <= {"Get"}


def test_a_closed_client_refuses_requests(db, done):
    done(db.keyspace("k").get("a"))
    done(db.close())
    with pytest.raises(merganser.Refused, match="closed"):
        done(db.keyspace("k").get("a"))


def test_closing_makes_a_blocked_write_uncertain(node):
    db, released = merganser.connect(node.address), threading.Event()

    def close_and_hang():
        db.close()
        released.wait()
        return kv.WriteReply()

    node.replies["Apply"] = [close_and_hang]
    try:
        with pytest.raises(merganser.Uncertain, match="closed"):
            db.keyspace("k").counter("a").add()
    finally:
        released.set()


def test_closing_lets_an_awaited_write_finish(node):
    arrived, closing = threading.Event(), threading.Event()

    def reply_once_closing():
        arrived.set()
        closing.wait(60)
        return kv.WriteReply(context=b"written")

    async def main():
        async with merganser.aio.connect(node.address, attempt_timeout=60) as db:
            write = asyncio.create_task(db.keyspace("k").counter("a").add())
            await asyncio.to_thread(arrived.wait, 60)
            asyncio.get_running_loop().call_soon(closing.set)
        return await write

    node.replies["Apply"] = [reply_once_closing]
    assert asyncio.run(main()).context == b"written"


def test_another_event_loop_is_refused(node, done):
    db = merganser.aio.connect(node.address)
    done(db.keyspace("k").get("a"))
    with pytest.raises(merganser.Refused, match="another event loop"):
        asyncio.run(db.keyspace("k").counter("a").add())
    done(db.close())


def test_threads_share_one_run_of_request_ids(node):
    with merganser.connect(node.address) as db, ThreadPoolExecutor(8) as pool:
        list(pool.map(db.keyspace("k").counter("a").add, range(100)))
    ids = sorted(apply.request_id for apply in node.requests["Apply"])
    assert ids == [ids[0][:8] + number.to_bytes(8, "big") for number in range(1, 101)]


FORKING = """
import os, sys, merganser
counter = merganser.connect(sys.argv[1]).keyspace("k").counter("a")
counter.add(1)
if os.fork() == 0:
    counter.add(2)
    os._exit(0)
assert os.wait()[1] == 0
counter.add(3)
"""


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this platform cannot fork")
def test_a_forked_child_has_its_own_request_ids(node):
    subprocess.run([sys.executable, "-c", FORKING, node.address], check=True, timeout=60)
    before, child, after = (apply.request_id for apply in node.requests["Apply"])
    assert before[:8] == after[:8] != child[:8]


def test_the_readme_shows_the_runnable_example():
    root = Path(__file__).parents[3]
    shown = re.search(r"```python\n(.*?)```", (root / "clients/python/README.md").read_text(), re.DOTALL)
    assert shown[1] in (root / "examples/python/quickstart.py").read_text()


def test_an_undo_can_keep_later_edits(db, node, done):
    node.replies["Undo"] = [kv.WriteReply(), kv.WriteReply()]
    conflicts = db.keyspace("k").conflicts
    done(conflicts.undo("entry", keep_later=True))
    done(conflicts.undo("entry"))
    sent = [(undo.id, undo.keep_later, undo.force) for undo in node.requests["Undo"]]
    assert sent == [("entry", True, False), ("entry", False, False)]


def test_calls_on_conflicts_check_their_arguments(db, done):
    conflicts = db.keyspace("k").conflicts
    calls = [
        lambda: conflicts.undo(5),
        lambda: conflicts.resolve("a", b"read"),
        lambda: conflicts.resolve("a", b"read", pick=1),
        lambda: conflicts.resolve("a", b"read", value="", delete=True),
        lambda: conflicts.dry_run(),
        lambda: conflicts.dry_run("lww", plugin_budget=-1),
    ]
    for call in calls:
        with pytest.raises(merganser.InvalidArgument):
            done(call())


def test_items_of_a_batch_take_request_ids(db, node, done):
    chosen = bytes(range(16))
    writes = [Apply("a", "+1", request_id=chosen), Apply("a", "+1", request_id=b"")]
    node.replies["BatchWrite"] = [kv.BatchWriteReply(items=[{"reply": {}}])]
    results = done(db.keyspace("k").batch_write(writes))
    assert [item.apply.request_id for item in node.requests["BatchWrite"][0].items] == [chosen]
    assert isinstance(results[1], merganser.InvalidArgument)


def test_loopback_bypasses_the_proxy(node):
    program = "import sys, merganser; merganser.connect(sys.argv[1], attempts_max=1).keyspace('k').get('a')"
    # A socket that is bound but does not listen refuses connections.
    with socket.socket() as proxy:
        proxy.bind(("127.0.0.1", 0))
        variables = {"https_proxy": f"http://127.0.0.1:{proxy.getsockname()[1]}", "no_proxy": ""}
        subprocess.run([sys.executable, "-c", program, node.address], env=os.environ | variables, check=True)
    assert len(node.requests["Get"]) == 1


def test_an_edit_that_returns_a_part_is_refused(db, node, done):
    node.replies["Get"] = [found(b'{"todo":[{"id":1}],"owner":{}}')] * 4
    board = db.keyspace("k").document("a")
    for edit in (
        lambda old: old["todo"].pop(),
        lambda old: old.setdefault("owner", {"id": 1}),
        lambda old: old.setdefault("editor", {"id": 1}),
    ):
        with pytest.raises(merganser.InvalidArgument, match="a part of the document"):
            done(board.update(edit))
    assert not node.requests["Put"]
    assert done(board.update(lambda old: dict(old["todo"].pop()))) == {"id": 1}


def test_a_scan_warns_once_of_a_prefix(db, node, done, caplog):
    merganser._scan._warn_of_prefix.cache_clear()
    node.replies["Scan"] = [kv.ScanReply()] * 3
    for partition, warnings in ("/cfg", 0), ("/cfg/", 1), ("/cfg/", 1):
        assert not done(db.keyspace("k").scan(partition).page()).items
        assert caplog.text.count("not a prefix") == warnings
