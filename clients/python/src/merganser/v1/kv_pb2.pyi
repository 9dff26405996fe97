from merganser.v1 import keyspaces_pb2 as _keyspaces_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Want(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    WANT_RESOLVED: _ClassVar[Want]
    WANT_SIBLINGS: _ClassVar[Want]

class State(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    STATE_NOT_FOUND: _ClassVar[State]
    STATE_FOUND: _ClassVar[State]
    STATE_DELETED: _ClassVar[State]
WANT_RESOLVED: Want
WANT_SIBLINGS: Want
STATE_NOT_FOUND: State
STATE_FOUND: State
STATE_DELETED: State

class Moment(_message.Message):
    __slots__ = ("session", "running_ms", "store_by_ms")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    RUNNING_MS_FIELD_NUMBER: _ClassVar[int]
    STORE_BY_MS_FIELD_NUMBER: _ClassVar[int]
    session: int
    running_ms: int
    store_by_ms: int
    def __init__(self, session: _Optional[int] = ..., running_ms: _Optional[int] = ..., store_by_ms: _Optional[int] = ...) -> None: ...

class NowRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class NowReply(_message.Message):
    __slots__ = ("moment", "heeds_store_by", "disk_stalled", "cancels_duplicate_operations")
    MOMENT_FIELD_NUMBER: _ClassVar[int]
    HEEDS_STORE_BY_FIELD_NUMBER: _ClassVar[int]
    DISK_STALLED_FIELD_NUMBER: _ClassVar[int]
    CANCELS_DUPLICATE_OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    moment: Moment
    heeds_store_by: bool
    disk_stalled: bool
    cancels_duplicate_operations: bool
    def __init__(self, moment: _Optional[_Union[Moment, _Mapping]] = ..., heeds_store_by: _Optional[bool] = ..., disk_stalled: _Optional[bool] = ..., cancels_duplicate_operations: _Optional[bool] = ...) -> None: ...

class Quorum(_message.Message):
    __slots__ = ("level", "replicas", "strictness")
    class Level(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        LEVEL_KEYSPACE: _ClassVar[Quorum.Level]
        LEVEL_ONE: _ClassVar[Quorum.Level]
        LEVEL_QUORUM: _ClassVar[Quorum.Level]
        LEVEL_ALL: _ClassVar[Quorum.Level]
        LEVEL_LOCAL_ONE: _ClassVar[Quorum.Level]
        LEVEL_LOCAL_QUORUM: _ClassVar[Quorum.Level]
        LEVEL_EACH_QUORUM: _ClassVar[Quorum.Level]
    LEVEL_KEYSPACE: Quorum.Level
    LEVEL_ONE: Quorum.Level
    LEVEL_QUORUM: Quorum.Level
    LEVEL_ALL: Quorum.Level
    LEVEL_LOCAL_ONE: Quorum.Level
    LEVEL_LOCAL_QUORUM: Quorum.Level
    LEVEL_EACH_QUORUM: Quorum.Level
    class Strictness(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        STRICTNESS_KEYSPACE: _ClassVar[Quorum.Strictness]
        STRICTNESS_STRICT: _ClassVar[Quorum.Strictness]
        STRICTNESS_SLOPPY: _ClassVar[Quorum.Strictness]
    STRICTNESS_KEYSPACE: Quorum.Strictness
    STRICTNESS_STRICT: Quorum.Strictness
    STRICTNESS_SLOPPY: Quorum.Strictness
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    STRICTNESS_FIELD_NUMBER: _ClassVar[int]
    level: Quorum.Level
    replicas: int
    strictness: Quorum.Strictness
    def __init__(self, level: _Optional[_Union[Quorum.Level, str]] = ..., replicas: _Optional[int] = ..., strictness: _Optional[_Union[Quorum.Strictness, str]] = ...) -> None: ...

class GetRequest(_message.Message):
    __slots__ = ("keyspace", "key", "read", "want", "timeout_ms", "at_least", "sort_key", "session")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    WANT_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    AT_LEAST_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    read: Quorum
    want: Want
    timeout_ms: int
    at_least: _containers.RepeatedScalarFieldContainer[bytes]
    sort_key: bytes
    session: Session
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., read: _Optional[_Union[Quorum, _Mapping]] = ..., want: _Optional[_Union[Want, str]] = ..., timeout_ms: _Optional[int] = ..., at_least: _Optional[_Iterable[bytes]] = ..., sort_key: _Optional[bytes] = ..., session: _Optional[_Union[Session, _Mapping]] = ...) -> None: ...

class Session(_message.Message):
    __slots__ = ("contexts", "primary_copies")
    CONTEXTS_FIELD_NUMBER: _ClassVar[int]
    PRIMARY_COPIES_FIELD_NUMBER: _ClassVar[int]
    contexts: _containers.RepeatedScalarFieldContainer[bytes]
    primary_copies: int
    def __init__(self, contexts: _Optional[_Iterable[bytes]] = ..., primary_copies: _Optional[int] = ...) -> None: ...

class Dot(_message.Message):
    __slots__ = ("actor", "counter")
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    COUNTER_FIELD_NUMBER: _ClassVar[int]
    actor: int
    counter: int
    def __init__(self, actor: _Optional[int] = ..., counter: _Optional[int] = ...) -> None: ...

class Stamp(_message.Message):
    __slots__ = ("millis", "logical")
    MILLIS_FIELD_NUMBER: _ClassVar[int]
    LOGICAL_FIELD_NUMBER: _ClassVar[int]
    millis: int
    logical: int
    def __init__(self, millis: _Optional[int] = ..., logical: _Optional[int] = ...) -> None: ...

class Sibling(_message.Message):
    __slots__ = ("value", "tombstone", "dots", "stamp", "content_type", "receipt", "apart", "context", "expires_at_ms")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONE_FIELD_NUMBER: _ClassVar[int]
    DOTS_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    APART_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    tombstone: bool
    dots: _containers.RepeatedCompositeFieldContainer[Dot]
    stamp: Stamp
    content_type: str
    receipt: Receipt
    apart: str
    context: bytes
    expires_at_ms: int
    def __init__(self, value: _Optional[bytes] = ..., tombstone: _Optional[bool] = ..., dots: _Optional[_Iterable[_Union[Dot, _Mapping]]] = ..., stamp: _Optional[_Union[Stamp, _Mapping]] = ..., content_type: _Optional[str] = ..., receipt: _Optional[_Union[Receipt, _Mapping]] = ..., apart: _Optional[str] = ..., context: _Optional[bytes] = ..., expires_at_ms: _Optional[int] = ...) -> None: ...

class Receipt(_message.Message):
    __slots__ = ("merged_from", "plugin_hash", "policy_epoch")
    MERGED_FROM_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_HASH_FIELD_NUMBER: _ClassVar[int]
    POLICY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    merged_from: _containers.RepeatedCompositeFieldContainer[Dot]
    plugin_hash: bytes
    policy_epoch: int
    def __init__(self, merged_from: _Optional[_Iterable[_Union[Dot, _Mapping]]] = ..., plugin_hash: _Optional[bytes] = ..., policy_epoch: _Optional[int] = ...) -> None: ...

class Resolution(_message.Message):
    __slots__ = ("kind", "reason", "plugin_hash", "policy_epoch", "report", "cause")
    class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        KIND_NONE_NEEDED: _ClassVar[Resolution.Kind]
        KIND_RESOLVED: _ClassVar[Resolution.Kind]
        KIND_UNRESOLVED: _ClassVar[Resolution.Kind]
        KIND_SIBLINGS: _ClassVar[Resolution.Kind]
    KIND_NONE_NEEDED: Resolution.Kind
    KIND_RESOLVED: Resolution.Kind
    KIND_UNRESOLVED: Resolution.Kind
    KIND_SIBLINGS: Resolution.Kind
    KIND_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_HASH_FIELD_NUMBER: _ClassVar[int]
    POLICY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    kind: Resolution.Kind
    reason: str
    plugin_hash: bytes
    policy_epoch: int
    report: MergeReport
    cause: Unresolved.Cause
    def __init__(self, kind: _Optional[_Union[Resolution.Kind, str]] = ..., reason: _Optional[str] = ..., plugin_hash: _Optional[bytes] = ..., policy_epoch: _Optional[int] = ..., report: _Optional[_Union[MergeReport, _Mapping]] = ..., cause: _Optional[_Union[Unresolved.Cause, str]] = ...) -> None: ...

class MergeReport(_message.Message):
    __slots__ = ("discarded", "coincided", "unknown")
    DISCARDED_FIELD_NUMBER: _ClassVar[int]
    COINCIDED_FIELD_NUMBER: _ClassVar[int]
    UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    discarded: _containers.RepeatedScalarFieldContainer[str]
    coincided: _containers.RepeatedScalarFieldContainer[str]
    unknown: bool
    def __init__(self, discarded: _Optional[_Iterable[str]] = ..., coincided: _Optional[_Iterable[str]] = ..., unknown: _Optional[bool] = ...) -> None: ...

class Acks(_message.Message):
    __slots__ = ("replicas", "needed", "sloppy", "stand_ins", "thin")
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    NEEDED_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    STAND_INS_FIELD_NUMBER: _ClassVar[int]
    THIN_FIELD_NUMBER: _ClassVar[int]
    replicas: _containers.RepeatedScalarFieldContainer[str]
    needed: int
    sloppy: bool
    stand_ins: _containers.RepeatedScalarFieldContainer[str]
    thin: Thin
    def __init__(self, replicas: _Optional[_Iterable[str]] = ..., needed: _Optional[int] = ..., sloppy: _Optional[bool] = ..., stand_ins: _Optional[_Iterable[str]] = ..., thin: _Optional[_Union[Thin, _Mapping]] = ...) -> None: ...

class Thin(_message.Message):
    __slots__ = ("copies", "wanted")
    COPIES_FIELD_NUMBER: _ClassVar[int]
    WANTED_FIELD_NUMBER: _ClassVar[int]
    copies: int
    wanted: int
    def __init__(self, copies: _Optional[int] = ..., wanted: _Optional[int] = ...) -> None: ...

class GetReply(_message.Message):
    __slots__ = ("state", "siblings", "context", "resolution", "acks", "heeds_at_least", "accepts_base", "merges_at_write", "revision", "atomic", "accepts_reruns")
    STATE_FIELD_NUMBER: _ClassVar[int]
    SIBLINGS_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    RESOLUTION_FIELD_NUMBER: _ClassVar[int]
    ACKS_FIELD_NUMBER: _ClassVar[int]
    HEEDS_AT_LEAST_FIELD_NUMBER: _ClassVar[int]
    ACCEPTS_BASE_FIELD_NUMBER: _ClassVar[int]
    MERGES_AT_WRITE_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    ATOMIC_FIELD_NUMBER: _ClassVar[int]
    ACCEPTS_RERUNS_FIELD_NUMBER: _ClassVar[int]
    state: State
    siblings: _containers.RepeatedCompositeFieldContainer[Sibling]
    context: bytes
    resolution: Resolution
    acks: Acks
    heeds_at_least: bool
    accepts_base: bool
    merges_at_write: bool
    revision: bytes
    atomic: bool
    accepts_reruns: bool
    def __init__(self, state: _Optional[_Union[State, str]] = ..., siblings: _Optional[_Iterable[_Union[Sibling, _Mapping]]] = ..., context: _Optional[bytes] = ..., resolution: _Optional[_Union[Resolution, _Mapping]] = ..., acks: _Optional[_Union[Acks, _Mapping]] = ..., heeds_at_least: _Optional[bool] = ..., accepts_base: _Optional[bool] = ..., merges_at_write: _Optional[bool] = ..., revision: _Optional[bytes] = ..., atomic: _Optional[bool] = ..., accepts_reruns: _Optional[bool] = ...) -> None: ...

class GetFrame(_message.Message):
    __slots__ = ("header", "chunk")
    class Chunk(_message.Message):
        __slots__ = ("index", "bytes", "last")
        INDEX_FIELD_NUMBER: _ClassVar[int]
        BYTES_FIELD_NUMBER: _ClassVar[int]
        LAST_FIELD_NUMBER: _ClassVar[int]
        index: int
        bytes: bytes
        last: bool
        def __init__(self, index: _Optional[int] = ..., bytes: _Optional[bytes] = ..., last: _Optional[bool] = ...) -> None: ...
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    header: GetReply
    chunk: GetFrame.Chunk
    def __init__(self, header: _Optional[_Union[GetReply, _Mapping]] = ..., chunk: _Optional[_Union[GetFrame.Chunk, _Mapping]] = ...) -> None: ...

class PutRequest(_message.Message):
    __slots__ = ("keyspace", "key", "value", "context", "blind", "write", "request_id", "content_type", "timeout_ms", "ttl_ms", "until", "retry_of_ms_ago", "if_unchanged_since", "if_absent", "sort_key", "base", "expires_at_ms", "can_send_base", "refuse_overlap", "may_be_retry", "unless_removed", "update_run")
    class UpdateRun(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        UPDATE_RUN_UNSPECIFIED: _ClassVar[PutRequest.UpdateRun]
        UPDATE_RUN_FIRST: _ClassVar[PutRequest.UpdateRun]
        UPDATE_RUN_RERUN: _ClassVar[PutRequest.UpdateRun]
    UPDATE_RUN_UNSPECIFIED: PutRequest.UpdateRun
    UPDATE_RUN_FIRST: PutRequest.UpdateRun
    UPDATE_RUN_RERUN: PutRequest.UpdateRun
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    BLIND_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    RETRY_OF_MS_AGO_FIELD_NUMBER: _ClassVar[int]
    IF_UNCHANGED_SINCE_FIELD_NUMBER: _ClassVar[int]
    IF_ABSENT_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    BASE_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    CAN_SEND_BASE_FIELD_NUMBER: _ClassVar[int]
    REFUSE_OVERLAP_FIELD_NUMBER: _ClassVar[int]
    MAY_BE_RETRY_FIELD_NUMBER: _ClassVar[int]
    UNLESS_REMOVED_FIELD_NUMBER: _ClassVar[int]
    UPDATE_RUN_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    value: bytes
    context: bytes
    blind: bool
    write: Quorum
    request_id: bytes
    content_type: str
    timeout_ms: int
    ttl_ms: int
    until: Moment
    retry_of_ms_ago: int
    if_unchanged_since: bytes
    if_absent: bool
    sort_key: bytes
    base: bytes
    expires_at_ms: int
    can_send_base: bool
    refuse_overlap: bool
    may_be_retry: bool
    unless_removed: bool
    update_run: PutRequest.UpdateRun
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., context: _Optional[bytes] = ..., blind: _Optional[bool] = ..., write: _Optional[_Union[Quorum, _Mapping]] = ..., request_id: _Optional[bytes] = ..., content_type: _Optional[str] = ..., timeout_ms: _Optional[int] = ..., ttl_ms: _Optional[int] = ..., until: _Optional[_Union[Moment, _Mapping]] = ..., retry_of_ms_ago: _Optional[int] = ..., if_unchanged_since: _Optional[bytes] = ..., if_absent: _Optional[bool] = ..., sort_key: _Optional[bytes] = ..., base: _Optional[bytes] = ..., expires_at_ms: _Optional[int] = ..., can_send_base: _Optional[bool] = ..., refuse_overlap: _Optional[bool] = ..., may_be_retry: _Optional[bool] = ..., unless_removed: _Optional[bool] = ..., update_run: _Optional[_Union[PutRequest.UpdateRun, str]] = ...) -> None: ...

class PatchRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort_key", "patch", "format", "context", "base", "ttl_ms", "if_unchanged_since", "write", "request_id", "timeout_ms", "until", "retry_of_ms_ago", "may_be_retry", "session")
    class Format(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        FORMAT_UNSPECIFIED: _ClassVar[PatchRequest.Format]
        FORMAT_MERGE_PATCH: _ClassVar[PatchRequest.Format]
        FORMAT_JSON_PATCH: _ClassVar[PatchRequest.Format]
    FORMAT_UNSPECIFIED: PatchRequest.Format
    FORMAT_MERGE_PATCH: PatchRequest.Format
    FORMAT_JSON_PATCH: PatchRequest.Format
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    PATCH_FIELD_NUMBER: _ClassVar[int]
    FORMAT_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    BASE_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    IF_UNCHANGED_SINCE_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    RETRY_OF_MS_AGO_FIELD_NUMBER: _ClassVar[int]
    MAY_BE_RETRY_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort_key: bytes
    patch: bytes
    format: PatchRequest.Format
    context: bytes
    base: bytes
    ttl_ms: int
    if_unchanged_since: bytes
    write: Quorum
    request_id: bytes
    timeout_ms: int
    until: Moment
    retry_of_ms_ago: int
    may_be_retry: bool
    session: Session
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., patch: _Optional[bytes] = ..., format: _Optional[_Union[PatchRequest.Format, str]] = ..., context: _Optional[bytes] = ..., base: _Optional[bytes] = ..., ttl_ms: _Optional[int] = ..., if_unchanged_since: _Optional[bytes] = ..., write: _Optional[_Union[Quorum, _Mapping]] = ..., request_id: _Optional[bytes] = ..., timeout_ms: _Optional[int] = ..., until: _Optional[_Union[Moment, _Mapping]] = ..., retry_of_ms_ago: _Optional[int] = ..., may_be_retry: _Optional[bool] = ..., session: _Optional[_Union[Session, _Mapping]] = ...) -> None: ...

class RewriteRequest(_message.Message):
    __slots__ = ("keyspace", "sources", "edited", "omitted_fields", "omitted_objects")
    class Source(_message.Message):
        __slots__ = ("stored", "encoded")
        STORED_FIELD_NUMBER: _ClassVar[int]
        ENCODED_FIELD_NUMBER: _ClassVar[int]
        stored: bytes
        encoded: bytes
        def __init__(self, stored: _Optional[bytes] = ..., encoded: _Optional[bytes] = ...) -> None: ...
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    SOURCES_FIELD_NUMBER: _ClassVar[int]
    EDITED_FIELD_NUMBER: _ClassVar[int]
    OMITTED_FIELDS_FIELD_NUMBER: _ClassVar[int]
    OMITTED_OBJECTS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    sources: _containers.RepeatedCompositeFieldContainer[RewriteRequest.Source]
    edited: bytes
    omitted_fields: _containers.RepeatedScalarFieldContainer[str]
    omitted_objects: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, keyspace: _Optional[str] = ..., sources: _Optional[_Iterable[_Union[RewriteRequest.Source, _Mapping]]] = ..., edited: _Optional[bytes] = ..., omitted_fields: _Optional[_Iterable[str]] = ..., omitted_objects: _Optional[_Iterable[str]] = ...) -> None: ...

class RewriteReply(_message.Message):
    __slots__ = ("value",)
    VALUE_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    def __init__(self, value: _Optional[bytes] = ...) -> None: ...

class DeleteRequest(_message.Message):
    __slots__ = ("keyspace", "key", "context", "blind", "write", "request_id", "timeout_ms", "until", "retry_of_ms_ago", "if_unchanged_since", "sort_key", "may_be_retry")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    BLIND_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    RETRY_OF_MS_AGO_FIELD_NUMBER: _ClassVar[int]
    IF_UNCHANGED_SINCE_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    MAY_BE_RETRY_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    context: bytes
    blind: bool
    write: Quorum
    request_id: bytes
    timeout_ms: int
    until: Moment
    retry_of_ms_ago: int
    if_unchanged_since: bytes
    sort_key: bytes
    may_be_retry: bool
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., context: _Optional[bytes] = ..., blind: _Optional[bool] = ..., write: _Optional[_Union[Quorum, _Mapping]] = ..., request_id: _Optional[bytes] = ..., timeout_ms: _Optional[int] = ..., until: _Optional[_Union[Moment, _Mapping]] = ..., retry_of_ms_ago: _Optional[int] = ..., if_unchanged_since: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., may_be_retry: _Optional[bool] = ...) -> None: ...

class ApplyRequest(_message.Message):
    __slots__ = ("keyspace", "key", "op", "write", "request_id", "timeout_ms", "until", "context", "sort_key", "ttl_ms", "extend_ttl", "query", "retry_of_ms_ago", "may_be_retry", "require_read_quorum", "observed", "unless_removed")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    OP_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    EXTEND_TTL_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    RETRY_OF_MS_AGO_FIELD_NUMBER: _ClassVar[int]
    MAY_BE_RETRY_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_READ_QUORUM_FIELD_NUMBER: _ClassVar[int]
    OBSERVED_FIELD_NUMBER: _ClassVar[int]
    UNLESS_REMOVED_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    op: bytes
    write: Quorum
    request_id: bytes
    timeout_ms: int
    until: Moment
    context: bytes
    sort_key: bytes
    ttl_ms: int
    extend_ttl: bool
    query: bytes
    retry_of_ms_ago: int
    may_be_retry: bool
    require_read_quorum: bool
    observed: _containers.RepeatedCompositeFieldContainer[Dot]
    unless_removed: bool
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., op: _Optional[bytes] = ..., write: _Optional[_Union[Quorum, _Mapping]] = ..., request_id: _Optional[bytes] = ..., timeout_ms: _Optional[int] = ..., until: _Optional[_Union[Moment, _Mapping]] = ..., context: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., ttl_ms: _Optional[int] = ..., extend_ttl: _Optional[bool] = ..., query: _Optional[bytes] = ..., retry_of_ms_ago: _Optional[int] = ..., may_be_retry: _Optional[bool] = ..., require_read_quorum: _Optional[bool] = ..., observed: _Optional[_Iterable[_Union[Dot, _Mapping]]] = ..., unless_removed: _Optional[bool] = ...) -> None: ...

