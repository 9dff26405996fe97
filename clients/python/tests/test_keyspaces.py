import grpc
import pytest

import merganser
from merganser.v1 import keyspaces_pb2 as ks
from merganser.v1 import kv_pb2 as kv


def test_other_settings_are_refused(db, node, done):
    existing = ks.KeyspaceReply(
        keyspace={"settings": {"policy": "lww", "n": 3, "durability": "DURABILITY_NONE"}}
    )
    node.replies["Create"] = [kv.Problem(code=grpc.StatusCode.ALREADY_EXISTS.value[0])] * 2
    node.replies["Get"] = [existing] * 2
    done(db.admin.create_keyspace("k", exist_ok=True, policy="lww", copies={"default": 3}, must_match=True))
    with pytest.raises(merganser.AlreadyExists, match="other settings: policy, durability"):
        done(db.admin.create_keyspace("k", exist_ok=True, policy="atomic", durability="sync"))


def test_an_unconfirmed_drop_is_uncertain(db, node, done):
    uncertain = kv.Uncertain(change="7", cause=kv.Uncertain.CAUSE_UNACKNOWLEDGED)
    node.replies["Drop"] = [kv.Problem(uncertain=uncertain, effect=kv.Problem.EFFECT_UNKNOWN)]
    with pytest.raises(merganser.UncertainChange):
        done(db.admin.drop_keyspace("k", keep=0))
    assert len(node.requests["Drop"]) == 1
