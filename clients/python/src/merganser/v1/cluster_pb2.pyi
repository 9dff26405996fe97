from merganser.v1 import members_pb2 as _members_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class StatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class StatusReply(_message.Message):
    __slots__ = ("cluster", "node", "version", "uptime_ms", "incarnation", "nodes", "metrics", "insecure", "drained", "protocol", "protocol_newest", "chain", "members", "transfer", "expected_by", "datacenter", "datacenters")
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    UPTIME_MS_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    METRICS_FIELD_NUMBER: _ClassVar[int]
    INSECURE_FIELD_NUMBER: _ClassVar[int]
    DRAINED_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_NEWEST_FIELD_NUMBER: _ClassVar[int]
    CHAIN_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    TRANSFER_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_BY_FIELD_NUMBER: _ClassVar[int]
    DATACENTER_FIELD_NUMBER: _ClassVar[int]
    DATACENTERS_FIELD_NUMBER: _ClassVar[int]
    cluster: str
    node: str
    version: str
    uptime_ms: int
    incarnation: int
    nodes: _containers.RepeatedCompositeFieldContainer[NodeStatus]
    metrics: _containers.RepeatedCompositeFieldContainer[Metric]
    insecure: bool
    drained: bool
    protocol: int
    protocol_newest: int
    chain: Chain
    members: _members_pb2.Members
    transfer: _members_pb2.Transfer
    expected_by: str
    datacenter: str
    datacenters: _containers.RepeatedCompositeFieldContainer[DatacenterStatus]
    def __init__(self, cluster: _Optional[str] = ..., node: _Optional[str] = ..., version: _Optional[str] = ..., uptime_ms: _Optional[int] = ..., incarnation: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[NodeStatus, _Mapping]]] = ..., metrics: _Optional[_Iterable[_Union[Metric, _Mapping]]] = ..., insecure: _Optional[bool] = ..., drained: _Optional[bool] = ..., protocol: _Optional[int] = ..., protocol_newest: _Optional[int] = ..., chain: _Optional[_Union[Chain, _Mapping]] = ..., members: _Optional[_Union[_members_pb2.Members, _Mapping]] = ..., transfer: _Optional[_Union[_members_pb2.Transfer, _Mapping]] = ..., expected_by: _Optional[str] = ..., datacenter: _Optional[str] = ..., datacenters: _Optional[_Iterable[_Union[DatacenterStatus, _Mapping]]] = ...) -> None: ...

class DatacenterStatus(_message.Message):
    __slots__ = ("name", "members", "reachable", "round_trip_ms", "replicates", "lag_ms", "hints", "oldest_hint_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    REACHABLE_FIELD_NUMBER: _ClassVar[int]
    ROUND_TRIP_MS_FIELD_NUMBER: _ClassVar[int]
    REPLICATES_FIELD_NUMBER: _ClassVar[int]
    LAG_MS_FIELD_NUMBER: _ClassVar[int]
    HINTS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_HINT_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    members: int
    reachable: int
    round_trip_ms: int
    replicates: bool
    lag_ms: int
    hints: int
    oldest_hint_ms: int
    def __init__(self, name: _Optional[str] = ..., members: _Optional[int] = ..., reachable: _Optional[int] = ..., round_trip_ms: _Optional[int] = ..., replicates: _Optional[bool] = ..., lag_ms: _Optional[int] = ..., hints: _Optional[int] = ..., oldest_hint_ms: _Optional[int] = ...) -> None: ...

class Chain(_message.Message):
    __slots__ = ("generation", "version", "voters", "unlisted", "forked")
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    VOTERS_FIELD_NUMBER: _ClassVar[int]
    UNLISTED_FIELD_NUMBER: _ClassVar[int]
    FORKED_FIELD_NUMBER: _ClassVar[int]
    generation: int
    version: int
    voters: _containers.RepeatedScalarFieldContainer[str]
    unlisted: _containers.RepeatedScalarFieldContainer[str]
    forked: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, generation: _Optional[int] = ..., version: _Optional[int] = ..., voters: _Optional[_Iterable[str]] = ..., unlisted: _Optional[_Iterable[str]] = ..., forked: _Optional[_Iterable[str]] = ...) -> None: ...

