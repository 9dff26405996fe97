"""Turns gRPC failures and `Problem` messages into typed errors."""

import inspect
from collections.abc import Iterable
from typing import Protocol

import grpc
from google.protobuf.message import DecodeError
from google.rpc import status_pb2

from merganser import errors
from merganser.v1.kv_pb2 import InvalidContext, Problem, Resolution, Uncertain

_INTERNAL = 13
TOO_OLD = "the node is too old for this client; upgrade the cluster first"

# An error's annotated attributes are copied from the detail's fields of the same names.
_BY_DETAIL: dict[str, type[errors.Error]] = {
    kind.code: kind
    for kind in (
        errors.BaseNeeded,
        errors.Changed,
        errors.ClockSkew,
        errors.Conflict,
        errors.ContextRequired,
        errors.DiskFull,
        errors.InvalidArgument,
        errors.InvalidContext,
        errors.InvalidValue,
        errors.KeyTooHot,
        errors.Late,
        errors.LimitReached,
        errors.MissingRight,
        errors.NotEnoughReplicas,
        errors.NotServing,
        errors.OperandLimit,
        errors.Overloaded,
        errors.RequestIdReused,
        errors.SiblingLimit,
        errors.Stale,
        errors.TooLarge,
        errors.UnknownKeyspace,
        errors.Unresolved,
    )
}
_STATUS_NAMES = {status.value[0]: status.name for status in grpc.StatusCode}

# gRPC says only in its message that a call failed before it had a connection.
_NEVER_CONNECTED = ("failed to connect to all addresses", "DNS resolution failed", "errors resolving")
_CONNECTION_ADVICE = {
    "CERTIFICATE_VERIFY_FAILED": "the authority in `tls` did not sign the node's certificate",
    "WRONG_VERSION_NUMBER": "the node does not use TLS, so omit `tls`",
    "TSI_DATA_CORRUPTED": "the node may require a client certificate of its cluster",
    "Socket closed": "if the node uses TLS, pass this client's certificates as `tls`",
}


class FailedCall(Protocol):
    """What the exceptions of blocking and asyncio gRPC calls have in common."""

    def code(self) -> grpc.StatusCode: ...
    def details(self) -> str | None: ...
    def trailing_metadata(self) -> Iterable[tuple[str, str | bytes]] | None: ...


def from_call(address: str, call: FailedCall) -> errors.Error:
    """Converts a failed call to the node at `address`."""
    problem = _problem_of(call)
    if problem is not None:
        return from_problem(problem)
    status, text = call.code(), call.details() or call.code().name
    if status is grpc.StatusCode.UNIMPLEMENTED:
        reason = "the server is not a Merganser node, or runs a different version"
        return errors.Unavailable(f"{address}: {reason}", sent=False)
    if status is grpc.StatusCode.UNAVAILABLE and text.startswith(_NEVER_CONNECTED):
        advice = "".join(f" ({advice})" for sign, advice in _CONNECTION_ADVICE.items() if sign in text)
        return errors.Unavailable(f"{address}: {text}{advice}", sent=False)
    # Without a `Problem`, these come from the connection or from gRPC itself.
    if status in (grpc.StatusCode.UNKNOWN, grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.DATA_LOSS):
        return errors.Unavailable(f"{address}: {text}", sent=True)
    return from_problem(Problem(code=status.value[0], message=f"{address}: {text}"))


def from_problem(problem: Problem) -> errors.Error:
    """Converts a `Problem` from a failed call, a batch or a scan, and keeps its advice."""
    error = _typed(problem)
    error._retry = problem.retry or error._retry
    error._effect = problem.effect or error._effect
    return error


