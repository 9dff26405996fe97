"""gRPC calls to one node, blocking or with asyncio. All network I/O of this package begins here."""

import asyncio
import os
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Literal, cast

import grpc
from google.protobuf.message import Message

from merganser import errors
from merganser._decode import TOO_OLD, FailedCall, from_call
from merganser._pipeline import Fields, Pipeline
from merganser._settings import Settings
from merganser._wait import has_left, may_leave, on_leave
from merganser.v1 import kv_pb2 as kv

_LOOPBACK_PREFIXES = ("localhost:", "127.", "[::1]:")
_USE_PROXY = "grpc.enable_http_proxy"

# Longer than the deadline of any call.
_CLOSE_GRACE = 50 * 86_400
# The most polls of watches on one connection. HTTP/2 recommends that servers allow at least this many calls.
_POLLS_MAX = 100
# Longer than the pause between two connection attempts plus the timeout of one.
_RECONNECT_SECONDS = 4


@dataclass(frozen=True, eq=False)
class Method[Reply: Message]:
    """A method of the package `merganser.v1`."""

    name: str
    request: type[Message]
    reply: type[Reply]
    kind: Literal["unary_unary", "unary_stream", "stream_unary"] = "unary_unary"
    headers: tuple[tuple[str, str], ...] = ()
    fields: Fields | None = None
    """Set if it can be pipelined."""


NOW = Method("Kv/Now", kv.NowRequest, kv.NowReply)
REWRITE = Method("Kv/Rewrite", kv.RewriteRequest, kv.RewriteReply)


@dataclass(frozen=True)
class _Channel:
    """A channel, and the stub and headers of each method that was called on it."""

    grpc: Any
    stubs: dict[Method[Any], tuple[Any, Any]] = field(default_factory=dict)


