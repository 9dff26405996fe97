"""Why a request failed. Only `Uncertain` and `UncertainChange` mean that it may have changed something."""

from typing import Any, ClassVar

from merganser.v1 import kv_pb2
from merganser.v1.kv_pb2 import Dot


class Error(Exception):
    """The base of all errors of this package."""

    code: ClassVar[str]
    """A stable name, which is the same in the clients for other languages."""
    # The node's advice. A subclass has its own defaults if this client also raises it by itself.
    _retry: int = kv_pb2.Problem.RETRY_NO
    _effect: int = kv_pb2.Problem.EFFECT_NONE

    def __init__(self, message: str, **fields: object) -> None:
        super().__init__(message)
        self.__dict__.update(fields)


class Uncertain(Error):
    """The write may or may not take effect. Pass this error to `Client.retry` or `Client.outcome`.

    Repeating the original call instead would be a second write, which can count twice.
    """

    code = "uncertain"
    request_id: bytes = b""
    """The write's id, with which any process can look up its `Keyspace.outcome`."""
    dot: Dot | None = None
    """The dot that the write has if it takes effect, if a node reported it."""
    forgotten: bool = False
    """The key no longer shows whether the write took effect. No retry can find out, so read the key."""
    _retry = kv_pb2.Problem.RETRY_SAME_NODE
    _effect = kv_pb2.Problem.EFFECT_UNKNOWN
    _unacknowledged: bool = False
    _last_was_changed: bool = False
    _pending: object = None

    def __reduce__(self) -> tuple[Any, ...]:
        # The pending write refers to its client, which cannot be sent to another process.
        return type(self), self.args, {**self.__dict__, "_pending": None}


class UncertainChange(Error):
    """An administrative change may or may not take effect."""

    code = "uncertain"
    change: str | None = None
    """The id for `Admin.change_applied`, or None if no node can settle it; the message then says why."""


class Unavailable(Error):
    """No node responded."""

    code = "unavailable"
    sent: bool
    """Whether a node may have received the request. A write raises `Uncertain` in that case."""
    _retry = kv_pb2.Problem.RETRY_OTHER_NODE


class NotEnoughReplicas(Error):
    """Fewer replicas are reachable than the quorum requires."""

    code = "not_enough_replicas"
    needed: int
    reachable: int


class NoMajority(Error):
    """An administrative change could not reach a majority of the voters."""

    code = "no_majority"
    needed: int
    reachable: int


class Changed(Error):
    """The condition of a conditional write does not hold. Read the key again."""

    code = "changed"
    context: bytes
    """Covers the current versions; a write with it discards them unseen. Empty if it was too large."""
    conclusive: bool = False
    """Whether the cluster has ruled out that an earlier attempt of this write took effect."""


class Unresolved(Error):
    """A single value was required, but the key has siblings or unmerged operands, or its plugin failed."""

    code = "unresolved"
    reason: str = ""
    """Why the plugin failed, if a node reported it."""
    cause: kv_pb2.Unresolved.Cause = kv_pb2.Unresolved.CAUSE_UNSPECIFIED
    """The kind of failure, if a node reported it."""


class SiblingLimit(Error):
    """The key has too many or too large siblings. Read them, merge them and write the result."""

    code = "sibling_limit"
    siblings: int
    limit: int
    context: bytes
    """See `Changed.context`."""


class OperandLimit(Error):
    """A lattice key has too many operands that its plugin has not merged."""

    code = "operand_limit"
    operands: int
    operands_max: int
    context: bytes
    """Covers all operands."""


class Stale(Error):
    """No reachable replica has all the writes that the session or the given context covers."""

    code = "stale"


class TooLarge(Error):
    """A key, value or reply exceeds its size limit."""

    code = "too_large"
    what: str
    size_bytes: int
    limit_bytes: int


class InvalidValue(Error):
    """The keyspace's plugin rejected the value or operation, or a value is not of the requested type."""

    code = "invalid_value"
    kind: str
    reason: str


class InvalidArgument(Error, ValueError):
    """An argument is invalid."""

    code = "invalid_argument"
    field: str
    reason: str


class ContextRequired(Error):
    """A put or delete has neither a context nor `blind=True`."""

    code = "context_required"


class BaseNeeded(Error):
    """The node no longer has the value that a patch is based on. Pass it as `base`."""

    code = "base_needed"


class InvalidContext(Error):
    """The context is corrupt, or belongs to another key or cluster."""

    code = "invalid_context"


class UnknownSeal(Error):
    """The nodes do not yet know the key that signed this context or page token."""

    code = "unknown_seal"


class UnknownKeyspace(Error):
    """The keyspace does not exist."""

    code = "unknown_keyspace"
    keyspace: str


class UnknownDatacenter(Error):
    """The cluster has no datacenter of the name given as `local_datacenter`."""

    code = "unknown_datacenter"
    datacenter: str
    known: list[str]
    """The names of the cluster's datacenters."""


class Overloaded(Error):
    """The nodes have too much work in flight."""

    code = "overloaded"
    retry_after_ms: int


class KeyTooHot(Error):
    """Requests for this key exceed the keyspace's `key_rate_max`."""

    code = "key_too_hot"
    retry_after_ms: int


class DiskFull(Error):
    """The node's disk is full, so it accepts only deletes."""

    code = "disk_full"
    node: str


class ClockSkew(Error):
    """The node's clock differs from other nodes', and the write depends on it."""

    code = "clock_skew"
    node: str
    ahead_ms: int


class NotServing(Error):
    """The node is drained for shutdown."""

    code = "not_serving"
    node: str


class Late(Error):
    """The write reached the node after its deadline."""

    code = "late"


class RequestIdReused(Error):
    """The request id belongs to a different request."""

    code = "request_id_reused"


class MissingRight(Error):
    """The caller is not authenticated, or lacks a right."""

    code = "missing_right"
    principal: str
    right: str
    keyspace: str


class AlreadyExists(Error):
    """An object with this name exists."""

    code = "already_exists"


class NotFound(Error):
    """No object with this name exists. Reading a missing key is not an error."""

    code = "not_found"


class Conflict(Error):
    """Another administrative change came first."""

    code = "conflict"
    revision: str


class LimitReached(Error):
    """The cluster holds its maximum of keyspaces or plugins."""

    code = "limit_reached"
    what: str
    limit: int


class Refused(Error):
    """The request is not allowed in the current state of the cluster or client."""

    code = "refused"


class ServerError(Error):
    """The node failed internally, or sent a reply that this client does not understand."""

    code = "server"
    status: int
    """The gRPC status code."""
