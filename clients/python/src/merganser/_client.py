"""The client, which owns the connections."""

from typing import Unpack

from merganser import errors
from merganser._admin import Admin
from merganser._cluster import Cluster
from merganser._decode import invalid
from merganser._keyspace import Keyspace
from merganser._modes import Asyncio, Blocking, Handle, Mode, finish, operation
from merganser._scope import KeyspaceOptions, Outcome, PendingWrite, Scope
from merganser.v1.kv_pb2 import WriteReply


class Client(Handle[Mode]):
    """A client for one cluster, from `connect`. Create one and share it; `with` or `async with` closes it."""

    def __init__(self, cluster: Cluster) -> None:
        self._blocking = cluster.blocking
        self._cluster = cluster

    @property
    def admin(self) -> Admin[Mode]:
        """The handle for managing keyspaces and plugins."""
        return Admin(self._cluster)

    def keyspace(self, name: str, **options: Unpack[KeyspaceOptions]) -> Keyspace[Mode]:
        """Returns a handle to a keyspace. Whether it exists is not checked until the first request."""
        return Keyspace(Scope(self._cluster, name, options, self._cluster.session))

    def new_request_id(self) -> bytes:
        """Returns an unused `request_id` for one write.

        Keep it before you send the write. If the call is cancelled or the process ends, any client can then
        repeat the write with that id, and nodes that still know the id do not apply it twice.
        """
        return self._cluster.request_id()

    @operation
    async def retry(self, error: errors.Uncertain) -> WriteReply:
        """Sends an uncertain write again with the same id, so that nodes do not apply it twice.

        A failure is again `Uncertain`, except for a conclusive `Changed`, which means that no
        attempt took effect. If the write came from an entry, success updates that entry.
        """
        return await self._pending(error).retry(error)

    @operation
    async def outcome(self, error: errors.Uncertain) -> Outcome:
        """Looks up an uncertain write. In a lattice keyspace this needs `error.dot`; without it, `retry`."""
        pending = self._pending(error)
        key = pending.request.key, pending.request.sort_key
        return await pending.scope.outcome(key, error.request_id if error.dot is None else error.dot)

    @operation
    async def close(self) -> None:
        """Closes the connections. A request that is in flight ends with its result or a typed error.

        The blocking client interrupts such requests, and the asyncio client waits for their current attempts.
        """
        await self._cluster.close()

    def __enter__(self: Client[Blocking]) -> Client[Blocking]:
        if not self._blocking:
            raise TypeError("use the asyncio client with `async with`")
        return self

    def __exit__(self, *exception: object) -> None:
        finish(self._cluster.close())

    async def __aenter__(self: Client[Asyncio]) -> Client[Asyncio]:
        if self._blocking:
            raise TypeError("use `merganser.aio.connect` with `async with`")
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self._cluster.close()

    def __repr__(self) -> str:
        return f"<Client {','.join(self._cluster.settings.addresses)}>"

    def _pending(self, error: errors.Uncertain) -> PendingWrite:
        pending = error._pending if isinstance(error, errors.Uncertain) else None
        if not isinstance(pending, PendingWrite) or pending.scope.cluster is not self._cluster:
            raise invalid("error", "it is not an uncertain write of this client")
        return pending
