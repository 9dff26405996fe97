// Replays an editing trace with stock Automerge documents, for tests/cluster/trace.rs.
//
//   node dist/tools/replay-automerge.js TRACE KEYSTROKES CERTIFICATES NODE NODE NODE
//
// Run clients/typescript/build first. It needs a cluster of `merganser dev` with the nodes a, b and c, whose addresses
// are the last arguments, and a new keyspace from `merganser keyspace create docs --policy automerge`. TRACE is
// tests/data/friendsforever.json.gz, KEYSTROKES a number, and CERTIFICATES the cluster's directory for clients.
//
// Two authors type, each syncing through one of the first two nodes, and then a new device syncs through the third. A
// line of standard output, such as `cut a | b c`, is a command for the cluster's console. The program then waits for a
// line of input, which says that it has been carried out. The result goes to standard error.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { gunzipSync } from "node:zlib";
import * as Automerge from "@automerge/automerge";
import { AutomergeRemote } from "../src/automerge.js";
import { connect } from "../src/index.js";

interface Trace {
  endContent: string;
  txns: { parents: number[]; agent: number; patches: [number, number, string][] }[];
}

type Doc = Automerge.Doc<{ text: string }>;

const KEYSTROKES_PER_SYNC = 200;
/** Spread evenly over the replay. The last partition is healed when both have stopped typing. */
const COMMANDS = ["cut a | b c", "heal", "cut b | a c"];

const [path, keystrokes, tls, ...nodes] = process.argv.slice(2);
const trace = JSON.parse(gunzipSync(readFileSync(path)).toString()) as Trace;
const txns = trace.txns.slice(0, Number(keystrokes));

const input = createInterface({ input: process.stdin });
const lines = input[Symbol.asyncIterator]();
async function command(line: string): Promise<void> {
  console.log(line);
  await lines.next();
}

const clients = await Promise.all(nodes.map((node) => connect(node, { tls, timeoutMs: 60_000, attemptsMax: 100 })));
// The nodes take a while to compile this large plugin.
while ((await clients[0].describeKeyspace("docs")).prepared?.waiting.length !== 0) await setTimeout(250);
const remotes = clients.map((client) => new AutomergeRemote(client.keyspace("docs"), "episode"));
const first: Doc = await remotes[0].sync(Automerge.from({ text: "" }), { write: "all" });

// A position in the trace refers to exactly what its author had seen, which is `view`. The `device` also has
// whatever a sync has brought.
const authors = [0, 1].map(() => ({
  view: Automerge.clone(first),
  device: Automerge.clone(first),
  typed: [] as Automerge.Change[],
  /** How many of the other author's changes are in `view`. */
  seen: 0,
  /** The changes that `view` got since the last sync. */
  unsaved: [] as Automerge.Change[],
}));

async function sync(agent: number): Promise<void> {
  const author = authors[agent];
  [author.device] = Automerge.applyChanges(author.device, author.unsaved.splice(0));
  author.device = await remotes[agent].sync(author.device);
}

/** For each transaction, how many its author had made with it. */
const counts: number[] = [];
const period = Math.ceil(txns.length / (COMMANDS.length + 1));
for (const [index, { parents, agent, patches }] of txns.entries()) {
  const [author, other] = [authors[agent], authors[1 - agent]];
  const seen = Math.max(0, ...parents.filter((parent) => txns[parent].agent !== agent).map((parent) => counts[parent]));
  if (seen > author.seen) {
    const news = other.typed.slice(author.seen, seen);
    [author.view] = Automerge.applyChanges(author.view, news);
    author.unsaved.push(...news);
    author.seen = seen;
  }
  author.view = Automerge.change(author.view, (doc) => {
    for (const [position, deleted, inserted] of patches) Automerge.splice(doc, ["text"], position, deleted, inserted);
  });
  const change = Automerge.getLastLocalChange(author.view);
  assert.ok(change);
  counts.push(author.typed.push(change));
  author.unsaved.push(change);

  if (index > 0 && index % period === 0) await command(COMMANDS[index / period - 1]);
  if (index % KEYSTROKES_PER_SYNC === 0) await Promise.all([sync(0), sync(1)]);
}
await Promise.all([sync(0), sync(1)]);
await command("heal");

const expected = Automerge.merge(authors[0].view, authors[1].view).text;
if (txns.length === trace.txns.length) assert.equal(expected, trace.endContent);
const devices = [Automerge.init() as Doc, authors[0].device, authors[1].device];
for (const [at, node] of [2, 0, 1].entries()) {
  const synced = await remotes[node].sync(devices[at], { read: "all" });
  assert.equal(synced.text, expected, `through node ${node}`);
}
console.error(`${txns.length} keystrokes gave ${expected.length} characters, the same on all three devices`);
for (const client of clients) client.close();
input.close();
