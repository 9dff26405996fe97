// Two devices edit one Yjs document. Run it in the directory where `merganser dev` is running.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { connect } from "merganser";
import { YjsRemote } from "merganser/yjs";
import * as Y from "yjs";

const nodes = process.env.MERGANSER_NODE ?? "localhost:7401";
const db = await connect(nodes, { tls: process.env.MERGANSER_TLS ?? "merganser-data/client" });
await db.createKeyspace("pads", { policy: "yjs" }, { ifAbsent: true });
const pads = db.keyspace("pads");
const key = randomUUID();

const phone = new Y.Doc();
let phoneRemote = new YjsRemote(pads, key, phone, { onError: console.error });
phone.getText("text").insert(0, "Buy milk");
await phoneRemote.close(); // waits until the edit is stored

const laptop = new Y.Doc();
const laptopRemote = new YjsRemote(pads, key, laptop, { onError: console.error });
await laptopRemote.loaded();
laptop.getText("text").insert(8, " and tea");
await laptopRemote.flush();

// The phone edits offline. When it is back, it gets the laptop's edit, and the laptop sees the phone's arrive.
phone.getText("text").insert(4, "oat ");
const arrived = new Promise((resolve) => laptop.getText("text").observe(resolve));
phoneRemote = new YjsRemote(pads, key, phone, { onError: console.error });
await Promise.all([phoneRemote.loaded(), arrived]);

for (const doc of [phone, laptop]) assert.equal(doc.getText("text").toString(), "Buy oat milk and tea");
console.log(laptop.getText("text").toString());

await Promise.all([phoneRemote.close(), laptopRemote.close()]);
db.close();
