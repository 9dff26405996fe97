// Automerge sync, against a node that answers from a document of the same library.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test, type TestContext } from "node:test";
import * as Automerge from "@automerge/automerge";
import { AutomergeRemote, type AutomergeRemoteOptions } from "../src/automerge.js";
import {
  Quorum_Level,
  QueryReply,
  Resolution,
  Resolution_Kind,
  State,
  Unresolved_Cause,
} from "../src/generated/merganser/v1/kv.js";
import { DiskFull, InvalidValue, NotEnoughReplicas, NotFound, TooLarge } from "../src/index.js";
import { answer, failure, scripted, written } from "./node.js";

type Doc = Automerge.Doc<Record<string, number | Uint8Array>>;

const set = (doc: Doc, field: string, value: number | Uint8Array = 1): Doc =>
  Automerge.change(doc, (fields) => (fields[field] = value));

async function start(t: TestContext, { isFirstModule = false, attemptsMax = 10 } = {}) {
  const node = {
    doc: Automerge.init() as Doc,
    isFull: false,
    /** Runs once, just before the next write arrives. */
    beforeWrite: undefined as (() => void) | undefined,
    /** Runs once, just after the next query for the status. */
    afterStatus: undefined as (() => void) | undefined,
    /** Whether the tombstone of the document that earlier syncs read is gone. */
    isCollected: false,
    /** Whether the keyspace was restored or truncated since those syncs. */
    isRestored: false,
    isPrimaryDown: false,
    /** Returns whether to refuse a write for its size. */
    isTooLarge: (() => false) as (chunks: Buffer) => boolean,
    isFoldDue: false,
    /** Replies that the next queries get instead of their answers. */
    replies: [] as object[],
    repliesAfterPut: [] as object[],
    writes: [] as string[],
    bytes: 0,
    requests: 0,
  };
  const exists = () => Automerge.getHeads(node.doc).length > 0;
  const store = (kind: string, chunks: Buffer, bytesMax: number, unlessRemoved: boolean) => {
    node.requests++;
    node.beforeWrite?.();
    node.beforeWrite = undefined;
    if (unlessRemoved && !exists()) return failure({ changed: {} });
    if (node.isFull) return failure({ diskFull: {} });
    if (node.isTooLarge(chunks)) return failure({ invalidValue: { kind: "too-large" } });
    if (chunks.length > bytesMax) return failure({ tooLarge: {} });
    node.writes.push(kind);
    node.bytes += chunks.length;
    if (kind !== "fold") node.doc = Automerge.loadIncremental(node.doc, chunks);
    return written();
  };
  const db = await scripted(
    t,
    {
      query({ path, atLeast, read }) {
        node.requests++;
        const reply = node.replies.shift();
        if (reply) return reply;
        const hasEarlierContext = atLeast.length > 0 && String(path) === "?status";
        if (hasEarlierContext && node.isCollected) return failure({ stale: {} });
        if (hasEarlierContext && node.isRestored) return failure({ invalidContext: {} });
        if (read?.level === Quorum_Level.LEVEL_ALL && node.isPrimaryDown) return failure({ notEnoughReplicas: {} });
        const heads = Automerge.getHeads(node.doc);
        if (!exists()) return QueryReply.create({ state: State.STATE_NOT_FOUND, heedsAtLeast: true });
        if (String(path) === "?heads") return answer(JSON.stringify(heads));
        if (String(path) === "?status") {
          if (isFirstModule) return failure({ invalidArgument: { field: "path" } });
          node.afterStatus?.();
          node.afterStatus = undefined;
          return { ...answer(JSON.stringify({ heads, fold: node.isFoldDue })), context: Buffer.from("read") };
        }
        const known = (String(path).match(/[0-9a-f]{64}/g) ?? []).filter((head) =>
          Automerge.hasHeads(node.doc, [head]),
        );
        const changes = Automerge.saveSince(node.doc, known);
        node.bytes += changes.length;
        return answer(changes);
      },
      apply: ({ op, unlessRemoved }) => store(String(op) === "fold" ? "fold" : "apply", op, 64 << 10, unlessRemoved),
      put({ value, unlessRemoved }) {
        node.replies = node.repliesAfterPut;
        return store("put", value, 1 << 20, unlessRemoved);
      },
    },
    { attemptsMax },
  );
  const remote = (options?: AutomergeRemoteOptions, key = "ada") =>
    new AutomergeRemote(db.keyspace("notes"), key, options);
  return { node, remote, one: remote(), other: remote() };
}

