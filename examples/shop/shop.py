"""The storage of a small shop, with each kind of data in the policy that it needs. See README.md."""

import json
import os
import secrets
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import merganser

KEYSPACES = {
    "store-users": "atomic",  # name -> email address
    "store-logins": "atomic",  # token -> name
    "store-carts": "json-merge",  # name -> {item: quantity}
    "store-stock": "atomic",  # item -> {"left": quantity, "held": {order id: quantity}}
    "store-orders": "atomic",  # order id -> {"user": name, "items": {item: quantity}, "status": status}
}
# The errors that end when the cluster has recovered from a fault.
TEMPORARY = (
    merganser.Uncertain,
    merganser.Unavailable,
    merganser.NotEnoughReplicas,
    merganser.NotServing,
    merganser.Overloaded,
    merganser.Late,
    merganser.Unresolved,
)


class LoggedOut(Exception):
    """The login has ended or expired."""


class Shop:
    """Every method may be called again with the same arguments, whatever became of the first call."""

    def __init__(self, nodes: str, tls: str | None, login_seconds: float = 1800) -> None:
        self.db = merganser.connect(nodes, tls=tls)
        self.users = self.db.keyspace("store-users")
        self.logins = self.db.keyspace("store-logins", ttl=login_seconds)
        self.carts = self.db.keyspace("store-carts")
        self.stock = self.db.keyspace("store-stock")
        self.orders = self.db.keyspace("store-orders")

    def create_keyspaces(self) -> None:
        for name, policy in KEYSPACES.items():
            self.db.admin.create_keyspace(name, policy=policy, exist_ok=True)

    def add_item(self, item: str, quantity: int) -> None:
        """Puts a new item on sale. An existing item keeps its stock."""
        with suppress(merganser.Changed):
            self.stock.put(item, json.dumps({"left": quantity, "held": {}}), if_absent=True)

    def sign_up(self, name: str, email: str) -> bool:
        """Returns whether the name now belongs to this email address."""
        with suppress(merganser.Changed):
            self.users.put(name, email, if_absent=True)
            return True
        # The name may have been taken by our own earlier, uncertain call.
        return self.users.get(name).value == email.encode()

    def log_in(self, name: str) -> str:
        """Returns a new token. A real shop would check a password first."""
        token = secrets.token_urlsafe()
        self.logins.put(token, name, if_absent=True)
        return token

    def user_of(self, token: str) -> str:
        """Returns who is logged in, and extends the login."""
        login = self.logins.get(token)
        if login.value is None:
            raise LoggedOut
        name = login.value.decode()
        # The condition fails after a logout, so this put cannot bring the login back.
        with suppress(merganser.Changed, merganser.Uncertain):
            login.put(name, if_unchanged=True)
        return name

    def log_out(self, token: str) -> None:
        self.logins.delete(token, blind=True)

    def set_quantity(self, token: str, item: str, quantity: int) -> None:
        """Changes one item of the cart, and keeps what other devices do to the others. 0 removes it."""
        if quantity < 0:
            raise ValueError("a quantity cannot be negative")
        self.carts.merge_patch(self.user_of(token), {item: quantity or None})

    def check_out(self, token: str, order_id: str) -> str:
        """Buys all of the cart or nothing, and returns "confirmed" or "sold out".

        The buyer's page chooses a random `order_id` beforehand, so that a repeated call is the same order.
        """
        name = self.user_of(token)
        cart = self.carts.document(name).get() or {}
        with suppress(merganser.Changed):
            order = {"user": name, "items": cart, "status": "pending"}
            self.orders.put(order_id, json.dumps(order), if_absent=True)
        order = self.finish(order_id)
        if order["status"] == "confirmed":
            self.carts.merge_patch(name, dict.fromkeys(order["items"]))
        return str(order["status"])

    def finish(self, order_id: str) -> dict[str, Any]:
        """Holds the order's items, decides it and ends the holds. Several processes may do so at once."""
        entry = self.orders.get(order_id)
        order = parse(entry.value)
        if order["status"] == "pending":
            is_held = all(self.hold(item, quantity, order_id) for item, quantity in order["items"].items())
            order["status"] = "confirmed" if is_held else "sold out"
            try:
                entry.put(json.dumps(order), if_unchanged=True)
            except merganser.Changed:  # Another process has decided first.
                order = parse(self.orders.get(order_id).value)
        for item in order["items"]:
            self.end_hold(item, order_id, is_sold=order["status"] == "confirmed")
        return order

    def hold(self, item: str, quantity: int, order_id: str) -> bool:
        """Sets items aside. The stock names the order, so a repeated call takes nothing more."""
        while entry := self.stock.get(item):
            stock = parse(entry.value)
            if order_id in stock["held"]:
                return True
            # A finished order has no hold either. If it is confirmed after this read, the put below fails.
            if stock["left"] < quantity or parse(self.orders.get(order_id).value)["status"] != "pending":
                return False
            stock["left"] -= quantity
            stock["held"][order_id] = quantity
            with suppress(merganser.Changed):  # Another buyer was faster, so look again.
                entry.put(json.dumps(stock), if_unchanged=True)
                return True
        return False

    def end_hold(self, item: str, order_id: str, is_sold: bool) -> None:
        def change(values: list[bytes]) -> str:
            stock = parse(values[0])
            quantity = stock["held"].pop(order_id, 0)
            if not is_sold:
                stock["left"] += quantity
            return json.dumps(stock)

        entry = self.stock.get(item)
        if entry and order_id in parse(entry.value)["held"]:
            self.stock.update(item, change)

    def finish_abandoned_orders(self) -> None:
        """Run this now and then, for checkouts whose process has crashed or given up."""
        for entry in self.orders.scan():
            if parse(entry.value)["status"] == "pending":
                self.finish(entry.key.decode())
        for entry in self.stock.scan():
            for order_id in parse(entry.value)["held"]:
                self.finish(order_id)


def parse(value: bytes | None) -> dict[str, Any]:
    return dict(json.loads(value or "{}"))


def repeat[T](call: Callable[..., T], *arguments: object, seconds: float = 120) -> T:
    """Calls a method of the shop until it has an answer, like a buyer who presses the button again."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return call(*arguments)
        except TEMPORARY:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def main() -> None:
    tls = os.environ.get("MERGANSER_TLS", "merganser-data/client")
    shop = Shop(os.environ.get("MERGANSER_NODE", "localhost:7401"), None if tls == "none" else tls)
    with shop.db:
        shop.create_keyspaces()
        teapot = f"teapot-{secrets.token_hex(4)}"  # Each run sells a new item.
        repeat(shop.add_item, teapot, 1)
        for name, email in ("ada", "ada@a.example"), ("ada", "bob@b.example"), ("bob", "bob@b.example"):
            print(email, "gets" if repeat(shop.sign_up, name, email) else "cannot have", "the name", name)
        for name in "ada", "bob":
            token, order_id = repeat(shop.log_in, name), secrets.token_hex(16)
            repeat(shop.set_quantity, token, teapot, 1)
            for when in "orders the last teapot", "sends that order again":
                print(f"{name} {when}:", repeat(shop.check_out, token, order_id))
            repeat(shop.set_quantity, token, teapot, 0)
            repeat(shop.log_out, token)
            try:
                repeat(shop.user_of, token)
            except LoggedOut:
                print(name, "is logged out")


if __name__ == "__main__":
    main()