class GetChangeRequest(_message.Message):
    __slots__ = ("change",)
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    change: str
    def __init__(self, change: _Optional[str] = ...) -> None: ...

class GetChangeReply(_message.Message):
    __slots__ = ("holds",)
    HOLDS_FIELD_NUMBER: _ClassVar[int]
    holds: bool
    def __init__(self, holds: _Optional[bool] = ...) -> None: ...

class RecoverRequest(_message.Message):
    __slots__ = ("lost",)
    LOST_FIELD_NUMBER: _ClassVar[int]
    lost: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, lost: _Optional[_Iterable[str]] = ...) -> None: ...

class RecoverReply(_message.Message):
    __slots__ = ("chain",)
    CHAIN_FIELD_NUMBER: _ClassVar[int]
    chain: Chain
    def __init__(self, chain: _Optional[_Union[Chain, _Mapping]] = ...) -> None: ...

class FinalizeRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class FinalizeReply(_message.Message):
    __slots__ = ("protocol", "waiting")
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    protocol: int
    waiting: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, protocol: _Optional[int] = ..., waiting: _Optional[_Iterable[str]] = ...) -> None: ...

class RenewContextKeyRequest(_message.Message):
    __slots__ = ("forget_former",)
    FORGET_FORMER_FIELD_NUMBER: _ClassVar[int]
    forget_former: bool
    def __init__(self, forget_former: _Optional[bool] = ...) -> None: ...

class RenewContextKeyReply(_message.Message):
    __slots__ = ("keys", "waiting")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    waiting: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, keys: _Optional[_Iterable[int]] = ..., waiting: _Optional[_Iterable[str]] = ...) -> None: ...