class Transport:
    """The connection to one node, which the first call establishes. Failed calls raise typed errors."""

    def __init__(self, address: str, settings: Settings, *, blocking: bool) -> None:
        self.address = address
        self._blocking = blocking
        self._closed = False
        self._settings = settings
        self._channel = _Channel(self._open_channel())
        # Only closing its channel cancels a blocking call, so the calls that may fail over have their own.
        self._cancellable: _Channel | None = None
        # Further channels for watches, each with its polls in flight. On the first channel, those would use
        # up the concurrent calls that a node allows.
        self._polls: dict[Any, set[Any]] = {}
        self._polls_lock = threading.Lock()
        # The last call that waited for a connection; see `_failure`.
        self._reconnecting: Any = None
        may_pipeline = _may_pipeline(address, settings, blocking=blocking)
        self._pipeline = Pipeline(address, settings, blocking=blocking) if may_pipeline else None

    def call[Reply: Message](
        self, method: Method[Reply], request: Message | Iterator[Message], timeout: float
    ) -> Awaitable[Reply]:
        """Sends a request that has one reply."""
        if self._pipeline is None or method.fields is None or not isinstance(request, Message):
            return self._call(method, request, timeout)
        return self._pipeline.call(
            method.fields, request, timeout, lambda left: self._call(method, request, left)
        )

    async def _call[Reply: Message](
        self, method: Method[Reply], request: Message | Iterator[Message], timeout: float
    ) -> Reply:
        channel = self._cancellable_channel() if self._blocking and may_leave() else self._channel
        stub, headers = channel.stubs.get(method) or self._add_stub(channel, method)
        if timeout <= 0:
            # gRPC would report this like a reply that did not arrive in time.
            raise errors.Unavailable(f"{self.address}: no time is left for the request", sent=False)
        try:
            call = stub(request, timeout=timeout, metadata=headers)
            if not self._blocking:
                on_leave(call.cancel)
            reply: Reply = call if self._blocking else await call
        except grpc.RpcError as error:
            if method is REWRITE and error.code() is grpc.StatusCode.UNIMPLEMENTED:
                # During an upgrade, another node may have the method.
                raise errors.Unavailable(f"{self.address}: {TOO_OLD}", sent=False) from None
            raise self._failure(error, channel.grpc) from None
        except asyncio.CancelledError:
            self._check_not_left()
            raise
        except ValueError:
            self._check_open()  # Another thread may have closed the channel just now.
            if channel is not self._channel and channel is not self._cancellable:
                raise errors.Unavailable(f"{self.address}: the connection was closed", sent=False) from None
            raise
        return reply

    async def stream[Reply: Message](
        self,
        method: Method[Reply],
        request: Message,
        timeout: float,
        receive: Callable[[Reply], None],
        *,
        first_only: bool = False,
    ) -> None:
        """Makes a call that has many replies, and passes each to `receive`."""
        stub, headers = self._channel.stubs.get(method) or self._add_stub(self._channel, method)
        try:
            call = stub(request, timeout=timeout, metadata=headers)
        except ValueError:
            self._check_open()
            raise
        on_leave(call.cancel)
        try:
            if self._blocking:
                for reply in call:
                    receive(reply)
                    if first_only:
                        break
            else:
                # An iterator that is left early would remain suspended until it is collected.
                while (reply := await call.read()) is not grpc.aio.EOF:
                    receive(reply)
                    if first_only:
                        break
        except grpc.RpcError as error:
            raise self._failure(error, self._channel.grpc) from None
        except asyncio.CancelledError:
            self._check_not_left()
            raise
        finally:
            call.cancel()

    async def poll[Reply: Message](
        self,
        method: Method[Reply],
        request: Message,
        timeout: float,
        on_sent: Callable[[Callable[[], object]], None],
    ) -> Reply:
        """Makes a call that may wait long. `on_sent` gets a function that makes it raise `Refused`."""
        with self._polls_lock:
            self._check_open()
            free = (channel for channel, polls in self._polls.items() if len(polls) < _POLLS_MAX)
            channel = next(free, None) or self._open_channel()
            stub, headers = self._stub(channel, method)
            call = (stub.future if self._blocking else stub)(request, timeout=timeout, metadata=headers)
            self._polls.setdefault(channel, set()).add(call)
        try:
            on_sent(call.cancel)
            on_leave(call.cancel)
            if not self._blocking:
                # Awaiting the call itself would not tell its cancellation from that of this task.
                ended = asyncio.Event()
                call.add_done_callback(lambda _: ended.set())
                await ended.wait()
                if call.cancelled():
                    raise grpc.FutureCancelledError
            reply: Reply = call.result() if self._blocking else await call
        except grpc.FutureCancelledError:
            self._check_open()
            self._check_not_left()
            raise errors.Refused("the poll was cancelled") from None
        except grpc.RpcError as error:
            raise self._failure(error, channel) from None
        finally:
            call.cancel()
            with self._polls_lock:
                self._polls[channel].remove(call)
        return reply

    async def close(self) -> None:
        """Closes the connections."""
        with self._polls_lock:
            self._closed = True
            if self._reconnecting is not None:
                self._reconnecting.cancel()
            for polls in self._polls.values():
                for call in polls:
                    call.cancel()
        self._channel.stubs.clear()
        if self._pipeline is not None:
            await self._pipeline.close()
        if self._blocking:
            self._cancel_blocking_calls()
            for channel in (self._channel.grpc, *self._polls):
                channel.close()
        else:
            for channel in self._polls:
                await channel.close()
            # Cancelling the calls would raise `CancelledError` in tasks that nobody has cancelled.
            await self._channel.grpc.close(_CLOSE_GRACE)

    def _failure(self, error: grpc.RpcError, channel: Any) -> errors.Error:
        """Converts a failed call. If it had no connection, starts a background call that waits for one.

        The blocking API of older grpcio versions does network I/O only while some call waits. Calls without a
        connection fail at once, so after an outage of all nodes, each new connection would time out in its
        handshake.
        """
        failure = from_call(self.address, cast("FailedCall", error))
        if self._blocking and isinstance(failure, errors.Unavailable) and not failure.sent:
            # The channel of cancellable calls may have been closed by now.
            with self._polls_lock, suppress(ValueError):
                if not self._closed and (self._reconnecting is None or self._reconnecting.done()):
                    stub, headers = self._stub(channel, NOW)
                    self._reconnecting = stub.future(
                        kv.NowRequest(), timeout=_RECONNECT_SECONDS, metadata=headers, wait_for_ready=True
                    )
        return failure

    def _cancellable_channel(self) -> _Channel:
        on_leave(self._cancel_blocking_calls)
        with self._polls_lock:
            self._check_open()
            if self._cancellable is None:
                self._cancellable = _Channel(self._open_channel())
            return self._cancellable

    def _cancel_blocking_calls(self) -> None:
        with self._polls_lock:
            channel, self._cancellable = self._cancellable, None
        if channel is not None:
            channel.grpc.close()

    def _check_not_left(self) -> None:
        if has_left():
            raise errors.Unavailable(f"{self.address}: the call was abandoned", sent=True) from None

    def _check_open(self) -> None:
        if self._closed:
            raise errors.Refused("the client is closed") from None

    def _open_channel(self) -> Any:
        # The two APIs of gRPC differ only in which results must be awaited.
        api: Any = grpc if self._blocking else grpc.aio
        target, settings = f"dns:///{self.address}", self._settings
        options = dict(settings.channel_options)
        if self.address.startswith(_LOOPBACK_PREFIXES):
            # gRPC would send even these connections to `https_proxy`.
            options.setdefault(_USE_PROXY, 0)
        if settings.credentials is None:
            return api.insecure_channel(target, list(options.items()))
        return api.secure_channel(target, settings.credentials, list(options.items()))

    def _add_stub(self, channel: _Channel, method: Method[Any]) -> tuple[Any, Any]:
        self._check_open()
        added = channel.stubs[method] = self._stub(channel.grpc, method)
        return added

    def _stub(self, channel: Any, method: Method[Any]) -> tuple[Any, Any]:
        create = getattr(channel, method.kind)
        stub = create(
            f"/merganser.v1.{method.name}", method.request.SerializeToString, method.reply.FromString
        )
        headers = self._settings.headers + method.headers
        return stub, headers if self._blocking else grpc.aio.Metadata(*headers)


