"""The asyncio client. It has the same methods as the blocking one, and those that send requests are awaited.

Errors and all other types are those of the package `merganser`.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Unpack

from merganser import (
    _admin,
    _client,
    _conflicts,
    _entry,
    _events,
    _feed,
    _keyspace,
    _lease,
    _scan,
    _typed,
    _watch,
)
from merganser._cluster import Cluster
from merganser._modes import Asyncio
from merganser._settings import ConnectOptions, Settings

# At run time, both clients use the same classes.
if TYPE_CHECKING:
    Admin = _admin.Admin[Asyncio]
    Client = _client.Client[Asyncio]
    Conflicts = _conflicts.Conflicts[Asyncio]
    Counter = _typed.Counter[Asyncio]
    Document = _typed.Document[Asyncio]
    Entry = _entry.Entry[Asyncio]
    Feed = _feed.Feed[Asyncio]
    FeedEvent = _feed.FeedEvent[Asyncio]
    Keyspace = _keyspace.Keyspace[Asyncio]
    Lease = _lease.Lease[Asyncio]
    Map = _typed.Map[Asyncio]
    Page = _scan.Page[Asyncio]
    Scan = _scan.Scan[Asyncio]
    Set = _typed.Set[Asyncio]
    Watch = _watch.Watch[Asyncio]
    WatchEvent = _events.WatchEvent[Asyncio]
else:
    Admin, Client, Entry, Keyspace = _admin.Admin, _client.Client, _entry.Entry, _keyspace.Keyspace
    Counter, Document, Map, Set = _typed.Counter, _typed.Document, _typed.Map, _typed.Set
    Feed, FeedEvent = _feed.Feed, _feed.FeedEvent
    Lease, Page, Scan = _lease.Lease, _scan.Page, _scan.Scan
    Conflicts, Watch, WatchEvent = _conflicts.Conflicts, _watch.Watch, _events.WatchEvent

__all__ = [
    "Admin",
    "Client",
    "Conflicts",
    "Counter",
    "Document",
    "Entry",
    "Feed",
    "FeedEvent",
    "Keyspace",
    "Lease",
    "Map",
    "Page",
    "Scan",
    "Set",
    "Watch",
    "WatchEvent",
    "connect",
]


def connect(addresses: str | Iterable[str], **options: Unpack[ConnectOptions]) -> Client:
    """Like `merganser.connect`, and not awaited. The client belongs to the event loop of its first request.

    A write whose task is cancelled may still take effect, so prefer the `timeout` option to cancellation.
    """
    return Client(Cluster(Settings(addresses, options), blocking=False))
