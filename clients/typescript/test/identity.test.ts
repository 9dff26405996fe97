// Which documents count as deleted, and which must not.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { InvalidContext, Stale, Unavailable } from "../src/errors.js";
import { Gateway } from "../src/gateway.js";
import { Identity } from "../src/identity.js";
import type { QueryOptions } from "../src/options.js";
import type { KeyState } from "../src/removal.js";
import { failure } from "./node.js";
import { RoomNode, until } from "./room-node.js";

const [TEMPLATE, ADA, BEN, EVE, ANCHOR] = [0, 1, 2, 3, 4];
const context = Buffer.from("read");
const STALE = new Stale("collected", failure({ stale: {} }));
const REPLACED = new InvalidContext("another keyspace");

class Key {
  ids: number[] = [];
  /** Whether a read without a context misses the document, unless it asks for more replicas. */
  lags = false;
  isReplicaDown = false;
  isSloppy = false;
  contextError: Error | undefined;
  unresolved: string | undefined;

  read({ atLeast, read }: QueryOptions): Promise<KeyState> {
    if (atLeast && this.contextError) return Promise.reject(this.contextError);
    if (read === "all" && this.isReplicaDown) return Promise.reject(new Unavailable("down", false));
    const ids = this.lags && !atLeast && read === undefined ? [] : this.ids;
    return Promise.resolve({ ids, context, unresolved: this.unresolved, isSloppy: this.isSloppy });
  }
}

async function start(t: TestContext, ids: number[], { strict = true, attemptsMax = 10 } = {}) {
  const [node, key] = [new RoomNode(), new Key()];
  const options = await node.connect(t, { attemptsMax });
  const gateway = new Gateway({ ...options, documents: options.documents.with({ strict }) });
  const open = async () => {
    const identity = new Identity(gateway, "note", {
      read: (options) => key.read(options),
      isAuthor: (id) => id !== TEMPLATE,
    });
    await identity.open();
    return identity;
  };
  key.ids = ids;
  return { node, key, open, room: await open() };
}

const CASES: [string, Partial<Key>, boolean][] = [
  ["a delete", { ids: [], isReplicaDown: true }, true],
  ["a collected tombstone", { ids: [], contextError: STALE }, true],
  ["a new document under the name", { ids: [EVE] }, true],
  ["a lagging replica", { lags: true }, false],
  ["a lagging replica and an old context", { lags: true, contextError: STALE }, false],
  ["a lagging replica and a new signing key", { lags: true, contextError: REPLACED }, false],
  ["a lost write", { ids: [ADA], contextError: STALE }, false],
  ["a truncation", { ids: [], contextError: REPLACED, isReplicaDown: true }, true],
  ["a truncation and a new document", { ids: [EVE], contextError: REPLACED }, true],
  ["a backup of an older version", { ids: [ADA], contextError: REPLACED }, false],
  ["a quarantine", { ids: [], unresolved: "quarantined" }, false],
];

for (const [name, change, isDeleted] of CASES) {
  test(`copies are ${isDeleted ? "refused" : "admitted"} after ${name}`, async (t) => {
    const { key, open, room } = await start(t, [ADA, BEN]);
    Object.assign(key, change);
    const later = await open();
    assert.equal(later.isDeletedCopy([BEN]), isDeleted);
    assert.equal(later.isDeletedCopy([EVE]), false);
    assert.equal(await room.check({ ids: [ADA, BEN], context }), isDeleted);
    assert.equal((await open()).generation, isDeleted ? 1 : 0);
  });
}

test("without a tombstone, all replicas must answer, but only once", async (t) => {
  const { key, open } = await start(t, [ADA]);
  Object.assign(key, { ids: [], contextError: STALE, isReplicaDown: true });
  await assert.rejects(open(), Unavailable);
  key.isReplicaDown = false;
  await open();
  key.isReplicaDown = true;
  assert.ok((await open()).isDeletedCopy([ADA]));
});

test("a restore undoes a delete", async (t) => {
  const { key, open } = await start(t, [ADA, BEN]);
  key.ids = [];
  await open();
  Object.assign(key, { ids: [ADA], contextError: REPLACED });
  assert.ok(!(await open()).isDeletedCopy([ADA, BEN]));
});

test("a restore undoes a truncation, even with part of a mark", async (t) => {
  const { key, open } = await start(t, [TEMPLATE, ADA]);
  Object.assign(key, { ids: [], contextError: REPLACED });
  assert.ok((await open()).isDeletedCopy([TEMPLATE, ADA]));
  key.ids = [TEMPLATE];
  assert.ok(!(await open()).isDeletedCopy([TEMPLATE, ADA]));
});