class QueryRequest(_message.Message):
    __slots__ = ("keyspace", "key", "path", "read", "timeout_ms", "context", "at_least", "sort_key", "session")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    AT_LEAST_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    path: bytes
    read: Quorum
    timeout_ms: int
    context: bytes
    at_least: _containers.RepeatedScalarFieldContainer[bytes]
    sort_key: bytes
    session: Session
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., path: _Optional[bytes] = ..., read: _Optional[_Union[Quorum, _Mapping]] = ..., timeout_ms: _Optional[int] = ..., context: _Optional[bytes] = ..., at_least: _Optional[_Iterable[bytes]] = ..., sort_key: _Optional[bytes] = ..., session: _Optional[_Union[Session, _Mapping]] = ...) -> None: ...

class QueryReply(_message.Message):
    __slots__ = ("state", "result", "context", "acks", "resolution", "heeds_at_least", "expires_at_ms")
    STATE_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    ACKS_FIELD_NUMBER: _ClassVar[int]
    RESOLUTION_FIELD_NUMBER: _ClassVar[int]
    HEEDS_AT_LEAST_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    state: State
    result: bytes
    context: bytes
    acks: Acks
    resolution: Resolution
    heeds_at_least: bool
    expires_at_ms: int
    def __init__(self, state: _Optional[_Union[State, str]] = ..., result: _Optional[bytes] = ..., context: _Optional[bytes] = ..., acks: _Optional[_Union[Acks, _Mapping]] = ..., resolution: _Optional[_Union[Resolution, _Mapping]] = ..., heeds_at_least: _Optional[bool] = ..., expires_at_ms: _Optional[int] = ...) -> None: ...

class ScanRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort_from", "sort_to", "sort_prefix", "backwards", "show", "limit", "values_bytes", "page", "read", "timeout_ms", "segments", "segment", "bare", "query")
    class Show(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        SHOW_VALUES: _ClassVar[ScanRequest.Show]
        SHOW_KEYS: _ClassVar[ScanRequest.Show]
        SHOW_COUNTS: _ClassVar[ScanRequest.Show]
        SHOW_KEPT_COUNTS: _ClassVar[ScanRequest.Show]
    SHOW_VALUES: ScanRequest.Show
    SHOW_KEYS: ScanRequest.Show
    SHOW_COUNTS: ScanRequest.Show
    SHOW_KEPT_COUNTS: ScanRequest.Show
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FROM_FIELD_NUMBER: _ClassVar[int]
    SORT_TO_FIELD_NUMBER: _ClassVar[int]
    SORT_PREFIX_FIELD_NUMBER: _ClassVar[int]
    BACKWARDS_FIELD_NUMBER: _ClassVar[int]
    SHOW_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    VALUES_BYTES_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    BARE_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort_from: bytes
    sort_to: bytes
    sort_prefix: bytes
    backwards: bool
    show: ScanRequest.Show
    limit: int
    values_bytes: int
    page: bytes
    read: Quorum
    timeout_ms: int
    segments: int
    segment: int
    bare: bool
    query: bytes
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort_from: _Optional[bytes] = ..., sort_to: _Optional[bytes] = ..., sort_prefix: _Optional[bytes] = ..., backwards: _Optional[bool] = ..., show: _Optional[_Union[ScanRequest.Show, str]] = ..., limit: _Optional[int] = ..., values_bytes: _Optional[int] = ..., page: _Optional[bytes] = ..., read: _Optional[_Union[Quorum, _Mapping]] = ..., timeout_ms: _Optional[int] = ..., segments: _Optional[int] = ..., segment: _Optional[int] = ..., bare: _Optional[bool] = ..., query: _Optional[bytes] = ...) -> None: ...

