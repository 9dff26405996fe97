"""Customers who compete for the names and items of the example shop, and keep a ledger of its answers.

`shop.rs` injects the faults. It sends one request on each line of the input, and gets one line back:

- `round` is answered when a new round of shopping has begun, and more visits have ended than a round has.
- `failure` is answered when a call to the shop has failed.
- `audit` ends the shopping, and compares the shop's data with the ledger.

Any violation ends the process.
"""

import os
import random
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from shop import TEMPORARY, LoggedOut, Shop, parse, repeat

import merganser

CUSTOMERS = 6
# Each round has two new items. Every customer wants one or two of each, so some get none.
STOCK = 5
# The share of checkouts that crash after they have held an item.
CRASH_RATE = 0.1


class Crash(Exception):
    """Stands for the end of the shop's process."""


class CrashingShop(Shop):
    def hold(self, item: str, quantity: int, order_id: str) -> bool:
        is_held = super().hold(item, quantity, order_id)
        if random.random() < CRASH_RATE:
            raise Crash
        return is_held


@dataclass
class Order:
    items: dict[str, int]
    status: str | None = None
    """What the buyer was told, or None if the buyer left after a crash."""


def connect(kind: type[Shop], first_node: int, login_seconds: float = 1800) -> Shop:
    nodes = os.environ["MERGANSER_NODE"].split(",")
    first = first_node % len(nodes)
    return kind(",".join(nodes[first:] + nodes[:first]), os.environ["MERGANSER_TLS"], login_seconds)


def at_once[T](*calls: Callable[[], T]) -> list[T]:
    with ThreadPoolExecutor(len(calls)) as pool:
        return list(pool.map(lambda call: call(), calls))


class Customers:
    def __init__(self) -> None:
        self.shops = [connect(CrashingShop, number) for number in range(CUSTOMERS)]
        self.office = connect(Shop, 1)
        self.is_open = True
        self.rounds = 0
        self.failures: list[str] = []
        self.owners: dict[str, str] = {}
        self.items: list[str] = []
        self.orders: dict[str, Order] = {}
        self.ended_logins: list[str] = []

    def call[T](self, method: Callable[..., T], *arguments: object) -> T:
        def attempt() -> T:
            try:
                return method(*arguments)
            except TEMPORARY as error:
                self.failures.append(error.code)
                raise

        return repeat(attempt)

    def shop_in_rounds(self) -> None:
        while self.is_open:
            self.race_for_name(f"ada-{self.rounds}")
            items = [f"cup-{self.rounds}", f"pot-{self.rounds}"]
            self.items += items
            for item in items:
                self.call(self.office.add_item, item, STOCK)
            at_once(*(partial(self.visit, number, items) for number in range(CUSTOMERS)))
            self.rounds += 1

    def finish_abandoned_orders(self) -> None:
        """This competes with the checkouts that are still running."""
        while self.is_open:
            repeat(self.office.finish_abandoned_orders)
            time.sleep(0.5)

    def race_for_name(self, name: str) -> None:
        emails = [f"{number}@shop.example" for number in range(CUSTOMERS)]
        pairs = zip(self.shops, emails, strict=True)
        answers = at_once(*(partial(self.call, shop.sign_up, name, email) for shop, email in pairs))
        assert answers.count(True) == 1, f"the answers for the name {name} were {answers}"
        self.owners[name] = emails[answers.index(True)]
        assert self.call(self.office.sign_up, name, self.owners[name]), "a repeated sign-up lost its name"

    def visit(self, number: int, items: list[str]) -> None:
        """A customer shops with two devices, which use different nodes."""
        devices = [self.shops[number], self.shops[(number + 1) % CUSTOMERS]]
        name = f"customer-{self.rounds}-{number}"
        token = self.call(devices[0].log_in, name)
        order = self.orders[name] = Order({item: random.randint(1, 2) for item in random.sample(items, 2)})
        edits = zip(devices, order.items.items(), strict=True)
        at_once(*(partial(self.call, device.set_quantity, token, *edit) for device, edit in edits))
        for device in devices[: random.randint(1, 2)]:  # Some buyers try again after a crash.
            with suppress(Crash):
                status = self.call(device.check_out, token, name)
                assert order.status in (None, status), f"{name} was told {status} after {order}"
                order.status = status

        refresh = partial(self.is_logged_in, devices[1], token)
        at_once(partial(self.call, devices[0].log_out, token), refresh)
        assert not self.is_logged_in(devices[1], token), f"{name} is logged in after a logout"
        self.ended_logins.append(token)

    def is_logged_in(self, shop: Shop, token: str) -> bool:
        with suppress(LoggedOut):
            self.call(shop.user_of, token)
            return True
        return False

    def read(self, keyspace: merganser.Keyspace, key: str) -> bytes | None:
        return repeat(keyspace.get, key).value

    def audit(self) -> str:
        office = self.office
        repeat(office.finish_abandoned_orders)
        for name, email in self.owners.items():
            assert self.read(office.users, name) == email.encode(), f"{name} does not belong to {email}"
        for token in self.ended_logins:
            assert not self.is_logged_in(office, token), "a login has returned"

        sold: Counter[str] = Counter()
        statuses: Counter[str] = Counter()
        for order_id, order in self.orders.items():
            stored = parse(self.read(office.orders, order_id))
            assert stored["items"] == order.items, f"{order} is stored as {stored}"
            assert stored["status"] != "pending" and order.status in (None, stored["status"]), (order, stored)
            statuses[stored["status"]] += 1
            if stored["status"] == "confirmed":
                sold.update(order.items)
        for item in self.items:
            stock = parse(self.read(office.stock, item))
            assert sold[item] <= STOCK, f"{sold[item]} of {STOCK} {item} were sold"
            assert stock == {"left": STOCK - sold[item], "held": {}}, f"{item}: sold {sold[item]}, {stock}"
        assert statuses["confirmed"] and statuses["sold out"], f"the buyers did not compete: {statuses}"

        abandoned = sum(order.status is None for order in self.orders.values())
        return (
            f"{len(self.owners)} names, {len(self.ended_logins)} logouts, orders {dict(statuses)} of which "
            f"{abandoned} were abandoned, {sold.total()} items sold, errors {dict(Counter(self.failures))}"
        )


def exit_after_error(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main() -> None:
    threading.excepthook = exit_after_error
    customers = Customers()
    customers.office.create_keyspaces()
    brief_login = repeat(connect(Shop, 0, login_seconds=1).log_in, "ada")
    jobs = customers.shop_in_rounds, customers.finish_abandoned_orders
    threads = [threading.Thread(target=job, daemon=True) for job in jobs]
    for thread in threads:
        thread.start()

    while (request := sys.stdin.readline().strip()) != "audit":
        visits, failures = len(customers.ended_logins), len(customers.failures)
        if request == "round":
            while len(customers.ended_logins) <= visits + CUSTOMERS:
                time.sleep(0.05)
        elif request == "failure":
            while len(customers.failures) == failures:
                time.sleep(0.05)
        else:
            sys.exit(f"unknown request {request!r}")
        print(request, flush=True)

    customers.is_open = False
    for thread in threads:
        thread.join()
    while customers.read(customers.office.logins, brief_login) is not None:  # It must expire.
        time.sleep(0.05)
    print(customers.audit(), flush=True)


if __name__ == "__main__":
    main()