class NodeStatus(_message.Message):
    __slots__ = ("name", "client_address", "peer_address", "zone", "weight", "share", "link", "health", "phi", "last_heard_ms", "disk", "boots", "incarnation", "announced_address", "forgotten", "joining", "link_refused", "clock_ahead_ms", "clock_error_ms", "datacenter", "storage")
    class Link(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        LINK_UNSPECIFIED: _ClassVar[NodeStatus.Link]
        LINK_SELF: _ClassVar[NodeStatus.Link]
        LINK_UP: _ClassVar[NodeStatus.Link]
        LINK_DOWN: _ClassVar[NodeStatus.Link]
    LINK_UNSPECIFIED: NodeStatus.Link
    LINK_SELF: NodeStatus.Link
    LINK_UP: NodeStatus.Link
    LINK_DOWN: NodeStatus.Link
    class Health(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        HEALTH_UNSPECIFIED: _ClassVar[NodeStatus.Health]
        HEALTH_SELF: _ClassVar[NodeStatus.Health]
        HEALTH_UP: _ClassVar[NodeStatus.Health]
        HEALTH_SUSPECT: _ClassVar[NodeStatus.Health]
        HEALTH_DOWN: _ClassVar[NodeStatus.Health]
    HEALTH_UNSPECIFIED: NodeStatus.Health
    HEALTH_SELF: NodeStatus.Health
    HEALTH_UP: NodeStatus.Health
    HEALTH_SUSPECT: NodeStatus.Health
    HEALTH_DOWN: NodeStatus.Health
    NAME_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    LINK_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    PHI_FIELD_NUMBER: _ClassVar[int]
    LAST_HEARD_MS_FIELD_NUMBER: _ClassVar[int]
    DISK_FIELD_NUMBER: _ClassVar[int]
    BOOTS_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    ANNOUNCED_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    JOINING_FIELD_NUMBER: _ClassVar[int]
    LINK_REFUSED_FIELD_NUMBER: _ClassVar[int]
    CLOCK_AHEAD_MS_FIELD_NUMBER: _ClassVar[int]
    CLOCK_ERROR_MS_FIELD_NUMBER: _ClassVar[int]
    DATACENTER_FIELD_NUMBER: _ClassVar[int]
    STORAGE_FIELD_NUMBER: _ClassVar[int]
    name: str
    client_address: str
    peer_address: str
    zone: str
    weight: float
    share: float
    link: NodeStatus.Link
    health: NodeStatus.Health
    phi: float
    last_heard_ms: int
    disk: int
    boots: int
    incarnation: int
    announced_address: str
    forgotten: bool
    joining: bool
    link_refused: str
    clock_ahead_ms: int
    clock_error_ms: int
    datacenter: str
    storage: StorageStatus
    def __init__(self, name: _Optional[str] = ..., client_address: _Optional[str] = ..., peer_address: _Optional[str] = ..., zone: _Optional[str] = ..., weight: _Optional[float] = ..., share: _Optional[float] = ..., link: _Optional[_Union[NodeStatus.Link, str]] = ..., health: _Optional[_Union[NodeStatus.Health, str]] = ..., phi: _Optional[float] = ..., last_heard_ms: _Optional[int] = ..., disk: _Optional[int] = ..., boots: _Optional[int] = ..., incarnation: _Optional[int] = ..., announced_address: _Optional[str] = ..., forgotten: _Optional[bool] = ..., joining: _Optional[bool] = ..., link_refused: _Optional[str] = ..., clock_ahead_ms: _Optional[int] = ..., clock_error_ms: _Optional[int] = ..., datacenter: _Optional[str] = ..., storage: _Optional[_Union[StorageStatus, _Mapping]] = ...) -> None: ...

class StorageStatus(_message.Message):
    __slots__ = ("full", "data_bytes", "free_bytes", "lacking_bytes", "last_backup_ms")
    FULL_FIELD_NUMBER: _ClassVar[int]
    DATA_BYTES_FIELD_NUMBER: _ClassVar[int]
    FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    LACKING_BYTES_FIELD_NUMBER: _ClassVar[int]
    LAST_BACKUP_MS_FIELD_NUMBER: _ClassVar[int]
    full: bool
    data_bytes: int
    free_bytes: int
    lacking_bytes: int
    last_backup_ms: int
    def __init__(self, full: _Optional[bool] = ..., data_bytes: _Optional[int] = ..., free_bytes: _Optional[int] = ..., lacking_bytes: _Optional[int] = ..., last_backup_ms: _Optional[int] = ...) -> None: ...

class Metric(_message.Message):
    __slots__ = ("name", "help", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    HELP_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    help: str
    value: float
    def __init__(self, name: _Optional[str] = ..., help: _Optional[str] = ..., value: _Optional[float] = ...) -> None: ...

class TopologyRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TopologyReply(_message.Message):
    __slots__ = ("layout_version", "nodes", "keyspaces", "next_nodes", "next_sectors", "datacenter", "others")
    LAYOUT_VERSION_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    NEXT_NODES_FIELD_NUMBER: _ClassVar[int]
    NEXT_SECTORS_FIELD_NUMBER: _ClassVar[int]
    DATACENTER_FIELD_NUMBER: _ClassVar[int]
    OTHERS_FIELD_NUMBER: _ClassVar[int]
    layout_version: int
    nodes: _containers.RepeatedCompositeFieldContainer[TopologyNode]
    keyspaces: _containers.RepeatedCompositeFieldContainer[TopologyKeyspace]
    next_nodes: _containers.RepeatedCompositeFieldContainer[TopologyNode]
    next_sectors: bytes
    datacenter: str
    others: _containers.RepeatedCompositeFieldContainer[TopologyDatacenter]
    def __init__(self, layout_version: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[TopologyNode, _Mapping]]] = ..., keyspaces: _Optional[_Iterable[_Union[TopologyKeyspace, _Mapping]]] = ..., next_nodes: _Optional[_Iterable[_Union[TopologyNode, _Mapping]]] = ..., next_sectors: _Optional[bytes] = ..., datacenter: _Optional[str] = ..., others: _Optional[_Iterable[_Union[TopologyDatacenter, _Mapping]]] = ...) -> None: ...

class TopologyDatacenter(_message.Message):
    __slots__ = ("name", "client_addresses")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    name: str
    client_addresses: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., client_addresses: _Optional[_Iterable[str]] = ...) -> None: ...