test("concurrent edits converge, and only new changes are transferred", async (t) => {
  const { node, one, other } = await start(t);
  let phone: Doc = Automerge.init();
  for (let number = 0; number < 50; number++) phone = set(phone, `field ${number}`);
  phone = await one.sync(phone);
  let laptop: Doc = await other.sync(Automerge.init());

  node.bytes = 0;
  phone = await one.sync(set(phone, "milk"));
  laptop = await other.sync(set(laptop, "tea"));
  phone = await one.sync(phone);
  assert.equal(Object.keys(phone).length, 52);
  assert.deepEqual([{ ...laptop }, { ...node.doc }], [{ ...phone }, { ...phone }]);
  assert.ok(node.bytes < 600, `${node.bytes} bytes for two changes`);

  node.requests = 0;
  assert.equal(await one.sync(phone), phone);
  assert.equal(node.requests, 1);
});

test("a document stays usable after a failed sync, and stores again what a backup lacks", async (t) => {
  const { node, one } = await start(t);
  node.doc = set(node.doc, "tea");
  const backup = Automerge.save(node.doc);
  node.isFull = true;
  let doc = set(Automerge.init(), "milk");
  await assert.rejects(one.sync(doc), DiskFull);
  node.isFull = false;
  doc = await one.sync(set(doc, "eggs"));
  node.doc = Automerge.load(backup);
  node.isRestored = true;
  await one.sync(doc);
  assert.deepEqual({ ...node.doc }, { eggs: 1, milk: 1, tea: 1 });
});

for (const removal of ["a delete", "a collected delete", "a new document under the key"]) {
  test(`no copy undoes ${removal}`, async (t) => {
    const { node, remote } = await start(t);
    const creator = remote({ create: true });
    const doc = await creator.sync(await creator.sync(set(Automerge.init(), "old")));
    const saved = Automerge.save(doc);
    const isReplaced = removal === "a new document under the key";
    node.doc = isReplaced ? set(Automerge.init(), "new") : Automerge.init();
    node.isCollected = removal === "a collected delete";
    for (const method of ["sync", "pull"] as const) {
      for (const [client, copy] of [
        [creator, doc],
        [remote(), doc],
        [remote(), set(Automerge.load(saved), "offline")],
      ] as const) {
        // The fetched changes are then newer than the heads.
        if (isReplaced) node.afterStatus = () => (node.doc = set(node.doc, "new", node.requests));
        await assert.rejects(client[method](copy), NotFound);
      }
    }
    assert.deepEqual(Object.keys(node.doc), isReplaced ? ["new"] : []);
    node.isCollected = false;
    await remote({ create: true }).sync(doc);
    assert.equal(node.doc.old, 1);
  });
}

const TEMPLATE = Automerge.save(set(Automerge.init(), "template"));

