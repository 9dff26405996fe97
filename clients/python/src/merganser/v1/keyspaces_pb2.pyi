from merganser.v1 import members_pb2 as _members_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class DeleteSemantics(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DELETE_SEMANTICS_UPDATE_WINS: _ClassVar[DeleteSemantics]
    DELETE_SEMANTICS_DELETE_WINS: _ClassVar[DeleteSemantics]
    DELETE_SEMANTICS_PLUGIN_DECIDES: _ClassVar[DeleteSemantics]

class Durability(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DURABILITY_SYNC: _ClassVar[Durability]
    DURABILITY_INTERVAL: _ClassVar[Durability]
    DURABILITY_NONE: _ClassVar[Durability]

class Merge(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MERGE_UNSPECIFIED: _ClassVar[Merge]
    MERGE_READ: _ClassVar[Merge]
    MERGE_WRITE: _ClassVar[Merge]

class Compaction(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    COMPACTION_UNSPECIFIED: _ClassVar[Compaction]
    COMPACTION_SIZE_TIERED: _ClassVar[Compaction]
    COMPACTION_LEVELED: _ClassVar[Compaction]

class OnUnvalidated(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ON_UNVALIDATED_UNSPECIFIED: _ClassVar[OnUnvalidated]
    ON_UNVALIDATED_KEEP: _ClassVar[OnUnvalidated]
    ON_UNVALIDATED_REFUSE: _ClassVar[OnUnvalidated]

class Quorums(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    QUORUMS_UNSPECIFIED: _ClassVar[Quorums]
    QUORUMS_SLOPPY: _ClassVar[Quorums]
    QUORUMS_STRICT: _ClassVar[Quorums]
DELETE_SEMANTICS_UPDATE_WINS: DeleteSemantics
DELETE_SEMANTICS_DELETE_WINS: DeleteSemantics
DELETE_SEMANTICS_PLUGIN_DECIDES: DeleteSemantics
DURABILITY_SYNC: Durability
DURABILITY_INTERVAL: Durability
DURABILITY_NONE: Durability
MERGE_UNSPECIFIED: Merge
MERGE_READ: Merge
MERGE_WRITE: Merge
COMPACTION_UNSPECIFIED: Compaction
COMPACTION_SIZE_TIERED: Compaction
COMPACTION_LEVELED: Compaction
ON_UNVALIDATED_UNSPECIFIED: OnUnvalidated
ON_UNVALIDATED_KEEP: OnUnvalidated
ON_UNVALIDATED_REFUSE: OnUnvalidated
QUORUMS_UNSPECIFIED: Quorums
QUORUMS_SLOPPY: Quorums
QUORUMS_STRICT: Quorums

class KeyspaceSettings(_message.Message):
    __slots__ = ("n", "r", "w", "policy", "plugin_config", "delete_semantics", "durability", "siblings_max", "write_back_delay_ms", "write_back_never", "quorums", "ttl_ms", "key_rate_max", "on_unvalidated", "plugin_budget", "ancestors", "conflict_log_ms", "compaction", "copies", "merge", "change_feed_ms")
    N_FIELD_NUMBER: _ClassVar[int]
    R_FIELD_NUMBER: _ClassVar[int]
    W_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_CONFIG_FIELD_NUMBER: _ClassVar[int]
    DELETE_SEMANTICS_FIELD_NUMBER: _ClassVar[int]
    DURABILITY_FIELD_NUMBER: _ClassVar[int]
    SIBLINGS_MAX_FIELD_NUMBER: _ClassVar[int]
    WRITE_BACK_DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    WRITE_BACK_NEVER_FIELD_NUMBER: _ClassVar[int]
    QUORUMS_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    KEY_RATE_MAX_FIELD_NUMBER: _ClassVar[int]
    ON_UNVALIDATED_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_BUDGET_FIELD_NUMBER: _ClassVar[int]
    ANCESTORS_FIELD_NUMBER: _ClassVar[int]
    CONFLICT_LOG_MS_FIELD_NUMBER: _ClassVar[int]
    COMPACTION_FIELD_NUMBER: _ClassVar[int]
    COPIES_FIELD_NUMBER: _ClassVar[int]
    MERGE_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FEED_MS_FIELD_NUMBER: _ClassVar[int]
    n: int
    r: int
    w: int
    policy: str
    plugin_config: bytes
    delete_semantics: DeleteSemantics
    durability: Durability
    siblings_max: int
    write_back_delay_ms: int
    write_back_never: bool
    quorums: Quorums
    ttl_ms: int
    key_rate_max: int
    on_unvalidated: OnUnvalidated
    plugin_budget: int
    ancestors: int
    conflict_log_ms: int
    compaction: Compaction
    copies: _containers.RepeatedCompositeFieldContainer[_members_pb2.Copies]
    merge: Merge
    change_feed_ms: int
    def __init__(self, n: _Optional[int] = ..., r: _Optional[int] = ..., w: _Optional[int] = ..., policy: _Optional[str] = ..., plugin_config: _Optional[bytes] = ..., delete_semantics: _Optional[_Union[DeleteSemantics, str]] = ..., durability: _Optional[_Union[Durability, str]] = ..., siblings_max: _Optional[int] = ..., write_back_delay_ms: _Optional[int] = ..., write_back_never: _Optional[bool] = ..., quorums: _Optional[_Union[Quorums, str]] = ..., ttl_ms: _Optional[int] = ..., key_rate_max: _Optional[int] = ..., on_unvalidated: _Optional[_Union[OnUnvalidated, str]] = ..., plugin_budget: _Optional[int] = ..., ancestors: _Optional[int] = ..., conflict_log_ms: _Optional[int] = ..., compaction: _Optional[_Union[Compaction, str]] = ..., copies: _Optional[_Iterable[_Union[_members_pb2.Copies, _Mapping]]] = ..., merge: _Optional[_Union[Merge, str]] = ..., change_feed_ms: _Optional[int] = ...) -> None: ...

class Keyspace(_message.Message):
    __slots__ = ("name", "settings", "policy_epoch", "plugin_hash", "prepared", "revision", "thin", "warnings", "restorable_until_ms", "former_plugins", "restoring", "previous_policy")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    POLICY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_HASH_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    THIN_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    RESTORABLE_UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    FORMER_PLUGINS_FIELD_NUMBER: _ClassVar[int]
    RESTORING_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_POLICY_FIELD_NUMBER: _ClassVar[int]
    name: str
    settings: KeyspaceSettings
    policy_epoch: int
    plugin_hash: bytes
    prepared: Prepared
    revision: str
    thin: bool
    warnings: _containers.RepeatedScalarFieldContainer[str]
    restorable_until_ms: int
    former_plugins: _containers.RepeatedCompositeFieldContainer[FormerPlugin]
    restoring: str
    previous_policy: str
    def __init__(self, name: _Optional[str] = ..., settings: _Optional[_Union[KeyspaceSettings, _Mapping]] = ..., policy_epoch: _Optional[int] = ..., plugin_hash: _Optional[bytes] = ..., prepared: _Optional[_Union[Prepared, _Mapping]] = ..., revision: _Optional[str] = ..., thin: _Optional[bool] = ..., warnings: _Optional[_Iterable[str]] = ..., restorable_until_ms: _Optional[int] = ..., former_plugins: _Optional[_Iterable[_Union[FormerPlugin, _Mapping]]] = ..., restoring: _Optional[str] = ..., previous_policy: _Optional[str] = ...) -> None: ...

class FormerPlugin(_message.Message):
    __slots__ = ("name", "hash")
    NAME_FIELD_NUMBER: _ClassVar[int]
    HASH_FIELD_NUMBER: _ClassVar[int]
    name: str
    hash: bytes
    def __init__(self, name: _Optional[str] = ..., hash: _Optional[bytes] = ...) -> None: ...

class Prepared(_message.Message):
    __slots__ = ("ready", "waiting")
    READY_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    ready: _containers.RepeatedScalarFieldContainer[str]
    waiting: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, ready: _Optional[_Iterable[str]] = ..., waiting: _Optional[_Iterable[str]] = ...) -> None: ...

class CreateKeyspaceRequest(_message.Message):
    __slots__ = ("name", "settings", "allow_unlawful_plugin")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    ALLOW_UNLAWFUL_PLUGIN_FIELD_NUMBER: _ClassVar[int]
    name: str
    settings: KeyspaceSettings
    allow_unlawful_plugin: bool
    def __init__(self, name: _Optional[str] = ..., settings: _Optional[_Union[KeyspaceSettings, _Mapping]] = ..., allow_unlawful_plugin: _Optional[bool] = ...) -> None: ...

class UpdateKeyspaceRequest(_message.Message):
    __slots__ = ("name", "settings", "reset", "if_revision", "force_lattice_change", "forget_former_plugins", "allow_unlawful_plugin", "rollback")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    RESET_FIELD_NUMBER: _ClassVar[int]
    IF_REVISION_FIELD_NUMBER: _ClassVar[int]
    FORCE_LATTICE_CHANGE_FIELD_NUMBER: _ClassVar[int]
    FORGET_FORMER_PLUGINS_FIELD_NUMBER: _ClassVar[int]
    ALLOW_UNLAWFUL_PLUGIN_FIELD_NUMBER: _ClassVar[int]
    ROLLBACK_FIELD_NUMBER: _ClassVar[int]
    name: str
    settings: KeyspaceSettings
    reset: _containers.RepeatedScalarFieldContainer[str]
    if_revision: str
    force_lattice_change: bool
    forget_former_plugins: bool
    allow_unlawful_plugin: bool
    rollback: bool
    def __init__(self, name: _Optional[str] = ..., settings: _Optional[_Union[KeyspaceSettings, _Mapping]] = ..., reset: _Optional[_Iterable[str]] = ..., if_revision: _Optional[str] = ..., force_lattice_change: _Optional[bool] = ..., forget_former_plugins: _Optional[bool] = ..., allow_unlawful_plugin: _Optional[bool] = ..., rollback: _Optional[bool] = ...) -> None: ...

class GetKeyspaceRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class ListKeyspacesRequest(_message.Message):
    __slots__ = ("dropped", "restoring")
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    RESTORING_FIELD_NUMBER: _ClassVar[int]
    dropped: bool
    restoring: bool
    def __init__(self, dropped: _Optional[bool] = ..., restoring: _Optional[bool] = ...) -> None: ...

class DropKeyspaceRequest(_message.Message):
    __slots__ = ("name", "keep_ms", "force")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KEEP_MS_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    name: str
    keep_ms: int
    force: bool
    def __init__(self, name: _Optional[str] = ..., keep_ms: _Optional[int] = ..., force: _Optional[bool] = ...) -> None: ...

class RestoreKeyspaceRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class TruncateKeyspaceRequest(_message.Message):
    __slots__ = ("name", "force")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    name: str
    force: bool
    def __init__(self, name: _Optional[str] = ..., force: _Optional[bool] = ...) -> None: ...

class KeyspaceReply(_message.Message):
    __slots__ = ("keyspace",)
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    keyspace: Keyspace
    def __init__(self, keyspace: _Optional[_Union[Keyspace, _Mapping]] = ...) -> None: ...

class ListKeyspacesReply(_message.Message):
    __slots__ = ("keyspaces",)
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    keyspaces: _containers.RepeatedCompositeFieldContainer[Keyspace]
    def __init__(self, keyspaces: _Optional[_Iterable[_Union[Keyspace, _Mapping]]] = ...) -> None: ...
