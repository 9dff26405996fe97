"""The code of docs/how-to/write-an-application.md."""

import json
from collections.abc import Callable, Iterable, Iterator

import merganser


def create_keyspaces(db: merganser.Client) -> None:
    db.admin.create_keyspace("shop-carts", policy="json-merge", exist_ok=True)
    db.admin.create_keyspace("shop-sales", policy="pn-counter", exist_ok=True)


Cart = dict[str, int]


def add_item(db: merganser.Client, user: str, item: str) -> None:
    document = db.keyspace("shop-carts").document(user)
    document.update(lambda cart: {**cart, item: cart.get(item, 0) + 1}, on_conflict=unite)


def unite(siblings: Iterable[Cart]) -> Cart:
    united: Cart = {}
    for cart in siblings:
        for item, quantity in cart.items():
            united[item] = max(united.get(item, 0), quantity)
    return united


def count_sale(db: merganser.Client, item: str) -> None:
    db.keyspace("shop-sales").counter(item).add(1)


def confirm(db: merganser.Client, write: Callable[[], object]) -> None:
    try:
        write()
    except merganser.Uncertain as error:
        db.retry(error)


def watch_cart(db: merganser.Client, user: str) -> Iterator[Cart]:
    cart: Cart = {}
    for event in db.keyspace("shop-carts").watch(user):
        match event:
            case merganser.Entry():
                cart = unite(json.loads(value) for value in event.values)
            case merganser.Reset() | merganser.Removed():
                cart = {}
            case merganser.Synced():
                yield cart
