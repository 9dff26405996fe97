// Two devices edit one Automerge document. Run it in the directory where `merganser dev` is running.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout } from "node:timers/promises";
import * as Automerge from "@automerge/automerge";
import { connect } from "merganser";
import { AutomergeRemote } from "merganser/automerge";

type Note = { text: string };

const nodes = process.env.MERGANSER_NODE ?? "localhost:7401";
const db = await connect(nodes, { tls: process.env.MERGANSER_TLS ?? "merganser-data/client" });

await db.createKeyspace("notes", { policy: "automerge" }, { ifAbsent: true });
// The nodes take a while to compile this large plugin for the first time.
for (let seconds = 0; seconds < 300; seconds++) {
  if ((await db.describeKeyspace("notes")).prepared?.waiting.length === 0) break;
  await setTimeout(1000);
}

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
