from merganser.v1 import kv_pb2 as _kv_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Content(_message.Message):
    __slots__ = ("value", "size_bytes", "content_type")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    size_bytes: int
    content_type: str
    def __init__(self, value: _Optional[bytes] = ..., size_bytes: _Optional[int] = ..., content_type: _Optional[str] = ...) -> None: ...

class KeyVersion(_message.Message):
    __slots__ = ("content", "dots", "writers", "stamp", "expires_at_ms", "receipt", "apart", "submitted")
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    DOTS_FIELD_NUMBER: _ClassVar[int]
    WRITERS_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    APART_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_FIELD_NUMBER: _ClassVar[int]
    content: Content
    dots: _containers.RepeatedCompositeFieldContainer[_kv_pb2.Dot]
    writers: _containers.RepeatedScalarFieldContainer[str]
    stamp: _kv_pb2.Stamp
    expires_at_ms: int
    receipt: _kv_pb2.Receipt
    apart: str
    submitted: bool
    def __init__(self, content: _Optional[_Union[Content, _Mapping]] = ..., dots: _Optional[_Iterable[_Union[_kv_pb2.Dot, _Mapping]]] = ..., writers: _Optional[_Iterable[str]] = ..., stamp: _Optional[_Union[_kv_pb2.Stamp, _Mapping]] = ..., expires_at_ms: _Optional[int] = ..., receipt: _Optional[_Union[_kv_pb2.Receipt, _Mapping]] = ..., apart: _Optional[str] = ..., submitted: _Optional[bool] = ...) -> None: ...

class CommonAncestor(_message.Message):
    __slots__ = ("kind", "contents")
    class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        KIND_LOST: _ClassVar[CommonAncestor.Kind]
        KIND_NONE: _ClassVar[CommonAncestor.Kind]
        KIND_VALUE: _ClassVar[CommonAncestor.Kind]
        KIND_MERGED: _ClassVar[CommonAncestor.Kind]
        KIND_REPLAYED: _ClassVar[CommonAncestor.Kind]
    KIND_LOST: CommonAncestor.Kind
    KIND_NONE: CommonAncestor.Kind
    KIND_VALUE: CommonAncestor.Kind
    KIND_MERGED: CommonAncestor.Kind
    KIND_REPLAYED: CommonAncestor.Kind
    KIND_FIELD_NUMBER: _ClassVar[int]
    CONTENTS_FIELD_NUMBER: _ClassVar[int]
    kind: CommonAncestor.Kind
    contents: _containers.RepeatedCompositeFieldContainer[Content]
    def __init__(self, kind: _Optional[_Union[CommonAncestor.Kind, str]] = ..., contents: _Optional[_Iterable[_Union[Content, _Mapping]]] = ...) -> None: ...

class PolicyAnswer(_message.Message):
    __slots__ = ("kind", "content", "reason", "plugin_hash", "input_id", "report")
    class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        KIND_UNSPECIFIED: _ClassVar[PolicyAnswer.Kind]
        KIND_VALUE: _ClassVar[PolicyAnswer.Kind]
        KIND_DELETED: _ClassVar[PolicyAnswer.Kind]
        KIND_SIBLINGS: _ClassVar[PolicyAnswer.Kind]
        KIND_FAILED: _ClassVar[PolicyAnswer.Kind]
        KIND_NOT_FOUND: _ClassVar[PolicyAnswer.Kind]
    KIND_UNSPECIFIED: PolicyAnswer.Kind
    KIND_VALUE: PolicyAnswer.Kind
    KIND_DELETED: PolicyAnswer.Kind
    KIND_SIBLINGS: PolicyAnswer.Kind
    KIND_FAILED: PolicyAnswer.Kind
    KIND_NOT_FOUND: PolicyAnswer.Kind
    KIND_FIELD_NUMBER: _ClassVar[int]
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_HASH_FIELD_NUMBER: _ClassVar[int]
    INPUT_ID_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    kind: PolicyAnswer.Kind
    content: Content
    reason: str
    plugin_hash: bytes
    input_id: str
    report: _kv_pb2.MergeReport
    def __init__(self, kind: _Optional[_Union[PolicyAnswer.Kind, str]] = ..., content: _Optional[_Union[Content, _Mapping]] = ..., reason: _Optional[str] = ..., plugin_hash: _Optional[bytes] = ..., input_id: _Optional[str] = ..., report: _Optional[_Union[_kv_pb2.MergeReport, _Mapping]] = ...) -> None: ...