test("a restore of a new document does not undo the delete of one with the same template", async (t) => {
  const { key, open } = await start(t, [TEMPLATE, ADA]);
  key.ids = [];
  const room = await open();
  key.ids = [ANCHOR];
  await room.recordAnchor(ANCHOR, context, [TEMPLATE, BEN]);
  Object.assign(key, { ids: [ANCHOR, TEMPLATE, BEN], contextError: REPLACED });
  const later = await open();
  assert.deepEqual([later.isDeletedCopy([TEMPLATE, ADA]), later.isDeletedCopy([TEMPLATE, BEN])], [true, false]);
  key.ids = [TEMPLATE, ADA];
  assert.ok(!(await open()).isDeletedCopy([TEMPLATE, ADA]));
});

test("a new document that follows a room's read of the record is no restore", async (t) => {
  const { node, key, open, room } = await start(t, [TEMPLATE, ADA]);
  const outdated = new Map(node.records.entries);
  Object.assign(key, { ids: [], contextError: REPLACED });
  const successor = await open();
  key.ids = [ANCHOR];
  await successor.recordAnchor(ANCHOR, context, [TEMPLATE]);
  key.ids = [ANCHOR, TEMPLATE];
  const scans = [outdated, node.records.entries];
  node.records.beforeScan = () => (node.records.entries = scans.shift() ?? node.records.entries);
  assert.ok(await room.check({ ids: [TEMPLATE, ADA], context }));
});

test("a room whose read of the record has just failed learns of a delete", async (t) => {
  const { node, key, open, room } = await start(t, []);
  node.records.hasQuorum = false;
  await room.check();
  node.records.hasQuorum = true;
  key.ids = [ADA];
  await open();
  key.ids = [];
  await room.check();
  assert.ok(room.isDeletedCopy([ADA]));
});

test("an open room needs no primaries of its record after a restore", async (t) => {
  const { node, key, room } = await start(t, [ADA, BEN]);
  node.records.hasQuorum = false;
  Object.assign(key, { ids: [ADA], contextError: REPLACED });
  assert.ok(!(await room.check({ ids: [ADA, BEN], context })));
});

test("an open room needs no record", async (t) => {
  const { node, key, open, room } = await start(t, [ADA]);
  node.records.entries.clear();
  key.ids = [];
  assert.ok(!(await open()).isDeletedCopy([ADA]));
  assert.ok(await room.check({ ids: [ADA], context }));
  assert.ok((await open()).isDeletedCopy([ADA]));
});

for (const [name, change, isDeleted] of CASES) {
  test(`a first save is ${isDeleted ? "refused" : "admitted"} after ${name} without a later record`, async (t) => {
    const { key, open, room } = await start(t, []);
    key.ids = [ANCHOR];
    assert.ok(!(await room.recordAnchor(ANCHOR, context, [ADA, BEN])));
    Object.assign(key, { ids: [ADA, BEN] }, change);
    if (!isDeleted && key.ids.length > 0) key.ids = [ANCHOR, ...key.ids];
    assert.equal((await open()).isDeletedCopy([BEN]), isDeleted);
  });
}

test("authors whose save never came are refused only after a delete", async (t) => {
  const { key, open, room } = await start(t, []);
  key.ids = [ANCHOR];
  await room.recordAnchor(ANCHOR, context, [TEMPLATE, ADA]);
  for (key.contextError of [undefined, STALE, REPLACED]) assert.ok(!(await open()).isDeletedCopy([ADA]));
  key.ids = [];
  const later = await open();
  assert.deepEqual([later.isDeletedCopy([ADA]), later.isDeletedCopy([TEMPLATE])], [true, false]);
});

test("an anchor that is deleted before its record stops the save", async (t) => {
  const { open, room } = await start(t, []);
  assert.ok(await room.recordAnchor(ANCHOR, context, [ADA]));
  assert.ok((await open()).isDeletedCopy([ADA]));
});

test("a backup from before many anchors is no delete", async (t) => {
  const { key, open, room } = await start(t, [ADA, BEN]);
  for (let anchor = ANCHOR; anchor < ANCHOR + 4; anchor++) {
    key.ids.push(anchor);
    await room.recordAnchor(anchor, context, [ADA, BEN, EVE]);
  }
  const copy = key.ids;
  Object.assign(key, { ids: [ADA, BEN], contextError: REPLACED });
  assert.ok(!(await open()).isDeletedCopy(copy));
});

