"""Scans of one partition in sort key order, or of a whole keyspace."""

import logging
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from functools import cache
from typing import Any

from merganser import errors
from merganser._batch import batch_get
from merganser._data import KeyParts, opaque_bytes
from merganser._decode import from_problem, protocol_error
from merganser._entry import Entry
from merganser._modes import Asyncio, Blocking, Handle, Mode, finish, operation
from merganser._scope import Scope
from merganser._transport import Method
from merganser.v1 import kv_pb2 as kv

_SCAN = Method("Kv/Scan", kv.ScanRequest, kv.ScanReply)


@dataclass(frozen=True)
class Page[Mode = Blocking]:
    """One page of a scan. It may be short or empty even if more pages follow."""

    items: dict[KeyParts, Entry[Mode] | errors.Error]
    """For each key and sort key, in order: its entry, or the error that a get of it would raise."""
    next: bytes | None
    """The token of the next page, or None after the last one. Any process can use it."""


class Scan(Handle[Mode]):
    """Entries to iterate over, with `for` or `async for`. Pages are fetched as needed.

    A scan is not a snapshot. Iteration raises the error of a key that cannot be read; `page` can go past it.
    """

    def __init__(self, scope: Scope, request: kv.ScanRequest) -> None:
        self._blocking = scope.cluster.blocking
        self._scope = scope
        self._request = request

    def __iter__(self: Scan[Blocking]) -> Iterator[Entry[Blocking]]:
        if not self._blocking:
            raise TypeError("iterate over a scan of the asyncio client with `async for`")
        token: bytes | None = b""
        while token is not None:
            page = finish(self._page(token))
            yield from _entries(page)
            token = page.next

    async def __aiter__(self: Scan[Asyncio]) -> AsyncIterator[Entry[Asyncio]]:
        token: bytes | None = b""
        while token is not None:
            page = await self._page(token)
            for entry in _entries(page):
                yield entry
            token = page.next

    @operation
    async def page(self, token: bytes | None = None) -> Page[Mode]:
        """Fetches the first page, or the one that an earlier `Page.next` of the same scan names."""
        return await self._page(opaque_bytes("token", token or b""))

    async def _page(self, token: bytes) -> Page[Mode]:
        request = kv.ScanRequest(page=token)
        request.MergeFrom(self._request)
        reply = await self._scope.read(_SCAN, request)
        if token and reply.next == token:
            raise protocol_error("the scan made no progress: the next page token equals the current one")
        has_range = request.sort_from or request.sort_to or request.sort_prefix
        if request.key.endswith(b"/") and not (has_range or token or reply.items or reply.next):
            _warn_of_prefix()
        # Compare the page with the session before recording its contexts there.
        outdated = self._outdated_in_session(reply)
        items = {(item.key, item.sort_key): self._item(item) for item in reply.items}
        for key, item in items.items():
            # Siblings that do not fit into a page can still be read with a get, but an answer cannot.
            if isinstance(item, errors.TooLarge) and key not in outdated and not request.HasField("query"):
                outdated.append(key)
        if outdated:
            for key, fresh in zip(outdated, await batch_get(self._scope, outdated), strict=True):
                items[key] = fresh
                if isinstance(fresh, Entry) and not fresh.found:
                    del items[key]
        if outdated and request.key:
            items = {key: items[key] for key in sorted(items, reverse=request.backwards)}
        return Page(items, reply.next or None)

    def _item(self, item: kv.ScanItem) -> Entry[Any] | errors.Error:
        if item.HasField("problem"):
            return from_problem(item.problem)
        if not item.HasField("reply"):
            return protocol_error("a scanned key has no value")
        key = item.key, item.sort_key
        self._scope.session.record_read((self._scope.name, *key), (), item.reply.context)
        return Entry(self._scope, key, item.reply)

    def _outdated_in_session(self, page: kv.ScanReply) -> list[KeyParts]:
        """Returns the keys in the page's range of which the session knows something that the page lacks."""
        session = self._scope.session
        if not session.includes_reads or not self._request.key or self._request.HasField("query"):
            return []
        shown = {item.sort_key: item.reply.context for item in page.items}
        return [
            name[1:]
            for name in session.names_in(self._request.key)
            if page.sort_from <= name[2] and (not page.sort_to or name[2] < page.sort_to)
            if session.known(name).contexts != (shown.get(name[2]),)
        ]


@cache
def _warn_of_prefix() -> None:
    """Warns only once, because such a partition may really be empty."""
    logging.getLogger("merganser").warning(
        "a scan of a partition that ends in a slash found nothing; a partition is a whole key, not a prefix, "
        "so store paths as a partition and a sort key"
    )


def _entries(page: Page[Mode]) -> Iterator[Entry[Mode]]:
    for item in page.items.values():
        if isinstance(item, errors.Error):
            raise item
        yield item