class ListConflictsRequest(_message.Message):
    __slots__ = ("keyspace", "limit", "page", "read")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    limit: int
    page: bytes
    read: _kv_pb2.Quorum
    def __init__(self, keyspace: _Optional[str] = ..., limit: _Optional[int] = ..., page: _Optional[bytes] = ..., read: _Optional[_Union[_kv_pb2.Quorum, _Mapping]] = ...) -> None: ...

class ListConflictsReply(_message.Message):
    __slots__ = ("conflicts", "next")
    CONFLICTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    conflicts: _containers.RepeatedCompositeFieldContainer[OpenConflict]
    next: bytes
    def __init__(self, conflicts: _Optional[_Iterable[_Union[OpenConflict, _Mapping]]] = ..., next: _Optional[bytes] = ...) -> None: ...

class OpenConflict(_message.Message):
    __slots__ = ("key", "sort_key", "versions", "value_bytes", "since_ms")
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    VALUE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    sort_key: bytes
    versions: int
    value_bytes: int
    since_ms: int
    def __init__(self, key: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., versions: _Optional[int] = ..., value_bytes: _Optional[int] = ..., since_ms: _Optional[int] = ...) -> None: ...

class ExplainRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort_key", "whole")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    WHOLE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort_key: bytes
    whole: _kv_pb2.Dot
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., whole: _Optional[_Union[_kv_pb2.Dot, _Mapping]] = ...) -> None: ...

class ExplainReply(_message.Message):
    __slots__ = ("policy", "policy_epoch", "versions", "ancestors", "answer", "replicas", "history", "context", "entries", "log_note")
    POLICY_FIELD_NUMBER: _ClassVar[int]
    POLICY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    ANCESTORS_FIELD_NUMBER: _ClassVar[int]
    ANSWER_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    LOG_NOTE_FIELD_NUMBER: _ClassVar[int]
    policy: str
    policy_epoch: int
    versions: _containers.RepeatedCompositeFieldContainer[KeyVersion]
    ancestors: _containers.RepeatedCompositeFieldContainer[CommonAncestor]
    answer: PolicyAnswer
    replicas: _containers.RepeatedCompositeFieldContainer[ReplicaCopy]
    history: _containers.RepeatedCompositeFieldContainer[HistoryNode]
    context: bytes
    entries: _containers.RepeatedCompositeFieldContainer[ConflictEntry]
    log_note: str
    def __init__(self, policy: _Optional[str] = ..., policy_epoch: _Optional[int] = ..., versions: _Optional[_Iterable[_Union[KeyVersion, _Mapping]]] = ..., ancestors: _Optional[_Iterable[_Union[CommonAncestor, _Mapping]]] = ..., answer: _Optional[_Union[PolicyAnswer, _Mapping]] = ..., replicas: _Optional[_Iterable[_Union[ReplicaCopy, _Mapping]]] = ..., history: _Optional[_Iterable[_Union[HistoryNode, _Mapping]]] = ..., context: _Optional[bytes] = ..., entries: _Optional[_Iterable[_Union[ConflictEntry, _Mapping]]] = ..., log_note: _Optional[str] = ...) -> None: ...

class ReplicaCopy(_message.Message):
    __slots__ = ("node", "error", "versions", "outdated", "current")
    NODE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    OUTDATED_FIELD_NUMBER: _ClassVar[int]
    CURRENT_FIELD_NUMBER: _ClassVar[int]
    node: str
    error: str
    versions: _containers.RepeatedScalarFieldContainer[int]
    outdated: int
    current: bool
    def __init__(self, node: _Optional[str] = ..., error: _Optional[str] = ..., versions: _Optional[_Iterable[int]] = ..., outdated: _Optional[int] = ..., current: _Optional[bool] = ...) -> None: ...