test("with sloppy quorums, a document that all primaries lack may be live", async (t) => {
  const { key, open, room } = await start(t, [], { strict: false });
  Object.assign(key, { ids: [ANCHOR], isSloppy: true });
  await room.recordAnchor(ANCHOR, context, [ADA]);
  Object.assign(key, { ids: [], isSloppy: false, contextError: STALE });
  assert.ok(!(await room.check({ ids: [ANCHOR, ADA], context })));
  assert.ok(!(await open()).isDeletedCopy([ANCHOR, ADA]));
});

test("with sloppy quorums, a document that the primaries have lost is deleted", async (t) => {
  const { key, open, room } = await start(t, [], { strict: false });
  key.ids = [ANCHOR];
  await room.recordAnchor(ANCHOR, context, [ADA]);
  Object.assign(key, { ids: [], contextError: STALE });
  assert.ok(await room.check({ ids: [ANCHOR, ADA], context }));
  assert.ok((await open()).isDeletedCopy([ADA]));
});

test("with sloppy quorums, a document is recorded once its primaries are back", async (t) => {
  const { node, key, open, room } = await start(t, [], { strict: false });
  Object.assign(key, { ids: [ANCHOR], isSloppy: true });
  await room.recordAnchor(ANCHOR, context, [ADA]);
  Object.assign(key, { ids: [ANCHOR, ADA], isSloppy: false });
  await until(() => node.records.summary);
  key.ids = [];
  assert.ok((await open()).isDeletedCopy([ADA]));
});

test("with sloppy quorums, a document opens without a quorum for its record", async (t) => {
  const { node, key, open } = await start(t, [ADA], { strict: false });
  node.records.hasQuorum = false;
  key.ids = [];
  assert.ok((await open()).isDeletedCopy([ADA]));
});

/** Creates the document in two datacenters, neither of which sees the other's writes until both are done. */
async function createTwice(t: TestContext) {
  const { node, key, open, room } = await start(t, []);
  const other = await open();
  key.ids = [ANCHOR];
  await room.recordAnchor(ANCHOR, context, [ADA]);
  const earlier = node.records.entries;
  node.records.entries = new Map();
  key.ids = [ANCHOR + 1];
  await other.recordAnchor(ANCHOR + 1, context, [BEN]);
  node.records.entries = new Map([...earlier, ...node.records.entries]);
  key.ids = [ANCHOR, ANCHOR + 1, ADA, BEN];
  return { node, key, open };
}

for (const contextError of [undefined, STALE, REPLACED]) {
  test(`the records of two datacenters both count (${contextError?.message ?? "tombstone"})`, async (t) => {
    const { node, key, open } = await createTwice(t);
    Object.assign(key, { ids: [], contextError });
    const later = await open();
    assert.deepEqual(
      [ADA, BEN, EVE].map((id) => later.isDeletedCopy([id])),
      [true, true, false],
    );
    assert.deepEqual([later.generation, node.records.entries.size], [1, 2]);
  });
}

test("a backup with the marks of only one record is no delete", async (t) => {
  const { key, open } = await createTwice(t);
  const copy = key.ids;
  Object.assign(key, { ids: [ANCHOR, ADA], contextError: REPLACED });
  assert.ok(!(await open()).isDeletedCopy(copy));
});

for (const knowsDelete of [false, true]) {
  test(`a restore undoes a delete in an unmerged record that ${knowsDelete ? "has" : "lacks"} it`, async (t) => {
    const { node, key, open } = await start(t, [ADA]);
    key.ids = [];
    await open();
    const marks = knowsDelete ? { generation: 1, deleted: [[BEN]] } : { live: [[BEN]] };
    node.records.entries.set("late", Buffer.from(JSON.stringify({ ...marks, context: context.toString("base64") })));
    Object.assign(key, { ids: [ADA], contextError: REPLACED });
    assert.ok(!(await open()).isDeletedCopy([ADA, BEN]));
  });
}

test("a restore of a deleted document deletes its successor", async (t) => {
  const { key, open } = await start(t, [ADA]);
  key.ids = [EVE];
  await open();
  Object.assign(key, { ids: [ADA], contextError: REPLACED });
  const later = await open();
  assert.deepEqual([later.isDeletedCopy([ADA]), later.isDeletedCopy([EVE])], [false, true]);
});

test("with sloppy quorums, an open room needs no record, and waits for no primary", async (t) => {
  const { node, key, room } = await start(t, [ADA], { strict: false });
  node.records.entries.clear();
  Object.assign(key, { ids: [], contextError: STALE, isReplicaDown: true });
  assert.ok(!(await room.check({ ids: [ADA, BEN], context })));
  key.isReplicaDown = false;
  assert.ok(await room.check({ ids: [ADA, BEN], context }));
});

