"""The code of docs/how-to/choose-policy-and-quorums.md. Create its keyspaces first."""

import os
import secrets

import merganser

nodes = os.environ.get("MERGANSER_NODE", "localhost:7401")
db = merganser.connect(nodes, tls=os.environ.get("MERGANSER_TLS", "merganser-data/client"))


def claim(name: str, email: str) -> bool:
    names = db.keyspace("names")
    try:
        names.put(name, email, if_absent=True)
        return True
    except merganser.Changed:
        return names.get(name).value == email.encode()


def take_one(item: str) -> bool:
    while True:
        stock = db.keyspace("stock").get(item)
        left = int(stock.value or 0)
        if left == 0:
            return False
        try:
            stock.put(str(left - 1), if_unchanged=True)
            return True
        except merganser.Changed:
            continue  # Another buyer was faster.


def acquire(job: str, worker: str) -> merganser.Lease | None:
    try:
        return db.keyspace("leases").acquire_lease(job, worker, ttl=30, wait=0)
    except merganser.Changed:
        return None


def set_quantity(user: str, item: str, quantity: int) -> None:
    db.keyspace("user-carts").merge_patch(user, {item: quantity})


def refresh(token: str) -> bool:
    while True:
        login = db.keyspace("logins").get(token)
        if login.value is None:
            return False
        try:
            login.put(login.value, if_unchanged=True)
            return True
        except merganser.Changed:
            continue  # That was a logout or another refresh.


def log_out(token: str) -> None:
    db.keyspace("logins").delete(token, blind=True)


def count_view(page: str) -> None:
    db.keyspace("views").counter(page).add(1)


def is_allowed(user: str, limit: int) -> bool:
    return db.keyspace("limits").counter(user).add_and_get(1) <= limit


def cache(page: str, html: str) -> None:
    db.keyspace("pages").put(page, html, blind=True)


with db:
    key = secrets.token_hex(8)  # Each run has its own key in every keyspace.
    print("name:", claim(key, "ada@a.example"), claim(key, "bob@b.example"))

    db.keyspace("stock").put(key, "1", if_absent=True)
    print("stock:", take_one(key), take_one(key))

    first, second = acquire(key, "ada"), acquire(key, "bob")
    assert first
    token = first.token
    first.release()
    third = acquire(key, "bob")
    assert third
    print("lease:", bool(token), second is not None, third.token > token)
    third.release()

    set_quantity(key, "milk", 1)
    set_quantity(key, "tea", 2)
    cart = db.keyspace("user-carts").document(key).get() or {}
    print("cart:", cart["milk"], cart["tea"])

    db.keyspace("logins").put(key, "ada", if_absent=True)
    before = refresh(key)
    log_out(key)
    print("login:", before, refresh(key))

    count_view(key)
    count_view(key)
    print("counter:", db.keyspace("views").counter(key).get())

    print("limit:", is_allowed(key, 2), is_allowed(key, 2), is_allowed(key, 2))

    cache(key, "<h1>Tea</h1>")
    print("cache:", db.keyspace("pages").get(key).values[0].decode())
