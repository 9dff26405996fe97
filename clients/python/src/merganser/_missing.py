"""Checks with a primary before a key is reported missing.

A node that is cut off from all primaries of a key answers a sloppy read from fallback replicas, which
normally hold nothing. The client may still reach a primary, or a node that does.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from copy import deepcopy
from time import monotonic
from typing import TypeVar

from merganser import errors
from merganser._cluster import Cluster
from merganser._node import Node
from merganser.v1 import kv_pb2 as kv

Request = TypeVar("Request", kv.GetRequest, kv.QueryRequest)
Reply = TypeVar("Reply", kv.GetReply, kv.QueryReply)

_ONE_PRIMARY = kv.Quorum(level=kv.Quorum.LEVEL_LOCAL_ONE, strictness=kv.Quorum.STRICTNESS_STRICT)


def is_doubtful(reply: Reply) -> bool:
    """Returns whether a reply says that its key is missing, although no primary was read."""
    if reply.state != kv.STATE_NOT_FOUND or not reply.acks.sloppy:
        return False
    return all(name in reply.acks.stand_ins for name in reply.acks.replicas)


async def check_missing(
    cluster: Cluster,
    request: Request,
    reply: Reply,
    send: Callable[[Node, Request, float], Awaitable[Reply]],
    deadline: float | None,
) -> Reply:
    """Returns `reply`, or that of a primary if only fallback replicas have said that the key is missing.

    Such a reply stands only if all nodes fail within half of the time. Otherwise the check times out.
    """
    if not is_doubtful(reply):
        return reply
    request = deepcopy(request)
    request.read.CopyFrom(_ONE_PRIMARY)
    now, settings = monotonic(), cluster.settings
    if deadline is None:
        deadline = now + settings.timeout
    # A later failure may be due to the deadline, because a node gives up shortly before it.
    halfway = (now + deadline) / 2
    nodes = cluster.failing_last(cluster.nodes().usable, now)

    async def attempt(node: Node, limit: float) -> Reply:
        return await send(node, request, await cluster.confirm(node, limit))

    for node in nodes[: settings.attempts_max - 1]:
        limit = min(settings.attempt_timeout, deadline - monotonic())
        if limit <= 0 or node.health.is_hung():
            continue
        with suppress(errors.Error):
            checked = await cluster.monitor(node, nodes, attempt(node, limit), may_leave=True)
            # One primary is less than the quorum that the caller asked for.
            checked.acks.sloppy = True
            return checked
        # This raises if the attempt failed because the client was closed.
        cluster.nodes()
    if monotonic() < halfway:
        return reply
    raise errors.Unavailable("timed out before a primary confirmed that the key is missing", sent=True)
