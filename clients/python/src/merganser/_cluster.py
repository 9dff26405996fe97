"""What all handles of a client share: its nodes, its request ids and the retry loop."""

import asyncio
import itertools
import math
import os
import sys
import threading
from collections.abc import Awaitable, Callable
from time import monotonic
from typing import NamedTuple

from merganser import errors
from merganser._datacenter import Nodes
from merganser._limiter import Limiter
from merganser._node import Node, ReadRequest, WriteRequest, note_unknown_effect
from merganser._observed import Observed
from merganser._retry import (
    Step,
    attempt_limit,
    jitter,
    may_have_had_effect,
    most_informative,
    next_step,
    write_outcome,
)
from merganser._routing import Router
from merganser._session import Session
from merganser._settings import Settings
from merganser._transport import Transport, sleep
from merganser.v1.kv_pb2 import GetReply, GetRequest, QueryReply, QueryRequest, WriteReply

_FAILING_FOR = 5
# A cancelled attempt counts against its node if it has had no reply for this many seconds.
_SILENT_AFTER = 0.05
# The part of its time that a request may spend on fetching the ring.
_RING_SHARE = 0.1


class Placement(NamedTuple):
    """Stands in for a request that names no key, so that it is routed and queued like those of this one."""

    keyspace: str
    key: bytes
    size: int

    def ByteSize(self) -> int:
        return self.size


