// `YjsRemote`, against a node that runs the real plugin. `tests/cluster/yjs.rs` tests it against a cluster.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { status } from "@grpc/grpc-js";
import * as Y from "yjs";
import { KeyspaceReply } from "../src/generated/merganser/v1/keyspaces.js";
import * as wire from "../src/generated/merganser/v1/kv.js";
import * as errors from "../src/index.js";
import { copyContent, YjsRemote, type YjsRemoteOptions, type YjsStatus } from "../src/yjs.js";
import { answer, failure, found, scripted, written } from "./node.js";
import { edit, load, seeded, session, shuffled, view } from "./yjs-edits.js";
import * as plugin from "./yjs-plugin.js";

const DOWN = failure({ code: status.UNAVAILABLE, notServing: {} });
const FORBIDDEN = failure({ code: status.PERMISSION_DENIED, missingRight: {} });
const HOUR_MS = 3_600_000;

/** A node with one key. */
class Node {
  state: Buffer | undefined;
  quarantined: Buffer | undefined;
  /** The answers to all reads and all writes, if they are to fail. */
  readFailure: object | undefined;
  writeFailure: object | undefined;
  /** The answer to watches with a query, and to writes that have taken effect. */
  queryFailure: object | undefined;
  lateFailure: object | undefined;
  /** Whether the state awaits validation. */
  isPending = false;
  /** Whether requests go to replicas that lack what was read. */
  isStale = false;
  /** Whether the keyspace was restored, which invalidates the contexts of queries. */
  isRestored = false;
  /** Whether queries for all primaries fail. */
  isPrimaryDown = false;
  pluginConfig = "";
  /** The size of each value that a watch has delivered. */
  readonly delivered: number[] = [];
  readonly writes: { kind: string; bytes: number }[] = [];
  readonly #events = new EventEmitter().setMaxListeners(0);
  #version = 0;

  change(fields: Partial<Node>): void {
    Object.assign(this, fields);
    this.#version++;
    this.#events.emit("change");
  }

  write(kind: "apply" | "put", update: Buffer): object {
    this.writes.push({ kind, bytes: update.length });
    if (this.writeFailure) return this.writeFailure;
    if (kind === "apply" && update.length > 64 << 10) return failure({ tooLarge: {} });
    try {
      const config = this.pluginConfig;
      const states = this.state ? [this.state, update] : [update];
      this.change({
        state: kind === "apply" ? plugin.apply(this.state, update, config) : plugin.merge(states, config),
      });
      return this.lateFailure ?? written();
    } catch (error) {
      return failure({ message: String(error), invalidValue: {} });
    }
  }

  /** Returns the refusal of a write's context or condition, if there is one. */
  refusal({ context, unlessRemoved }: { context: Buffer; unlessRemoved: boolean }): object | undefined {
    if (context.length > 0 && this.isStale) return failure({ stale: {} });
    return unlessRemoved && !this.state ? failure({ changed: {} }) : undefined;
  }

  query({ path, atLeast, read }: wire.QueryRequest): object {
    if (atLeast.length > 0 && this.isStale) return failure({ stale: {} });
    if (atLeast.length > 0 && this.isRestored) return failure({ invalidContext: {} });
    if (read?.level === wire.Quorum_Level.LEVEL_ALL && this.isPrimaryDown) return failure({ notEnoughReplicas: {} });
    if (this.readFailure) return this.readFailure;
    if (!this.state) return wire.QueryReply.create({ state: wire.State.STATE_NOT_FOUND, heedsAtLeast: true });
    try {
      return answer(plugin.query(this.state, String(path)));
    } catch {
      return failure({ unresolved: {} });
    }
  }

