"""A client for Merganser. `merganser.aio` has the same client for asyncio.

>>> db = merganser.connect("localhost:7401", tls="merganser-data/client")
>>> cart = db.keyspace("carts").get("ada")
>>> cart.put("milk")
"""

from collections.abc import Iterable
from typing import Unpack

from merganser import aio
from merganser._admin import Admin, KeyspaceSettings
from merganser._batch import Apply, Delete, Put
from merganser._client import Client
from merganser._cluster import Cluster
from merganser._conflicts import Conflicts, Listing
from merganser._data import Data, Key
from merganser._entry import Entry
from merganser._events import Interrupted, Removed, Reset, Synced, WatchEvent
from merganser._feed import Checkpoint, Feed, FeedEvent, ListingDone
from merganser._keyspace import Keyspace
from merganser._lease import Lease, fencing_token
from merganser._scan import Page, Scan
from merganser._scope import KeyspaceOptions, Outcome, Quorum
from merganser._settings import ConnectOptions, Duration, Settings, Tls
from merganser._typed import Counter, Document, Map, Set
from merganser._watch import Watch
from merganser.errors import (
    AlreadyExists,
    BaseNeeded,
    Changed,
    ClockSkew,
    Conflict,
    ContextRequired,
    DiskFull,
    Error,
    InvalidArgument,
    InvalidContext,
    InvalidValue,
    KeyTooHot,
    Late,
    LimitReached,
    MissingRight,
    NoMajority,
    NotEnoughReplicas,
    NotFound,
    NotServing,
    OperandLimit,
    Overloaded,
    Refused,
    RequestIdReused,
    ServerError,
    SiblingLimit,
    Stale,
    TooLarge,
    Unavailable,
    Uncertain,
    UncertainChange,
    UnknownDatacenter,
    UnknownKeyspace,
    UnknownSeal,
    Unresolved,
)
from merganser.v1.kv_pb2 import WriteMerge, WriteReply

__all__ = [
    "Admin",
    "AlreadyExists",
    "Apply",
    "BaseNeeded",
    "Changed",
    "Checkpoint",
    "Client",
    "ClockSkew",
    "Conflict",
    "Conflicts",
    "ConnectOptions",
    "ContextRequired",
    "Counter",
    "Data",
    "Delete",
    "DiskFull",
    "Document",
    "Duration",
    "Entry",
    "Error",
    "Feed",
    "FeedEvent",
    "Interrupted",
    "InvalidArgument",
    "InvalidContext",
    "InvalidValue",
    "Key",
    "KeyTooHot",
    "Keyspace",
    "KeyspaceOptions",
    "KeyspaceSettings",
    "Late",
    "Lease",
    "LimitReached",
    "Listing",
    "ListingDone",
    "Map",
    "MissingRight",
    "NoMajority",
    "NotEnoughReplicas",
    "NotFound",
    "NotServing",
    "OperandLimit",
    "Outcome",
    "Overloaded",
    "Page",
    "Put",
    "Quorum",
    "Refused",
    "Removed",
    "RequestIdReused",
    "Reset",
    "Scan",
    "ServerError",
    "Set",
    "SiblingLimit",
    "Stale",
    "Synced",
    "Tls",
    "TooLarge",
    "Unavailable",
    "Uncertain",
    "UncertainChange",
    "UnknownDatacenter",
    "UnknownKeyspace",
    "UnknownSeal",
    "Unresolved",
    "Watch",
    "WatchEvent",
    "WriteMerge",
    "WriteReply",
    "aio",
    "connect",
    "fencing_token",
]


def connect(addresses: str | Iterable[str], **options: Unpack[ConnectOptions]) -> Client:
    """Returns a blocking client, which threads can share. `ConnectOptions` describes the options.

    `addresses` are `HOST:PORT` or `HOST` (port 7401), in a list or separated by commas. A request goes to a
    primary of its key among them, or else to the first node that works. The first request connects, and
    raises `Unavailable` if no node responds.
    """
    return Client(Cluster(Settings(addresses, options), blocking=True))
