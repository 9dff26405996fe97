"""Long polls, for watches and the change feed.

A `Poller` finds a node with a poll that returns at once, and which is retried like any read. It then makes
long polls at that node until one fails. A poll also fails if its node hangs.
"""

from collections.abc import Callable

from google.protobuf.message import Message

from merganser import errors
from merganser._node import Node, timeout_ms
from merganser._retry import is_retryable, jitter
from merganser._scope import Scope
from merganser._transport import Method
from merganser.v1 import kv_pb2 as kv

# The seconds for which a node may hold a poll while nothing changes.
_WAIT = 60


class Poller[Reply: Message]:
    """Sends the polls of one watch or feed, which keeps the cursor of `request` up to date."""

    def __init__(
        self, scope: Scope, method: Method[Reply], request: kv.WatchRequest | kv.ChangesRequest
    ) -> None:
        self.closed = False
        self._scope = scope
        self._method = method
        self._request = request
        self.started = False
        self._cancel: Callable[[], object] = lambda: None
        self._node: Node | None = None

    def close(self) -> None:
        """Fails the current poll and all later ones."""
        self.closed = True
        self._cancel()

    async def poll(self) -> Reply:
        """Returns the next reply. The node of the previous one may wait for a change."""
        cluster, node = self._scope.cluster, self._node
        # A forked child has its own nodes.
        if node is not None and node in cluster.nodes().local:
            try:
                poll = self._poll_node(node, cluster.settings.attempt_timeout, _WAIT)
                return await cluster.monitor(
                    node, cluster.nodes().usable, poll, may_leave=True, is_long_poll=True
                )
            except errors.Error as error:
                if self.closed:
                    raise
                cluster.note_failure(node, error)
                self._node = None
        if self.started:
            # The pollers of a failed node should not all move at once.
            await cluster.pause(0.1 + 0.4 * jitter())
        return await cluster.read(self._poll_node, self._scope.timeout)

    def survives(self, error: errors.Error) -> bool:
        """Leaves the current node, and returns whether to go on: only a started poller outlasts an outage."""
        self._node = None
        return self.started and is_retryable(error)

    async def read(self, item: kv.ScanItem) -> kv.GetReply:
        """Returns the state of an item, with a get if it did not fit into the reply."""
        if item.HasField("reply"):
            return item.reply
        scope = self._scope
        get = scope.get_request((item.key, item.sort_key))
        get.ClearField("session")
        # Without the item's context, the get could miss a write that only the polled node has yet.
        get.at_least[:] = [item.context] if item.context else []
        reply = await scope.cluster.read(lambda node, limit: node.get(get, limit), scope.timeout)
        reply.ClearField("acks")
        return reply

    async def _poll_node(self, node: Node, limit: float, wait: int = 0) -> Reply:
        def on_sent(cancel: Callable[[], object]) -> None:
            self._cancel = cancel
            if self.closed:
                cancel()

        self._request.wait_ms, self._request.timeout_ms = wait * 1000, timeout_ms(limit)
        reply = await node.transport.poll(self._method, self._request, wait + limit, on_sent)
        self._node, self.started = node, True
        return reply
