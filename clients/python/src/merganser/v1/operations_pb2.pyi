from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class DrainRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DrainReply(_message.Message):
    __slots__ = ("requests", "hints", "hints_for", "done")
    REQUESTS_FIELD_NUMBER: _ClassVar[int]
    HINTS_FIELD_NUMBER: _ClassVar[int]
    HINTS_FOR_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    requests: int
    hints: int
    hints_for: _containers.RepeatedScalarFieldContainer[str]
    done: bool
    def __init__(self, requests: _Optional[int] = ..., hints: _Optional[int] = ..., hints_for: _Optional[_Iterable[str]] = ..., done: _Optional[bool] = ...) -> None: ...

class ResumeRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ResumeReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class FlushRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CompactRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class VerifyRequest(_message.Message):
    __slots__ = ("mb_per_s",)
    MB_PER_S_FIELD_NUMBER: _ClassVar[int]
    mb_per_s: int
    def __init__(self, mb_per_s: _Optional[int] = ...) -> None: ...

class WorkReply(_message.Message):
    __slots__ = ("done", "total", "ended", "damaged_pieces", "damage", "table_bytes")
    DONE_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    DAMAGED_PIECES_FIELD_NUMBER: _ClassVar[int]
    DAMAGE_FIELD_NUMBER: _ClassVar[int]
    TABLE_BYTES_FIELD_NUMBER: _ClassVar[int]
    done: int
    total: int
    ended: bool
    damaged_pieces: int
    damage: _containers.RepeatedCompositeFieldContainer[DamagedPiece]
    table_bytes: int
    def __init__(self, done: _Optional[int] = ..., total: _Optional[int] = ..., ended: _Optional[bool] = ..., damaged_pieces: _Optional[int] = ..., damage: _Optional[_Iterable[_Union[DamagedPiece, _Mapping]]] = ..., table_bytes: _Optional[int] = ...) -> None: ...

class DamagedPiece(_message.Message):
    __slots__ = ("table", "offset", "what")
    TABLE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    WHAT_FIELD_NUMBER: _ClassVar[int]
    table: int
    offset: int
    what: str
    def __init__(self, table: _Optional[int] = ..., offset: _Optional[int] = ..., what: _Optional[str] = ...) -> None: ...

class ShowConfigRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ShowConfigReply(_message.Message):
    __slots__ = ("settings",)
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    settings: _containers.RepeatedCompositeFieldContainer[Setting]
    def __init__(self, settings: _Optional[_Iterable[_Union[Setting, _Mapping]]] = ...) -> None: ...

class Setting(_message.Message):
    __slots__ = ("key", "value", "origin", "is_default")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    IS_DEFAULT_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: str
    origin: str
    is_default: bool
    def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ..., origin: _Optional[str] = ..., is_default: _Optional[bool] = ...) -> None: ...

class SetConfigRequest(_message.Message):
    __slots__ = ("key", "value")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: str
    def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...

class SetConfigReply(_message.Message):
    __slots__ = ("former",)
    FORMER_FIELD_NUMBER: _ClassVar[int]
    former: str
    def __init__(self, former: _Optional[str] = ...) -> None: ...

class ExamineRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ExamineReply(_message.Message):
    __slots__ = ("findings",)
    FINDINGS_FIELD_NUMBER: _ClassVar[int]
    findings: _containers.RepeatedCompositeFieldContainer[Finding]
    def __init__(self, findings: _Optional[_Iterable[_Union[Finding, _Mapping]]] = ...) -> None: ...

class Finding(_message.Message):
    __slots__ = ("area", "verdict", "what", "advice")
    class Verdict(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        VERDICT_UNSPECIFIED: _ClassVar[Finding.Verdict]
        VERDICT_SOUND: _ClassVar[Finding.Verdict]
        VERDICT_WARNING: _ClassVar[Finding.Verdict]
        VERDICT_BROKEN: _ClassVar[Finding.Verdict]
    VERDICT_UNSPECIFIED: Finding.Verdict
    VERDICT_SOUND: Finding.Verdict
    VERDICT_WARNING: Finding.Verdict
    VERDICT_BROKEN: Finding.Verdict
    AREA_FIELD_NUMBER: _ClassVar[int]
    VERDICT_FIELD_NUMBER: _ClassVar[int]
    WHAT_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    area: str
    verdict: Finding.Verdict
    what: str
    advice: str
    def __init__(self, area: _Optional[str] = ..., verdict: _Optional[_Union[Finding.Verdict, str]] = ..., what: _Optional[str] = ..., advice: _Optional[str] = ...) -> None: ...

class RepairNowRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RepairNowReply(_message.Message):
    __slots__ = ("proven", "total", "keys_sent", "away", "done")
    PROVEN_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    KEYS_SENT_FIELD_NUMBER: _ClassVar[int]
    AWAY_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    proven: int
    total: int
    keys_sent: int
    away: _containers.RepeatedScalarFieldContainer[str]
    done: bool
    def __init__(self, proven: _Optional[int] = ..., total: _Optional[int] = ..., keys_sent: _Optional[int] = ..., away: _Optional[_Iterable[str]] = ..., done: _Optional[bool] = ...) -> None: ...

class RearmPluginRequest(_message.Message):
    __slots__ = ("keyspace",)
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    def __init__(self, keyspace: _Optional[str] = ...) -> None: ...

class RearmPluginReply(_message.Message):
    __slots__ = ("breakers", "keys")
    BREAKERS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    breakers: int
    keys: int
    def __init__(self, breakers: _Optional[int] = ..., keys: _Optional[int] = ...) -> None: ...