for (const creation of ["a remote", "a put"]) {
  for (const [removal, fields] of Object.entries({
    "a delete": {},
    "a collected delete": { isCollected: true },
    "a truncation": { isRestored: true },
  })) {
    const name = `${creation} creates from its template after ${removal}`;
    test(`a copy is not merged into a document that ${name}`, async (t) => {
      const { node, remote } = await start(t);
      const create = async (field: string): Promise<[AutomergeRemote, Doc]> => {
        node.doc = creation === "a put" ? Automerge.load(TEMPLATE) : Automerge.init();
        const creator = remote({ create: creation === "a remote" });
        return [creator, await creator.sync(set(Automerge.load(TEMPLATE), field))];
      };
      const [creator, doc] = await create("old");
      const saved = Automerge.save(doc);
      await create("new");
      Object.assign(node, fields);
      for (const method of ["sync", "pull"] as const) {
        await assert.rejects(creator[method](doc), NotFound);
        await assert.rejects(remote()[method](Automerge.load(saved)), NotFound);
      }
      assert.deepEqual({ ...node.doc }, { template: 1, new: 1 });

      node.doc = Automerge.load(TEMPLATE);
      await assert.rejects(remote().sync(Automerge.load(saved)), NotFound);
      if (creation === "a remote" || !node.isRestored) await assert.rejects(creator.sync(doc), NotFound);
    });
  }
}

test("a saved state is a copy even under the actor that wrote it", async (t) => {
  const { node, one, other } = await start(t);
  const doc = await one.sync(set(Automerge.init(), "old"));
  node.doc = Automerge.init();
  await assert.rejects(other.sync(Automerge.load(Automerge.save(doc), Automerge.getActorId(doc))), NotFound);
});

test("a copy without an anchor syncs with its own document only", async (t) => {
  const { node, remote } = await start(t);
  node.doc = set(Automerge.load(TEMPLATE), "old");
  const saved = Automerge.save(node.doc);
  for (const field of ["phone", "laptop"]) {
    await remote().sync(Automerge.load(Automerge.save(set(Automerge.load(saved), field))));
  }
  assert.deepEqual({ ...node.doc }, { template: 1, old: 1, phone: 1, laptop: 1 });

  node.doc = Automerge.init();
  await remote({ create: true }).sync(set(Automerge.load(TEMPLATE), "new"));
  await assert.rejects(remote().sync(Automerge.load(saved)), NotFound);
  // The template alone is no copy, also for a program that never loads the anchor.
  const joiner = remote();
  let doc: Doc = Automerge.load(TEMPLATE);
  for (const field of ["first", "second"]) await joiner.exchange((doc = set(doc, field)));
  assert.deepEqual({ ...node.doc }, { template: 1, new: 1, first: 1, second: 1 });
});

test("the anchor of another key is part of a template", async (t) => {
  const { node, remote } = await start(t);
  const template = Automerge.save(await remote({}, "template").sync(set(Automerge.init(), "template")));
  const create = (field: string): Promise<Doc> => {
    node.doc = Automerge.init();
    return remote({ create: true }).sync(set(Automerge.load(template), field));
  };
  const old = await create("old");
  await create("new");
  await assert.rejects(remote().sync(old), NotFound);
});

test("only the first save adds an anchor, and a read adds none", async (t) => {
  const { node, one, other } = await start(t);
  node.doc = Automerge.load(TEMPLATE);
  const doc = await one.sync(await one.sync(Automerge.init() as Doc));
  assert.deepEqual(node.writes, []);
  await one.sync(set(await one.sync(set(doc, "milk")), "tea"));
  await other.sync(set(Automerge.load(TEMPLATE), "eggs"));
  assert.equal(Automerge.getAllChanges(node.doc).length, 5);
});

test("a sync that is under way does not undo a delete", async (t) => {
  for (const value of [1, randomBytes(100_000)]) {
    const { node, one } = await start(t);
    const doc = await one.sync(set(Automerge.init(), "old"));
    node.beforeWrite = () => (node.doc = Automerge.init());
    await assert.rejects(one.sync(set(doc, "late", value)), NotFound);
    assert.deepEqual(Automerge.getHeads(node.doc), []);
  }
});