class ScanReply(_message.Message):
    __slots__ = ("items", "next", "counts", "sort_from", "sort_to")
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    SORT_FROM_FIELD_NUMBER: _ClassVar[int]
    SORT_TO_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[ScanItem]
    next: bytes
    counts: Counts
    sort_from: bytes
    sort_to: bytes
    def __init__(self, items: _Optional[_Iterable[_Union[ScanItem, _Mapping]]] = ..., next: _Optional[bytes] = ..., counts: _Optional[_Union[Counts, _Mapping]] = ..., sort_from: _Optional[bytes] = ..., sort_to: _Optional[bytes] = ...) -> None: ...

class Counts(_message.Message):
    __slots__ = ("keys", "versions", "value_bytes", "conflicts", "oldest_conflict_ms", "approximate")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    VALUE_BYTES_FIELD_NUMBER: _ClassVar[int]
    CONFLICTS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_CONFLICT_MS_FIELD_NUMBER: _ClassVar[int]
    APPROXIMATE_FIELD_NUMBER: _ClassVar[int]
    keys: int
    versions: int
    value_bytes: int
    conflicts: int
    oldest_conflict_ms: int
    approximate: bool
    def __init__(self, keys: _Optional[int] = ..., versions: _Optional[int] = ..., value_bytes: _Optional[int] = ..., conflicts: _Optional[int] = ..., oldest_conflict_ms: _Optional[int] = ..., approximate: _Optional[bool] = ...) -> None: ...

