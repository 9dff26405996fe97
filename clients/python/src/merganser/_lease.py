"""A lease that renews itself. docs/concepts/atomic.md explains its times."""

import asyncio
import math
import threading
from contextlib import suppress
from time import monotonic, time
from typing import Any

from merganser import errors
from merganser._admin import describe
from merganser._data import KeyParts
from merganser._decode import invalid
from merganser._flag import Flag
from merganser._modes import Asyncio, Blocking, Handle, Mode, finish, operation
from merganser._retry import is_retryable, jitter
from merganser._scope import Scope
from merganser._settings import Duration, milliseconds
from merganser.v1 import kv_pb2 as kv

_TTL_MIN = 3
_TTL_MAX = 86_400
# The node that ends a lease can be this many seconds ahead of the one that granted it.
_CLOCK_SKEW = 1
_RENEWALS_PER_TERM = 4
_ATTEMPTS_PER_TERM = 8
_POLL_INTERVAL = 0.5

# An event loop refers to its tasks only weakly.
_tasks: set[asyncio.Task[None]] = set()


class _Moment:
    """Now, on both clocks: the monotonic one stops in a system suspend, and the other can be set back."""

    def __init__(self) -> None:
        self._monotonic, self._wall = monotonic(), time()

    def elapsed(self) -> float:
        return max(monotonic() - self._monotonic, time() - self._wall)


class _LeaseKey:
    """The requests of one holder for one key."""

    def __init__(self, scope: Scope, key: KeyParts, holder: bytes, ttl: float) -> None:
        self.scope = Scope(scope.cluster, scope.name, {"ttl": ttl, "timeout": scope.timeout}, scope.session)
        self.term = ttl - _CLOCK_SKEW
        """For how many seconds after it was first sent a put can be relied on."""
        self._key = key
        self._holder = holder
        self._is_known_atomic = False
        self._uncertain: tuple[kv.PutRequest, float] | None = None

    async def take(self) -> Lease[Any]:
        scope = self.scope
        if not self._is_known_atomic:
            if (await describe(scope.cluster, scope.name, scope.timeout)).settings.policy != "atomic":
                raise invalid("keyspace", "a lease needs an atomic keyspace")
            self._is_known_atomic = True
        # The other half of the term is left for the first renewal.
        timeout, context = min(self.term / 2, scope.timeout), b""
        try:
            if self._uncertain is not None:
                # This put may have acquired the lease, but perhaps long ago, so it is renewed at once.
                request, first_sent = self._uncertain
                context = (await self._write(request, timeout, first_sent)).context
            elif (await scope.get(scope.get_request(self._key))).state == kv.STATE_FOUND:
                raise errors.Changed("the lease is taken", context=b"")
            sent = _Moment()
            return Lease(self, await self.put(context, timeout), sent)
        except errors.Error as error:
            if not is_retryable(error):
                self._uncertain = None
            raise

    async def put(self, context: bytes, timeout: float) -> kv.WriteReply:
        request = self.scope.put_request(self._key, self._holder, context=context, if_unchanged=True)
        first_sent = monotonic()
        try:
            return await self._write(request, timeout)
        except errors.Uncertain:
            self._uncertain = request, first_sent
            raise

    async def delete(self, context: bytes) -> None:
        request = self.scope.delete_request(self._key, context=context, if_unchanged=True)
        await self._write(request, min(self.term, self.scope.timeout))

    async def _write(
        self, request: kv.PutRequest | kv.DeleteRequest, timeout: float, first_sent: float | None = None
    ) -> kv.WriteReply:
        return await self.scope.cluster.write(
            request,
            timeout,
            first_sent,
            urgent_attempt=self.term / _ATTEMPTS_PER_TERM,
        )


class Lease(Handle[Mode]):
    """A lease from `Keyspace.acquire_lease`, which a thread or task renews. `with` releases it."""

    def __init__(self, key: _LeaseKey, granted: kv.WriteReply, sent: _Moment) -> None:
        self._blocking = blocking = key.scope.cluster.blocking
        self._key = key
        self._token = granted.revision
        self._renewed = sent
        self._ended = Flag(blocking=blocking)
        self._finished = Flag(blocking=blocking)
        keeping = self._keep(granted.context)
        if blocking:
            threading.Thread(target=finish, args=[keeping], name="merganser-lease", daemon=True).start()
        else:
            task = asyncio.create_task(keeping)
            _tasks.add(task)
            task.add_done_callback(_tasks.discard)

    @property
    def token(self) -> bytes:
        """The fencing token. It never changes, and every later holder has a greater one."""
        return self._token

    @property
    def held(self) -> bool:
        """Whether the lease is still held. It checks the clock, so it is right just after a pause too."""
        return not self._ended.is_set and self._renewed.elapsed() < self._key.term

    @operation
    async def wait_ended(self, timeout: Duration | None = None) -> bool:
        """Waits until the lease is lost or released. Returns False if it is still held after `timeout`."""
        await self._ended.wait(None if timeout is None else milliseconds("timeout", timeout) / 1000)
        return not self.held

    @operation
    async def release(self) -> None:
        """Frees the lease for others. It never fails: if no node answers, the lease expires."""
        await self._release()

    def __enter__(self: Lease[Blocking]) -> Lease[Blocking]:
        if not self._blocking:
            raise TypeError("use a lease of the asyncio client with `async with`")
        return self

    def __exit__(self, *exception: object) -> None:
        finish(self._release())

    async def __aenter__(self: Lease[Asyncio]) -> Lease[Asyncio]:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self._release()

    async def _release(self) -> None:
        self._ended.set()
        await self._finished.wait(self._key.scope.timeout)

    async def _keep(self, context: bytes) -> None:
        key = self._key
        try:
            with suppress(errors.Error):
                while not await self._ended.wait(key.term / _RENEWALS_PER_TERM - self._renewed.elapsed()):
                    sent = _Moment()
                    context = (await key.put(context, key.term - self._renewed.elapsed())).context
                    if self.held:
                        self._renewed = sent
                    else:
                        self._ended.set()
                await key.delete(context)
        finally:
            self._ended.set()
            self._finished.set()


async def acquire(
    scope: Scope, parts: KeyParts, holder: bytes, ttl: Duration, wait: Duration | None
) -> Lease[Any]:
    seconds = milliseconds("ttl", ttl) / 1000
    if not _TTL_MIN <= seconds <= _TTL_MAX:
        raise invalid("ttl", "a lease must last from 3 seconds to a day")
    deadline = math.inf if wait is None else monotonic() + milliseconds("wait", wait) / 1000
    key = _LeaseKey(scope, parts, holder, seconds)
    while True:
        try:
            with suppress(errors.Uncertain):
                return await key.take()
            # Even a caller that does not wait must not leave its own grant behind.
            return await key.take()
        except errors.Error as error:
            may_pass = isinstance(error, errors.Changed | errors.Uncertain) or is_retryable(error)
            if not may_pass or monotonic() >= deadline:
                raise
        await scope.cluster.pause(_POLL_INTERVAL * (1 + jitter()) / 2)


def fencing_token(reply: kv.WriteReply) -> bytes:
    """Returns a write's revision. Raises `InvalidArgument` if its keyspace is not atomic.

    `reply.revision` is empty there, so a comparison of two would let both writers pass.
    """
    if not reply.revision:
        raise invalid("keyspace", "only a write to an atomic keyspace has a fencing token")
    return reply.revision
