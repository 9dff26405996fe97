"""Keeps a client within one datacenter, by the topologies that its nodes report. It does no I/O."""

import threading
from collections.abc import Callable, Iterable
from contextlib import suppress

from merganser import errors
from merganser._node import Node
from merganser._settings import Settings, parse_addresses
from merganser.v1.cluster_pb2 import TopologyReply

# The most advertised addresses that a client adds to those that it was given.
_ADDED_MAX = 64


class Nodes:
    """The nodes of a client. One receives requests only once it is known to be in the client's datacenter."""

    def __init__(self, settings: Settings, datacenter: str | None, create: Callable[[str], Node]) -> None:
        self._settings = settings
        self._create = create
        self._lock = threading.Lock()
        self.datacenter = datacenter
        """None until a node has reported its own, unless the application has named one."""
        self.all = {address: create(address) for address in settings.addresses}
        self.usable = list(self.all.values())
        """The local nodes, and then those whose datacenter is unknown."""
        self.local = set(self.usable if datacenter is None and len(self.usable) == 1 else ())

    def record(self, node: Node, reply: TopologyReply) -> None:
        """Notes where `node` is. Raises `UnknownDatacenter` if its cluster lacks the client's datacenter."""
        with self._lock:
            if node in self.local:
                return
            own, is_named = reply.datacenter, self._settings.local_datacenter is not None
            self.datacenter = self.datacenter or own
            advertised = {other.name: list(other.client_addresses) for other in reply.others}
            advertised[own] = [member.client_address for member in reply.nodes]
            usable = [other for other in self.usable if other is not node or own == self.datacenter]
            if not self.local:
                if self.datacenter not in advertised:
                    known = sorted(advertised)
                    raise errors.UnknownDatacenter(
                        f"datacenter `{self.datacenter}` does not exist; the cluster has: {', '.join(known)}",
                        datacenter=self.datacenter,
                        known=known,
                    )
                if is_named:
                    usable += self._add(advertised[self.datacenter])
            local = self.local
            if own == self.datacenter:
                local = local | ({node} if is_named or reply.others else {node, *usable})
            # Other threads read both without the lock, and use `usable` as soon as a node is local.
            self.usable = sorted(dict.fromkeys([*usable, *local]), key=lambda other: other not in local)
            self.local = local

    def start_over(self) -> None:
        """Lets the nodes of other datacenters be asked again, unless a local one has been found."""
        with self._lock:
            if not self.local:
                self.usable = list(self.all.values())

    def _add(self, advertised: Iterable[str]) -> list[Node]:
        added = []
        for text in advertised:
            with suppress(errors.InvalidArgument):
                address = parse_addresses([text], has_tls=self._settings.credentials is not None)[0]
                if address not in self.all and len(self.all) < len(self._settings.addresses) + _ADDED_MAX:
                    added.append(self._create(address))
                    self.all[address] = added[-1]
        return added
