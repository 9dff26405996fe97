"""The asyncio client. It has the same methods as the blocking one, and those that send requests are awaited.

Errors and all other types are those of the package `merganser`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import merganser
from merganser._cluster import Cluster
from merganser._modes import Asyncio
from merganser._settings import ConnectOptions, Settings

# At run time, both clients use the same classes.
if TYPE_CHECKING:
    from typing_extensions import Unpack

    Admin = merganser.Admin[Asyncio]
    Client = merganser.Client[Asyncio]
    Counter = merganser.Counter[Asyncio]
    Document = merganser.Document[Asyncio]
    Entry = merganser.Entry[Asyncio]
    Keyspace = merganser.Keyspace[Asyncio]
    Map = merganser.Map[Asyncio]
    Page = merganser.Page[Asyncio]
    Scan = merganser.Scan[Asyncio]
    Set = merganser.Set[Asyncio]
else:
    from merganser import Admin, Client, Counter, Document, Entry, Keyspace, Map, Page, Scan, Set

__all__ = [
    "Admin",
    "Client",
    "Counter",
    "Document",
    "Entry",
    "Keyspace",
    "Map",
    "Page",
    "Scan",
    "Set",
    "connect",
]


def connect(addresses: str | Iterable[str], **options: Unpack[ConnectOptions]) -> Client:
    """Like `merganser.connect`. The client belongs to the event loop of its first request.

    A write whose task is cancelled may still take effect, so prefer the `timeout` option to cancellation.
    """
    return merganser.Client(Cluster(Settings(addresses, options), blocking=False))
