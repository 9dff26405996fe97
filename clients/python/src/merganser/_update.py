"""Read-modify-write, for values and for documents."""

import inspect
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from time import monotonic
from typing import Any

from merganser import errors
from merganser._data import Data, KeyParts
from merganser._decode import invalid
from merganser._entry import Entry
from merganser._retry import jitter
from merganser._scope import PendingWrite, Scope
from merganser._settings import Duration
from merganser.v1 import kv_pb2 as kv

type Change[A, R] = Callable[[A], R | Awaitable[R]]
"""The function of an update. In the asyncio client it may be a coroutine function."""

_ROUNDS_MAX = 100
# The longest pause doubles this often, starting from the duration of a round.
_DOUBLINGS_MAX = 5
_PAUSE_MAX = 2.0


@dataclass
class _UncertainEdit:
    """A put that a rerun has yet to replace, as another attempt of its request."""

    error: errors.Uncertain
    write: PendingWrite
    entry: Entry[Any]


async def call_change[A, R](scope: Scope, change: Change[A, R], argument: A) -> R:
    result = change(argument)
    if not isinstance(result, Awaitable):
        return result
    if scope.cluster.blocking:
        if inspect.iscoroutine(result):
            result.close()
        raise invalid("change", "only the asyncio client can await its result")
    awaited: R = await result
    return awaited


async def update(
    scope: Scope,
    key: KeyParts,
    change: Callable[[Entry[Any]], Awaitable[Data]],
    *,
    if_unchanged: bool | None,
    ttl: Duration | None,
    content_type: str | None,
    default_content_type: str = "",
    resolve: Callable[[Entry[Any]], Awaitable[Data]] | None = None,
    on_result: Callable[[Entry[Any]], None] = lambda _: None,
) -> Entry[Any]:
    """Reads a key and puts `change(entry)`, starting over if the node refuses that for a concurrent write.

    With `resolve`, siblings are first replaced with its result, so that the edit has a base. If the last
    result of `change` may not be the one that was applied, `on_result` gets the entry that is returned.
    """

    def put_request(entry: Entry[Any], value: Data, conditional: bool | None) -> kv.PutRequest:
        # Overlaps are defined only against a base, so a missing key or one with siblings gets a condition.
        refuse_overlap = conditional is None and entry._reply.merges_at_write and entry.base is not None
        if conditional is None:
            conditional = not refuse_overlap
        request = entry._put_request(value, conditional, ttl, content_type, None)
        request.refuse_overlap = refuse_overlap
        versions = [sibling for sibling in entry.siblings if sibling.HasField("value") and not sibling.apart]
        if not request.HasField("ttl_ms") and not scope.options.get("renew_ttl"):
            _keep_expiry(request, versions)
        if content_type is None and scope.options.get("content_type") is None:
            request.content_type = _common_content_type(versions) or default_content_type
        return request

    earlier: _UncertainEdit | None = None

    async def put_edit(entry: Entry[Any], value: Data) -> None:
        request = put_request(entry, value, if_unchanged)
        if earlier is not None:
            request.request_id, request.update_run = earlier.error.request_id, kv.PutRequest.UPDATE_RUN_RERUN
        elif entry._reply.merges_at_write and if_unchanged is not False:
            request.update_run = kv.PutRequest.UPDATE_RUN_FIRST
        await entry._write(request, first_sent=earlier.write.first_sent if earlier else None)

    try:
        for number in range(1, _ROUNDS_MAX + 1):
            began = monotonic()
            reply = await scope.get(scope.get_request(key))
            entry: Entry[Any] = Entry(scope, key, reply)
            if resolve is not None and entry.found and len(entry.siblings) > 1:
                request = put_request(entry, await resolve(entry), True)
                try:
                    await entry._write(request)
                    continue
                except errors.Changed, errors.Uncertain:
                    # The caller would take `Uncertain` for the edit's outcome. The next read settles it.
                    pass
            else:
                value = await change(entry)
                try:
                    await put_edit(entry, value)
                    break
                except errors.Uncertain as error:
                    was_rerun, earlier = earlier is not None, None
                    may_rerun = error._last_was_changed and (was_rerun or reply.merges_at_write)
                    if not may_rerun or not isinstance(error._pending, PendingWrite):
                        raise
                    earlier = _UncertainEdit(error, error._pending, entry)
                except errors.Changed:
                    if number == _ROUNDS_MAX:
                        raise
            # Rounds collide when they overlap in time, so the pause is a random multiple of their duration.
            longest = (monotonic() - began) * (1 << min(number, _DOUBLINGS_MAX))
            await scope.cluster.pause(min(longest, _PAUSE_MAX) * jitter())
        else:
            raise errors.Unresolved(f"the key still had siblings after {_ROUNDS_MAX} rounds")
    except Exception as failure:
        if earlier is None:
            raise
        # The error would say that the update has had no effect, but this put cannot be taken back.
        try:
            await earlier.write.retry(earlier.error)
        except errors.Uncertain as error:
            raise error from failure
        entry = earlier.entry
    if earlier is not None:
        try:
            if entry.merge is not None and entry.merge.duplicate:
                entry = Entry(scope, key, await scope.get(scope.get_request(key, after=entry.context)))
            on_result(entry)
        except Exception as failure:
            # It is unknown which value was applied, and any other error would say that none was.
            raise earlier.error from failure
    return entry


def _keep_expiry(request: kv.PutRequest, versions: list[kv.Sibling]) -> None:
    """Makes a put expire with the last of the versions that it replaces, as a plugin's resolution does."""
    if not versions:
        return
    expiries = [version.expires_at_ms for version in versions]
    if 0 in expiries:
        request.ttl_ms = 0
        return
    request.expires_at_ms = max(expiries)


def _common_content_type(versions: list[kv.Sibling]) -> str:
    types = {version.content_type for version in versions}
    return types.pop() if len(types) == 1 else ""
