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
def db() -> Iterator[merganser.Client]:
    command = ["merganser", "dev", "--temporary", "--json"]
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


@pytest.fixture
def temporary_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Makes a later `db` fixture create the node's directory here, where the test can find it."""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    return tmp_path


def test_uncertain_write(temporary_root: Path, db: merganser.Client) -> None:
    [directory] = temporary_root.glob("merganser-*")

    def write_to_paused_node() -> None:
        subprocess.run(["merganser", "dev", f"--dir={directory}", "pause", "a"], check=True)
        try:
            db.keyspace("shop-sales", timeout=3).counter("tea").add(1)
        finally:
            subprocess.run(["merganser", "dev", f"--dir={directory}", "resume", "a"], check=True)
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