test("a replica that lacks the key proves no delete", async (t) => {
  const { node, one } = await start(t, { attemptsMax: 1 });
  const doc = set(await one.sync(set(Automerge.init(), "milk")), "tea");
  const missing = QueryReply.create({ state: State.STATE_NOT_FOUND });
  const stale = failure({ stale: {} });
  node.replies = [missing, stale, missing];
  node.isPrimaryDown = true;
  await assert.rejects(one.sync(doc), NotEnoughReplicas);
  node.replies = [missing, stale, missing];
  node.isPrimaryDown = false;
  await one.sync(doc);
  assert.deepEqual({ ...node.doc }, { milk: 1, tea: 1 });
});

test("a document can be changed during an exchange", async (t) => {
  const { node, one } = await start(t);
  node.doc = set(node.doc, "tea");
  let doc = set(Automerge.init(), "milk");
  const exchange = one.exchange(doc);
  doc = set(doc, "eggs");
  doc = await one.sync(Automerge.loadIncremental(doc, await exchange));
  for (const copy of [doc, node.doc]) assert.deepEqual({ ...copy }, { eggs: 1, milk: 1, tea: 1 });
});

for (const method of ["sync", "pull"] as const) {
  test(`a document can be changed during overlapping ${method}s`, async (t) => {
    const { node, one } = await start(t);
    let doc = await one.sync(set(Automerge.init(), "milk"));
    const actor = Automerge.getActorId(doc);
    const calls: Promise<unknown>[] = [];
    for (let number = 0; number < 20; number++) {
      if (number % 5 === 0) node.doc = set(node.doc, `theirs ${number}`);
      calls.push(one[method](doc).then((synced) => (doc = synced)));
      doc = set(doc, `ours ${number}`);
      await calls.at(-3);
    }
    await Promise.all(calls);
    doc = await one.sync(doc);
    assert.equal(Object.keys(doc).length, 25);
    assert.deepEqual([{ ...doc }, Automerge.getActorId(doc)], [{ ...node.doc }, actor]);
  });
}

test("a document that is changed during a sync keeps its options", async (t) => {
  const { node, one } = await start(t);
  node.doc = set(node.doc, "tea");
  const patched: unknown[] = [];
  const patchCallback = (patches: Automerge.Patch[]) => patched.push(...patches.map(({ path }) => path[0]));
  const first = set(Automerge.init({ freeze: true, patchCallback }), "milk");
  const sync = one.sync(first);
  set(first, "eggs");
  const doc = set(await sync, "jam");
  assert.deepEqual(patched, ["milk", "eggs", "tea", "jam"]);
  assert.ok(Object.isFrozen(doc));
});

test("changes that wait for a dependency are stored once", async (t) => {
  const [first, second, third] = Automerge.getAllChanges(set(set(set(Automerge.init(), "a"), "b"), "c"));
  for (const early of [[third], [first, third]]) {
    const { node, one, other } = await start(t);
    node.doc = Automerge.loadIncremental(node.doc, first);
    await one.sync(await one.sync(Automerge.applyChanges(Automerge.init(), early)[0]));
    assert.equal(node.writes.filter((kind) => kind !== "fold").length, 1);
    await other.sync(Automerge.applyChanges(Automerge.init(), [first, second])[0]);
    assert.deepEqual({ ...node.doc }, { a: 1, b: 1, c: 1 });
  }
});

test("changes that do not depend on a refused one are stored", async (t) => {
  for (const [value, error] of [
    [randomBytes(1_200_000), TooLarge],
    [1, InvalidValue],
  ] as const) {
    const { node, one } = await start(t);
    node.isTooLarge = (chunks) => chunks.includes("refused");
    const base = await one.sync(set(Automerge.init(), "milk"));
    const beside = set(Automerge.clone(base), "beside");
    const doc = Automerge.merge(set(set(set(base, "before"), "refused", value), "after"), beside);
    await assert.rejects(one.sync(doc), error);
    assert.deepEqual({ ...node.doc }, { milk: 1, before: 1, beside: 1 });
    assert.deepEqual(Automerge.getMissingDeps(node.doc, []), []);
  }
});

