from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Principal(_message.Message):
    __slots__ = ("name", "rights", "tokens")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    TOKENS_FIELD_NUMBER: _ClassVar[int]
    name: str
    rights: _containers.RepeatedScalarFieldContainer[str]
    tokens: _containers.RepeatedCompositeFieldContainer[Token]
    def __init__(self, name: _Optional[str] = ..., rights: _Optional[_Iterable[str]] = ..., tokens: _Optional[_Iterable[_Union[Token, _Mapping]]] = ...) -> None: ...

class Token(_message.Message):
    __slots__ = ("id", "expires_ms")
    ID_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    id: str
    expires_ms: int
    def __init__(self, id: _Optional[str] = ..., expires_ms: _Optional[int] = ...) -> None: ...

class AddPrincipalRequest(_message.Message):
    __slots__ = ("name", "rights", "without_token", "expires_in_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    rights: _containers.RepeatedScalarFieldContainer[str]
    without_token: bool
    expires_in_ms: int
    def __init__(self, name: _Optional[str] = ..., rights: _Optional[_Iterable[str]] = ..., without_token: _Optional[bool] = ..., expires_in_ms: _Optional[int] = ...) -> None: ...

class UpdatePrincipalRequest(_message.Message):
    __slots__ = ("name", "grant", "revoke")
    NAME_FIELD_NUMBER: _ClassVar[int]
    GRANT_FIELD_NUMBER: _ClassVar[int]
    REVOKE_FIELD_NUMBER: _ClassVar[int]
    name: str
    grant: _containers.RepeatedScalarFieldContainer[str]
    revoke: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., grant: _Optional[_Iterable[str]] = ..., revoke: _Optional[_Iterable[str]] = ...) -> None: ...

class RenewTokenRequest(_message.Message):
    __slots__ = ("name", "expires_in_ms", "former_for_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_MS_FIELD_NUMBER: _ClassVar[int]
    FORMER_FOR_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    expires_in_ms: int
    former_for_ms: int
    def __init__(self, name: _Optional[str] = ..., expires_in_ms: _Optional[int] = ..., former_for_ms: _Optional[int] = ...) -> None: ...

class RemovePrincipalRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class PrincipalReply(_message.Message):
    __slots__ = ("principal", "token", "ready", "waiting", "operator_token_file", "node")
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_TOKEN_FILE_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    principal: Principal
    token: str
    ready: _containers.RepeatedScalarFieldContainer[str]
    waiting: _containers.RepeatedScalarFieldContainer[str]
    operator_token_file: str
    node: str
    def __init__(self, principal: _Optional[_Union[Principal, _Mapping]] = ..., token: _Optional[str] = ..., ready: _Optional[_Iterable[str]] = ..., waiting: _Optional[_Iterable[str]] = ..., operator_token_file: _Optional[str] = ..., node: _Optional[str] = ...) -> None: ...

class ListPrincipalsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListPrincipalsReply(_message.Message):
    __slots__ = ("principals",)
    PRINCIPALS_FIELD_NUMBER: _ClassVar[int]
    principals: _containers.RepeatedCompositeFieldContainer[Principal]
    def __init__(self, principals: _Optional[_Iterable[_Union[Principal, _Mapping]]] = ...) -> None: ...

class WhoAmIRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WhoAmIReply(_message.Message):
    __slots__ = ("open", "principal", "certificate_of")
    OPEN_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_OF_FIELD_NUMBER: _ClassVar[int]
    open: bool
    principal: Principal
    certificate_of: str
    def __init__(self, open: _Optional[bool] = ..., principal: _Optional[_Union[Principal, _Mapping]] = ..., certificate_of: _Optional[str] = ...) -> None: ...
