from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ChangeEffect(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CHANGE_EFFECT_UNSPECIFIED: _ClassVar[ChangeEffect]
    CHANGE_EFFECT_ABORTED: _ClassVar[ChangeEffect]
    CHANGE_EFFECT_RESUMED: _ClassVar[ChangeEffect]
    CHANGE_EFFECT_REPLACED: _ClassVar[ChangeEffect]
    CHANGE_EFFECT_CONTINUED: _ClassVar[ChangeEffect]

class Phase(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PHASE_UNSPECIFIED: _ClassVar[Phase]
    PHASE_COPY: _ClassVar[Phase]
    PHASE_JOIN: _ClassVar[Phase]
    PHASE_SWITCH: _ClassVar[Phase]
    PHASE_BACK: _ClassVar[Phase]
    PHASE_SETTLED: _ClassVar[Phase]
    PHASE_ENDED: _ClassVar[Phase]
    PHASE_QUEUED: _ClassVar[Phase]
CHANGE_EFFECT_UNSPECIFIED: ChangeEffect
CHANGE_EFFECT_ABORTED: ChangeEffect
CHANGE_EFFECT_RESUMED: ChangeEffect
CHANGE_EFFECT_REPLACED: ChangeEffect
CHANGE_EFFECT_CONTINUED: ChangeEffect
PHASE_UNSPECIFIED: Phase
PHASE_COPY: Phase
PHASE_JOIN: Phase
PHASE_SWITCH: Phase
PHASE_BACK: Phase
PHASE_SETTLED: Phase
PHASE_ENDED: Phase
PHASE_QUEUED: Phase

class InviteRequest(_message.Message):
    __slots__ = ("name", "zone", "client_address", "peer_address", "ttl_ms", "certificates", "again", "datacenter")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    AGAIN_FIELD_NUMBER: _ClassVar[int]
    DATACENTER_FIELD_NUMBER: _ClassVar[int]
    name: str
    zone: str
    client_address: str
    peer_address: str
    ttl_ms: int
    certificates: Certificates
    again: bool
    datacenter: str
    def __init__(self, name: _Optional[str] = ..., zone: _Optional[str] = ..., client_address: _Optional[str] = ..., peer_address: _Optional[str] = ..., ttl_ms: _Optional[int] = ..., certificates: _Optional[_Union[Certificates, _Mapping]] = ..., again: _Optional[bool] = ..., datacenter: _Optional[str] = ...) -> None: ...

class InviteReply(_message.Message):
    __slots__ = ("invited_at", "token")
    INVITED_AT_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    invited_at: int
    token: str
    def __init__(self, invited_at: _Optional[int] = ..., token: _Optional[str] = ...) -> None: ...

class Charter(_message.Message):
    __slots__ = ("cluster", "name", "invited_at", "secret", "members", "certificates")
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    INVITED_AT_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    cluster: str
    name: str
    invited_at: int
    secret: str
    members: _containers.RepeatedCompositeFieldContainer[InvitedTo]
    certificates: Certificates
    def __init__(self, cluster: _Optional[str] = ..., name: _Optional[str] = ..., invited_at: _Optional[int] = ..., secret: _Optional[str] = ..., members: _Optional[_Iterable[_Union[InvitedTo, _Mapping]]] = ..., certificates: _Optional[_Union[Certificates, _Mapping]] = ...) -> None: ...

class Certificates(_message.Message):
    __slots__ = ("authority", "certificate", "key")
    AUTHORITY_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    authority: str
    certificate: str
    key: str
    def __init__(self, authority: _Optional[str] = ..., certificate: _Optional[str] = ..., key: _Optional[str] = ...) -> None: ...

class InvitedTo(_message.Message):
    __slots__ = ("name", "client_address", "peer_address", "zone", "weight", "datacenter")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    DATACENTER_FIELD_NUMBER: _ClassVar[int]
    name: str
    client_address: str
    peer_address: str
    zone: str
    weight: float
    datacenter: str
    def __init__(self, name: _Optional[str] = ..., client_address: _Optional[str] = ..., peer_address: _Optional[str] = ..., zone: _Optional[str] = ..., weight: _Optional[float] = ..., datacenter: _Optional[str] = ...) -> None: ...

class Copies(_message.Message):
    __slots__ = ("datacenter", "n")
    DATACENTER_FIELD_NUMBER: _ClassVar[int]
    N_FIELD_NUMBER: _ClassVar[int]
    datacenter: str
    n: int
    def __init__(self, datacenter: _Optional[str] = ..., n: _Optional[int] = ...) -> None: ...

class KeyspaceCopies(_message.Message):
    __slots__ = ("keyspace", "copies")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    COPIES_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    copies: _containers.RepeatedCompositeFieldContainer[Copies]
    def __init__(self, keyspace: _Optional[str] = ..., copies: _Optional[_Iterable[_Union[Copies, _Mapping]]] = ...) -> None: ...

class Edit(_message.Message):
    __slots__ = ("node", "add", "leave", "lose", "weight", "zone", "replace_by", "copies", "lose_datacenter")
    class Plain(_message.Message):
        __slots__ = ()
        def __init__(self) -> None: ...
    NODE_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    LEAVE_FIELD_NUMBER: _ClassVar[int]
    LOSE_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    REPLACE_BY_FIELD_NUMBER: _ClassVar[int]
    COPIES_FIELD_NUMBER: _ClassVar[int]
    LOSE_DATACENTER_FIELD_NUMBER: _ClassVar[int]
    node: str
    add: Edit.Plain
    leave: Edit.Plain
    lose: Edit.Plain
    weight: float
    zone: str
    replace_by: str
    copies: KeyspaceCopies
    lose_datacenter: str
    def __init__(self, node: _Optional[str] = ..., add: _Optional[_Union[Edit.Plain, _Mapping]] = ..., leave: _Optional[_Union[Edit.Plain, _Mapping]] = ..., lose: _Optional[_Union[Edit.Plain, _Mapping]] = ..., weight: _Optional[float] = ..., zone: _Optional[str] = ..., replace_by: _Optional[str] = ..., copies: _Optional[_Union[KeyspaceCopies, _Mapping]] = ..., lose_datacenter: _Optional[str] = ...) -> None: ...

class PreviewRequest(_message.Message):
    __slots__ = ("edits", "queue", "recovery")
    EDITS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    RECOVERY_FIELD_NUMBER: _ClassVar[int]
    edits: _containers.RepeatedCompositeFieldContainer[Edit]
    queue: bool
    recovery: bool
    def __init__(self, edits: _Optional[_Iterable[_Union[Edit, _Mapping]]] = ..., queue: _Optional[bool] = ..., recovery: _Optional[bool] = ...) -> None: ...

class PreviewReply(_message.Message):
    __slots__ = ("plan", "edits", "copies", "shares", "flows", "voters", "awaited", "away", "thin", "copies_in_one_zone", "lost_share", "behind", "keyspaces", "lost", "risks", "running_change", "dropped")
    class ThinEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    PLAN_FIELD_NUMBER: _ClassVar[int]
    EDITS_FIELD_NUMBER: _ClassVar[int]
    COPIES_FIELD_NUMBER: _ClassVar[int]
    SHARES_FIELD_NUMBER: _ClassVar[int]
    FLOWS_FIELD_NUMBER: _ClassVar[int]
    VOTERS_FIELD_NUMBER: _ClassVar[int]
    AWAITED_FIELD_NUMBER: _ClassVar[int]
    AWAY_FIELD_NUMBER: _ClassVar[int]
    THIN_FIELD_NUMBER: _ClassVar[int]
    COPIES_IN_ONE_ZONE_FIELD_NUMBER: _ClassVar[int]
    LOST_SHARE_FIELD_NUMBER: _ClassVar[int]
    BEHIND_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    RISKS_FIELD_NUMBER: _ClassVar[int]
    RUNNING_CHANGE_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    plan: str
    edits: _containers.RepeatedScalarFieldContainer[str]
    copies: int
    shares: _containers.RepeatedCompositeFieldContainer[Share]
    flows: _containers.RepeatedCompositeFieldContainer[Flow]
    voters: _containers.RepeatedScalarFieldContainer[str]
    awaited: _containers.RepeatedScalarFieldContainer[str]
    away: _containers.RepeatedScalarFieldContainer[str]
    thin: _containers.ScalarMap[str, int]
    copies_in_one_zone: int
    lost_share: float
    behind: _containers.RepeatedScalarFieldContainer[str]
    keyspaces: _containers.RepeatedCompositeFieldContainer[CopiesChange]
    lost: _containers.RepeatedScalarFieldContainer[str]
    risks: _containers.RepeatedCompositeFieldContainer[KeyspaceRisk]
    running_change: ChangeEffect
    dropped: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, plan: _Optional[str] = ..., edits: _Optional[_Iterable[str]] = ..., copies: _Optional[int] = ..., shares: _Optional[_Iterable[_Union[Share, _Mapping]]] = ..., flows: _Optional[_Iterable[_Union[Flow, _Mapping]]] = ..., voters: _Optional[_Iterable[str]] = ..., awaited: _Optional[_Iterable[str]] = ..., away: _Optional[_Iterable[str]] = ..., thin: _Optional[_Mapping[str, int]] = ..., copies_in_one_zone: _Optional[int] = ..., lost_share: _Optional[float] = ..., behind: _Optional[_Iterable[str]] = ..., keyspaces: _Optional[_Iterable[_Union[CopiesChange, _Mapping]]] = ..., lost: _Optional[_Iterable[str]] = ..., risks: _Optional[_Iterable[_Union[KeyspaceRisk, _Mapping]]] = ..., running_change: _Optional[_Union[ChangeEffect, str]] = ..., dropped: _Optional[_Iterable[str]] = ...) -> None: ...

class KeyspaceRisk(_message.Message):
    __slots__ = ("keyspace", "lost_share", "stranded_share", "unsent_writes")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    LOST_SHARE_FIELD_NUMBER: _ClassVar[int]
    STRANDED_SHARE_FIELD_NUMBER: _ClassVar[int]
    UNSENT_WRITES_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    lost_share: float
    stranded_share: float
    unsent_writes: bool
    def __init__(self, keyspace: _Optional[str] = ..., lost_share: _Optional[float] = ..., stranded_share: _Optional[float] = ..., unsent_writes: _Optional[bool] = ...) -> None: ...

class CopiesChange(_message.Message):
    __slots__ = ("keyspace", "before", "after", "r", "w")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    R_FIELD_NUMBER: _ClassVar[int]
    W_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    before: _containers.RepeatedCompositeFieldContainer[Copies]
    after: _containers.RepeatedCompositeFieldContainer[Copies]
    r: int
    w: int
    def __init__(self, keyspace: _Optional[str] = ..., before: _Optional[_Iterable[_Union[Copies, _Mapping]]] = ..., after: _Optional[_Iterable[_Union[Copies, _Mapping]]] = ..., r: _Optional[int] = ..., w: _Optional[int] = ...) -> None: ...

class Share(_message.Message):
    __slots__ = ("node", "before", "after")
    NODE_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    node: str
    before: float
    after: float
    def __init__(self, node: _Optional[str] = ..., before: _Optional[float] = ..., after: _Optional[float] = ...) -> None: ...

class Flow(_message.Message):
    __slots__ = ("to", "share")
    FROM_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    to: str
    share: float
    def __init__(self, to: _Optional[str] = ..., share: _Optional[float] = ..., **kwargs) -> None: ...

class CommitRequest(_message.Message):
    __slots__ = ("edits", "plan", "queue")
    EDITS_FIELD_NUMBER: _ClassVar[int]
    PLAN_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    edits: _containers.RepeatedCompositeFieldContainer[Edit]
    plan: str
    queue: bool
    def __init__(self, edits: _Optional[_Iterable[_Union[Edit, _Mapping]]] = ..., plan: _Optional[str] = ..., queue: _Optional[bool] = ...) -> None: ...

class CommitReply(_message.Message):
    __slots__ = ("members",)
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    members: Members
    def __init__(self, members: _Optional[_Union[Members, _Mapping]] = ...) -> None: ...

class SteerRequest(_message.Message):
    __slots__ = ("steer",)
    class Steer(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        STEER_UNSPECIFIED: _ClassVar[SteerRequest.Steer]
        STEER_PAUSE: _ClassVar[SteerRequest.Steer]
        STEER_RESUME: _ClassVar[SteerRequest.Steer]
        STEER_ABORT: _ClassVar[SteerRequest.Steer]
        STEER_CLEAR_QUEUE: _ClassVar[SteerRequest.Steer]
    STEER_UNSPECIFIED: SteerRequest.Steer
    STEER_PAUSE: SteerRequest.Steer
    STEER_RESUME: SteerRequest.Steer
    STEER_ABORT: SteerRequest.Steer
    STEER_CLEAR_QUEUE: SteerRequest.Steer
    STEER_FIELD_NUMBER: _ClassVar[int]
    steer: SteerRequest.Steer
    def __init__(self, steer: _Optional[_Union[SteerRequest.Steer, str]] = ...) -> None: ...

class SteerReply(_message.Message):
    __slots__ = ("members",)
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    members: Members
    def __init__(self, members: _Optional[_Union[Members, _Mapping]] = ...) -> None: ...

class Members(_message.Message):
    __slots__ = ("invited", "candidates", "lost", "moving", "involved", "ended", "queued", "removal_edits", "blocked_by_lost")
    INVITED_FIELD_NUMBER: _ClassVar[int]
    CANDIDATES_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    MOVING_FIELD_NUMBER: _ClassVar[int]
    INVOLVED_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    QUEUED_FIELD_NUMBER: _ClassVar[int]
    REMOVAL_EDITS_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_BY_LOST_FIELD_NUMBER: _ClassVar[int]
    invited: _containers.RepeatedScalarFieldContainer[str]
    candidates: _containers.RepeatedScalarFieldContainer[str]
    lost: _containers.RepeatedScalarFieldContainer[str]
    moving: Move
    involved: _containers.RepeatedScalarFieldContainer[str]
    ended: _containers.RepeatedCompositeFieldContainer[Move]
    queued: _containers.RepeatedCompositeFieldContainer[Move]
    removal_edits: _containers.RepeatedScalarFieldContainer[str]
    blocked_by_lost: bool
    def __init__(self, invited: _Optional[_Iterable[str]] = ..., candidates: _Optional[_Iterable[str]] = ..., lost: _Optional[_Iterable[str]] = ..., moving: _Optional[_Union[Move, _Mapping]] = ..., involved: _Optional[_Iterable[str]] = ..., ended: _Optional[_Iterable[_Union[Move, _Mapping]]] = ..., queued: _Optional[_Iterable[_Union[Move, _Mapping]]] = ..., removal_edits: _Optional[_Iterable[str]] = ..., blocked_by_lost: _Optional[bool] = ...) -> None: ...

class Move(_message.Message):
    __slots__ = ("plan", "summary", "phase", "paused", "aborted", "began_ms", "since_ms", "refusal", "arrived_share", "arc_share")
    PLAN_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    PHASE_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    ABORTED_FIELD_NUMBER: _ClassVar[int]
    BEGAN_MS_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    ARRIVED_SHARE_FIELD_NUMBER: _ClassVar[int]
    ARC_SHARE_FIELD_NUMBER: _ClassVar[int]
    plan: str
    summary: str
    phase: Phase
    paused: bool
    aborted: bool
    began_ms: int
    since_ms: int
    refusal: str
    arrived_share: float
    arc_share: float
    def __init__(self, plan: _Optional[str] = ..., summary: _Optional[str] = ..., phase: _Optional[_Union[Phase, str]] = ..., paused: _Optional[bool] = ..., aborted: _Optional[bool] = ..., began_ms: _Optional[int] = ..., since_ms: _Optional[int] = ..., refusal: _Optional[str] = ..., arrived_share: _Optional[float] = ..., arc_share: _Optional[float] = ...) -> None: ...

class Transfer(_message.Message):
    __slots__ = ("done", "progress", "keys_sent", "bytes_sent", "idle_ms", "waits_for", "unreported", "stored_bytes", "bytes_per_s_max", "bytes_per_s", "left_ms", "last_error")
    DONE_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    KEYS_SENT_FIELD_NUMBER: _ClassVar[int]
    BYTES_SENT_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    UNREPORTED_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    BYTES_PER_S_MAX_FIELD_NUMBER: _ClassVar[int]
    BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    LEFT_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    done: bool
    progress: float
    keys_sent: int
    bytes_sent: int
    idle_ms: int
    waits_for: _containers.RepeatedScalarFieldContainer[str]
    unreported: _containers.RepeatedScalarFieldContainer[str]
    stored_bytes: int
    bytes_per_s_max: int
    bytes_per_s: int
    left_ms: int
    last_error: str
    def __init__(self, done: _Optional[bool] = ..., progress: _Optional[float] = ..., keys_sent: _Optional[int] = ..., bytes_sent: _Optional[int] = ..., idle_ms: _Optional[int] = ..., waits_for: _Optional[_Iterable[str]] = ..., unreported: _Optional[_Iterable[str]] = ..., stored_bytes: _Optional[int] = ..., bytes_per_s_max: _Optional[int] = ..., bytes_per_s: _Optional[int] = ..., left_ms: _Optional[int] = ..., last_error: _Optional[str] = ...) -> None: ...
