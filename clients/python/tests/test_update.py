"""Updates whose function runs again after an uncertain attempt."""

import pytest

import merganser
from merganser.v1 import kv_pb2 as kv

UNCERTAIN, CHANGED = kv.Problem(uncertain={}), kv.Problem(changed={})
REFUSED = kv.Problem(invalid_argument={})
FIRST, RERUN = kv.PutRequest.UPDATE_RUN_FIRST, kv.PutRequest.UPDATE_RUN_RERUN


def count(n):
    reply = kv.GetReply(state=kv.STATE_FOUND, siblings=[{"value": b'{"n":%d}' % n}], context=b"read")
    reply.merges_at_write = reply.accepts_base = reply.accepts_reruns = reply.heeds_at_least = True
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
    node.replies["Put"] = [UNCERTAIN, CHANGED, kv.WriteReply(context=b"put", merge={"duplicate": True})]
    assert done(increment(db)) == {"n": 1}
    assert node.requests["Get"][-1].at_least == [b"put"]


@pytest.mark.parametrize(
    ("reads", "reruns"),
    [
        ([count(10)], []),
        ([REFUSED], []),
        ([count(5)], [CHANGED]),
        ([count(1), REFUSED], [kv.WriteReply(context=b"put", merge={"duplicate": True})]),
    ],
)
def test_a_failed_rerun_resends_the_put(db, node, done, monkeypatch, reads, reruns):
    monkeypatch.setattr("merganser._update._ROUNDS_MAX", 2)
    node.replies["Get"] = [count(0), *reads]
    node.replies["Put"] = [UNCERTAIN, CHANGED, *reruns]
    assert done(increment(db)) == {"n": 1}
    first, *_, last = node.requests["Put"]
    assert (last.request_id, last.value, last.update_run) == (first.request_id, first.value, FIRST)
    assert not last.refuse_overlap


@pytest.mark.parametrize("accepts_reruns", [False, True])
def test_only_reruns_keep_the_check(db, node, done, accepts_reruns):
    read = count(0)
    read.accepts_reruns = accepts_reruns
    node.replies["Get"] = [read]
    node.replies["Put"] = [UNCERTAIN, REFUSED]
    with pytest.raises(merganser.Uncertain) as uncertain:
        done(increment(db))
    done(db.retry(uncertain.value))
    assert [put.refuse_overlap for put in node.requests["Put"]] == [True, accepts_reruns, False]
