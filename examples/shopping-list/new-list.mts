// Creates the editors' keyspace if it is missing, and deletes its shopping list.

import { connect } from "merganser";

const { MERGANSER_NODE: nodes = "localhost:7401", MERGANSER_TLS: tls = "merganser-data/client" } = process.env;
const db = await connect(nodes, { tls: tls === "none" ? undefined : tls });
await db.createKeyspace("lists", { policy: "json-merge" }, { ifAbsent: true });
await db.keyspace("lists").update("shopping", () => null);
db.close();