def _may_pipeline(address: str, settings: Settings, *, blocking: bool) -> bool:
    """Streams have connections of their own, which must not bypass what applies to those of grpcio."""
    options = dict(settings.given_channel_options)
    may_use_proxy = options.pop(_USE_PROXY, not address.startswith(_LOOPBACK_PREFIXES))
    if options or (may_use_proxy and _has_proxy(address)):
        return False
    if settings.credentials is not None and settings.tls_context is None:
        return False
    if settings.pipelined is not None:
        return settings.pipelined
    # Tracing libraries wrap this function to see each call. Green threads cannot run an event loop.
    is_traced = hasattr((grpc if blocking else grpc.aio).secure_channel, "__wrapped__")
    has_green_threads = blocking and ("gevent.monkey" in sys.modules or "eventlet.patcher" in sys.modules)
    return not is_traced and not has_green_threads


def _has_proxy(address: str) -> bool:
    if not any(os.environ.get(name) for name in ("grpc_proxy", "https_proxy", "http_proxy")):
        return False
    host = "." + address.rpartition(":")[0]
    exempt = os.environ.get("no_grpc_proxy", os.environ.get("no_proxy", "")).split(",")  # noqa: SIM112
    return not any(host.endswith("." + name.strip().lstrip(".")) for name in exempt if name.strip())


async def sleep(seconds: float, *, blocking: bool) -> None:
    """Waits in the way that suits the client's mode."""
    if blocking:
        time.sleep(seconds)  # noqa: ASYNC251 (the blocking client has no event loop)
    else:
        await asyncio.sleep(seconds)
