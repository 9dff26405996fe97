"""Batches: split into parts that fit one call, whose failed items are retried together with their ids."""

from asyncio import CancelledError
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass, field
from time import monotonic
from typing import Any

from google.protobuf.message import Message

from merganser import errors
from merganser._data import Data, Key, key_parts
from merganser._decode import from_problem, invalid, protocol_error
from merganser._entry import Entry
from merganser._node import BatchableRequest, Node, note_unknown_effect, timeout_ms
from merganser._retry import attempt_limit, may_have_had_effect, most_informative, write_outcome
from merganser._scope import PendingWrite, Scope
from merganser._settings import Duration
from merganser._transport import Method
from merganser.v1 import kv_pb2 as kv

_REPLY_HEADERS = (("merganser-max-reply-bytes", str(64 << 20)),)
_BATCH_GET = Method("Kv/BatchGet", kv.BatchGetRequest, kv.BatchGetReply, headers=_REPLY_HEADERS)
_BATCH_WRITE = Method("Kv/BatchWrite", kv.BatchWriteRequest, kv.BatchWriteReply, headers=_REPLY_HEADERS)
_PART_ITEMS_MAX = 1000
_PART_BYTES_MAX = 3 << 19


@dataclass(frozen=True)
class Put:
    """An item of `Keyspace.batch_write`, with the arguments of `Keyspace.put`."""

    key: Key
    value: Data
    _: KW_ONLY
    context: bytes | None = None
    if_unchanged: bool = False
    if_absent: bool = False
    blind: bool = False
    base: bytes | None = None
    ttl: Duration | None = None
    content_type: str | None = None
    request_id: bytes | None = None


@dataclass(frozen=True)
class Delete:
    """An item of `Keyspace.batch_write`, with the arguments of `Keyspace.delete`."""

    key: Key
    _: KW_ONLY
    context: bytes | None = None
    if_unchanged: bool = False
    blind: bool = False
    request_id: bytes | None = None


@dataclass(frozen=True)
class Apply:
    """An item of `Keyspace.batch_write`, with the arguments of `Keyspace.apply`."""

    key: Key
    op: Data
    _: KW_ONLY
    after: bytes = b""
    ttl: Duration | None = None
    extend_ttl: bool | None = None
    query: Data | None = None
    require_read_quorum: bool | None = None
    observed: Sequence[kv.Dot] = ()
    request_id: bytes | None = None


type Write = Put | Delete | Apply
type Outcomes = Sequence[kv.GetOutcome | kv.WriteOutcome]


@dataclass
class _Item[Request: Message]:
    request: Request
    reply: Any = None
    failures: list[errors.Error] = field(default_factory=list)
    first_sent: float = 0


async def batch_get(scope: Scope, keys: Iterable[Key]) -> list[Entry[Any] | errors.Error]:
    async def send(node: Node, items: list[_Item[kv.GetRequest]], limit: float) -> Outcomes:
        for item in items:
            item.request.timeout_ms = timeout_ms(limit)
        batch = kv.BatchGetRequest(items=[item.request for item in items])
        return (await node.transport.call(_BATCH_GET, batch, limit)).items

    async def result(item: _Item[kv.GetRequest]) -> Entry[Any] | errors.Error:
        key = item.request.key, item.request.sort_key
        try:
            if item.reply is not None:
                scope.record_read(item.request, item.reply)
                return Entry(scope, key, item.reply)
            failure = most_informative(item.failures)
            if isinstance(failure, errors.TooLarge) and failure.what == "reply":
                return Entry(scope, key, await scope.get(item.request))
            return failure
        except errors.Error as error:
            return error

    if isinstance(keys, str | bytes):
        raise invalid("keys", "expected several keys, not a single one")
    items = [_prepare(lambda key: scope.get_request(key_parts(key)), key) for key in keys]
    await _send_all(scope, items, send)
    return [await result(item) if isinstance(item, _Item) else item for item in items]


