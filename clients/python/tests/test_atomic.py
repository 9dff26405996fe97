"""Revisions, and the failed conditions of atomic keyspaces."""

import time
from unittest.mock import AsyncMock

import pytest

import merganser
from merganser import Put
from merganser.v1 import keyspaces_pb2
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


def test_a_lease_through_an_outage_and_a_suspend(db, node, done, monkeypatch):
    lookups = [
        merganser.Unavailable("down", sent=False),
        keyspaces_pb2.Keyspace(settings={"policy": "atomic"}),
    ]
    monkeypatch.setattr("merganser._lease.describe", AsyncMock(side_effect=lookups))
    node.replies["Put"] = [UNCERTAIN, UNCERTAIN, kv.WriteReply(context=b"own"), kv.WriteReply(revision=NEW)]
    # Without this, a lease's put would be retried until its timeout.
    monkeypatch.setattr(db._cluster, "after_failure", lambda *_, **__: None)
    lease = done(db.keyspace("k").acquire_lease("a", "ada", ttl=3600))
    first, _, retry, renewal = node.requests["Put"]
    assert (retry.request_id, renewal.if_unchanged_since, lease.token) == (first.request_id, b"own", NEW)
    assert lease.held
    with monkeypatch.context() as suspended:
        suspended.setattr("merganser._lease.time", lambda: time.time() + 3600)
        assert not lease.held
    done(lease.release())


def test_only_an_atomic_write_has_a_fencing_token():
    assert merganser.fencing_token(kv.WriteReply(revision=NEW)) == NEW
    with pytest.raises(merganser.InvalidArgument, match="atomic"):
        merganser.fencing_token(kv.WriteReply())
