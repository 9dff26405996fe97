"""Updates whose function runs again after an uncertain attempt."""

import pytest

import merganser
from merganser.v1 import kv_pb2 as kv

UNCERTAIN, CHANGED = kv.Problem(uncertain={}), kv.Problem(changed={})
REFUSED = kv.Problem(invalid_argument={})
DUPLICATE = kv.WriteReply(context=b"put", merge={"duplicate": True})
FIRST, RERUN = kv.PutRequest.UPDATE_RUN_FIRST, kv.PutRequest.UPDATE_RUN_RERUN


def count(n):
    reply = kv.GetReply(state=kv.STATE_FOUND, siblings=[{"value": b'{"n":%d}' % n}], context=b"read")
    reply.merges_at_write = reply.accepts_base = reply.heeds_at_least = True
    return reply


def increment(db):
    def change(document):
        if document["n"] >= 10:
            raise OverflowError
        return {"n": document["n"] + 1}

    return db.keyspace("k").document("a").update(change)


def test_a_rerun_continues_its_request(db, node, done):
    node.replies["Get"] = [count(0), count(5), count(7)]
    node.replies["Put"] = [UNCERTAIN, CHANGED, CHANGED]
    assert done(increment(db)) == {"n": 8}
    puts = node.requests["Put"]
    sent = [(put.update_run, put.retry_of_ms_ago > 0) for put in puts]
    assert sent == [(FIRST, False), (FIRST, True), (RERUN, True), (RERUN, True)]
    assert all(put.refuse_overlap and put.request_id == puts[0].request_id for put in puts)


def test_a_duplicate_rerun_returns_a_read(db, node, done):
    node.replies["Get"] = [count(0), count(1), count(1)]
    node.replies["Put"] = [UNCERTAIN, CHANGED, DUPLICATE]
    assert done(increment(db)) == {"n": 1}
    assert node.requests["Get"][-1].at_least == [b"put"]


@pytest.mark.parametrize(
    ("read", "reruns", "cause"),
    [
        (count(10), [], OverflowError),
        (REFUSED, [], merganser.InvalidArgument),
        (count(5), [CHANGED], merganser.Changed),
    ],
)
def test_a_failed_rerun_keeps_the_check(db, node, done, monkeypatch, read, reruns, cause):
    monkeypatch.setattr("merganser._update._ROUNDS_MAX", 2)
    node.replies["Get"] = [count(0), read]
    node.replies["Put"] = [UNCERTAIN, CHANGED, *reruns, CHANGED]
    with pytest.raises(merganser.Uncertain) as uncertain:
        done(increment(db))
    assert isinstance(uncertain.value.__cause__, cause)
    done(db.retry(uncertain.value))
    first, *_, resent, retried = node.requests["Put"]
    assert (resent.request_id, resent.value, resent.update_run) == (first.request_id, first.value, FIRST)
    assert resent.refuse_overlap and retried.refuse_overlap


def test_a_resent_put_keeps_its_condition(node):
    read, too_few = count(9), kv.Problem(not_enough_replicas={})
    read.accepts_base = False
    node.replies["Get"] = [read, count(10), count(10)]
    node.replies["Put"] = [UNCERTAIN, CHANGED, too_few, too_few, DUPLICATE]
    with merganser.connect(node.address, attempts_max=3) as db:
        assert increment(db) == {"n": 10}
    assert [put.if_unchanged_since for put in node.requests["Put"]] == [b"read"] * 5


@pytest.mark.parametrize("second", [5, 10])
def test_an_unread_duplicate_is_uncertain(db, node, done, second):
    node.replies["Get"] = [count(0), count(second), REFUSED]
    node.replies["Put"] = [UNCERTAIN, CHANGED, DUPLICATE]
    with pytest.raises(merganser.Uncertain) as uncertain:
        done(increment(db))
    assert isinstance(uncertain.value.__cause__, merganser.InvalidArgument)
