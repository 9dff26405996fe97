"""gRPC calls to one node, blocking or with asyncio. Nothing else in this package does network I/O."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeVar, cast

import grpc
from google.protobuf.message import Message

from merganser import errors
from merganser._decode import FailedCall, from_call
from merganser._settings import Settings

Reply = TypeVar("Reply", bound=Message)

# Longer than the deadline of any call.
_CLOSE_GRACE = 50 * 86_400


@dataclass(frozen=True, eq=False)
class Method(Generic[Reply]):
    """A method of the package `merganser.v1`."""

    name: str
    request: type[Message]
    reply: type[Reply]
    kind: Literal["unary_unary", "unary_stream", "stream_unary"] = "unary_unary"
    headers: tuple[tuple[str, str], ...] = ()


class Transport:
    """The connection to one node, which the first call establishes. Failed calls raise typed errors."""

    def __init__(self, address: str, settings: Settings, *, blocking: bool) -> None:
        self.address = address
        self._blocking = blocking
        self._closed = False
        self._headers = settings.headers
        self._stubs: dict[Method[Any], tuple[Any, Any]] = {}
        # The two APIs of gRPC differ only in which results must be awaited.
        api: Any = grpc if blocking else grpc.aio
        target, options = f"dns:///{address}", settings.channel_options
        if settings.credentials is None:
            self._channel = api.insecure_channel(target, options)
        else:
            self._channel = api.secure_channel(target, settings.credentials, options)

    async def call(
        self, method: Method[Reply], request: Message | Iterator[Message], timeout: float
    ) -> Reply:
        """Makes a call that has one reply."""
        stub, headers = self._stubs.get(method) or self._add_stub(method)
        try:
            call = stub(request, timeout=timeout, metadata=headers)
            reply: Reply = call if self._blocking else await call
        except grpc.RpcError as error:
            raise from_call(self.address, cast("FailedCall", error)) from None
        except ValueError:
            self._check_open()  # Another thread may have closed the channel just now.
            raise
        return reply

    async def stream(
        self, method: Method[Reply], request: Message, timeout: float, receive: Callable[[Reply], None]
    ) -> None:
        """Makes a call that has many replies, and passes each to `receive`."""
        stub, headers = self._stubs.get(method) or self._add_stub(method)
        try:
            call = stub(request, timeout=timeout, metadata=headers)
        except ValueError:
            self._check_open()
            raise
        try:
            if self._blocking:
                for reply in call:
                    receive(reply)
            else:
                async for reply in call:
                    receive(reply)
        except grpc.RpcError as error:
            raise from_call(self.address, cast("FailedCall", error)) from None
        finally:
            call.cancel()

    async def close(self) -> None:
        """Closes the connection."""
        self._closed = True
        self._stubs.clear()
        if self._blocking:
            self._channel.close()
        else:
            # Cancelling the calls would raise `CancelledError` in tasks that nobody has cancelled.
            await self._channel.close(_CLOSE_GRACE)

    def _check_open(self) -> None:
        if self._closed:
            raise errors.Refused("the client is closed") from None

    def _add_stub(self, method: Method[Any]) -> tuple[Any, Any]:
        self._check_open()
        create = getattr(self._channel, method.kind)
        stub = create(
            f"/merganser.v1.{method.name}", method.request.SerializeToString, method.reply.FromString
        )
        headers = self._headers + method.headers
        added = self._stubs[method] = (stub, headers if self._blocking else grpc.aio.Metadata(*headers))
        return added


async def sleep(seconds: float, *, blocking: bool) -> None:
    """Waits in the way that suits the client's mode."""
    if blocking:
        time.sleep(seconds)  # noqa: ASYNC251 (the blocking client has no event loop)
    else:
        await asyncio.sleep(seconds)
