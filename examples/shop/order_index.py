"""A secondary index of the shop's orders in SQLite, which the change feed keeps up to date. See README.md."""

import argparse
import json
import os
import sqlite3
import sys
from typing import Any

import merganser

SCHEMA = """
PRAGMA journal_mode = WAL; -- Queries do not wait for the consumer.
CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, status TEXT, user TEXT, stale INTEGER);
CREATE INDEX IF NOT EXISTS orders_by_status ON orders (status, id);
CREATE TABLE IF NOT EXISTS feed (id INTEGER PRIMARY KEY, cursor BLOB, complete INTEGER);
INSERT OR IGNORE INTO feed VALUES (1, x'', 0);
"""


def update(index: sqlite3.Connection, orders: merganser.Keyspace, *, follow: bool) -> None:
    """Applies the changes since the saved cursor. It may be killed at any moment.

    The first statement after a commit begins a transaction, which the next checkpoint commits together with
    its cursor. So the cursor always matches the rows.
    """
    (cursor,) = index.execute("SELECT cursor FROM feed").fetchone()
    for event in orders.changes(cursor=cursor, allow_reset=True):
        match event:
            case merganser.Entry():
                order = json.loads(event.value or "{}")
                row = event.key.decode(), order.get("status"), order.get("user")
                index.execute("INSERT OR REPLACE INTO orders VALUES (?, ?, ?, 0)", row)
            case merganser.Removed():
                index.execute("DELETE FROM orders WHERE id = ?", [event.key.decode()])
            case merganser.Reset():
                print("listing all orders:", event.reason or "the index is new", flush=True)
                # The old rows go on answering queries until the listing shows which of them are gone.
                index.execute("UPDATE orders SET stale = 1")
            case merganser.ListingDone():
                index.execute("DELETE FROM orders WHERE stale")
                index.execute("UPDATE feed SET complete = 1")
            case merganser.Checkpoint():
                saved = index.execute("UPDATE feed SET cursor = ? WHERE cursor = ?", (event.cursor, cursor))
                if saved.rowcount == 0:  # Our rows could overwrite newer ones.
                    sys.exit("another process is updating this index")
                index.commit()
                cursor = event.cursor
                if event.caught_up and not follow:
                    return
            case merganser.Interrupted():
                print("the index may fall behind:", event.error, file=sys.stderr)


def orders_by_status(index: sqlite3.Connection, status: str) -> list[Any]:
    """Returns the id and user of each order. Read an order from its keyspace before you act on it."""
    if not index.execute("SELECT complete FROM feed").fetchone()[0]:
        sys.exit("the index is incomplete; run `update` first")
    return index.execute("SELECT id, user FROM orders WHERE status = ? ORDER BY id", [status]).fetchall()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", help="the SQLite database")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("update", help="apply all waiting changes")
    commands.add_parser("follow", help="keep applying changes")
    commands.add_parser("status", help="print the orders with a status").add_argument("status")
    arguments = parser.parse_args()

    index = sqlite3.connect(arguments.file)
    if arguments.command == "status":
        if not index.execute("SELECT 1 FROM sqlite_master WHERE name = 'feed'").fetchone():
            sys.exit("there is no index; run `update` first")
        for order_id, user in orders_by_status(index, arguments.status):
            print(order_id, user)
        return
    index.executescript(SCHEMA)
    nodes = os.environ.get("MERGANSER_NODE", "localhost:7401")
    tls = os.environ.get("MERGANSER_TLS", "merganser-data/client")
    with merganser.connect(nodes, tls=None if tls == "none" else tls) as db:
        update(index, db.keyspace("store-orders"), follow=arguments.command == "follow")


if __name__ == "__main__":
    main()