  async watch({ key, cursor, waitMs, query }: wire.WatchRequest): Promise<object> {
    if (waitMs !== 0 && String(cursor) === String(this.#version)) await once(this.#events, "change");
    if (this.readFailure) return this.readFailure;
    const reply = found(this.state ? ["replaced below"] : []);
    if (query && this.queryFailure) return this.queryFailure;
    if (this.state) {
      const value = query ? plugin.query(this.state, String(query)) : this.state;
      reply.siblings[0].value = value;
      this.delivered.push(value.length);
    }
    if (this.isPending) {
      reply.siblings[0].apart = "pending";
      const cause = wire.Unresolved_Cause.CAUSE_PENDING;
      reply.resolution = wire.Resolution.create({
        kind: wire.Resolution_Kind.KIND_UNRESOLVED,
        reason: "pending",
        cause,
      });
    }
    if (this.quarantined) {
      reply.siblings.push(wire.Sibling.create({ value: this.quarantined, apart: "quarantined" }));
      reply.resolution = wire.Resolution.create({ kind: wire.Resolution_Kind.KIND_UNRESOLVED, reason: "quarantined" });
    }
    const isListing = cursor.length === 0;
    const next = Buffer.from(String(this.#version));
    return wire.WatchReply.create({ items: [{ key, reply }], cursor: next, reset: isListing, listingDone: isListing });
  }

  get doc(): Y.Doc {
    return load(this.state ? [this.state] : []);
  }
}

async function start(t: TestContext) {
  const node = new Node();
  const remotes: YjsRemote[] = [];
  // This hook runs before the one that closes the client.
  t.after(() => Promise.allSettled(remotes.map((remote) => remote.close({ timeoutMs: 1 }))));
  const db = await scripted(
    t,
    {
      watch: (request) => node.watch(request),
      describe: () =>
        KeyspaceReply.create({ keyspace: { settings: { pluginConfig: Buffer.from(node.pluginConfig) } } }),
      query: (request) => node.query(request),
      apply: (request) => node.refusal(request) ?? node.write("apply", request.op),
      put: (request) => node.refusal(request) ?? node.write("put", request.value),
    },
    { attemptsMax: 1 },
  );
  const open = (options: Partial<YjsRemoteOptions> = {}, doc = new Y.Doc(), key = "ada") => {
    const reported: Error[] = [];
    const statuses: YjsStatus[] = [];
    const remote = new YjsRemote(db.keyspace("notes"), key, doc, {
      onError: (error) => reported.push(error),
      onStatus: (status) => statuses.push(status),
      batchMs: 1,
      ...options,
    });
    remotes.push(remote);
    return { remote, doc, text: doc.getText(), reported, statuses };
  };
  return { node, db, open };
}

async function eventually(condition: () => boolean): Promise<void> {
  const deadline = performance.now() + 60_000;
  while (!condition()) {
    assert.ok(performance.now() < deadline, `timed out: ${String(condition)}`);
    await setTimeout(5);
  }
}

/** Returns the update of an edit in a browser's document. */
function updateOf(doc: Y.Doc, change: (doc: Y.Doc) => unknown): Uint8Array {
  let result: Uint8Array = new Uint8Array();
  doc.once("update", (update) => (result = update));
  doc.transact(() => change(doc));
  return result;
}

const fork = (doc: Y.Doc) => load([Y.encodeStateAsUpdate(doc)]);

/** Does what a server does with a browser's update. */
function admit(remote: YjsRemote, update: Uint8Array): void {
  remote.check(update);
  Y.applyUpdate(remote.doc, update);
}

/** Each move leaves about 18 bytes of history. */
function drag(shape: Y.Map<unknown>, moves: number): void {
  for (let move = 1; move <= moves; move++) for (const axis of ["x", "y"]) shape.set(axis, move);
}

test("random edits reach the other clients", async (t) => {
  const { node, open } = await start(t);
  const clients = [open(), open(), open({}, new Y.Doc({ gc: false }))];
  const history = new Y.UndoManager([clients[0].doc.getText("text"), clients[0].doc.getMap("map")]);
  const random = seeded(1);
  for (let step = 0; step < 300; step++) {
    const { doc, remote } = clients[random(3)];
    edit(doc, random);
    if (random(20) === 0) history.undo();
    if (random(5) === 0) await remote.flush();
  }
  await eventually(() => clients.every(({ doc }) => Y.equalSnapshots(Y.snapshot(doc), Y.snapshot(node.doc))));
  for (const { doc, reported } of clients) assert.deepEqual([view(doc), reported], [view(node.doc), []]);
});

test("edits are batched, and only new ones are sent", async (t) => {
  const { node, open } = await start(t);
  const { remote, text } = open({ batchMs: HOUR_MS });
  await remote.loaded();
  for (let index = 0; index < 200; index++) {
    text.insert(index, "ab");
    text.delete(index, 1);
    await Promise.resolve();
  }
  assert.equal(remote.isSaved, false);
  await remote.close();
  // The first write is the anchor.
  assert.deepEqual([node.writes.length, remote.isSaved, remote.status], [2, true, "closed"]);

  const next = open({ batchMs: HOUR_MS });
  await next.remote.flush();
  assert.equal(node.writes.length, 2);
  next.text.delete(0, 1);
  await next.remote.flush();
  assert.ok(node.writes[2].bytes < 16, `${node.writes[2].bytes} bytes for one deletion`);
});

test("large edits are sent in parts", async (t) => {
  const { node, open } = await start(t);
  const { remote, doc, text } = open({ batchMs: HOUR_MS });
  const numbers = Array.from({ length: 40_000 }, (_, index) => index);
  text.insert(0, `a${"😀".repeat(50_000)}`);
  doc.getArray("numbers").push(numbers);
  doc.getMap("files").set("image", new Uint8Array(100_000));
  doc.getText("letters").insert(0, "ab".repeat(3000));
  await remote.flush();
  assert.equal(node.writes.filter(({ kind }) => kind === "put").length, 1);
  doc.getText("letters").applyDelta(Array.from({ length: 3000 }, () => [{ retain: 1 }, { delete: 1 }]).flat());
  await remote.flush();

  const copy = open();
  await copy.remote.loaded();
  assert.equal(copy.text.toString(), text.toString());
  assert.equal(copy.doc.getText("letters").toString(), "a".repeat(3000));
  assert.deepEqual(copy.doc.getArray("numbers").toJSON(), doc.getArray("numbers").toJSON());
  assert.deepEqual(copy.doc.getMap("files").get("image"), new Uint8Array(100_000));
});

test("a client starts offline, and syncs after each outage", async (t) => {
  const { node, open } = await start(t);
  const other = new Y.Doc();
  other.getText().insert(0, "tea");
  node.change({ state: plugin.merge([Y.encodeStateAsUpdate(other)]), readFailure: DOWN, writeFailure: DOWN });
  const saved = new Y.Doc();
  saved.getText().insert(0, "milk");
  const { remote, text, statuses, reported } = open({}, saved);
  await eventually(() => remote.status === "offline");
  await assert.rejects(remote.loaded({ timeoutMs: 1 }), errors.Unavailable);
  await assert.rejects(remote.flush({ timeoutMs: 1 }), errors.Uncertain);
  node.change({ readFailure: undefined, writeFailure: undefined });
  await remote.flush();
  assert.equal(text.length, 7);

  node.change({ readFailure: DOWN, writeFailure: DOWN });
  text.insert(0, "eggs");
  await eventually(() => remote.status === "offline");
  node.change({ readFailure: undefined, writeFailure: undefined });
  await eventually(() => remote.isSaved && remote.status === "online");
  assert.equal(node.doc.getText().toString(), text.toString());
  assert.deepEqual([statuses.slice(0, 3), reported], [["offline", "online", "offline"], []]);
});

test("a client stores again what a backup lacks", async (t) => {
  const { node, open } = await start(t);
  const { remote, text } = open();
  text.insert(0, "milk and tea");
  await remote.flush();
  const backup = node.state;
  text.delete(0, 9);
  await remote.flush();
  node.change({ state: backup, isRestored: true });
  await eventually(() => node.doc.getText().toString() === "tea");
});

const stateWith = (text: string) => Buffer.from(updateOf(new Y.Doc(), (doc) => doc.getText().insert(0, text)));

for (const [removal, fields] of Object.entries<Partial<Node>>({
  "a delete": { state: undefined, isPrimaryDown: true },
  "a collected delete": { state: undefined, isStale: true },
  "a truncation": { state: undefined, isRestored: true },
  "a new document under the key": { state: stateWith("new") },
})) {
  test(`${removal} closes every remote, and stays`, async (t) => {
    const { node, open } = await start(t);
    const clients = [open({ create: true }), open(), open({ readOnly: true })];
    clients[0].text.insert(0, "old");
    await clients[0].remote.flush();
    await eventually(() => clients.every(({ text }) => text.length === 3));
    node.change(fields);
    await eventually(() => clients.every(({ reported }) => reported[0] instanceof errors.NotFound));
    for (const { remote, text } of clients) assert.deepEqual([remote.status, text.toString()], ["closed", "old"]);
    assert.equal(node.state, fields.state);
  });

  test(`a copy is refused after ${removal}`, async (t) => {
    const { node, open } = await start(t);
    const { remote, doc, text } = open();
    text.insert(0, "old");
    await remote.close();
    node.change({ ...fields, isPrimaryDown: false });
    for (const copy of [fork(doc), doc]) {
      copy.getText().insert(0, "offline");
      await assert.rejects(open({}, copy).remote.close(), errors.NotFound);
    }
    assert.equal(node.state, fields.state);
    await open({ create: true }, doc).remote.close();
    assert.match(node.doc.getText().toString(), /offlineold/);
  });
}

const TEMPLATE = stateWith("template");

type Cluster = Awaited<ReturnType<typeof start>>;

/** Replaces the key's document with one that has the template and this field. Returns its open remote. */
async function recreate({ node, open }: Cluster, field: string, { isPut = false, template = TEMPLATE } = {}) {
  node.change({ state: isPut ? template : undefined });
  const client = open({ create: !isPut }, load([template]));
  client.doc.getMap("map").set(field, 1);
  await client.remote.flush();
  return client;
}

const fieldsOf = (doc: Y.Doc): string[] => [...doc.getMap("map").keys()].sort();

for (const isPut of [false, true]) {
  const creation = `${isPut ? "a put" : "a remote"} creates from its template`;

  test(`a copy is not merged into a document that ${creation}`, async (t) => {
    const cluster = await start(t);
    const { remote, doc } = await recreate(cluster, "old", { isPut });
    await remote.close();
    await recreate(cluster, "new", { isPut });
    for (const copy of [fork(doc), doc]) await assert.rejects(cluster.open({}, copy).remote.close(), errors.NotFound);
    assert.deepEqual([fieldsOf(cluster.node.doc), fieldsOf(doc)], [["new"], ["old"]]);
  });

  test(`an open remote without a tombstone does not follow a document that ${creation}`, async (t) => {
    const elsewhere = await start(t);
    await recreate(elsewhere, "new");
    const edited = elsewhere.node.state;
    for (const fields of [
      { isStale: true, state: isPut ? TEMPLATE : edited },
      { isRestored: true, state: edited },
    ]) {
      const cluster = await start(t);
      const { doc, reported } = await recreate(cluster, "old", { isPut });
      cluster.node.change(fields);
      await eventually(() => reported[0] instanceof errors.NotFound);
      assert.deepEqual([cluster.node.state, fieldsOf(doc)], [fields.state, ["old"]]);
    }
  });
}

test("a client stores again what a backup from before the anchor lacks", async (t) => {
  const cluster = await start(t);
  await recreate(cluster, "later", { isPut: true });
  cluster.node.change({ state: TEMPLATE, isRestored: true });
  await eventually(() => fieldsOf(cluster.node.doc).includes("later"));
});

test("a saved state is a copy even under the client id that wrote it", async (t) => {
  const { node, open } = await start(t);
  const { remote, doc, text } = open();
  text.insert(0, "old");
  await remote.close();
  node.change({ state: undefined });
  const copy = fork(doc);
  copy.clientID = doc.clientID;
  await assert.rejects(open({}, copy).remote.close(), errors.NotFound);
});

test("a copy without an anchor syncs with its own document only", async (t) => {
  const cluster = await start(t);
  const { node, open } = cluster;
  const withField = (doc: Y.Doc, field: string): Y.Doc => {
    doc.getMap("map").set(field, 1);
    return doc;
  };
  const old = withField(load([TEMPLATE]), "old");
  node.change({ state: Buffer.from(Y.encodeStateAsUpdate(old)) });
  for (const field of ["phone", "laptop"]) await open({}, fork(withField(fork(old), field))).remote.close();
  assert.deepEqual(fieldsOf(node.doc), ["laptop", "old", "phone"]);
  assert.equal(node.doc.store.clients.size, 5, "only the first save adds an anchor");

  await recreate(cluster, "new");
  await assert.rejects(open({}, fork(old)).remote.close(), errors.NotFound);
  await open({}, withField(load([TEMPLATE]), "joined")).remote.close();
  assert.deepEqual(fieldsOf(node.doc), ["joined", "new"]);
});

test("the anchor of another key is part of a template", async (t) => {
  const cluster = await start(t);
  const author = cluster.open({}, new Y.Doc(), "template");
  author.text.insert(0, "template");
  await author.remote.close();
  const template = Buffer.from(Y.encodeStateAsUpdate(author.doc));
  const { remote, doc } = await recreate(cluster, "old", { template });
  await remote.close();
  await recreate(cluster, "new", { template });
  await assert.rejects(cluster.open({}, fork(doc)).remote.close(), errors.NotFound);
});

test("a save does not undo a delete that the watch has not reported", async (t) => {
  for (const value of [1, new Uint8Array(100_000)]) {
    const { node, open } = await start(t);
    node.change({ state: stateWith("old") });
    const { remote, doc } = open();
    await remote.loaded();
    node.state = undefined;
    doc.getMap("map").set("late", value);
    await assert.rejects(remote.close(), errors.NotFound);
    assert.equal(node.state, undefined);
  }
});

for (const save of ["an anchor", "a save that is repeated"]) {
  test(`${save} does not undo a delete that follows a lagging read`, async (t) => {
    const { node, open } = await start(t);
    node.change({ state: stateWith("old") });
    const { remote, text } = open();
    await remote.loaded();
    if (save !== "an anchor") {
      text.insert(0, "first");
      await remote.flush();
      t.mock.method(node, "refusal").mock.mockImplementationOnce(() => failure({ stale: {} }));
    }
    const query = node.query.bind(node);
    t.mock.method(node, "query", (request: wire.QueryRequest) => {
      const lagging = wire.QueryReply.create({ state: wire.State.STATE_NOT_FOUND });
      if (request.atLeast.length === 0) return lagging;
      const reply = query(request);
      node.state = undefined;
      return reply;
    });
    text.insert(0, "late");
    await assert.rejects(remote.close(), errors.NotFound);
    assert.equal(node.state, undefined);
  });
}

test("a copy that is applied after the load does not create the key", async (t) => {
  const { node, open } = await start(t);
  const { remote, doc } = open();
  await remote.loaded();
  Y.applyUpdate(doc, stateWith("old"));
  await assert.rejects(remote.flush(), errors.NotFound);
  assert.equal(node.state, undefined);
});

test("a key that only some primaries lack is neither deleted nor stored again", async (t) => {
  const { node, open } = await start(t);
  const state = stateWith("a");
  node.change({ state });
  const { remote, text, reported } = open();
  await remote.loaded();
  node.change({ state: undefined, isStale: true, isPrimaryDown: true });
  text.insert(1, "b");
  await eventually(() => remote.status === "offline");
  assert.equal(node.state, undefined);
  node.change({ state, isStale: false, isPrimaryDown: false });
  await remote.flush();
  assert.deepEqual([node.doc.getText().toString(), reported], ["ab", []]);
});

test("a document keeps deleted content only if its keyspace does", async (t) => {
  for (const isKept of [true, false]) {
    const { node, open } = await start(t);
    node.pluginConfig = JSON.stringify({ keep_deleted: isKept });
    const { remote, doc, text } = open();
    // The keyspace's settings are not known yet.
    text.insert(0, "first draft");
    const snapshot = Y.snapshot(doc);
    text.delete(0, 5);
    await remote.close();
    assert.deepEqual([doc.gc, Buffer.from(Y.encodeStateAsUpdate(doc)).includes("first")], [!isKept, isKept]);
    const reader = open({}, new Y.Doc({ gc: false }));
    await reader.remote.loaded();
    assert.equal(Y.createDocFromSnapshot(reader.doc, snapshot).getText().toString(), isKept ? "first draft" : " draft");
  }
});

test("edits that waited for another client's are sent too", async (t) => {
  const { node, open } = await start(t);
  const author = new Y.Doc();
  const updates: Uint8Array[] = [];
  author.on("update", (update) => updates.push(update));
  author.getText().insert(0, "milk");
  author.getText().insert(4, " and tea");
  const { remote, doc } = open();
  Y.applyUpdate(doc, updates[1]);
  await remote.flush();
  node.write("apply", Buffer.from(updates[0]));
  await eventually(() => node.doc.getText().toString() === "milk and tea");
});

test("too much is refused whole, and can be undone", async (t) => {
  const { node, open } = await start(t);
  const { remote, doc, text, reported } = open({ batchMs: HOUR_MS });
  doc.getMap("map").set("title", "film");
  await remote.flush();
  const history = new Y.UndoManager([text, doc.getMap("files")], { captureTimeout: 0 });
  for (const tooMuch of [
    () => text.insert(0, "a".repeat(2_100_000)),
    () => doc.getMap("files").set("film", new Uint8Array(1_100_000)),
  ]) {
    const writes = node.writes.length;
    tooMuch();
    await assert.rejects(remote.flush(), errors.TooLarge);
    assert.deepEqual([node.writes.length, remote.isSaved], [writes, false]);
    history.undo();
    await remote.flush();
  }
  assert.deepEqual(
    reported.map(({ name }) => name),
    ["TooLarge", "TooLarge"],
  );

  // The old and the new text do not fit together.
  for (const letter of ["b", "c"]) {
    text.delete(0, text.length);
    text.insert(0, letter.repeat(1_050_000));
    await remote.flush();
  }
  assert.ok(node.doc.getText().toString() === text.toString());
});

test("a refused write is reported, and reading goes on", async (t) => {
  const { node, open } = await start(t);
  const { remote, text, reported } = open();
  node.writeFailure = FORBIDDEN;
  text.insert(0, "milk");
  await eventually(() => reported.length > 0);
  const other = new Y.Doc();
  other.getText().insert(0, "tea");
  node.change({ state: plugin.merge([Y.encodeStateAsUpdate(other)]) });
  await eventually(() => text.length === 7);
  await assert.rejects(remote.close(), errors.MissingRight);
  assert.deepEqual([node.writes.length, remote.status], [2, "closed"]);
});

test("a read-only client never writes", async (t) => {
  const { node, open } = await start(t);
  const [viewer, editor] = [open({ readOnly: true }), open()];
  viewer.text.insert(0, "mine");
  editor.text.insert(0, "tea");
  await eventually(() => viewer.text.length === 7);
  await assert.rejects(viewer.remote.flush(), errors.InvalidArgument);
  await viewer.remote.close();
  assert.equal(node.doc.getText().toString(), "tea");
});

test("a key that cannot be read closes the remote", async (t) => {
  const { node, db, open } = await start(t);
  const cases = [
    [{ readFailure: FORBIDDEN }, errors.MissingRight],
    [{ readFailure: undefined, state: Buffer.from("no update") }, errors.InvalidValue],
  ] as const;
  for (const [fields, expected] of cases) {
    node.change(fields);
    const { remote, reported } = open();
    await assert.rejects(remote.loaded(), expected);
    await assert.rejects(remote.flush(), expected);
    assert.deepEqual([reported.length, remote.status], [1, "closed"]);
  }
  node.change({ state: undefined });
  const { remote, reported } = open();
  await remote.loaded();
  db.close();
  await eventually(() => reported[0] instanceof errors.Closed);
});

test("a quarantined operand and an observer's error are reported", async (t) => {
  const { node, open } = await start(t);
  const [reader, writer] = [open(), open()];
  const thrown = new Error("a bug in the application");
  reader.text.observe(() => {
    if (reader.text.length === 4) throw thrown;
  });
  writer.text.insert(0, "milk");
  await eventually(() => reader.reported.includes(thrown));
  node.change({ quarantined: Buffer.from("no update") });
  writer.text.insert(4, " and tea");
  await eventually(() => reader.text.length === 12);
  assert.deepEqual(
    reader.reported.map(({ name }) => name),
    ["Error", "Unresolved"],
  );
});

test("destroying the document saves it", async (t) => {
  const { node, open } = await start(t);
  const { remote, doc, text } = open({ batchMs: HOUR_MS });
  text.insert(0, "milk");
  doc.destroy();
  await eventually(() => remote.status === "closed");
  assert.equal(node.doc.getText().toString(), "milk");
});

test("saved waits for the next write, and does not hasten it", async (t) => {
  const { node, open } = await start(t);
  const { remote, text } = open({ batchMs: HOUR_MS });
  await remote.loaded();
  await remote.saved();
  text.insert(0, "milk");
  await assert.rejects(remote.saved({ timeoutMs: 50 }), errors.Uncertain);
  assert.equal(node.writes.length, 0);
  await Promise.all([remote.saved(), remote.close()]);
  await assert.rejects(remote.saved(), errors.Closed);
});

test("an edit during a write needs a write of its own", async (t) => {
  const { node, open } = await start(t);
  const { remote, text } = open({ batchMs: HOUR_MS });
  const write = node.write.bind(node);
  node.write = (kind, update) => {
    if (text.length < 3) text.insert(text.length, "b");
    return write(kind, update);
  };
  text.insert(0, "a");
  await remote.flush();
  assert.equal(remote.isSaved, false);
  await remote.close();
  assert.equal(node.doc.getText().toString(), "abb");
});

test("a write that only the watch confirms is not saved", async (t) => {
  const { node, open } = await start(t);
  const { remote, text } = open();
  node.lateFailure = DOWN;
  text.insert(0, "milk");
  await eventually(() => node.delivered.length > 0 && node.writes.length >= 3);
  assert.equal(remote.isSaved, false);
  node.lateFailure = undefined;
  await remote.saved();
});

test("saved confirms what was only read", async (t) => {
  const { node, open } = await start(t);
  const state = Buffer.from(updateOf(new Y.Doc(), (doc) => doc.getText().insert(0, "tea")));
  for (const isStale of [false, true]) {
    node.change({ state, isStale });
    const { remote } = open();
    await remote.loaded();
    await remote.saved();
    await remote.saved();
  }
  assert.deepEqual(
    node.writes.map(({ bytes }) => bytes),
    [2, state.length],
  );
});

test("a watch delivers only what is new", async (t) => {
  const { node, open } = await start(t);
  const image = updateOf(new Y.Doc(), (doc) => doc.getMap("files").set("image", new Uint8Array(50_000)));
  const essay = updateOf(new Y.Doc(), (doc) => doc.getText().insert(0, "a".repeat(50_000)));
  node.change({ state: plugin.merge([image, essay]) });
  const [writer, reader] = [open(), open()];
  await Promise.all([writer.remote.loaded(), reader.remote.loaded()]);
  node.delivered.length = 0;
  for (let count = 0; count < 3; count++) {
    writer.text.insert(writer.text.length, "😀");
    await eventually(() => reader.text.toString() === writer.text.toString());
  }
  assert.ok(Math.max(...node.delivered) < 200, String(node.delivered));

  node.queryFailure = failure({ unresolved: {} });
  writer.text.delete(0, 50_000);
  await eventually(() => reader.text.toString() === "😀😀😀");
  assert.deepEqual([reader.statuses, reader.reported], [["online"], []]);
});

test("a document that awaits validation is not loaded as empty", async (t) => {
  const { node, open } = await start(t);
  node.change({
    state: plugin.merge([updateOf(new Y.Doc(), (doc) => doc.getText().insert(0, "tea"))]),
    isPending: true,
  });
  const { remote, text, reported } = open();
  await eventually(() => remote.status === "offline");
  node.isPending = false;
  await remote.loaded();
  assert.deepEqual([text.toString(), reported], ["tea", []]);
});

test("a removal is noticed, even if a write follows it", async (t) => {
  const { node, open } = await start(t);
  const author = new Y.Doc();
  const [first, second] = ["a", "b"].map((letter) =>
    Buffer.from(updateOf(author, (doc) => doc.getText().insert(0, letter))),
  );
  for (const state of [undefined, second]) {
    node.change({ state: first });
    const { remote, text, reported } = open({ batchMs: HOUR_MS });
    await remote.loaded();
    text.insert(0, "unsaved");
    node.change({ state });
    await assert.rejects(remote.saved(), errors.NotFound);
    await assert.rejects(remote.close(), errors.NotFound);
    assert.deepEqual([reported.length, node.writes], [1, []]);
  }
});

test("a key that was lost and not removed is stored again", async (t) => {
  const { node, open } = await start(t);
  node.change({ state: Buffer.from(updateOf(new Y.Doc(), (doc) => doc.getText().insert(0, "tea"))) });
  await open({ isRemoved: () => Promise.resolve(false) }).remote.loaded();
  node.change({ state: undefined, isStale: true });
  await eventually(() => node.doc.getText().toString() === "tea");
});

test("relayed updates are stored only on demand", async (t) => {
  const { node, open } = await start(t);
  const { remote, doc, text } = open({ create: true, isRelayed: (origin) => origin === "relay" });
  await remote.loaded();
  const insertion = () => updateOf(new Y.Doc(), (other) => other.getText().insert(0, "a"));
  Y.applyUpdate(doc, insertion(), "relay");
  for (const length of [2, 3, 4]) {
    node.write("apply", Buffer.from(insertion()));
    await eventually(() => text.length === length);
  }
  assert.deepEqual([node.writes.length, remote.isSaved], [3, true]);
  await remote.saved();
  assert.equal(node.doc.getText().length, 4);
});

test("updates that wait for a dependency are stored", async (t) => {
  const { node, open } = await start(t);
  for (let seed = 0; seed < 5; seed++) {
    node.change({ state: undefined });
    const random = seeded(seed);
    const { updates } = session(random, 40);
    const rest = shuffled(updates, random);
    while (rest.length > 0) {
      const { remote } = open({ create: true }, load(rest.splice(0, random(2))));
      await remote.saved();
      for (const update of rest.splice(0, 1 + random(8))) admit(remote, update);
      await remote.close();
    }
    assert.deepEqual(view(node.doc), view(load(updates)), `seed ${seed}`);
  }
});

const nested = (depth: number): unknown => (depth === 0 ? 1 : [nested(depth - 1)]);

test("a refused edit does not hold back other clients", async (t) => {
  const { node, open } = await start(t);
  for (const refused of [new Uint8Array(1_200_000), new Y.Text("a".repeat(2_100_000)), nested(129)]) {
    node.change({ state: undefined });
    const { remote, doc, text } = open({ batchMs: HOUR_MS });
    text.insert(0, "milk, tea");
    doc.getMap("files").set("image", Y.Array.from(["old"]));
    await remote.flush();
    const [ada, ben] = [fork(doc), fork(doc)];
    const updates = [
      updateOf(ada, () => ada.getMap("files").set("image", refused)),
      updateOf(ben, () => ben.getText().delete(0, 6)),
      updateOf(ben, () => ben.getText().applyDelta([{ delete: 1 }, { insert: "T" }])),
    ];
    for (const update of updates) Y.applyUpdate(doc, update);
    await assert.rejects(remote.close(), Array.isArray(refused) ? errors.InvalidValue : errors.TooLarge);
    assert.deepEqual([node.doc.getText().toString(), node.doc.getMap("files").toJSON()], ["Tea", { image: ["old"] }]);
  }
});

test("check refuses what could not be stored", async (t) => {
  const { open } = await start(t);
  const { remote, doc } = open({ batchMs: HOUR_MS, create: true });
  await remote.loaded();
  const set = (key: string, value: unknown) =>
    admit(
      remote,
      updateOf(fork(doc), (tab) => tab.getMap("map").set(key, value)),
    );
  const types = (depth: number): Y.Array<unknown> =>
    Y.Array.from(depth === 1 ? [] : [0, types(depth - 1)]) as Y.Array<unknown>;
  for (const build of [nested, types]) {
    set(build.name, build(128));
    assert.throws(() => set(build.name, build(129)), errors.InvalidValue);
  }
  assert.throws(() => remote.check(Buffer.from("no update")), errors.InvalidValue);
  assert.throws(() => set("image", new Uint8Array(1_200_000)), errors.TooLarge);
  set("text", new Y.Text("a".repeat(1_200_000)));
  assert.throws(() => set("image", new Uint8Array(800_000)), errors.TooLarge);
  const tab = fork(doc);
  const history = new Y.UndoManager(tab.getMap("map"));
  tab.getMap("map").set("image", new Uint8Array(3_000_000));
  history.undo();
  admit(remote, Y.encodeStateAsUpdate(tab));
  set("text", new Y.Text("b".repeat(1_200_000)));
  await remote.flush();
});

test("replacing a nested type frees its history, and offline edits still merge", async (t) => {
  const { node, open } = await start(t);
  const { remote, doc } = open({ batchMs: HOUR_MS });
  doc.clientID = 2 ** 31;
  for (const name of ["a", "b"]) doc.getMap("files").set(name, new Uint8Array(930_000));
  const shape = doc.getMap("shapes").set("duck", new Y.Map());
  doc.transact(() => drag(shape, 3000));
  await remote.flush();
  const [tab, offline] = [fork(doc), fork(doc)];
  offline.getText().insert(0, "written offline");
  assert.throws(() => admit(remote, Y.encodeStateAsUpdate(offline)), /history.*copyContent/);

  const shapes = tab.getMap<Y.Map<unknown> | undefined>("shapes");
  admit(
    remote,
    updateOf(tab, () => shapes.set("duck", shapes.get("duck")?.clone())),
  );
  admit(remote, Y.encodeStateAsUpdate(offline));
  await remote.flush();
  assert.ok(node.state && node.state.length < 1_861_000);
  assert.deepEqual(node.doc.getMap("shapes").toJSON(), { duck: { x: 3000, y: 3000 } });
  assert.equal(node.doc.getText().toString(), "written offline");
});

test("a copy has the content without the history", () => {
  for (let seed = 0; seed < 15; seed++) {
    const doc = load(session(seeded(seed), 100).updates);
    const copy = copyContent(doc);
    assert.deepEqual([view(fork(copy)), view(copy)], [view(doc), view(doc)], `seed ${seed}`);
  }
  const doc = new Y.Doc();
  doc.transact(() => drag(doc.getMap(), 1000));
  assert.ok(Y.encodeStateAsUpdate(copyContent(doc)).length < 50);
});