class _RequestIds:
    """The request ids of one process. Unlike its connections, they need no event loop."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.prefix = os.urandom(8)
        self.counter = itertools.count(1)


class _Process:
    """The connections, which a forked child must not share with its parent."""

    def __init__(self, settings: Settings, *, blocking: bool, parent: _Process | None) -> None:
        self.pid = os.getpid()
        self.loop = None if blocking else asyncio.get_running_loop()
        self.nodes: Nodes = Nodes(
            settings,
            settings.local_datacenter if parent is None else parent.nodes.datacenter,
            lambda address: Node(Transport(address, settings, blocking=blocking), blocking=blocking),
        )
        self.router = Router(self.nodes)
        self.limiter = Limiter(settings.in_flight_max, blocking=blocking)
        # Finalizing the inherited channels would close the parent's connections.
        self._parent = parent


class Cluster:
    """Sends requests to the nodes. It opens no channel before the first request of each process."""

    def __init__(self, settings: Settings, *, blocking: bool) -> None:
        self.settings = settings
        self.blocking = blocking
        self.observed = Observed()
        self.session = Session(includes_reads=False)
        self._lock = threading.Lock()
        self._state: _Process | None = None
        self._ids = _RequestIds()
        self._closed = False

    def request_id(self) -> bytes:
        """Returns a new id. Replicated types store ids with one prefix and consecutive numbers compactly."""
        ids = self._ids
        if ids.pid != os.getpid():
            ids = self._ids = _RequestIds()
        return ids.prefix + next(ids.counter).to_bytes(8, "big")

    def nodes(self) -> Nodes:
        """Returns the nodes of this process."""
        process = self._process()
        if process.loop is not None and process.loop is not asyncio.get_running_loop():
            raise errors.Refused("the client belongs to another event loop; create one client for each loop")
        return process.nodes

    async def locate(self, deadline: float) -> list[Node]:
        """Returns the nodes to try, once one of them is known to be in the client's datacenter."""
        nodes = self.nodes()

        async def ask(node: Node, limit: float) -> None:
            nodes.record(node, await node.topology(limit))

        try:
            # Each round ends the search or rules out one node.
            while not nodes.local:
                if not (usable := nodes.usable):
                    reason = f"none of the known addresses leads to datacenter `{nodes.datacenter}`"
                    raise errors.Unavailable(reason, sent=False)
                await self._try_in_turn(
                    usable, ask, deadline, self.settings.attempt_timeout, most_informative
                )
        except errors.Error:
            nodes.start_over()
            raise
        return nodes.usable

    async def confirm(self, node: Node, limit: float) -> float:
        """Fails unless `node` is in the client's datacenter. Returns what remains of `limit`."""
        nodes = self._process().nodes
        if node in nodes.local:
            return limit
        deadline = monotonic() + limit
        nodes.record(node, await node.topology(min(limit, self.settings.attempt_timeout)))
        if node not in nodes.local:
            reason = f"{node.transport.address}: it is not in datacenter `{nodes.datacenter}`"
            raise errors.Unavailable(reason, sent=False)
        return deadline - monotonic()

    def failing_last(self, nodes: list[Node], now: float) -> list[Node]:
        """Returns the order in which to try `nodes`."""
        return sorted(nodes, key=lambda node: (node.health.is_hung(), max(node.failing_until, now)))

    def monitor[T](
        self,
        node: Node,
        nodes: list[Node],
        attempt: Awaitable[T],
        *,
        may_leave: bool,
        is_long_poll: bool = False,
    ) -> Awaitable[T]:
        """Runs an attempt at one of `nodes`, and probes that meanwhile if there are others to choose from."""
        if len(nodes) == 1:
            return attempt
        may_leave = (
            may_leave
            and not self.settings.is_attempt_timeout_explicit
            and any(other is not node and not other.health.is_hung() for other in nodes)
        )
        return node.health.monitor(attempt, may_leave=may_leave, is_long_poll=is_long_poll)

    def read[T](
        self,
        attempt: Callable[[Node, float], Awaitable[T]],
        timeout: float,
        request: ReadRequest | Placement | None = None,
        deadline: float | None = None,
    ) -> Awaitable[T]:
        """Sends a request that changes nothing. With `request`, it prefers the primaries of its key."""
        return self._retry(
            attempt, timeout, self.settings.attempt_timeout, most_informative, request, deadline
        )

    def write(
        self,
        request: WriteRequest,
        timeout: float,
        first_sent: float | None,
        *,
        urgent_attempt: float | None = None,
        deadline: float | None = None,
        on_attempt: Callable[[], None] | None = None,
    ) -> Awaitable[WriteReply]:
        """Sends a write. `first_sent` is set if an earlier call has sent it.

        With `urgent_attempt`, it skips the queue, and makes any number of attempts of at most that length.
        """
        if first_sent is not None:
            note_unknown_effect(request)

        async def attempt(node: Node, limit: float) -> WriteReply:
            nonlocal first_sent
            if on_attempt is not None:
                on_attempt()
            earlier, first_sent = first_sent, first_sent or monotonic()
            try:
                return await node.write(request, limit, earlier)
            except errors.Error as error:
                if may_have_had_effect(error):
                    note_unknown_effect(request)
                raise

        limit = min(self.settings.attempt_timeout, urgent_attempt or timeout)
        return self._retry(
            attempt,
            timeout,
            limit,
            write_outcome,
            request,
            deadline,
            is_urgent=bool(urgent_attempt),
            # A write that turns out to be slow is repeated, so it must have time for two attempts.
            failover_needs=2 * self.settings.attempt_timeout,
        )

    async def change[T](self, attempt: Callable[[Node, float], Awaitable[T]], timeout: float) -> T:
        """Sends an administrative change. It has no id, so it is repeated only if it had no effect."""

        async def once(node: Node, limit: float) -> T:
            try:
                return await attempt(node, limit)
            except errors.Error as error:
                if isinstance(error, errors.UncertainChange) or not may_have_had_effect(error):
                    raise
                self.note_failure(node, error)
                raise errors.UncertainChange(f"the change may have been applied: {error}") from error

        return await self._retry(once, timeout, timeout, most_informative, failover_needs=math.inf)

    def after_failure(
        self,
        nodes: list[Node],
        index: int,
        failures: list[errors.Error],
        deadline: float,
        request: object,
        *,
        is_urgent: bool = False,
    ) -> Step | None:
        """Records the last of a request's `failures`, at `nodes[index]`, and returns the next step."""
        self.note_failure(nodes[index], failures[-1])
        return next_step(
            failures[-1],
            attempts=len(failures),
            attempts_max=sys.maxsize if is_urgent else self.settings.attempts_max,
            node=index,
            nodes=len(nodes),
            left=deadline - monotonic(),
            jitter=jitter(),
            cancels_duplicates=nodes[index].cancels_duplicates(request),
        )

    async def pause(self, seconds: float) -> None:
        await sleep(seconds, blocking=self.blocking)

    async def close(self) -> None:
        with self._lock:
            self._closed = True
            process = self._state
            if process is None or process.pid != os.getpid():
                return
            self._state = None
        for node in list(process.nodes.all.values()):
            await node.transport.close()
            await node.health.close()

    async def _retry[T](
        self,
        attempt: Callable[[Node, float], Awaitable[T]],
        timeout: float,
        attempt_timeout: float,
        outcome: Callable[[list[errors.Error]], errors.Error],
        request: ReadRequest | WriteRequest | Placement | None = None,
        explicit_deadline: float | None = None,
        *,
        is_urgent: bool = False,
        failover_needs: float = 0,
    ) -> T:
        async def if_local(node: Node, limit: float) -> T:
            return await attempt(node, await self.confirm(node, limit))

        async def send() -> T:
            deadline = explicit_deadline or monotonic() + timeout
            nodes = await self.locate(deadline)
            if len(nodes) > 1 and request is not None and request.key and self.settings.follow_topology:
                limit = min((deadline - monotonic()) * _RING_SHARE, attempt_timeout)
                nodes = await self._process().router.order(nodes, request.keyspace, request.key, limit)
            return await self._try_in_turn(
                nodes,
                if_local,
                deadline,
                attempt_timeout,
                outcome,
                request,
                is_urgent=is_urgent,
                failover_needs=failover_needs,
            )

        if request is None or is_urgent:
            return await send()
        limiter, keyspace = self._process().limiter, request.keyspace
        if not isinstance(request, (GetRequest, QueryRequest)):
            return await limiter.run(send, timeout, request.ByteSize, explicit_deadline)
        reply = await limiter.run(
            send, timeout, lambda: limiter.replies.estimate(keyspace), explicit_deadline
        )
        if isinstance(reply, (GetReply, QueryReply)):
            limiter.replies.record(keyspace, reply.ByteSize())
        return reply

    async def _try_in_turn[T](
        self,
        nodes: list[Node],
        attempt: Callable[[Node, float], Awaitable[T]],
        deadline: float,
        attempt_timeout: float,
        outcome: Callable[[list[errors.Error]], errors.Error],
        request: ReadRequest | WriteRequest | Placement | None = None,
        *,
        is_urgent: bool = False,
        failover_needs: float = math.inf,
    ) -> T:
        """An attempt leaves a hung node early only if `failover_needs` seconds remain."""
        now = monotonic()
        nodes, index = self.failing_last(nodes, now), 0
        failures: list[errors.Error] = []
        while True:
            node, limit = nodes[index], attempt_limit(failures, deadline - now, attempt_timeout)
            may_leave = deadline - now >= failover_needs and len(failures) + 1 < self.settings.attempts_max
            try:
                # The duration of an administrative change or of a slow plugin says nothing about the node.
                if limit > self.settings.attempt_timeout:
                    return await attempt(node, limit)
                return await self.monitor(node, nodes, attempt(node, limit), may_leave=may_leave)
            except errors.Error as error:
                failures.append(error)
            except asyncio.CancelledError:
                self.note_abandoned(nodes[index], now)
                raise
            step = self.after_failure(nodes, index, failures, deadline, request, is_urgent=is_urgent)
            if step is not None:
                index = step.node
                await self.pause(step.pause)
            now = monotonic()
            if step is None or now >= deadline:
                raise outcome(failures)

    def note_failure(self, node: Node, error: errors.Error) -> None:
        # A node that reaches too few replicas may be on the small side of a network partition.
        if isinstance(error, errors.Unavailable | errors.NotServing | errors.NotEnoughReplicas):
            node.failing_until = monotonic() + _FAILING_FOR

    def note_abandoned(self, node: Node, began: float) -> None:
        """Otherwise a caller whose `wait_for` is shorter than an attempt would never leave a paused node."""
        if monotonic() - began >= _SILENT_AFTER:
            node.failing_until = monotonic() + _FAILING_FOR

    def _process(self) -> _Process:
        process = self._state
        if process is not None and process.pid == os.getpid():
            return process
        with self._lock:
            if self._closed:
                raise errors.Refused("the client is closed")
            if self._state is None or self._state.pid != os.getpid():
                self._state = _Process(self.settings, blocking=self.blocking, parent=self._state)
            return self._state
