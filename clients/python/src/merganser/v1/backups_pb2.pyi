from merganser.v1 import keyspaces_pb2 as _keyspaces_pb2
from merganser.v1 import kv_pb2 as _kv_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class DescribeBackupRequest(_message.Message):
    __slots__ = ("keyspace",)
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    def __init__(self, keyspace: _Optional[str] = ...) -> None: ...

class DescribeBackupReply(_message.Message):
    __slots__ = ("keyspaces", "metadata_version", "disks")
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    METADATA_VERSION_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    keyspaces: _containers.RepeatedCompositeFieldContainer[DescribedKeyspace]
    metadata_version: int
    disks: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, keyspaces: _Optional[_Iterable[_Union[DescribedKeyspace, _Mapping]]] = ..., metadata_version: _Optional[int] = ..., disks: _Optional[_Iterable[int]] = ...) -> None: ...

class DescribedKeyspace(_message.Message):
    __slots__ = ("keyspace", "id", "restored_from")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    RESTORED_FROM_FIELD_NUMBER: _ClassVar[int]
    keyspace: _keyspaces_pb2.Keyspace
    id: int
    restored_from: str
    def __init__(self, keyspace: _Optional[_Union[_keyspaces_pb2.Keyspace, _Mapping]] = ..., id: _Optional[int] = ..., restored_from: _Optional[str] = ...) -> None: ...

class ListStatesRequest(_message.Message):
    __slots__ = ("keyspace", "segments", "segment", "page", "read", "digests_only", "unthrottled", "slots")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    DIGESTS_ONLY_FIELD_NUMBER: _ClassVar[int]
    UNTHROTTLED_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    segments: int
    segment: int
    page: bytes
    read: _kv_pb2.Quorum
    digests_only: bool
    unthrottled: bool
    slots: SlotRange
    def __init__(self, keyspace: _Optional[str] = ..., segments: _Optional[int] = ..., segment: _Optional[int] = ..., page: _Optional[bytes] = ..., read: _Optional[_Union[_kv_pb2.Quorum, _Mapping]] = ..., digests_only: _Optional[bool] = ..., unthrottled: _Optional[bool] = ..., slots: _Optional[_Union[SlotRange, _Mapping]] = ...) -> None: ...

class SlotRange(_message.Message):
    __slots__ = ("first", "last")
    FIRST_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    first: int
    last: int
    def __init__(self, first: _Optional[int] = ..., last: _Optional[int] = ...) -> None: ...

class ListStatesReply(_message.Message):
    __slots__ = ("items", "next")
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[ListedState]
    next: bytes
    def __init__(self, items: _Optional[_Iterable[_Union[ListedState, _Mapping]]] = ..., next: _Optional[bytes] = ...) -> None: ...

class ListedState(_message.Message):
    __slots__ = ("key", "digest", "expires_at_ms", "state")
    KEY_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    digest: bytes
    expires_at_ms: int
    state: bytes
    def __init__(self, key: _Optional[bytes] = ..., digest: _Optional[bytes] = ..., expires_at_ms: _Optional[int] = ..., state: _Optional[bytes] = ...) -> None: ...

class ListChangedRequest(_message.Message):
    __slots__ = ("keyspace", "cursor", "first_slot", "last_slot", "local")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    FIRST_SLOT_FIELD_NUMBER: _ClassVar[int]
    LAST_SLOT_FIELD_NUMBER: _ClassVar[int]
    LOCAL_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    cursor: bytes
    first_slot: int
    last_slot: int
    local: bool
    def __init__(self, keyspace: _Optional[str] = ..., cursor: _Optional[bytes] = ..., first_slot: _Optional[int] = ..., last_slot: _Optional[int] = ..., local: _Optional[bool] = ...) -> None: ...

class ListChangedReply(_message.Message):
    __slots__ = ("keys", "cursor", "more", "unknown_reason", "unknown_slots", "unavailable_slots")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    UNKNOWN_REASON_FIELD_NUMBER: _ClassVar[int]
    UNKNOWN_SLOTS_FIELD_NUMBER: _ClassVar[int]
    UNAVAILABLE_SLOTS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    cursor: bytes
    more: bool
    unknown_reason: str
    unknown_slots: _containers.RepeatedCompositeFieldContainer[SlotRange]
    unavailable_slots: _containers.RepeatedCompositeFieldContainer[SlotRange]
    def __init__(self, keys: _Optional[_Iterable[bytes]] = ..., cursor: _Optional[bytes] = ..., more: _Optional[bool] = ..., unknown_reason: _Optional[str] = ..., unknown_slots: _Optional[_Iterable[_Union[SlotRange, _Mapping]]] = ..., unavailable_slots: _Optional[_Iterable[_Union[SlotRange, _Mapping]]] = ...) -> None: ...

class GetStatesRequest(_message.Message):
    __slots__ = ("keyspace", "keys", "read", "unthrottled")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    UNTHROTTLED_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    read: _kv_pb2.Quorum
    unthrottled: bool
    def __init__(self, keyspace: _Optional[str] = ..., keys: _Optional[_Iterable[bytes]] = ..., read: _Optional[_Union[_kv_pb2.Quorum, _Mapping]] = ..., unthrottled: _Optional[bool] = ...) -> None: ...

class GetStatesReply(_message.Message):
    __slots__ = ("states",)
    STATES_FIELD_NUMBER: _ClassVar[int]
    states: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, states: _Optional[_Iterable[bytes]] = ...) -> None: ...

class RecordBackupRequest(_message.Message):
    __slots__ = ("id", "keyspaces", "partial")
    ID_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    PARTIAL_FIELD_NUMBER: _ClassVar[int]
    id: int
    keyspaces: _containers.RepeatedScalarFieldContainer[str]
    partial: bool
    def __init__(self, id: _Optional[int] = ..., keyspaces: _Optional[_Iterable[str]] = ..., partial: _Optional[bool] = ...) -> None: ...

class RecordBackupReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class BeginRestoreRequest(_message.Message):
    __slots__ = ("keyspace", "source", "policy_epoch")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    POLICY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    keyspace: _keyspaces_pb2.CreateKeyspaceRequest
    source: str
    policy_epoch: int
    def __init__(self, keyspace: _Optional[_Union[_keyspaces_pb2.CreateKeyspaceRequest, _Mapping]] = ..., source: _Optional[str] = ..., policy_epoch: _Optional[int] = ...) -> None: ...

class BeginRestoreReply(_message.Message):
    __slots__ = ("finished",)
    FINISHED_FIELD_NUMBER: _ClassVar[int]
    finished: bool
    def __init__(self, finished: _Optional[bool] = ...) -> None: ...

class ImportStatesRequest(_message.Message):
    __slots__ = ("keyspace", "items", "write")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    items: _containers.RepeatedCompositeFieldContainer[ImportedState]
    write: _kv_pb2.Quorum
    def __init__(self, keyspace: _Optional[str] = ..., items: _Optional[_Iterable[_Union[ImportedState, _Mapping]]] = ..., write: _Optional[_Union[_kv_pb2.Quorum, _Mapping]] = ...) -> None: ...

class ImportedState(_message.Message):
    __slots__ = ("key", "state")
    KEY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    state: bytes
    def __init__(self, key: _Optional[bytes] = ..., state: _Optional[bytes] = ...) -> None: ...

class ImportStatesReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class FinishRestoreRequest(_message.Message):
    __slots__ = ("keyspace", "source")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    source: str
    def __init__(self, keyspace: _Optional[str] = ..., source: _Optional[str] = ...) -> None: ...

class FinishRestoreReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
