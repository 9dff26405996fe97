"""Finds the primaries of a key; see "Client-side routing" in docs/reference/api.md. It does no I/O."""

from bisect import bisect_left
from collections.abc import Iterator
from typing import NamedTuple

from blake3 import blake3

from merganser.v1.cluster_pb2 import TopologyNode, TopologyReply

# A ring with more tokens would take too long to compute, and is treated as empty.
_TOKENS_MAX = 1 << 17
# All keys whose tokens differ only in this many low bits have the same primaries.
_SLOT_SHIFT = 48


class _Share(NamedTuple):
    """What determines the tokens of a node."""

    id: int
    seed: int
    parts: int
    tokens: int


class Ring:
    """The placement in one topology. It reuses the tokens of `previous` if they are the same."""

    def __init__(self, topology: TopologyReply, previous: Ring | None = None) -> None:
        self._nodes = list(topology.nodes)
        # These comparisons also reject a weight that is not a number.
        is_valid = all(0 <= node.weight <= _TOKENS_MAX and node.vnodes <= _TOKENS_MAX for node in self._nodes)
        self._shares: list[_Share] = [_share(node) for node in self._nodes] if is_valid else []
        if sum(max(share.tokens, share.parts) for share in self._shares) > _TOKENS_MAX:
            self._shares = []
        # Each token, with the id and the index of its node.
        self._tokens: list[tuple[int, int, int]] = (
            previous._tokens
            if previous is not None and previous._shares == self._shares
            else sorted(
                (token, share.id, index)
                for index, share in enumerate(self._shares)
                for token in _tokens(share)
            )
        )
        holders = [self._nodes[index] for index, share in enumerate(self._shares) if share.tokens]
        self._holders, self._zones = len(holders), len({node.zone for node in holders})
        self._keyspaces = {each.name: (each.id.to_bytes(4, "big"), each.n) for each in topology.keyspaces}
        self._walks: dict[tuple[int, int], list[str]] = {}

    def primaries(self, keyspace: str, key: bytes) -> list[str]:
        """Returns the addresses of the primaries of a partition key that are up, in preference order."""
        known = self._keyspaces.get(keyspace)
        if known is None or not self._tokens:
            return []
        salt, copies = known
        start = bisect_left(self._tokens, (_hash(salt + key) >> _SLOT_SHIFT << _SLOT_SHIFT,))
        addresses = self._walks.get((start, copies))
        if addresses is None:
            nodes = self._walk(start, min(copies, self._holders))
            addresses = self._walks[start, copies] = [node.client_address for node in nodes if node.up]
        return addresses

    def _walk(self, start: int, copies: int) -> list[TopologyNode]:
        met: set[int] = set()
        first_of_zone: dict[str, TopologyNode] = {}
        others: list[TopologyNode] = []
        for step in range(len(self._tokens)):
            if len(met) >= copies and len(first_of_zone) >= min(copies, self._zones):
                break
            index = self._tokens[(start + step) % len(self._tokens)][2]
            if index not in met:
                met.add(index)
                node = self._nodes[index]
                if first_of_zone.setdefault(node.zone, node) is not node:
                    others.append(node)
        return [*first_of_zone.values(), *others][:copies]


def _hash(data: bytes) -> int:
    return int.from_bytes(blake3(data).digest(8), "big")


def _share(node: TopologyNode) -> _Share:
    node_id = _hash(node.name.encode())
    tokens = max(int(node.weight * node.vnodes + 0.5), 1) if node.weight > 0 else 0
    return _Share(node_id, node.seed if node.HasField("seed") else node_id, max(node.vnodes, 1), tokens)


def _tokens(share: _Share) -> Iterator[int]:
    width = ((1 << 64) - 1) // share.parts
    order = sorted(range(share.parts), key=lambda part: f"{part:032b}"[::-1])
    prefix = b"merganser vnode" + share.seed.to_bytes(8, "big")
    for number in range(share.tokens):
        position = number % share.parts
        part = order[position]
        yield part * width + (_hash(prefix + (number - position + part).to_bytes(4, "big")) * width >> 64)
