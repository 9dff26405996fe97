"""Reads, writes and resolves a conflict. Run it in the directory where `merganser dev` is running."""

import os

import merganser

nodes = os.environ.get("MERGANSER_NODE", "localhost:7401")
tls = os.environ.get("MERGANSER_TLS", "merganser-data/client")

with merganser.connect(nodes, tls=tls) as db:
    db.admin.create_keyspace("carts", policy="siblings", exist_ok=True)
    carts = db.keyspace("carts")

    # Two writers read the same version, so both of their writes are kept.
    phone, laptop = carts.get("ada"), carts.get("ada")
    phone.put("milk")
    laptop.put("tea")
    print(sorted(carts.get("ada").values))  # [b'milk', b'tea']

    carts.update("ada", lambda values: b",".join(sorted(values)))
    print(carts.get("ada").value)  # b'milk,tea'

    db.admin.create_keyspace("hits", policy="lattice:pn-counter", exist_ok=True)
    home = db.keyspace("hits").counter("home")
    home.add(1)  # counts once, even if it is retried
    print(home.get())
