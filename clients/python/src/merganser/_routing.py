"""Puts the primaries of a key first among the client's nodes, and keeps the ring up to date."""

from contextlib import suppress
from time import monotonic

from merganser import errors
from merganser._datacenter import Nodes
from merganser._node import Node
from merganser._ring import Ring

# The ring is fetched after this many requests and seconds, so a short or idle program never pays for it.
_REFRESH_REQUESTS = 100
_REFRESH_SECONDS = 5


class Router:
    """Threads share it without a lock. A race costs at most one more fetch, or one more hop."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._ring: Ring | None = None
        self._requests = 0
        self._refresh_at = 0.0

    async def order(self, usable: list[Node], keyspace: str, key: bytes, limit: float) -> list[Node]:
        """Returns `usable` with the key's primaries first. Fetching the ring may take `limit` seconds."""
        self._requests += 1
        if self._requests >= _REFRESH_REQUESTS and (now := monotonic()) >= self._refresh_at:
            self._requests, self._refresh_at = 0, now + _REFRESH_SECONDS
            healthy = [
                node
                for node in usable
                if node in self._nodes.local and node.failing_until <= now and not node.health.is_hung()
            ]
            if healthy:
                await self._refresh(healthy[0], limit)
        ring = self._ring
        if ring is None:
            return usable
        primaries = map(self._nodes.all.get, ring.primaries(keyspace, key))
        return list(dict.fromkeys([node for node in primaries if node in usable and node] + usable))

    async def _refresh(self, node: Node, limit: float) -> None:
        with suppress(errors.Error):
            topology = await node.health.monitor(node.topology(limit), may_leave=True)
            # If the node has another address here than it advertises, the others may be unreachable.
            is_direct = any(member.client_address == node.transport.address for member in topology.nodes)
            self._ring = Ring(topology, self._ring) if is_direct else None
