"""Administration of keyspaces and plugins. The results are the generated gRPC messages."""

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from time import monotonic
from typing import Any, Literal, TypedDict, Unpack

from google.protobuf.message import Message

from merganser import errors
from merganser._cluster import Cluster
from merganser._data import Data, to_bytes
from merganser._decode import invalid, too_large
from merganser._differences import differences
from merganser._modes import Handle, Mode, operation
from merganser._settings import Duration, FilePath, check_names, milliseconds, read_file
from merganser._transport import Method
from merganser.v1 import cluster_pb2
from merganser.v1 import keyspaces_pb2 as ks
from merganser.v1 import plugins_pb2 as pl

_CREATE = Method("Keyspaces/Create", ks.CreateKeyspaceRequest, ks.KeyspaceReply)
_UPDATE = Method("Keyspaces/Update", ks.UpdateKeyspaceRequest, ks.KeyspaceReply)
_GET = Method("Keyspaces/Get", ks.GetKeyspaceRequest, ks.KeyspaceReply)
_LIST = Method("Keyspaces/List", ks.ListKeyspacesRequest, ks.ListKeyspacesReply)
_DROP = Method("Keyspaces/Drop", ks.DropKeyspaceRequest, ks.KeyspaceReply)
_RESTORE = Method("Keyspaces/Restore", ks.RestoreKeyspaceRequest, ks.KeyspaceReply)
_UPLOAD = Method("Plugins/Upload", pl.UploadRequest, pl.UploadReply, "stream_unary")
_PLUGINS = Method("Plugins/List", pl.ListPluginsRequest, pl.ListPluginsReply)
_REMOVE = Method("Plugins/Remove", pl.RemovePluginRequest, pl.RemovePluginReply)
_GET_CHANGE = Method("Cluster/GetChange", cluster_pb2.GetChangeRequest, cluster_pb2.GetChangeReply)

# A change can wait for every node to compile a plugin.
TIMEOUT_MIN = 30
_POLL_INTERVAL = 0.1
_MODULE_BYTES_MAX = 8 << 20
_CHUNK_BYTES = 256 << 10
_DURATIONS = ("ttl", "write_back_delay", "conflict_log", "change_feed")
_ENUMS = ("delete_semantics", "durability", "quorums", "on_unvalidated", "compaction", "merge")
# In an update, the zero value of these fields means "unchanged". It is their default, so a reset sets it.
_ZERO_BY_RESET = ("plugin_config", "plugin_budget", "delete_semantics", "durability", "key_rate_max")


class KeyspaceSettings(TypedDict, total=False):
    """The settings of a keyspace. `keyspaces.proto` describes each."""

    policy: str
    """`siblings`, `lww`, `atomic`, or a plugin's name such as `pn-counter` or `json-merge`."""
    n: int
    copies: Mapping[str, int]
    """The number of replicas in each datacenter, for a new keyspace. Default: `n` in every datacenter."""
    r: int
    w: int
    quorums: Literal["sloppy", "strict"]
    durability: Literal["sync", "interval", "none"]
    ttl: Duration
    siblings_max: int
    ancestors: int
    key_rate_max: int
    delete_semantics: Literal["update_wins", "delete_wins", "plugin_decides"]
    write_back_delay: Duration
    write_back_never: bool
    plugin_config: Data
    plugin_budget: int
    on_unvalidated: Literal["keep", "refuse"]
    conflict_log: Duration
    """How long resolutions are logged. 0 turns the log off."""
    change_feed: Duration
    """How far a consumer of `Keyspace.changes` may fall behind. 0 turns the feed off."""
    compaction: Literal["size_tiered", "leveled"]
    merge: Literal["read", "write"]
    """When a three-way plugin merges concurrent puts."""


