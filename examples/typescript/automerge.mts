// Two devices edit one Automerge document. Run it in the directory where `merganser dev` is running.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import * as Automerge from "@automerge/automerge";
import { connect } from "merganser";
import { AutomergeRemote } from "merganser/automerge";

type Note = { text: string };

const nodes = process.env.MERGANSER_NODE ?? "localhost:7401";
const tls = process.env.MERGANSER_TLS ?? "merganser-data/client";
// The nodes compile this large plugin when it is first used.
const db = await connect(nodes, { tls, timeoutMs: 120_000, attemptsMax: 120 });

await db.createKeyspace("notes", { policy: "automerge" }, { ifAbsent: true });
const notes = db.keyspace("notes");
const key = randomUUID();
const [phoneRemote, laptopRemote] = [new AutomergeRemote(notes, key), new AutomergeRemote(notes, key)];

let phone = await phoneRemote.sync(Automerge.from<Note>({ text: "Buy milk" }));
let laptop = await laptopRemote.sync(Automerge.init<Note>());

// Both edit the text offline.
phone = Automerge.change(phone, (note) => Automerge.splice(note, ["text"], 4, 0, "oat "));
laptop = Automerge.change(laptop, (note) => Automerge.splice(note, ["text"], 8, 0, " and tea"));

phone = await phoneRemote.sync(phone);
laptop = await laptopRemote.sync(laptop);
phone = await phoneRemote.sync(phone);

// A client without Automerge can query the merged text.
const stored = String((await notes.query(key, "text")).result);
for (const text of [phone.text, laptop.text, stored]) assert.equal(text, "Buy oat milk and tea");
console.log(stored);

db.close();