test("a record outlasts an unresolved read that lacks its marks", async (t) => {
  const { key, open } = await createTwice(t);
  Object.assign(key, { ids: [ANCHOR], unresolved: "quarantined" });
  assert.ok(!(await open()).isDeletedCopy([BEN]));
  Object.assign(key, { ids: [], unresolved: undefined });
  assert.ok((await open()).isDeletedCopy([BEN]));
});

test("a summary without other entries is read", async (t) => {
  const { node, open } = await start(t, []);
  const marks = { live: [[ANCHOR]], deleted: [[BEN]], anchor: ANCHOR, authors: [[ADA]] };
  const record = { ...marks, generation: 1, context: context.toString("base64") };
  node.records.entries.set("", Buffer.from(JSON.stringify(record)));
  const later = await open();
  assert.deepEqual([later.isDeletedCopy([ADA]), later.isDeletedCopy([BEN]), later.generation], [true, true, 2]);
});

/** Lets another gateway write the summary just after the next put. Returns that entry. */
function raceSummary({ records }: RoomNode, authors: number[][]): Buffer {
  const marks = { live: [[ANCHOR]], deleted: [], anchor: ANCHOR, authors };
  const entry = Buffer.from(JSON.stringify({ ...marks, generation: 0, context: context.toString("base64") }));
  records.afterPut = () => {
    records.afterPut = undefined;
    records.entries.set("", entry);
  };
  return entry;
}

test("a concurrent summary is kept", async (t) => {
  const { node, key, open, room } = await start(t, []);
  key.ids = [ANCHOR];
  raceSummary(node, [[ADA]]);
  await room.recordIfNew({ ids: [ANCHOR], context });
  key.ids = [];
  assert.ok((await open()).isDeletedCopy([ADA]));
});

test("the summary gets the authors of both concurrent first saves", async (t) => {
  const { node, key, room } = await start(t, []);
  key.ids = [ANCHOR, ANCHOR + 1];
  const earlier = raceSummary(node, [[ADA]]);
  await room.recordAnchor(ANCHOR + 1, context, [BEN]);
  await until(() => node.records.summary !== earlier);
  assert.ok(String(node.records.summary).includes(`"authors":[[${ADA}],[${BEN}]]`));
});

test("an anchor shows a delete although the template is stored again", async (t) => {
  const { key, open, room } = await start(t, [TEMPLATE]);
  key.ids = [TEMPLATE, ANCHOR];
  await room.recordAnchor(ANCHOR, context, [TEMPLATE, ADA]);
  key.ids = [TEMPLATE];
  const later = await open();
  assert.deepEqual([later.isDeletedCopy([TEMPLATE, ADA]), later.isDeletedCopy([TEMPLATE])], [true, false]);
});

test("a room may store what its server applies after a delete", async (t) => {
  const { key, open } = await start(t, [TEMPLATE]);
  key.ids = [];
  assert.ok(!(await open()).hasDeletedCopy([TEMPLATE]));
});

test("a delete while a document is opened is recorded", async (t) => {
  const { open, room } = await start(t, []);
  assert.ok(await room.open({ ids: [ADA], context }));
  assert.ok((await open()).isDeletedCopy([ADA]));
});

test("two gateways can create a document at once", async (t) => {
  const { key, open, room } = await start(t, []);
  const other = await open();
  key.ids = [ADA, BEN];
  const results = await Promise.all([room.check({ ids: [ADA], context }), other.check({ ids: [BEN], context })]);
  assert.deepEqual(results, [false, false]);
});

test("uncertain writes of a record add only one entry", async (t) => {
  // The client's own retries would last until the room retries in the background, which adds another entry.
  const { node, room } = await start(t, [ADA], { attemptsMax: 1 });
  const { records } = node;
  const before = records.entries.size;
  records.storesFailedPuts = true;
  records.putFailure = failure({ uncertain: {} });
  for (let round = 0; round < 2; round++) await room.check({ ids: [ADA], context });
  assert.equal(records.entries.size, before + 1);
  records.putFailure = undefined;
  await room.check({ ids: [ADA], context });
  assert.equal(records.entries.size, before);
});

test("a record stays small", async (t) => {
  const { node, key, open } = await start(t, []);
  for (let round = 1; round <= 20; round++) {
    key.ids = Array.from({ length: 100 }, (_, index) => round * 1e8 + index);
    await open();
  }
  assert.equal(node.records.entries.size, 2);
  assert.ok(node.records.summary && node.records.summary.length < 2500);
});