class TopologyNode(_message.Message):
    __slots__ = ("name", "client_address", "zone", "weight", "vnodes", "up", "seed")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    VNODES_FIELD_NUMBER: _ClassVar[int]
    UP_FIELD_NUMBER: _ClassVar[int]
    SEED_FIELD_NUMBER: _ClassVar[int]
    name: str
    client_address: str
    zone: str
    weight: float
    vnodes: int
    up: bool
    seed: int
    def __init__(self, name: _Optional[str] = ..., client_address: _Optional[str] = ..., zone: _Optional[str] = ..., weight: _Optional[float] = ..., vnodes: _Optional[int] = ..., up: _Optional[bool] = ..., seed: _Optional[int] = ...) -> None: ...

class TopologyKeyspace(_message.Message):
    __slots__ = ("name", "n", "id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    N_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    n: int
    id: int
    def __init__(self, name: _Optional[str] = ..., n: _Optional[int] = ..., id: _Optional[int] = ...) -> None: ...

class HintsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class HintsReply(_message.Message):
    __slots__ = ("targets",)
    TARGETS_FIELD_NUMBER: _ClassVar[int]
    targets: _containers.RepeatedCompositeFieldContainer[HintsFor]
    def __init__(self, targets: _Optional[_Iterable[_Union[HintsFor, _Mapping]]] = ...) -> None: ...

class HintsFor(_message.Message):
    __slots__ = ("target", "count", "bytes", "oldest_ms", "dropped", "going_home")
    TARGET_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    OLDEST_MS_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    GOING_HOME_FIELD_NUMBER: _ClassVar[int]
    target: str
    count: int
    bytes: int
    oldest_ms: int
    dropped: int
    going_home: bool
    def __init__(self, target: _Optional[str] = ..., count: _Optional[int] = ..., bytes: _Optional[int] = ..., oldest_ms: _Optional[int] = ..., dropped: _Optional[int] = ..., going_home: _Optional[bool] = ...) -> None: ...

class RepairRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RepairReply(_message.Message):
    __slots__ = ("equalities", "scrub")
    EQUALITIES_FIELD_NUMBER: _ClassVar[int]
    SCRUB_FIELD_NUMBER: _ClassVar[int]
    equalities: _containers.RepeatedCompositeFieldContainer[Equality]
    scrub: Scrub
    def __init__(self, equalities: _Optional[_Iterable[_Union[Equality, _Mapping]]] = ..., scrub: _Optional[_Union[Scrub, _Mapping]] = ...) -> None: ...

class Equality(_message.Message):
    __slots__ = ("replicas", "keyspaces", "keyspace", "peer", "proven_equal_ms_ago", "ranges", "ranges_differing", "keys_sent", "bytes_sent")
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    PROVEN_EQUAL_MS_AGO_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    RANGES_DIFFERING_FIELD_NUMBER: _ClassVar[int]
    KEYS_SENT_FIELD_NUMBER: _ClassVar[int]
    BYTES_SENT_FIELD_NUMBER: _ClassVar[int]
    replicas: int
    keyspaces: int
    keyspace: str
    peer: str
    proven_equal_ms_ago: int
    ranges: int
    ranges_differing: int
    keys_sent: int
    bytes_sent: int
    def __init__(self, replicas: _Optional[int] = ..., keyspaces: _Optional[int] = ..., keyspace: _Optional[str] = ..., peer: _Optional[str] = ..., proven_equal_ms_ago: _Optional[int] = ..., ranges: _Optional[int] = ..., ranges_differing: _Optional[int] = ..., keys_sent: _Optional[int] = ..., bytes_sent: _Optional[int] = ...) -> None: ...

class Scrub(_message.Message):
    __slots__ = ("walks", "records", "bytes", "rot_found", "divergences", "repaired", "damaged", "evidence")
    WALKS_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    ROT_FOUND_FIELD_NUMBER: _ClassVar[int]
    DIVERGENCES_FIELD_NUMBER: _ClassVar[int]
    REPAIRED_FIELD_NUMBER: _ClassVar[int]
    DAMAGED_FIELD_NUMBER: _ClassVar[int]
    EVIDENCE_FIELD_NUMBER: _ClassVar[int]
    walks: int
    records: int
    bytes: int
    rot_found: int
    divergences: int
    repaired: int
    damaged: int
    evidence: int
    def __init__(self, walks: _Optional[int] = ..., records: _Optional[int] = ..., bytes: _Optional[int] = ..., rot_found: _Optional[int] = ..., divergences: _Optional[int] = ..., repaired: _Optional[int] = ..., damaged: _Optional[int] = ..., evidence: _Optional[int] = ...) -> None: ...

class CollectionRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CollectionReply(_message.Message):
    __slots__ = ("tombstones", "oldest_ms", "waiting_for", "rounds", "rounds_blocked", "confirmed", "collected", "retired", "refused", "last_round_ms", "graves", "largest_context", "looking_back", "keyspaces")
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    OLDEST_MS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FOR_FIELD_NUMBER: _ClassVar[int]
    ROUNDS_FIELD_NUMBER: _ClassVar[int]
    ROUNDS_BLOCKED_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    COLLECTED_FIELD_NUMBER: _ClassVar[int]
    RETIRED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    LAST_ROUND_MS_FIELD_NUMBER: _ClassVar[int]
    GRAVES_FIELD_NUMBER: _ClassVar[int]
    LARGEST_CONTEXT_FIELD_NUMBER: _ClassVar[int]
    LOOKING_BACK_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    tombstones: int
    oldest_ms: int
    waiting_for: _containers.RepeatedScalarFieldContainer[str]
    rounds: int
    rounds_blocked: int
    confirmed: int
    collected: int
    retired: int
    refused: int
    last_round_ms: int
    graves: int
    largest_context: int
    looking_back: bool
    keyspaces: _containers.RepeatedCompositeFieldContainer[CollectionProgress]
    def __init__(self, tombstones: _Optional[int] = ..., oldest_ms: _Optional[int] = ..., waiting_for: _Optional[_Iterable[str]] = ..., rounds: _Optional[int] = ..., rounds_blocked: _Optional[int] = ..., confirmed: _Optional[int] = ..., collected: _Optional[int] = ..., retired: _Optional[int] = ..., refused: _Optional[int] = ..., last_round_ms: _Optional[int] = ..., graves: _Optional[int] = ..., largest_context: _Optional[int] = ..., looking_back: _Optional[bool] = ..., keyspaces: _Optional[_Iterable[_Union[CollectionProgress, _Mapping]]] = ...) -> None: ...

class CollectionProgress(_message.Message):
    __slots__ = ("keyspace", "slots", "tombstones")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    slots: int
    tombstones: int
    def __init__(self, keyspace: _Optional[str] = ..., slots: _Optional[int] = ..., tombstones: _Optional[int] = ...) -> None: ...

class HotKeysRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class HotKeysReply(_message.Message):
    __slots__ = ("keys",)
    KEYS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedCompositeFieldContainer[HotKey]
    def __init__(self, keys: _Optional[_Iterable[_Union[HotKey, _Mapping]]] = ...) -> None: ...

class HotKey(_message.Message):
    __slots__ = ("keyspace", "key", "reads_per_second", "writes_per_second", "share")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    READS_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    WRITES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    reads_per_second: float
    writes_per_second: float
    share: float
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., reads_per_second: _Optional[float] = ..., writes_per_second: _Optional[float] = ..., share: _Optional[float] = ...) -> None: ...
