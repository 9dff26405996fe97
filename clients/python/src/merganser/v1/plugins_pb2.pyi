from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class World(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    WORLD_UNSPECIFIED: _ClassVar[World]
    WORLD_RESOLVER: _ClassVar[World]
    WORLD_LATTICE: _ClassVar[World]
    WORLD_REPLICATED_TYPE: _ClassVar[World]
    WORLD_THREE_WAY: _ClassVar[World]
WORLD_UNSPECIFIED: World
WORLD_RESOLVER: World
WORLD_LATTICE: World
WORLD_REPLICATED_TYPE: World
WORLD_THREE_WAY: World

class Plugin(_message.Message):
    __slots__ = ("hash", "name", "version", "summary", "world", "size_bytes", "built_in", "keyspaces", "former_keyspaces", "law_check")
    HASH_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    WORLD_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    BUILT_IN_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    FORMER_KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    LAW_CHECK_FIELD_NUMBER: _ClassVar[int]
    hash: bytes
    name: str
    version: str
    summary: str
    world: World
    size_bytes: int
    built_in: bool
    keyspaces: _containers.RepeatedScalarFieldContainer[str]
    former_keyspaces: _containers.RepeatedScalarFieldContainer[str]
    law_check: LawCheck
    def __init__(self, hash: _Optional[bytes] = ..., name: _Optional[str] = ..., version: _Optional[str] = ..., summary: _Optional[str] = ..., world: _Optional[_Union[World, str]] = ..., size_bytes: _Optional[int] = ..., built_in: _Optional[bool] = ..., keyspaces: _Optional[_Iterable[str]] = ..., former_keyspaces: _Optional[_Iterable[str]] = ..., law_check: _Optional[_Union[LawCheck, _Mapping]] = ...) -> None: ...

class LawCheck(_message.Message):
    __slots__ = ("outcome", "report")
    class Outcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        OUTCOME_UNSPECIFIED: _ClassVar[LawCheck.Outcome]
        OUTCOME_PASSED: _ClassVar[LawCheck.Outcome]
        OUTCOME_INCOMPLETE: _ClassVar[LawCheck.Outcome]
        OUTCOME_FAILED: _ClassVar[LawCheck.Outcome]
    OUTCOME_UNSPECIFIED: LawCheck.Outcome
    OUTCOME_PASSED: LawCheck.Outcome
    OUTCOME_INCOMPLETE: LawCheck.Outcome
    OUTCOME_FAILED: LawCheck.Outcome
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    outcome: LawCheck.Outcome
    report: str
    def __init__(self, outcome: _Optional[_Union[LawCheck.Outcome, str]] = ..., report: _Optional[str] = ...) -> None: ...

class UploadRequest(_message.Message):
    __slots__ = ("header", "chunk")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    header: UploadHeader
    chunk: bytes
    def __init__(self, header: _Optional[_Union[UploadHeader, _Mapping]] = ..., chunk: _Optional[bytes] = ...) -> None: ...

class UploadHeader(_message.Message):
    __slots__ = ("name", "size_bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    size_bytes: int
    def __init__(self, name: _Optional[str] = ..., size_bytes: _Optional[int] = ...) -> None: ...

class UploadReply(_message.Message):
    __slots__ = ("plugin", "ready", "waiting")
    PLUGIN_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    plugin: Plugin
    ready: _containers.RepeatedScalarFieldContainer[str]
    waiting: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, plugin: _Optional[_Union[Plugin, _Mapping]] = ..., ready: _Optional[_Iterable[str]] = ..., waiting: _Optional[_Iterable[str]] = ...) -> None: ...

class GetPluginRequest(_message.Message):
    __slots__ = ("plugin",)
    PLUGIN_FIELD_NUMBER: _ClassVar[int]
    plugin: str
    def __init__(self, plugin: _Optional[str] = ...) -> None: ...

class GetPluginReply(_message.Message):
    __slots__ = ("plugin",)
    PLUGIN_FIELD_NUMBER: _ClassVar[int]
    plugin: Plugin
    def __init__(self, plugin: _Optional[_Union[Plugin, _Mapping]] = ...) -> None: ...

class ListPluginsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListPluginsReply(_message.Message):
    __slots__ = ("plugins",)
    PLUGINS_FIELD_NUMBER: _ClassVar[int]
    plugins: _containers.RepeatedCompositeFieldContainer[Plugin]
    def __init__(self, plugins: _Optional[_Iterable[_Union[Plugin, _Mapping]]] = ...) -> None: ...

class RemovePluginRequest(_message.Message):
    __slots__ = ("plugin",)
    PLUGIN_FIELD_NUMBER: _ClassVar[int]
    plugin: str
    def __init__(self, plugin: _Optional[str] = ...) -> None: ...

class RemovePluginReply(_message.Message):
    __slots__ = ("plugin",)
    PLUGIN_FIELD_NUMBER: _ClassVar[int]
    plugin: Plugin
    def __init__(self, plugin: _Optional[_Union[Plugin, _Mapping]] = ...) -> None: ...

class PluginLogsRequest(_message.Message):
    __slots__ = ("plugin",)
    PLUGIN_FIELD_NUMBER: _ClassVar[int]
    plugin: str
    def __init__(self, plugin: _Optional[str] = ...) -> None: ...

class PluginLogsReply(_message.Message):
    __slots__ = ("entries",)
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[PluginLogEntry]
    def __init__(self, entries: _Optional[_Iterable[_Union[PluginLogEntry, _Mapping]]] = ...) -> None: ...

class PluginLogEntry(_message.Message):
    __slots__ = ("at_ms", "level", "keyspace", "key", "function", "message", "backtrace", "input_id")
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    FUNCTION_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    BACKTRACE_FIELD_NUMBER: _ClassVar[int]
    INPUT_ID_FIELD_NUMBER: _ClassVar[int]
    at_ms: int
    level: str
    keyspace: str
    key: bytes
    function: str
    message: str
    backtrace: _containers.RepeatedScalarFieldContainer[str]
    input_id: str
    def __init__(self, at_ms: _Optional[int] = ..., level: _Optional[str] = ..., keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., function: _Optional[str] = ..., message: _Optional[str] = ..., backtrace: _Optional[_Iterable[str]] = ..., input_id: _Optional[str] = ...) -> None: ...

class PluginStatsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class PluginStatsReply(_message.Message):
    __slots__ = ("stats", "node")
    STATS_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    stats: _containers.RepeatedCompositeFieldContainer[PluginStats]
    node: str
    def __init__(self, stats: _Optional[_Iterable[_Union[PluginStats, _Mapping]]] = ..., node: _Optional[str] = ...) -> None: ...

class PluginStats(_message.Message):
    __slots__ = ("keyspace", "plugin_hash", "calls", "failures", "fuel", "micros", "suspended")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PLUGIN_HASH_FIELD_NUMBER: _ClassVar[int]
    CALLS_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    FUEL_FIELD_NUMBER: _ClassVar[int]
    MICROS_FIELD_NUMBER: _ClassVar[int]
    SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    plugin_hash: bytes
    calls: int
    failures: int
    fuel: int
    micros: int
    suspended: bool
    def __init__(self, keyspace: _Optional[str] = ..., plugin_hash: _Optional[bytes] = ..., calls: _Optional[int] = ..., failures: _Optional[int] = ..., fuel: _Optional[int] = ..., micros: _Optional[int] = ..., suspended: _Optional[bool] = ...) -> None: ...

class GetPluginInputRequest(_message.Message):
    __slots__ = ("id", "offset")
    ID_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    id: str
    offset: int
    def __init__(self, id: _Optional[str] = ..., offset: _Optional[int] = ...) -> None: ...

class DownloadPluginRequest(_message.Message):
    __slots__ = ("plugin", "offset")
    PLUGIN_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    plugin: str
    offset: int
    def __init__(self, plugin: _Optional[str] = ..., offset: _Optional[int] = ...) -> None: ...

class FileChunk(_message.Message):
    __slots__ = ("chunk", "size_bytes")
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    chunk: bytes
    size_bytes: int
    def __init__(self, chunk: _Optional[bytes] = ..., size_bytes: _Optional[int] = ...) -> None: ...