class ScanItem(_message.Message):
    __slots__ = ("key", "sort_key", "reply", "problem", "value", "context")
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    REPLY_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    sort_key: bytes
    reply: GetReply
    problem: Problem
    value: bytes
    context: bytes
    def __init__(self, key: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., reply: _Optional[_Union[GetReply, _Mapping]] = ..., problem: _Optional[_Union[Problem, _Mapping]] = ..., value: _Optional[bytes] = ..., context: _Optional[bytes] = ...) -> None: ...

class WatchRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort_key", "sort_from", "sort_to", "sort_prefix", "cursor", "read", "wait_ms", "timeout_ms", "query", "delta_base")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FROM_FIELD_NUMBER: _ClassVar[int]
    SORT_TO_FIELD_NUMBER: _ClassVar[int]
    SORT_PREFIX_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    DELTA_BASE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort_key: bytes
    sort_from: bytes
    sort_to: bytes
    sort_prefix: bytes
    cursor: bytes
    read: Quorum
    wait_ms: int
    timeout_ms: int
    query: bytes
    delta_base: bytes
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., sort_from: _Optional[bytes] = ..., sort_to: _Optional[bytes] = ..., sort_prefix: _Optional[bytes] = ..., cursor: _Optional[bytes] = ..., read: _Optional[_Union[Quorum, _Mapping]] = ..., wait_ms: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., query: _Optional[bytes] = ..., delta_base: _Optional[bytes] = ...) -> None: ...

class WatchReply(_message.Message):
    __slots__ = ("items", "cursor", "reset", "listing_done", "more", "item_delta")
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    RESET_FIELD_NUMBER: _ClassVar[int]
    LISTING_DONE_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    ITEM_DELTA_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[ScanItem]
    cursor: bytes
    reset: bool
    listing_done: bool
    more: bool
    item_delta: ItemDelta
    def __init__(self, items: _Optional[_Iterable[_Union[ScanItem, _Mapping]]] = ..., cursor: _Optional[bytes] = ..., reset: _Optional[bool] = ..., listing_done: _Optional[bool] = ..., more: _Optional[bool] = ..., item_delta: _Optional[_Union[ItemDelta, _Mapping]] = ...) -> None: ...

class ItemDelta(_message.Message):
    __slots__ = ("token", "base", "data")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    BASE_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    token: bytes
    base: bytes
    data: bytes
    def __init__(self, token: _Optional[bytes] = ..., base: _Optional[bytes] = ..., data: _Optional[bytes] = ...) -> None: ...

class ChangesRequest(_message.Message):
    __slots__ = ("keyspace", "cursor", "segments", "segment", "limit", "wait_ms", "timeout_ms", "query", "from_now")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    FROM_NOW_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    cursor: bytes
    segments: int
    segment: int
    limit: int
    wait_ms: int
    timeout_ms: int
    query: bytes
    from_now: bool
    def __init__(self, keyspace: _Optional[str] = ..., cursor: _Optional[bytes] = ..., segments: _Optional[int] = ..., segment: _Optional[int] = ..., limit: _Optional[int] = ..., wait_ms: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., query: _Optional[bytes] = ..., from_now: _Optional[bool] = ...) -> None: ...

class ChangesReply(_message.Message):
    __slots__ = ("items", "cursor", "reset", "listing_done", "more", "lag_ms", "reset_reason")
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    RESET_FIELD_NUMBER: _ClassVar[int]
    LISTING_DONE_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    LAG_MS_FIELD_NUMBER: _ClassVar[int]
    RESET_REASON_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[ScanItem]
    cursor: bytes
    reset: bool
    listing_done: bool
    more: bool
    lag_ms: int
    reset_reason: str
    def __init__(self, items: _Optional[_Iterable[_Union[ScanItem, _Mapping]]] = ..., cursor: _Optional[bytes] = ..., reset: _Optional[bool] = ..., listing_done: _Optional[bool] = ..., more: _Optional[bool] = ..., lag_ms: _Optional[int] = ..., reset_reason: _Optional[str] = ...) -> None: ...

class WriteReply(_message.Message):
    __slots__ = ("dot", "context", "acks", "siblings", "unvalidated", "durability", "merge", "accepts_base", "revision", "answer", "missed_read_quorum", "primary_copies")
    DOT_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    ACKS_FIELD_NUMBER: _ClassVar[int]
    SIBLINGS_FIELD_NUMBER: _ClassVar[int]
    UNVALIDATED_FIELD_NUMBER: _ClassVar[int]
    DURABILITY_FIELD_NUMBER: _ClassVar[int]
    MERGE_FIELD_NUMBER: _ClassVar[int]
    ACCEPTS_BASE_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    ANSWER_FIELD_NUMBER: _ClassVar[int]
    MISSED_READ_QUORUM_FIELD_NUMBER: _ClassVar[int]
    PRIMARY_COPIES_FIELD_NUMBER: _ClassVar[int]
    dot: Dot
    context: bytes
    acks: Acks
    siblings: int
    unvalidated: str
    durability: _keyspaces_pb2.Durability
    merge: WriteMerge
    accepts_base: bool
    revision: bytes
    answer: QueryAnswer
    missed_read_quorum: bool
    primary_copies: int
    def __init__(self, dot: _Optional[_Union[Dot, _Mapping]] = ..., context: _Optional[bytes] = ..., acks: _Optional[_Union[Acks, _Mapping]] = ..., siblings: _Optional[int] = ..., unvalidated: _Optional[str] = ..., durability: _Optional[_Union[_keyspaces_pb2.Durability, str]] = ..., merge: _Optional[_Union[WriteMerge, _Mapping]] = ..., accepts_base: _Optional[bool] = ..., revision: _Optional[bytes] = ..., answer: _Optional[_Union[QueryAnswer, _Mapping]] = ..., missed_read_quorum: _Optional[bool] = ..., primary_copies: _Optional[int] = ...) -> None: ...

class QueryAnswer(_message.Message):
    __slots__ = ("state", "result", "expires_at_ms")
    STATE_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    state: State
    result: bytes
    expires_at_ms: int
    def __init__(self, state: _Optional[_Union[State, str]] = ..., result: _Optional[bytes] = ..., expires_at_ms: _Optional[int] = ...) -> None: ...

