import grpc

from merganser.v1 import keyspaces_pb2 as ks
from merganser.v1 import kv_pb2 as kv


def test_other_settings_are_logged(db, node, done, caplog):
    existing = ks.KeyspaceReply(
        keyspace={"settings": {"policy": "lww", "n": 3, "durability": "DURABILITY_NONE"}}
    )
    node.replies["Create"] = [kv.Problem(code=grpc.StatusCode.ALREADY_EXISTS.value[0])] * 2
    node.replies["Get"] = [existing] * 2
    done(db.admin.create_keyspace("k", exist_ok=True, policy="lww", copies={"default": 3}))
    done(db.admin.create_keyspace("k", exist_ok=True, policy="atomic", durability="sync"))
    assert caplog.messages == ["keyspace k already exists with other settings: policy, durability"]