for (const isFirstModule of [false, true]) {
  test(`offline edits of any size reach the ${isFirstModule ? "first" : "current"} module`, async (t) => {
    const { node, one } = await start(t, { isFirstModule });
    let doc = await one.sync(set(Automerge.init(), "milk"));
    const fold = isFirstModule ? [] : ["fold"];
    for (const [count, value, writes] of [
      [700, () => randomBytes(8), ["apply", "apply"]],
      [1, () => Buffer.alloc(300_000), ["apply"]],
      [1, () => Buffer.alloc(2_000_000), ["apply", ...fold]],
      [1, () => randomBytes(100_000), ["put"]],
      [12, () => randomBytes(50_000), isFirstModule ? Array<string>(12).fill("apply") : ["put", "fold"]],
      // The document no longer fits in a put.
      [12, () => randomBytes(50_000), Array<string>(12).fill("apply")],
    ] as const) {
      node.writes = [];
      for (let number = 0; number < count; number++) doc = set(doc, "pasted", value());
      doc = await one.sync(doc);
      assert.deepEqual([node.writes, Automerge.getHeads(node.doc)], [writes, Automerge.getHeads(doc)]);
    }
  });
}

test("a sync outlasts a slow plugin, and folds when asked", async (t) => {
  const { node, one } = await start(t);
  node.doc = set(node.doc, "tea");
  node.isFoldDue = true;
  node.replies = [
    failure({ unresolved: { cause: Unresolved_Cause.CAUSE_TIMED_OUT } }),
    failure({ unresolved: { cause: Unresolved_Cause.CAUSE_PENDING } }),
  ];
  assert.deepEqual({ ...(await one.sync(Automerge.init())) }, { tea: 1 });
  assert.deepEqual(node.writes, ["fold"]);
  node.isFull = true;
  assert.deepEqual({ ...(await one.sync(Automerge.init())) }, { tea: 1 });
});

test("a sync fails if its put is quarantined later", async (t) => {
  const { node, one } = await start(t);
  node.repliesAfterPut = [Unresolved_Cause.CAUSE_PENDING, Unresolved_Cause.CAUSE_FAILED].map((cause) => ({
    ...answer("[]"),
    resolution: Resolution.create({ kind: Resolution_Kind.KIND_UNRESOLVED, reason: "a:1", cause }),
  }));
  await assert.rejects(one.sync(set(Automerge.init(), "photo", randomBytes(100_000))), InvalidValue);
  assert.deepEqual(node.replies, []);
});

test("a device with a refused edit can pull", async (t) => {
  const { node, one } = await start(t);
  node.doc = set(node.doc, "tea");
  const doc = set(await one.sync(Automerge.init() as Doc), "huge");
  node.doc = set(node.doc, "milk");
  node.isTooLarge = () => true;
  await assert.rejects(one.sync(doc), InvalidValue);
  assert.deepEqual({ ...(await one.pull(doc)) }, { tea: 1, huge: 1, milk: 1 });
});

test("a first sync that meets another one is repeated", async (t) => {
  const { node, one } = await start(t);
  node.isTooLarge = () => {
    node.doc = set(node.doc, "tea");
    node.isTooLarge = () => false;
    return true;
  };
  assert.deepEqual({ ...(await one.sync(set(Automerge.init(), "milk"))) }, { tea: 1, milk: 1 });
  assert.deepEqual({ ...node.doc }, { tea: 1, milk: 1 });
});

test("a sync tells of a quarantined put", async (t) => {
  const { node, one } = await start(t);
  const reason = "a:1 (quarantined: too-large)";
  node.replies = [
    { ...answer("[]"), resolution: Resolution.create({ kind: Resolution_Kind.KIND_UNRESOLVED, reason }) },
  ];
  for (const expected of [reason, undefined]) {
    await one.sync(Automerge.init());
    assert.equal(one.unresolved, expected);
  }
});