async def batch_write(scope: Scope, writes: Iterable[Write]) -> list[kv.WriteReply | errors.Error]:
    def request_of(write: Write) -> BatchableRequest:
        if not isinstance(write, Put | Delete | Apply):
            raise invalid("writes", f"expected Put, Delete or Apply, not {type(write).__name__}")
        arguments = {**vars(write), "key": key_parts(write.key)}
        if isinstance(write, Put):
            return scope.put_request(**arguments)
        if isinstance(write, Delete):
            return scope.delete_request(**arguments)
        return scope.apply_request(**arguments)

    async def send(node: Node, items: list[_Item[BatchableRequest]], limit: float) -> Outcomes:
        first_sent = items[0].first_sent if items[0].failures else None
        for item in items:
            if any(may_have_had_effect(failure) for failure in item.failures):
                note_unknown_effect(item.request)
        limit = await node.stamp([item.request for item in items], monotonic() + limit, first_sent)
        batch = kv.BatchWriteRequest(items=[_write_item(item.request) for item in items])
        return (await node.transport.call(_BATCH_WRITE, batch, limit)).items

    def result(item: _Item[BatchableRequest]) -> kv.WriteReply | errors.Error:
        if isinstance(item.reply, kv.WriteReply):
            scope.record_write(item.request, item.reply)
            return item.reply
        return PendingWrite(scope, item.request, item.first_sent, None).attach(write_outcome(item.failures))

    items = [_prepare(request_of, write) for write in writes]
    await _send_all(scope, items, send)
    return [result(item) if isinstance(item, _Item) else item for item in items]


def _prepare[Request: Message](
    request_of: Callable[[Any], Request], given: object
) -> _Item[Request] | errors.Error:
    try:
        return _Item(request_of(given))
    except errors.Error as error:
        return error


def _write_item(request: BatchableRequest) -> kv.WriteItem:
    if isinstance(request, kv.PutRequest):
        return kv.WriteItem(put=request)
    if isinstance(request, kv.DeleteRequest):
        return kv.WriteItem(delete=request)
    return kv.WriteItem(apply=request)


async def _send_all[Request: Message](
    scope: Scope,
    items: Sequence[_Item[Request] | errors.Error],
    send: Callable[[Node, list[_Item[Request]], float], Awaitable[Outcomes]],
) -> None:
    """Gives each valid item a reply or failures. The timeout applies to each part."""
    cluster = scope.cluster
    # This fails the whole call if the client is closed.
    cluster.nodes()

    async def send_if_local(node: Node, part: list[_Item[Request]], limit: float) -> Outcomes:
        began = monotonic()
        try:
            attempt = send(node, part, await cluster.confirm(node, limit))
            # A batch may need long to be stored, so it stays at its node.
            return await cluster.monitor(node, nodes, attempt, may_leave=False)
        except CancelledError:
            cluster.note_abandoned(node, began)
            raise

    for part in _split(item for item in items if isinstance(item, _Item)):
        now = monotonic()
        deadline, index = now + scope.timeout, 0
        for item in part:
            item.first_sent = now
        try:
            nodes = cluster.failing_last(await cluster.locate(deadline), now)
        except errors.Error as error:
            for item in part:
                item.failures.append(error)
            continue
        while part and now < deadline:
            left, usual = deadline - monotonic(), cluster.settings.attempt_timeout
            limit = max(attempt_limit(item.failures, left, usual) for item in part)
            await _attempt(nodes[index], part, limit, send_if_local)
            failed = [item for item in part if item.reply is None]
            steps = [
                cluster.after_failure(nodes, index, item.failures, deadline, item.request) for item in failed
            ]
            part = [item for item, step in zip(failed, steps, strict=True) if step is not None]
            if part:
                # Stay at this node if any item must be retried here.
                if all(step.node != index for step in steps if step is not None):
                    index = (index + 1) % len(nodes)
                await cluster.pause(max(step.pause for step in steps if step is not None))
            now = monotonic()


async def _attempt[Request: Message](
    node: Node,
    part: list[_Item[Request]],
    limit: float,
    send: Callable[[Node, list[_Item[Request]], float], Awaitable[Outcomes]],
) -> None:
    try:
        outcomes = await send(node, part, limit)
        if len(outcomes) != len(part):
            raise protocol_error(f"received {len(outcomes)} results for a batch of {len(part)} items")
    except errors.Error as error:
        for item in part:
            item.failures.append(error)
        return
    for item, outcome in zip(part, outcomes, strict=True):
        if outcome.HasField("reply"):
            item.reply = outcome.reply
        elif outcome.HasField("problem"):
            item.failures.append(from_problem(outcome.problem))
            if outcome.problem.HasField("late"):
                node.forget_clock()
        else:
            item.failures.append(protocol_error("an item of a batch has no outcome"))


def _split[Request: Message](items: Iterable[_Item[Request]]) -> Iterator[list[_Item[Request]]]:
    part: list[_Item[Request]] = []
    size = 0
    for item in items:
        item_size = item.request.ByteSize()
        if part and (len(part) == _PART_ITEMS_MAX or size + item_size > _PART_BYTES_MAX):
            yield part
            part, size = [], 0
        part.append(item)
        size += item_size
    if part:
        yield part