class HistoryNode(_message.Message):
    __slots__ = ("dot", "stamp", "writer", "parents", "version")
    DOT_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    WRITER_FIELD_NUMBER: _ClassVar[int]
    PARENTS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    dot: _kv_pb2.Dot
    stamp: _kv_pb2.Stamp
    writer: str
    parents: _containers.RepeatedScalarFieldContainer[int]
    version: int
    def __init__(self, dot: _Optional[_Union[_kv_pb2.Dot, _Mapping]] = ..., stamp: _Optional[_Union[_kv_pb2.Stamp, _Mapping]] = ..., writer: _Optional[str] = ..., parents: _Optional[_Iterable[int]] = ..., version: _Optional[int] = ...) -> None: ...

class ConflictLogRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort_key", "limit", "page")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort_key: bytes
    limit: int
    page: bytes
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., limit: _Optional[int] = ..., page: _Optional[bytes] = ...) -> None: ...

class ConflictLogReply(_message.Message):
    __slots__ = ("entries", "next")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[ConflictEntry]
    next: bytes
    def __init__(self, entries: _Optional[_Iterable[_Union[ConflictEntry, _Mapping]]] = ..., next: _Optional[bytes] = ...) -> None: ...

class ConflictEntry(_message.Message):
    __slots__ = ("id", "key", "sort_key", "at_ms", "inputs", "ancestors", "answer", "policy_epoch")
    ID_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    INPUTS_FIELD_NUMBER: _ClassVar[int]
    ANCESTORS_FIELD_NUMBER: _ClassVar[int]
    ANSWER_FIELD_NUMBER: _ClassVar[int]
    POLICY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    id: str
    key: bytes
    sort_key: bytes
    at_ms: int
    inputs: _containers.RepeatedCompositeFieldContainer[KeyVersion]
    ancestors: _containers.RepeatedCompositeFieldContainer[CommonAncestor]
    answer: PolicyAnswer
    policy_epoch: int
    def __init__(self, id: _Optional[str] = ..., key: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., at_ms: _Optional[int] = ..., inputs: _Optional[_Iterable[_Union[KeyVersion, _Mapping]]] = ..., ancestors: _Optional[_Iterable[_Union[CommonAncestor, _Mapping]]] = ..., answer: _Optional[_Union[PolicyAnswer, _Mapping]] = ..., policy_epoch: _Optional[int] = ...) -> None: ...

class GetConflictEntryRequest(_message.Message):
    __slots__ = ("keyspace", "id", "whole")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    WHOLE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    id: str
    whole: _kv_pb2.Dot
    def __init__(self, keyspace: _Optional[str] = ..., id: _Optional[str] = ..., whole: _Optional[_Union[_kv_pb2.Dot, _Mapping]] = ...) -> None: ...

class UndoRequest(_message.Message):
    __slots__ = ("keyspace", "id", "input", "force", "ttl_ms", "write", "request_id", "keep_later")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    INPUT_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    KEEP_LATER_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    id: str
    input: _kv_pb2.Dot
    force: bool
    ttl_ms: int
    write: _kv_pb2.Quorum
    request_id: bytes
    keep_later: bool
    def __init__(self, keyspace: _Optional[str] = ..., id: _Optional[str] = ..., input: _Optional[_Union[_kv_pb2.Dot, _Mapping]] = ..., force: _Optional[bool] = ..., ttl_ms: _Optional[int] = ..., write: _Optional[_Union[_kv_pb2.Quorum, _Mapping]] = ..., request_id: _Optional[bytes] = ..., keep_later: _Optional[bool] = ...) -> None: ...

class ResolveRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort_key", "context", "pick", "value", "delete", "content_type", "ttl_ms", "write", "request_id")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    PICK_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort_key: bytes
    context: bytes
    pick: _kv_pb2.Dot
    value: bytes
    delete: bool
    content_type: str
    ttl_ms: int
    write: _kv_pb2.Quorum
    request_id: bytes
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., context: _Optional[bytes] = ..., pick: _Optional[_Union[_kv_pb2.Dot, _Mapping]] = ..., value: _Optional[bytes] = ..., delete: _Optional[bool] = ..., content_type: _Optional[str] = ..., ttl_ms: _Optional[int] = ..., write: _Optional[_Union[_kv_pb2.Quorum, _Mapping]] = ..., request_id: _Optional[bytes] = ...) -> None: ...

class DryRunRequest(_message.Message):
    __slots__ = ("keyspace", "plugin", "module", "plugin_config", "plugin_budget", "page")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_FIELD_NUMBER: _ClassVar[int]
    MODULE_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_CONFIG_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_BUDGET_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    plugin: str
    module: bytes
    plugin_config: bytes
    plugin_budget: int
    page: bytes
    def __init__(self, keyspace: _Optional[str] = ..., plugin: _Optional[str] = ..., module: _Optional[bytes] = ..., plugin_config: _Optional[bytes] = ..., plugin_budget: _Optional[int] = ..., page: _Optional[bytes] = ...) -> None: ...

class DryRunReply(_message.Message):
    __slots__ = ("open", "logged", "findings", "cost", "next", "plugin_hash", "without_base", "states")
    OPEN_FIELD_NUMBER: _ClassVar[int]
    LOGGED_FIELD_NUMBER: _ClassVar[int]
    FINDINGS_FIELD_NUMBER: _ClassVar[int]
    COST_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_HASH_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_BASE_FIELD_NUMBER: _ClassVar[int]
    STATES_FIELD_NUMBER: _ClassVar[int]
    open: int
    logged: int
    findings: _containers.RepeatedCompositeFieldContainer[DryRunFinding]
    cost: PluginCost
    next: bytes
    plugin_hash: bytes
    without_base: int
    states: int
    def __init__(self, open: _Optional[int] = ..., logged: _Optional[int] = ..., findings: _Optional[_Iterable[_Union[DryRunFinding, _Mapping]]] = ..., cost: _Optional[_Union[PluginCost, _Mapping]] = ..., next: _Optional[bytes] = ..., plugin_hash: _Optional[bytes] = ..., without_base: _Optional[int] = ..., states: _Optional[int] = ...) -> None: ...

class DryRunFinding(_message.Message):
    __slots__ = ("key", "sort_key", "entry_id", "before", "after", "diff")
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_KEY_FIELD_NUMBER: _ClassVar[int]
    ENTRY_ID_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    DIFF_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    sort_key: bytes
    entry_id: str
    before: PolicyAnswer
    after: PolicyAnswer
    diff: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, key: _Optional[bytes] = ..., sort_key: _Optional[bytes] = ..., entry_id: _Optional[str] = ..., before: _Optional[_Union[PolicyAnswer, _Mapping]] = ..., after: _Optional[_Union[PolicyAnswer, _Mapping]] = ..., diff: _Optional[_Iterable[str]] = ...) -> None: ...

class PluginCost(_message.Message):
    __slots__ = ("fuel", "fuel_max", "micros", "micros_max", "memory_bytes_max")
    FUEL_FIELD_NUMBER: _ClassVar[int]
    FUEL_MAX_FIELD_NUMBER: _ClassVar[int]
    MICROS_FIELD_NUMBER: _ClassVar[int]
    MICROS_MAX_FIELD_NUMBER: _ClassVar[int]
    MEMORY_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    fuel: int
    fuel_max: int
    micros: int
    micros_max: int
    memory_bytes_max: int
    def __init__(self, fuel: _Optional[int] = ..., fuel_max: _Optional[int] = ..., micros: _Optional[int] = ..., micros_max: _Optional[int] = ..., memory_bytes_max: _Optional[int] = ...) -> None: ...
