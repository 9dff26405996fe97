// Reads, writes and resolves a conflict. Run it in the directory where `merganser dev` is running.

import { connect } from "merganser";

const nodes = process.env.MERGANSER_NODE ?? "localhost:7401";
const db = await connect(nodes, { tls: process.env.MERGANSER_TLS ?? "merganser-data/client" });

await db.createKeyspace("carts", { policy: "siblings" }, { ifAbsent: true });
const carts = db.keyspace("carts");

// Two writers read the same version, so both of their writes are kept.
const [phone, laptop] = [await carts.get("ada"), await carts.get("ada")];
await phone.put("milk");
await laptop.put("tea");
console.log((await carts.get("ada")).values.map(String).sort()); // [ 'milk', 'tea' ]

await carts.update("ada", (values) => values.map(String).sort().join());
console.log((await carts.get("ada")).text()); // milk,tea

await db.createKeyspace("hits", { policy: "pn-counter" }, { ifAbsent: true });
const home = db.keyspace("hits").counter("home");
await home.add(1); // counts once, even if it is retried
console.log(await home.get());

db.close();
