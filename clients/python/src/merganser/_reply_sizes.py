"""Estimates the size of a read's reply from earlier ones of its keyspace, for the limiter."""

# The estimate before the first reply. It is high, so that a first burst of large values starts slowly.
_FIRST_BYTES = 256 << 10
# Each reply moves the estimate by one such part of the difference.
_PARTS = 8
_KEYSPACES_MAX = 1024


class ReplySizes:
    """A moving average for each keyspace. It needs no lock, because a lost update does no harm."""

    def __init__(self) -> None:
        self._estimates: dict[str, int] = {}

    def estimate(self, keyspace: str) -> int:
        return self._estimates.get(keyspace, _FIRST_BYTES)

    def record(self, keyspace: str, size: int) -> None:
        if len(self._estimates) > _KEYSPACES_MAX:
            self._estimates.clear()
        self._estimates[keyspace] = (self.estimate(keyspace) * (_PARTS - 1) + size) // _PARTS
