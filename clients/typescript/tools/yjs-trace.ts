// Replays the editing trace of `tests/data` with Yjs, for `tests/cluster/yjs.rs`.
//
//   MERGANSER_NODE=NODE,NODE,NODE MERGANSER_TLS=CERTIFICATES node dist/tools/yjs-trace.js KEYSTROKES|whole
//
// Run clients/typescript/build first. It needs a cluster of `merganser dev` with the nodes a, b and c, and a new
// keyspace from `merganser keyspace create docs --policy yjs`. CERTIFICATES is the cluster's directory for clients.
// The result goes to standard error.
//
// Two people type through different nodes, and each gets the other's keystrokes only from the cluster. To partition
// the network, this program prints a command for `merganser dev`, and waits for a line of input that says it is done.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { gunzipSync } from "node:zlib";
import * as Y from "yjs";
import { connect } from "../src/index.js";
import { YjsRemote } from "../src/yjs.js";

const TRACE = join(import.meta.dirname, "../../../../tests/data/friendsforever.json.gz");
const KEY = "episode";
const ROUNDS = 20;
/** The commands before some of the rounds. */
const COMMANDS = new Map([
  [4, "cut a | b c"],
  [8, "heal"],
  [12, "cut b | a c"],
  [16, "heal"],
]);
const PATIENCE = { timeoutMs: 240_000 };

interface Transaction {
  parents: number[];
  agent: number;
  patches: [position: number, deleted: number, inserted: string][];
}

/** Returns the update of each transaction, made in a document that has seen exactly what its author had. */
function record(transactions: Transaction[]): Uint8Array[] {
  const updates: Uint8Array[] = [];
  const authors = [0, 1].map(() => ({ doc: new Y.Doc(), seenUntil: 0 }));
  for (const [agent, { doc }] of authors.entries()) {
    // In one place the order of two insertions depends on the client ids. These give the text of the trace.
    doc.clientID = 4_000_000_000 + agent;
    doc.on("update", (update, origin) => {
      if (origin === "typed") updates.push(update);
    });
  }
  for (const { parents, agent, patches } of transactions) {
    const author = authors[agent];
    const latestSeen = Math.max(...parents.filter((parent) => transactions[parent].agent !== agent));
    for (; author.seenUntil <= latestSeen; author.seenUntil++) {
      if (transactions[author.seenUntil].agent !== agent) Y.applyUpdate(author.doc, updates[author.seenUntil]);
    }
    const text = author.doc.getText("text");
    author.doc.transact(() => {
      for (const [position, deleted, inserted] of patches) {
        text.delete(position, deleted);
        text.insert(position, inserted);
      }
    }, "typed");
  }
  assert.equal(updates.length, transactions.length);
  return updates;
}

/** Connects a new document through one node. */
async function open(address: string) {
  const db = await connect(address, { tls: process.env.MERGANSER_TLS, ...PATIENCE });
  const keyspace = db.keyspace("docs");
  const doc = new Y.Doc();
  const remote = new YjsRemote(keyspace, KEY, doc, {
    batchMs: 0,
    create: true,
    onError: (error) => assert.fail(error),
  });
  await remote.loaded(PATIENCE);
  return { db, keyspace, doc, remote };
}

async function eventually(what: string, condition: () => boolean): Promise<void> {
  const deadline = performance.now() + PATIENCE.timeoutMs;
  while (!condition()) {
    assert.ok(performance.now() < deadline, `timed out: ${what}`);
    await setTimeout(50);
  }
}

const trace = JSON.parse(String(gunzipSync(readFileSync(TRACE)))) as { txns: Transaction[]; endContent: string };
const isWhole = process.argv[2] === "whole";
const transactions = isWhole ? trace.txns : trace.txns.slice(0, Number(process.argv[2]));
const updates = record(transactions);
const alone = new Y.Doc();
for (const update of updates) Y.applyUpdate(alone, update);
const expected = alone.getText("text").toString();
if (isWhole) assert.ok(expected === trace.endContent, "Yjs alone does not end as the trace says");

const addresses = String(process.env.MERGANSER_NODE).split(",");
const people = [await open(addresses[0]), await open(addresses[1])];
const input = createInterface({ input: process.stdin });
const replies = input[Symbol.asyncIterator]();
const perRound = Math.ceil(updates.length / ROUNDS);
let isPartitioned = false;

for (let round = 0; round < ROUNDS; round++) {
  const command = COMMANDS.get(round);
  if (command !== undefined) {
    console.log(command);
    await replies.next();
    isPartitioned = command !== "heal";
  }
  const [start, end] = [round * perRound, (round + 1) * perRound];
  for (const [agent, { keyspace, doc, remote }] of people.entries()) {
    const typed = Y.mergeUpdates(updates.slice(start, end).filter((_, at) => transactions[start + at].agent === agent));
    Y.applyUpdate(doc, typed);
    doc.getMap("rounds").set(`${round} of ${agent}`, true);
    // The trace had no partition, so these keystrokes build on some that the other side holds back. The document
    // cannot show or send them yet. Sending them directly gives each side a state with gaps.
    if (isPartitioned) await keyspace.apply(KEY, typed);
    await remote.flush(PATIENCE);
  }
  if (isPartitioned) {
    assert.ok(!people[0].doc.getMap("rounds").has(`${round} of 1`), "an edit has crossed the partition");
  } else {
    const hasAll = (doc: Y.Doc) => doc.getMap("rounds").size === 2 * (round + 1) && !doc.store.pendingStructs;
    await eventually(`round ${round} reaches both`, () => people.every(({ doc }) => hasAll(doc)));
  }
}

const hasText = ({ doc }: { doc: Y.Doc }) => doc.getText("text").toString() === expected;
await eventually("both have the text", () => people.every(hasText));
for (const { db, remote } of people) {
  await remote.close(PATIENCE);
  db.close();
}
const newcomer = await open(addresses[2]);
await eventually("a new client has the text", () => hasText(newcomer));
assert.equal(newcomer.doc.getMap("rounds").size, 2 * ROUNDS);
const stored = (await newcomer.keyspace.get(KEY)).value?.length;
console.error(`${updates.length} keystrokes gave ${expected.length} characters, stored in ${stored} bytes`);
await newcomer.remote.close(PATIENCE);
newcomer.db.close();
input.close();
