"""Tests application.py with pytest. The program `merganser` must be on the PATH."""

import json
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from application import add_item, confirm, count_sale, create_keyspaces, unite, watch_cart

import merganser


@pytest.fixture
def db(tmp_path: Path) -> Iterator[merganser.Client]:
    command = ["merganser", "dev", "--json", "--nodes=1", "--base-port=0", f"--dir={tmp_path}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as dev:
        assert dev.stdout
        ready = json.loads(dev.stdout.readline())
        with merganser.connect(ready["nodes"][0]["client"], tls=ready["tls"], timeout=60) as db:
            create_keyspaces(db)
            yield db


def test_concurrent_writers(db: merganser.Client) -> None:
    def add(item: str) -> None:
        confirm(db, lambda: add_item(db, "ada", item))

    with ThreadPoolExecutor() as pool:
        list(pool.map(add, ["tea", "tea", "tea", "milk"]))
    assert db.keyspace("shop-carts").document("ada").get() == {"tea": 3, "milk": 1}


def test_uncertain_write(db: merganser.Client, tmp_path: Path) -> None:
    def write_to_paused_node() -> None:
        subprocess.run(["merganser", "dev", f"--dir={tmp_path}", "pause", "a"], check=True)
        try:
            db.keyspace("shop-sales", timeout=3).counter("tea").add(1)
        finally:
            subprocess.run(["merganser", "dev", f"--dir={tmp_path}", "resume", "a"], check=True)
        pytest.fail("a paused node answered")

    count_sale(db, "tea")
    confirm(db, write_to_paused_node)
    assert db.keyspace("shop-sales").counter("tea").get() == 2


def test_watch(db: merganser.Client) -> None:
    add_item(db, "ada", "tea")
    carts = watch_cart(db, "ada")
    assert next(carts) == {"tea": 1}
    db.keyspace("shop-carts").get("ada").delete()
    assert next(cart for cart in carts if cart != {"tea": 1}) == {}


def test_unite() -> None:
    assert unite([{"tea": 2}, {"tea": 1, "milk": 1}]) == {"tea": 2, "milk": 1}