class Admin(Handle[Mode]):
    """Manages keyspaces and plugins. A change whose effect is unknown raises `UncertainChange`."""

    def __init__(self, cluster: Cluster) -> None:
        self._blocking = cluster.blocking
        self._cluster = cluster
        self._timeout = max(cluster.settings.timeout, TIMEOUT_MIN)

    @operation
    async def create_keyspace(
        self,
        name: str,
        *,
        exist_ok: bool = False,
        must_match: bool = True,
        allow_unlawful_plugin: bool = False,
        **settings: Unpack[KeyspaceSettings],
    ) -> ks.Keyspace:
        """Creates a keyspace. With `exist_ok`, an existing one is returned if it has the given settings.

        Otherwise `AlreadyExists` names those that differ. `must_match` has no effect.

        It waits until the reachable nodes of the client's datacenter have compiled the plugin, because puts
        are neither validated nor merged before that. After a timeout, `prepared` lists those that have not.
        """
        request = ks.CreateKeyspaceRequest(
            name=name, settings=_to_wire(settings), allow_unlawful_plugin=allow_unlawful_plugin
        )
        try:
            keyspace = (await self._change(_CREATE, request)).keyspace
        except errors.AlreadyExists:
            if not exist_ok:
                raise
            keyspace = await describe(self._cluster, name, self._timeout)
            fields = [f"{field}_ms" if field in _DURATIONS else field for field in settings]
            if different := differences(request.settings, fields, keyspace):
                message = f"keyspace {name} already exists with other settings: {', '.join(different)}"
                raise errors.AlreadyExists(message) from None
        return await self._wait_until_prepared(keyspace)

    @operation
    async def configure_keyspace(
        self,
        name: str,
        *,
        reset: Iterable[str] = (),
        if_revision: str = "",
        force_lattice_change: bool = False,
        forget_former_plugins: bool = False,
        allow_unlawful_plugin: bool = False,
        **settings: Unpack[KeyspaceSettings],
    ) -> ks.Keyspace:
        """Changes the given settings, and restores the defaults of those named in `reset`.

        Raises `Conflict` if another change came first. `UpdateKeyspaceRequest` describes the other arguments.
        """
        wire, reset = _to_wire(settings), [reset] if isinstance(reset, str) else reset
        zeroed = [field for field in _ZERO_BY_RESET if field in settings and not getattr(wire, field)]
        request = ks.UpdateKeyspaceRequest(
            name=name,
            settings=wire,
            reset=[f"{field}_ms" if field in _DURATIONS else field for field in (*reset, *zeroed)],
            if_revision=if_revision,
            force_lattice_change=force_lattice_change,
            forget_former_plugins=forget_former_plugins,
            allow_unlawful_plugin=allow_unlawful_plugin,
        )
        return (await self._change(_UPDATE, request)).keyspace

    @operation
    async def rollback_keyspace(
        self,
        name: str,
        *,
        if_revision: str = "",
        allow_unlawful_plugin: bool = False,
        force_lattice_change: bool = False,
    ) -> ks.Keyspace:
        """Returns a keyspace to its previous policy, with its plugin configuration."""
        request = ks.UpdateKeyspaceRequest(
            name=name,
            rollback=True,
            if_revision=if_revision,
            allow_unlawful_plugin=allow_unlawful_plugin,
            force_lattice_change=force_lattice_change,
        )
        return (await self._change(_UPDATE, request)).keyspace

    @operation
    async def keyspace(self, name: str) -> ks.Keyspace:
        """Returns a keyspace's settings, and which nodes are ready to serve it."""
        return await describe(self._cluster, name, self._timeout)

    @operation
    async def keyspaces(self, *, dropped: bool = False) -> list[ks.Keyspace]:
        """Lists the keyspaces, or the dropped ones that can still be restored."""
        return list((await self._read(_LIST, ks.ListKeyspacesRequest(dropped=dropped))).keyspaces)

    @operation
    async def drop_keyspace(self, name: str, *, keep: Duration, force: bool = False) -> ks.Keyspace:
        """Drops a keyspace. It can be restored during `keep`, after which its keys are deleted.

        It is refused while unreachable members could acknowledge writes by themselves. With `force` it
        proceeds, and those writes are deleted too.
        """
        request = ks.DropKeyspaceRequest(name=name, keep_ms=milliseconds("keep", keep), force=force)
        return (await self._change(_DROP, request)).keyspace

    @operation
    async def restore_keyspace(self, name: str) -> ks.Keyspace:
        """Restores a dropped keyspace."""
        return (await self._change(_RESTORE, ks.RestoreKeyspaceRequest(name=name))).keyspace

    @operation
    async def upload_plugin(self, module: bytes | FilePath, *, name: str = "") -> pl.Plugin:
        """Uploads a Wasm module or its file, of at most 8 MiB. `name` defaults to its declared name."""
        data = module_bytes(module)
        header = pl.UploadRequest(header=pl.UploadHeader(name=name, size_bytes=len(data)))

        def parts() -> Iterator[pl.UploadRequest]:
            yield header
            for start in range(0, len(data), _CHUNK_BYTES):
                yield pl.UploadRequest(chunk=data[start : start + _CHUNK_BYTES])

        reply = await self._cluster.change(
            lambda node, limit: node.transport.call(_UPLOAD, parts(), limit), self._timeout
        )
        return reply.plugin

    @operation
    async def plugins(self) -> list[pl.Plugin]:
        """Lists the plugins, including the built-in ones."""
        return list((await self._read(_PLUGINS, pl.ListPluginsRequest())).plugins)

    @operation
    async def remove_plugin(self, plugin: str) -> pl.Plugin:
        """Removes a plugin that no keyspace uses, by name or by hexadecimal hash."""
        return (await self._change(_REMOVE, pl.RemovePluginRequest(plugin=plugin))).plugin

    @operation
    async def change_applied(self, change: str) -> bool:
        """Returns whether the change with an `UncertainChange.change` id was applied. The answer is final."""
        return (await self._read(_GET_CHANGE, cluster_pb2.GetChangeRequest(change=change))).holds

    async def _wait_until_prepared(self, keyspace: ks.Keyspace) -> ks.Keyspace:
        deadline = monotonic() + self._timeout
        # The keyspace exists, so its creation must not be reported as failed.
        with suppress(errors.Error):
            while keyspace.plugin_hash and keyspace.prepared.waiting and monotonic() < deadline:
                topology = await self._cluster.read(lambda node, limit: node.topology(limit), self._timeout)
                if not any(node.up and node.name in keyspace.prepared.waiting for node in topology.nodes):
                    break
                await self._cluster.pause(_POLL_INTERVAL)
                keyspace = await describe(self._cluster, keyspace.name, self._timeout)
        return keyspace

    async def _read[Reply: Message](self, method: Method[Reply], request: Message) -> Reply:
        cluster = self._cluster
        return await cluster.read(
            lambda node, limit: node.transport.call(method, request, limit), self._timeout
        )

    async def _change[Reply: Message](self, method: Method[Reply], request: Message) -> Reply:
        return await self._cluster.change(
            lambda node, limit: node.transport.call(method, request, limit), self._timeout
        )