class WriteMerge(_message.Message):
    __slots__ = ("report", "log_entry", "unlogged", "duplicate")
    REPORT_FIELD_NUMBER: _ClassVar[int]
    LOG_ENTRY_FIELD_NUMBER: _ClassVar[int]
    UNLOGGED_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    report: MergeReport
    log_entry: str
    unlogged: bool
    duplicate: bool
    def __init__(self, report: _Optional[_Union[MergeReport, _Mapping]] = ..., log_entry: _Optional[str] = ..., unlogged: _Optional[bool] = ..., duplicate: _Optional[bool] = ...) -> None: ...

class OutcomeRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort_key", "request_id", "dot", "read", "timeout_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    DOT_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort_key: bytes
    request_id: bytes
    dot: Dot
    read: Quorum
    timeout_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., request_id: _Optional[bytes] = ..., dot: _Optional[_Union[Dot, _Mapping]] = ..., read: _Optional[_Union[Quorum, _Mapping]] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class OutcomeReply(_message.Message):
    __slots__ = ("effect", "dot", "acks")
    class Effect(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        EFFECT_UNKNOWN: _ClassVar[OutcomeReply.Effect]
        EFFECT_LIVE: _ClassVar[OutcomeReply.Effect]
        EFFECT_REPLACED: _ClassVar[OutcomeReply.Effect]
    EFFECT_UNKNOWN: OutcomeReply.Effect
    EFFECT_LIVE: OutcomeReply.Effect
    EFFECT_REPLACED: OutcomeReply.Effect
    EFFECT_FIELD_NUMBER: _ClassVar[int]
    DOT_FIELD_NUMBER: _ClassVar[int]
    ACKS_FIELD_NUMBER: _ClassVar[int]
    effect: OutcomeReply.Effect
    dot: Dot
    acks: Acks
    def __init__(self, effect: _Optional[_Union[OutcomeReply.Effect, str]] = ..., dot: _Optional[_Union[Dot, _Mapping]] = ..., acks: _Optional[_Union[Acks, _Mapping]] = ...) -> None: ...

class BatchGetRequest(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[GetRequest]
    def __init__(self, items: _Optional[_Iterable[_Union[GetRequest, _Mapping]]] = ...) -> None: ...

class BatchGetReply(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[GetOutcome]
    def __init__(self, items: _Optional[_Iterable[_Union[GetOutcome, _Mapping]]] = ...) -> None: ...

class GetOutcome(_message.Message):
    __slots__ = ("reply", "problem")
    REPLY_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    reply: GetReply
    problem: Problem
    def __init__(self, reply: _Optional[_Union[GetReply, _Mapping]] = ..., problem: _Optional[_Union[Problem, _Mapping]] = ...) -> None: ...

class BatchWriteRequest(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[WriteItem]
    def __init__(self, items: _Optional[_Iterable[_Union[WriteItem, _Mapping]]] = ...) -> None: ...

class WriteItem(_message.Message):
    __slots__ = ("put", "delete", "apply")
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    APPLY_FIELD_NUMBER: _ClassVar[int]
    put: PutRequest
    delete: DeleteRequest
    apply: ApplyRequest
    def __init__(self, put: _Optional[_Union[PutRequest, _Mapping]] = ..., delete: _Optional[_Union[DeleteRequest, _Mapping]] = ..., apply: _Optional[_Union[ApplyRequest, _Mapping]] = ...) -> None: ...

class BatchWriteReply(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[WriteOutcome]
    def __init__(self, items: _Optional[_Iterable[_Union[WriteOutcome, _Mapping]]] = ...) -> None: ...

class WriteOutcome(_message.Message):
    __slots__ = ("reply", "problem")
    REPLY_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    reply: WriteReply
    problem: Problem
    def __init__(self, reply: _Optional[_Union[WriteReply, _Mapping]] = ..., problem: _Optional[_Union[Problem, _Mapping]] = ...) -> None: ...

class PipelineRequest(_message.Message):
    __slots__ = ("id", "get", "put", "delete", "apply", "query", "scan", "get_outcome", "traceparent")
    ID_FIELD_NUMBER: _ClassVar[int]
    GET_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    APPLY_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    SCAN_FIELD_NUMBER: _ClassVar[int]
    GET_OUTCOME_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    id: int
    get: GetRequest
    put: PutRequest
    delete: DeleteRequest
    apply: ApplyRequest
    query: QueryRequest
    scan: ScanRequest
    get_outcome: OutcomeRequest
    traceparent: str
    def __init__(self, id: _Optional[int] = ..., get: _Optional[_Union[GetRequest, _Mapping]] = ..., put: _Optional[_Union[PutRequest, _Mapping]] = ..., delete: _Optional[_Union[DeleteRequest, _Mapping]] = ..., apply: _Optional[_Union[ApplyRequest, _Mapping]] = ..., query: _Optional[_Union[QueryRequest, _Mapping]] = ..., scan: _Optional[_Union[ScanRequest, _Mapping]] = ..., get_outcome: _Optional[_Union[OutcomeRequest, _Mapping]] = ..., traceparent: _Optional[str] = ...) -> None: ...

class PipelineReply(_message.Message):
    __slots__ = ("id", "get", "write", "query", "problem", "scan", "get_outcome")
    ID_FIELD_NUMBER: _ClassVar[int]
    GET_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    SCAN_FIELD_NUMBER: _ClassVar[int]
    GET_OUTCOME_FIELD_NUMBER: _ClassVar[int]
    id: int
    get: GetReply
    write: WriteReply
    query: QueryReply
    problem: Problem
    scan: ScanReply
    get_outcome: OutcomeReply
    def __init__(self, id: _Optional[int] = ..., get: _Optional[_Union[GetReply, _Mapping]] = ..., write: _Optional[_Union[WriteReply, _Mapping]] = ..., query: _Optional[_Union[QueryReply, _Mapping]] = ..., problem: _Optional[_Union[Problem, _Mapping]] = ..., scan: _Optional[_Union[ScanReply, _Mapping]] = ..., get_outcome: _Optional[_Union[OutcomeReply, _Mapping]] = ...) -> None: ...

class Problem(_message.Message):
    __slots__ = ("code", "message", "not_enough_replicas", "uncertain", "sibling_limit", "too_large", "invalid_value", "context_required", "invalid_context", "unknown_keyspace", "overloaded", "invalid_argument", "unresolved", "clock_skew", "key_too_hot", "late", "request_id_reused", "operand_limit", "stale", "disk_full", "not_serving", "changed", "base_needed", "conflict", "limit_reached", "missing_right", "effect", "retry", "context_omitted")
    class Effect(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        EFFECT_UNSPECIFIED: _ClassVar[Problem.Effect]
        EFFECT_NONE: _ClassVar[Problem.Effect]
        EFFECT_UNKNOWN: _ClassVar[Problem.Effect]
    EFFECT_UNSPECIFIED: Problem.Effect
    EFFECT_NONE: Problem.Effect
    EFFECT_UNKNOWN: Problem.Effect
    class Retry(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        RETRY_UNSPECIFIED: _ClassVar[Problem.Retry]
        RETRY_NO: _ClassVar[Problem.Retry]
        RETRY_SAME_NODE: _ClassVar[Problem.Retry]
        RETRY_OTHER_NODE: _ClassVar[Problem.Retry]
    RETRY_UNSPECIFIED: Problem.Retry
    RETRY_NO: Problem.Retry
    RETRY_SAME_NODE: Problem.Retry
    RETRY_OTHER_NODE: Problem.Retry
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    NOT_ENOUGH_REPLICAS_FIELD_NUMBER: _ClassVar[int]
    UNCERTAIN_FIELD_NUMBER: _ClassVar[int]
    SIBLING_LIMIT_FIELD_NUMBER: _ClassVar[int]
    TOO_LARGE_FIELD_NUMBER: _ClassVar[int]
    INVALID_VALUE_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_REQUIRED_FIELD_NUMBER: _ClassVar[int]
    INVALID_CONTEXT_FIELD_NUMBER: _ClassVar[int]
    UNKNOWN_KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    OVERLOADED_FIELD_NUMBER: _ClassVar[int]
    INVALID_ARGUMENT_FIELD_NUMBER: _ClassVar[int]
    UNRESOLVED_FIELD_NUMBER: _ClassVar[int]
    CLOCK_SKEW_FIELD_NUMBER: _ClassVar[int]
    KEY_TOO_HOT_FIELD_NUMBER: _ClassVar[int]
    LATE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_REUSED_FIELD_NUMBER: _ClassVar[int]
    OPERAND_LIMIT_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    DISK_FULL_FIELD_NUMBER: _ClassVar[int]
    NOT_SERVING_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    BASE_NEEDED_FIELD_NUMBER: _ClassVar[int]
    CONFLICT_FIELD_NUMBER: _ClassVar[int]
    LIMIT_REACHED_FIELD_NUMBER: _ClassVar[int]
    MISSING_RIGHT_FIELD_NUMBER: _ClassVar[int]
    EFFECT_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_OMITTED_FIELD_NUMBER: _ClassVar[int]
    code: int
    message: str
    not_enough_replicas: NotEnoughReplicas
    uncertain: Uncertain
    sibling_limit: SiblingLimit
    too_large: TooLarge
    invalid_value: InvalidValue
    context_required: ContextRequired
    invalid_context: InvalidContext
    unknown_keyspace: UnknownKeyspace
    overloaded: Overloaded
    invalid_argument: InvalidArgument
    unresolved: Unresolved
    clock_skew: ClockSkew
    key_too_hot: KeyTooHot
    late: Late
    request_id_reused: RequestIdReused
    operand_limit: OperandLimit
    stale: Stale
    disk_full: DiskFull
    not_serving: NotServing
    changed: Changed
    base_needed: BaseNeeded
    conflict: Conflict
    limit_reached: LimitReached
    missing_right: MissingRight
    effect: Problem.Effect
    retry: Problem.Retry
    context_omitted: bool
    def __init__(self, code: _Optional[int] = ..., message: _Optional[str] = ..., not_enough_replicas: _Optional[_Union[NotEnoughReplicas, _Mapping]] = ..., uncertain: _Optional[_Union[Uncertain, _Mapping]] = ..., sibling_limit: _Optional[_Union[SiblingLimit, _Mapping]] = ..., too_large: _Optional[_Union[TooLarge, _Mapping]] = ..., invalid_value: _Optional[_Union[InvalidValue, _Mapping]] = ..., context_required: _Optional[_Union[ContextRequired, _Mapping]] = ..., invalid_context: _Optional[_Union[InvalidContext, _Mapping]] = ..., unknown_keyspace: _Optional[_Union[UnknownKeyspace, _Mapping]] = ..., overloaded: _Optional[_Union[Overloaded, _Mapping]] = ..., invalid_argument: _Optional[_Union[InvalidArgument, _Mapping]] = ..., unresolved: _Optional[_Union[Unresolved, _Mapping]] = ..., clock_skew: _Optional[_Union[ClockSkew, _Mapping]] = ..., key_too_hot: _Optional[_Union[KeyTooHot, _Mapping]] = ..., late: _Optional[_Union[Late, _Mapping]] = ..., request_id_reused: _Optional[_Union[RequestIdReused, _Mapping]] = ..., operand_limit: _Optional[_Union[OperandLimit, _Mapping]] = ..., stale: _Optional[_Union[Stale, _Mapping]] = ..., disk_full: _Optional[_Union[DiskFull, _Mapping]] = ..., not_serving: _Optional[_Union[NotServing, _Mapping]] = ..., changed: _Optional[_Union[Changed, _Mapping]] = ..., base_needed: _Optional[_Union[BaseNeeded, _Mapping]] = ..., conflict: _Optional[_Union[Conflict, _Mapping]] = ..., limit_reached: _Optional[_Union[LimitReached, _Mapping]] = ..., missing_right: _Optional[_Union[MissingRight, _Mapping]] = ..., effect: _Optional[_Union[Problem.Effect, str]] = ..., retry: _Optional[_Union[Problem.Retry, str]] = ..., context_omitted: _Optional[bool] = ...) -> None: ...

class NotEnoughReplicas(_message.Message):
    __slots__ = ("needed", "reachable", "refilling", "of_voters")
    NEEDED_FIELD_NUMBER: _ClassVar[int]
    REACHABLE_FIELD_NUMBER: _ClassVar[int]
    REFILLING_FIELD_NUMBER: _ClassVar[int]
    OF_VOTERS_FIELD_NUMBER: _ClassVar[int]
    needed: int
    reachable: int
    refilling: int
    of_voters: bool
    def __init__(self, needed: _Optional[int] = ..., reachable: _Optional[int] = ..., refilling: _Optional[int] = ..., of_voters: _Optional[bool] = ...) -> None: ...

class Uncertain(_message.Message):
    __slots__ = ("dot", "acks", "context", "change", "cause")
    class Cause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        CAUSE_UNSPECIFIED: _ClassVar[Uncertain.Cause]
        CAUSE_UNACKNOWLEDGED: _ClassVar[Uncertain.Cause]
        CAUSE_FORGOTTEN: _ClassVar[Uncertain.Cause]
    CAUSE_UNSPECIFIED: Uncertain.Cause
    CAUSE_UNACKNOWLEDGED: Uncertain.Cause
    CAUSE_FORGOTTEN: Uncertain.Cause
    DOT_FIELD_NUMBER: _ClassVar[int]
    ACKS_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    dot: Dot
    acks: Acks
    context: bytes
    change: str
    cause: Uncertain.Cause
    def __init__(self, dot: _Optional[_Union[Dot, _Mapping]] = ..., acks: _Optional[_Union[Acks, _Mapping]] = ..., context: _Optional[bytes] = ..., change: _Optional[str] = ..., cause: _Optional[_Union[Uncertain.Cause, str]] = ...) -> None: ...

class RequestIdReused(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class MissingRight(_message.Message):
    __slots__ = ("principal", "right", "keyspace")
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    RIGHT_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    principal: str
    right: str
    keyspace: str
    def __init__(self, principal: _Optional[str] = ..., right: _Optional[str] = ..., keyspace: _Optional[str] = ...) -> None: ...

class Conflict(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: str
    def __init__(self, revision: _Optional[str] = ...) -> None: ...

class LimitReached(_message.Message):
    __slots__ = ("what", "limit", "unused")
    WHAT_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    UNUSED_FIELD_NUMBER: _ClassVar[int]
    what: str
    limit: int
    unused: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, what: _Optional[str] = ..., limit: _Optional[int] = ..., unused: _Optional[_Iterable[str]] = ...) -> None: ...

class SiblingLimit(_message.Message):
    __slots__ = ("siblings", "limit", "context", "size_bytes", "limit_bytes")
    SIBLINGS_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    LIMIT_BYTES_FIELD_NUMBER: _ClassVar[int]
    siblings: int
    limit: int
    context: bytes
    size_bytes: int
    limit_bytes: int
    def __init__(self, siblings: _Optional[int] = ..., limit: _Optional[int] = ..., context: _Optional[bytes] = ..., size_bytes: _Optional[int] = ..., limit_bytes: _Optional[int] = ...) -> None: ...

class OperandLimit(_message.Message):
    __slots__ = ("operands", "operands_max", "size_bytes", "size_bytes_max", "context")
    OPERANDS_FIELD_NUMBER: _ClassVar[int]
    OPERANDS_MAX_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    operands: int
    operands_max: int
    size_bytes: int
    size_bytes_max: int
    context: bytes
    def __init__(self, operands: _Optional[int] = ..., operands_max: _Optional[int] = ..., size_bytes: _Optional[int] = ..., size_bytes_max: _Optional[int] = ..., context: _Optional[bytes] = ...) -> None: ...

class Stale(_message.Message):
    __slots__ = ("missing",)
    MISSING_FIELD_NUMBER: _ClassVar[int]
    missing: _containers.RepeatedCompositeFieldContainer[Dot]
    def __init__(self, missing: _Optional[_Iterable[_Union[Dot, _Mapping]]] = ...) -> None: ...

class Changed(_message.Message):
    __slots__ = ("context", "conclusive")
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    CONCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    context: bytes
    conclusive: bool
    def __init__(self, context: _Optional[bytes] = ..., conclusive: _Optional[bool] = ...) -> None: ...

class DiskFull(_message.Message):
    __slots__ = ("node",)
    NODE_FIELD_NUMBER: _ClassVar[int]
    node: str
    def __init__(self, node: _Optional[str] = ...) -> None: ...

class NotServing(_message.Message):
    __slots__ = ("node",)
    NODE_FIELD_NUMBER: _ClassVar[int]
    node: str
    def __init__(self, node: _Optional[str] = ...) -> None: ...

class TooLarge(_message.Message):
    __slots__ = ("what", "size_bytes", "limit_bytes")
    WHAT_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    LIMIT_BYTES_FIELD_NUMBER: _ClassVar[int]
    what: str
    size_bytes: int
    limit_bytes: int
    def __init__(self, what: _Optional[str] = ..., size_bytes: _Optional[int] = ..., limit_bytes: _Optional[int] = ...) -> None: ...

class InvalidValue(_message.Message):
    __slots__ = ("kind", "reason")
    KIND_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    kind: str
    reason: str
    def __init__(self, kind: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...

class ContextRequired(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class BaseNeeded(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class InvalidContext(_message.Message):
    __slots__ = ("reason",)
    class Reason(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        REASON_UNSPECIFIED: _ClassVar[InvalidContext.Reason]
        REASON_MALFORMED: _ClassVar[InvalidContext.Reason]
        REASON_FORGED: _ClassVar[InvalidContext.Reason]
        REASON_UNKNOWN_SEAL: _ClassVar[InvalidContext.Reason]
    REASON_UNSPECIFIED: InvalidContext.Reason
    REASON_MALFORMED: InvalidContext.Reason
    REASON_FORGED: InvalidContext.Reason
    REASON_UNKNOWN_SEAL: InvalidContext.Reason
    REASON_FIELD_NUMBER: _ClassVar[int]
    reason: InvalidContext.Reason
    def __init__(self, reason: _Optional[_Union[InvalidContext.Reason, str]] = ...) -> None: ...

class UnknownKeyspace(_message.Message):
    __slots__ = ("keyspace",)
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    def __init__(self, keyspace: _Optional[str] = ...) -> None: ...

class Overloaded(_message.Message):
    __slots__ = ("retry_after_ms",)
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    retry_after_ms: int
    def __init__(self, retry_after_ms: _Optional[int] = ...) -> None: ...

class KeyTooHot(_message.Message):
    __slots__ = ("retry_after_ms",)
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    retry_after_ms: int
    def __init__(self, retry_after_ms: _Optional[int] = ...) -> None: ...

class Late(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class InvalidArgument(_message.Message):
    __slots__ = ("field", "reason")
    FIELD_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    field: str
    reason: str
    def __init__(self, field: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...

class Unresolved(_message.Message):
    __slots__ = ("reason", "cause")
    class Cause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        CAUSE_UNSPECIFIED: _ClassVar[Unresolved.Cause]
        CAUSE_FAILED: _ClassVar[Unresolved.Cause]
        CAUSE_TIMED_OUT: _ClassVar[Unresolved.Cause]
        CAUSE_PENDING: _ClassVar[Unresolved.Cause]
    CAUSE_UNSPECIFIED: Unresolved.Cause
    CAUSE_FAILED: Unresolved.Cause
    CAUSE_TIMED_OUT: Unresolved.Cause
    CAUSE_PENDING: Unresolved.Cause
    REASON_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    reason: str
    cause: Unresolved.Cause
    def __init__(self, reason: _Optional[str] = ..., cause: _Optional[_Union[Unresolved.Cause, str]] = ...) -> None: ...

class ClockSkew(_message.Message):
    __slots__ = ("ahead_ms", "node")
    AHEAD_MS_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    ahead_ms: int
    node: str
    def __init__(self, ahead_ms: _Optional[int] = ..., node: _Optional[str] = ...) -> None: ...
