"""Revisions, and the failed conditions of atomic keyspaces."""

import pytest

import merganser
from merganser import Put
from merganser.v1 import kv_pb2 as kv

UNCERTAIN = kv.Problem(uncertain={})
CONCLUSIVE = kv.Problem(changed={"conclusive": True})
OLD, NEW = b"\x80" * 16, b"\x81" * 16


def found(value, **fields):
    return kv.GetReply(state=kv.STATE_FOUND, siblings=[{"value": value}], context=b"read", **fields)


def test_an_entry_has_the_revision_of_its_value(db, node, done):
    node.replies["Get"] = [found(b"1", revision=OLD), found(b"1")]
    node.replies["Put"] = [kv.WriteReply(context=b"put", revision=NEW)]
    node.replies["Delete"] = [kv.WriteReply(context=b"deleted", revision=NEW)]
    entry = done(db.keyspace("k").get("a"))
    assert entry.revision == OLD
    assert done(entry.put("2")).revision == entry.revision == NEW
    done(entry.delete())
    assert entry.revision is None
    assert done(db.keyspace("k").get("a")).revision is None


def test_an_update_continues_after_a_conclusive_retry(db, node, done):
    node.replies["Get"] = [found(b"1"), found(b"2")]
    node.replies["Put"] = [UNCERTAIN, CONCLUSIVE]
    done(db.keyspace("k").update("a", lambda values: values[0] + b"!"))
    sent = [(put.value, put.retry_of_ms_ago > 0) for put in node.requests["Put"]]
    assert sent == [(b"1!", False), (b"1!", True), (b"2!", False)]


def test_only_a_conclusive_retry_ends_uncertainty(db, node, done):
    node.replies["Put"] = [UNCERTAIN, kv.Problem(changed={}), CONCLUSIVE]
    with pytest.raises(merganser.Uncertain) as uncertain:
        done(db.keyspace("k").put("a", "1", context=b"read"))
    with pytest.raises(merganser.Changed):
        done(db.retry(uncertain.value))
    assert [put.retry_of_ms_ago > 0 for put in node.requests["Put"]] == [False, True, True]


def test_a_batch_reports_a_conclusive_retry(db, node, done):
    node.replies["BatchWrite"] = [
        kv.BatchWriteReply(items=[{"problem": it}]) for it in (UNCERTAIN, CONCLUSIVE)
    ]
    [result] = done(db.keyspace("k").batch_write([Put("a", "1", context=b"read")]))
    assert isinstance(result, merganser.Changed)
    assert [batch.items[0].put.retry_of_ms_ago > 0 for batch in node.requests["BatchWrite"]] == [False, True]