async def describe(cluster: Cluster, name: str, timeout: float) -> ks.Keyspace:
    request = ks.GetKeyspaceRequest(name=name)
    reply = await cluster.read(lambda node, limit: node.transport.call(_GET, request, limit), timeout)
    return reply.keyspace


def module_bytes(module: bytes | FilePath) -> bytes:
    if isinstance(module, str | os.PathLike):
        data = read_file("module", module, _MODULE_BYTES_MAX)
    else:
        data = to_bytes("module", module)
    if len(data) > _MODULE_BYTES_MAX:
        raise too_large("module", len(data), _MODULE_BYTES_MAX)
    return data


def _to_wire(settings: KeyspaceSettings) -> ks.KeyspaceSettings:
    check_names(settings, KeyspaceSettings.__annotations__)
    wire = ks.KeyspaceSettings()
    given: dict[str, Any] = dict(settings)
    for name, value in given.items():
        field: dict[str, Any] = {name: value}
        if name in _DURATIONS:
            field = {f"{name}_ms": milliseconds(name, value)}
        elif name in _ENUMS:
            field = {name: f"{name}_{value}".upper().replace("-", "_")}
        elif name == "plugin_config":
            field = {name: to_bytes(name, value)}
        elif name == "copies" and isinstance(value, Mapping):
            field = {name: [{"datacenter": datacenter, "n": n} for datacenter, n in value.items()]}
        try:
            wire.MergeFrom(ks.KeyspaceSettings(**field))
        except TypeError, ValueError:
            raise invalid(name, f"{value!r} is not a valid setting") from None
    return wire