def _typed(problem: Problem) -> errors.Error:
    name = problem.WhichOneof("detail")
    if name is None:
        return _without_detail(problem)
    detail = getattr(problem, name)
    if name == "uncertain":
        if detail.change:
            # `change_applied` would call a drop or truncation applied although members still miss it.
            is_unconfirmed = detail.cause == Uncertain.CAUSE_UNACKNOWLEDGED
            return errors.UncertainChange(problem.message, change=None if is_unconfirmed else detail.change)
        dot = detail.dot if detail.HasField("dot") else None
        return errors.Uncertain(
            problem.message,
            dot=dot,
            forgotten=detail.cause == Uncertain.CAUSE_FORGOTTEN,
            _unacknowledged=detail.cause == Uncertain.CAUSE_UNACKNOWLEDGED,
        )
    kind = _BY_DETAIL.get(name)
    if kind is None:
        return _without_detail(problem)
    if kind is errors.NotEnoughReplicas and detail.of_voters:
        kind = errors.NoMajority
    elif kind is errors.InvalidContext and detail.reason == InvalidContext.REASON_UNKNOWN_SEAL:
        kind = errors.UnknownSeal
    message = problem.message
    if kind is errors.ContextRequired:
        message += " (write through the entry that `get` returns, use `update`, or pass `context` or `blind`)"
    return kind(message, **{field: getattr(detail, field) for field in inspect.get_annotations(kind)})


def check_resolved(resolution: Resolution) -> None:
    """Raises `Unresolved` if a read has not merged everything that its key holds."""
    if resolution.kind == Resolution.KIND_UNRESOLVED:
        reason = resolution.reason
        raise errors.Unresolved(f"the key is unresolved: {reason}", reason=reason, cause=resolution.cause)


def protocol_error(reason: str) -> errors.ServerError:
    """Returns the error for a reply that violates the protocol, or a failure inside a node."""
    return errors.ServerError(
        reason, status=_INTERNAL, _retry=Problem.RETRY_OTHER_NODE, _effect=Problem.EFFECT_UNKNOWN
    )


def invalid(field: str, reason: str) -> errors.InvalidArgument:
    """Returns the error for an argument that this client rejects."""
    return errors.InvalidArgument(f"`{field}`: {reason}", field=field, reason=reason)


def too_large(what: str, size: int, limit: int) -> errors.TooLarge:
    """Returns the error for a size limit that this client checks."""
    message = f"the {what} has {size} bytes; the limit is {limit}"
    return errors.TooLarge(message, what=what, size_bytes=size, limit_bytes=limit)


def _without_detail(problem: Problem) -> errors.Error:
    """Classifies a failure whose detail is absent or newer than this client."""
    status, message = _STATUS_NAMES.get(problem.code), problem.message
    if status == "INTERNAL":
        return protocol_error(message)
    if problem.retry == Problem.RETRY_UNSPECIFIED:
        transient = status in ("UNAVAILABLE", "CANCELLED", "DEADLINE_EXCEEDED", "ABORTED")
    else:
        transient = problem.retry != Problem.RETRY_NO
    if transient or problem.effect == Problem.EFFECT_UNKNOWN:
        return errors.Unavailable(message, sent=problem.effect != Problem.EFFECT_NONE)
    match status:
        case "INVALID_ARGUMENT" | "OUT_OF_RANGE":
            return errors.InvalidArgument(message, field="request", reason=message)
        case "ALREADY_EXISTS":
            return errors.AlreadyExists(message)
        case "NOT_FOUND":
            return errors.NotFound(message)
        case "FAILED_PRECONDITION" | "PERMISSION_DENIED" | "UNAUTHENTICATED":
            return errors.Refused(message)
    return errors.ServerError(message, status=problem.code)


def _problem_of(call: FailedCall) -> Problem | None:
    for name, value in call.trailing_metadata() or ():
        if name == "grpc-status-details-bin" and isinstance(value, bytes):
            try:
                for detail in status_pb2.Status.FromString(value).details:
                    if detail.type_url.endswith(Problem.DESCRIPTOR.full_name):
                        return Problem.FromString(detail.value)
            except DecodeError:
                return None  # The status code is enough to classify the failure.
    return None
