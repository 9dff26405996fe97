"""Compares the settings that a caller asked for with those of an existing keyspace."""

from collections.abc import Iterable

from merganser.v1 import keyspaces_pb2 as ks

_KINDS = {"three-way": "resolver", "replicated-type": "lattice"}
# Zero asks for the node's default in these fields, whatever that is.
_DEFAULT_IF_ZERO = ("policy", "n", "r", "w", "copies", "siblings_max")


def differences(wanted: ks.KeyspaceSettings, fields: Iterable[str], existing: ks.Keyspace) -> list[str]:
    """Returns those of `fields` that differ."""
    actual, different = existing.settings, []
    for field in fields:
        if field in _DEFAULT_IF_ZERO and not getattr(wanted, field):
            continue
        if field == "policy":
            is_same = _has_policy(existing, wanted.policy)
        elif field == "copies":
            is_same = _copies(wanted) == _copies(actual)
        else:
            is_same = getattr(wanted, field) == getattr(actual, field)
        if not is_same:
            different.append(field)
    return different


def _copies(settings: ks.KeyspaceSettings) -> dict[str, int]:
    return {each.datacenter: each.n for each in settings.copies} or {"default": settings.n}


def _has_policy(existing: ks.Keyspace, policy: str) -> bool:
    kind, _, name = (part.strip() for part in policy.lower().rpartition(":"))
    actual_kind, _, actual_name = existing.settings.policy.rpartition(":")
    if kind and _KINDS.get(kind, kind) != actual_kind:
        return False
    return name == actual_name or existing.plugin_hash.hex().startswith(name)
