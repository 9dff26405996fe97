// What this client adds to the behavior that the conformance suite checks.

import assert from "node:assert/strict";
import { test } from "node:test";
import { status } from "@grpc/grpc-js";
import type { UndoRequest } from "../src/generated/merganser/v1/conflicts.js";
import { KeyspaceReply } from "../src/generated/merganser/v1/keyspaces.js";
import * as wire from "../src/generated/merganser/v1/kv.js";
import { AbortError, AlreadyExists, Changed, Closed, InvalidArgument, InvalidValue, Uncertain } from "../src/index.js";
import { answer, failure, found, recording, scripted, written } from "./node.js";

test("an abort ends a read, and makes a write uncertain only if it was sent", async (t) => {
  let controller = new AbortController();
  const abort = () => {
    controller.abort("enough");
    return new Promise<object>(() => undefined);
  };
  const carts = (await scripted(t, { get: abort, put: abort })).keyspace("carts");
  const put = () => carts.put("ada", "milk", { blind: true, signal: controller.signal });

  await assert.rejects(carts.get("ada", { signal: controller.signal }), { name: "AbortError", cause: "enough" });
  await assert.rejects(put(), AbortError);
  controller = new AbortController();
  await assert.rejects(put(), (error) => error instanceof Uncertain && error.cause instanceof AbortError);
});

test("a closed client refuses requests", async (t) => {
  const db = await scripted(t, { put: written });
  const carts = db.keyspace("carts");
  await carts.put("ada", "milk", { blind: true });
  db.close();
  await assert.rejects(carts.get("ada"), Closed);
  await assert.rejects(carts.put("ada", "milk", { blind: true }), Closed);
  await assert.rejects(db.createKeyspace("carts"), Closed);
});

test("bad arguments are rejected before anything is sent", async (t) => {
  const carts = (await scripted(t, {})).keyspace("carts");
  const calls = [
    () => carts.get("\ud800"),
    () => carts.get(7 as never),
    () => carts.get("ada", { read: "most" as never }),
    () => carts.get("ada", { timeoutMs: NaN }),
    () => carts.put("ada", {} as never, { blind: true }),
    () => carts.put("ada", "milk", { blind: true, ifAbsent: true }),
    () => carts.put("ada", "milk", { blind: true, ttlMs: -1 }),
    () => carts.scan("").next(),
    () => carts.counter("ada").add(0.5),
    () => carts.counter("ada").add(2n ** 63n),
    () => carts.map("ada").set({ size: NaN }),
  ];
  for (const call of calls) await assert.rejects(call, InvalidArgument, String(call));
});

test("a retry sends the same bytes although the caller reuses its array, and updates the entry", async (t) => {
  const puts: wire.PutRequest[] = [];
  const put = (request: wire.PutRequest) => (puts.push(request) === 1 ? failure({ uncertain: {} }) : written());
  const db = await scripted(t, { get: () => found(["tea"]), put }, { attemptsMax: 1 });
  const entry = await db.keyspace("carts").get("ada");
  const value = Buffer.from("milk");
  const error = await entry.put(value).catch((error: unknown) => error);
  assert.ok(error instanceof Uncertain);
  value.fill(0);
  await error.retry();
  assert.deepEqual([String(puts[1].value), puts[1].requestId], ["milk", error.requestId]);
  assert.deepEqual([entry.text(), String(entry.context)], ["milk", "written"]);
});

test("a saved entry writes with its context and base", async (t) => {
  const puts: wire.PutRequest[] = [];
  const db = await scripted(t, { get: () => found(["tea"], { acceptsBase: true }), put: recording(puts) });
  const carts = db.keyspace("carts");
  const saved = JSON.parse(JSON.stringify((await carts.get(["ada", "home"])).save()));
  await carts.restore(saved).put("milk");
  const [{ key, sortKey, context, base }] = puts;
  assert.deepEqual([key, sortKey, context, base].map(String), ["ada", "home", "read", "tea"]);

  assert.throws(() => db.keyspace("others").restore(saved), InvalidArgument);
  for (const broken of [null, {}, { ...saved, context: "?" }, { ...saved, values: [1] }]) {
    assert.throws(() => carts.restore(broken), InvalidArgument);
  }
});

test("an update deletes on null, and never by accident", async (t) => {
  const deletes: wire.DeleteRequest[] = [];
  const carts = (await scripted(t, { get: () => found(["tea"]), delete: recording(deletes) })).keyspace("carts");
  await assert.rejects(carts.update("ada", (() => undefined) as never), InvalidArgument);
  assert.equal((await carts.update("ada", () => null)).exists, false);
  assert.deepEqual(
    deletes.map(({ ifUnchangedSince }) => String(ifUnchangedSince)),
    ["read"],
  );
});

test("an update gives up on a key that keeps changing", async (t) => {
  t.mock.method(Math, "random", () => 0);
  const db = await scripted(t, { get: () => found(["tea"]), put: () => failure({ changed: {} }) });
  const change = t.mock.fn(() => "milk");
  await assert.rejects(db.keyspace("carts").update("ada", change), Changed);
  assert.equal(change.mock.callCount(), 100);
});

test("large integers stay exact", async (t) => {
  const puts: wire.PutRequest[] = [];
  const get = () => found(['{"id":12345678901234567891,"text":"\\"12345678901234567891","size":1.5}']);
  const db = await scripted(t, { get, put: recording(puts), query: () => answer("-9007199254740993") });
  const document = db.keyspace("documents").document<object>("ada");
  await document.update((old) => ({ ...old, size: 2 }));
  assert.equal(String(puts[0].value), '{"id":12345678901234567891,"text":"\\"12345678901234567891","size":2}');
  assert.equal(await db.keyspace("hits").counter("home").get(), -9007199254740993n);
  await assert.rejects(db.keyspace("hits").stringSet("home").members(), InvalidValue);
});

test("a batch of large values is split below the limit of a message", async (t) => {
  const sizes: number[] = [];
  const batchWrite = ({ items }: wire.BatchWriteRequest) => {
    sizes.push(wire.BatchWriteRequest.encode({ items }).finish().length);
    return { items: items.map(() => ({ reply: written() })) };
  };
  const writes = ["a", "b", "", "c", "d"].map((put) => ({ put, value: Buffer.alloc(700 << 10), blind: true as const }));
  const results = await (await scripted(t, { batchWrite })).keyspace("carts").batchWrite(writes);
  assert.deepEqual(
    results.map(({ ok }) => ok),
    [true, true, false, true, true],
  );
  assert.deepEqual(
    sizes.map((size) => size < 2 << 20),
    [true, true],
  );
});

test("a scan in a session includes a write that the page lacks", async (t) => {
  const item = (sortKey: string) => ({ key: Buffer.from("ada"), sortKey: Buffer.from(sortKey), reply: found(["old"]) });
  const db = await scripted(t, {
    put: written,
    scan: () => wire.ScanReply.create({ items: [item("1"), item("3")] }),
    batchGet: ({ items }) => ({
      items: items.map(({ session }) => ({ reply: found([`after ${String(session?.contexts)}`]) })),
    }),
  });
  const carts = db.keyspace("carts").session();
  await carts.put(["ada", "2"], "new", { blind: true });
  const seen = [];
  for await (const entry of carts.scan("ada")) seen.push(`${entry.sortKey}: ${entry.text()}`);
  assert.deepEqual(seen, ["1: old", "2: after written", "3: old"]);
});

test("an existing keyspace is accepted only on request", async (t) => {
  const db = await scripted(t, {
    create: () => failure({ code: status.ALREADY_EXISTS }),
    describe: ({ name }) => KeyspaceReply.create({ keyspace: { name, settings: { policy: "lww" } } }),
  });
  await assert.rejects(db.createKeyspace("carts"), AlreadyExists);
  assert.equal((await db.createKeyspace("carts", {}, { ifAbsent: true })).settings.policy, "lww");
  const other = db.createKeyspace("carts", { policy: "atomic", durability: "sync" }, { ifAbsent: true });
  await assert.rejects(other, /other settings: policy$/);
});

test("an abort or closing the client ends a waiting watch", async (t) => {
  for (const expected of [AbortError, Closed]) {
    const controller = new AbortController();
    const watch = ({ waitMs }: wire.WatchRequest): object => {
      if (waitMs === 0) return wire.WatchReply.create();
      if (expected === Closed) db.close();
      else controller.abort();
      return new Promise(() => undefined);
    };
    const db = await scripted(t, { watch });
    const events = db.keyspace("carts").watch("ada", { signal: controller.signal });
    assert.equal((await events.next()).value.type, "synced");
    await assert.rejects(events.next(), expected);
  }
});

test("changing a watched value does not affect the next delta", async (t) => {
  const token = Buffer.from("token");
  const item = wire.ScanItem.create({ key: Buffer.from("ada"), reply: found(["milk"]) });
  const data = Buffer.from(wire.ScanItem.encode(item).finish());
  const copy = { token, base: token, data: Buffer.from([data.length, 0, data.length, 0]) };
  const sent = [{ token, data }, copy, copy];
  const db = await scripted(t, { watch: () => wire.WatchReply.create({ itemDelta: sent.shift(), more: true }) });
  const events = db.keyspace("carts").watch("ada", { cursor: Buffer.from("saved") });
  while (sent.length > 0) {
    const { value: event } = await events.next();
    assert.ok(event.type === "changed");
    assert.equal(String(event.entry.value), "milk");
    event.entry.value?.fill(0);
  }
});

test("a request id is refused for several writes", async (t) => {
  const db = await scripted(t, {});
  const carts = db.keyspace("carts");
  const options = { requestId: db.newRequestId(), timeoutMs: 1000 };
  assert.throws(() => carts.with(options), InvalidArgument);
  await assert.rejects(carts.batchWrite([], options), InvalidArgument);
  await assert.rejects(
    carts.update("ada", () => "milk", options),
    InvalidArgument,
  );
  await assert.rejects(
    carts.document("ada").update(() => 1, options),
    InvalidArgument,
  );
});

test("items of a batch take request ids", async (t) => {
  const batchWrite = ({ items }: wire.BatchWriteRequest) =>
    wire.BatchWriteReply.create({ items: items.map(({ apply }) => ({ reply: { context: apply?.requestId } })) });
  const db = await scripted(t, { batchWrite });
  const requestId = db.newRequestId();
  const [result] = await db.keyspace("hits").batchWrite([{ apply: "home", operation: "+1", requestId }]);
  assert.ok(result.ok);
  assert.deepEqual(result.value.context, requestId);
});

test("an undo can keep later edits", async (t) => {
  const undos: UndoRequest[] = [];
  const { conflicts } = (await scripted(t, { undo: recording(undos) })).keyspace("lists");
  await conflicts.undo("entry", { keepLater: true });
  await conflicts.undo("entry");
  assert.deepEqual(
    undos.map(({ id, keepLater, force }) => [id, keepLater, force]),
    [
      ["entry", true, false],
      ["entry", false, false],
    ],
  );
});

test("an edit in place must return the document", async (t) => {
  const puts: wire.PutRequest[] = [];
  const db = await scripted(t, { get: () => found(["[1]"]), put: recording(puts) });
  const list = db.keyspace("lists").document<unknown>("ada");
  for (const edit of [(old: unknown) => (old as number[]).push(2), () => undefined, () => 3]) {
    await assert.rejects(list.update(edit), /must return the edited document/);
  }
  await list.update((items) => ({ items }));
  assert.deepEqual(
    puts.map(({ value }) => String(value)),
    ['{"items":[1]}'],
  );
});

test("an edit in place that returns a byproduct is refused", async (t) => {
  const puts: wire.PutRequest[] = [];
  const db = await scripted(t, { get: () => found(['{"cards":[{"id":1}]}']), put: recording(puts) });
  type Board = { cards: object[]; owner?: object | null };
  const board = db.keyspace("boards").document<unknown>("ada");
  const update = (edit: (old: Board) => unknown) => board.update((old) => edit(old as Board));
  const edits: ((old: Board) => unknown)[] = [
    (old) => old.cards.pop(),
    (old) => (old.owner = { name: "Ada" }),
    (old) => Object.assign(old.cards[0], { id: 1 }),
    (old) => (old.owner = null),
    (old) => old.cards.splice(1, 1),
    (old) => delete old.owner,
  ];
  for (const edit of edits) await assert.rejects(update(edit), InvalidArgument);
  await update((old) => ({ ...old.cards[0] }));
  await update((old) => ({ ...old, last: old.cards.pop() }));
  assert.deepEqual(
    puts.map(({ value }) => String(value)),
    ['{"id":1}', '{"cards":[],"last":{"id":1}}'],
  );
});

test("a scan warns once of a partition that looks like a prefix", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => undefined);
  const db = await scripted(t, { scan: () => wire.ScanReply.create() });
  for (const partition of ["/cfg", "/cfg/", "/cfg/"]) {
    for await (const entry of db.keyspace("config").scan(partition)) assert.fail(String(entry.key));
    assert.equal(warn.mock.callCount(), partition === "/cfg" ? 0 : 1);
  }
});

test("an unconfirmed drop is uncertain, and is not repeated", async (t) => {
  let drops = 0;
  const uncertain = { change: "7", cause: wire.Uncertain_Cause.CAUSE_UNACKNOWLEDGED };
  const drop = () => {
    drops++;
    return failure({ uncertain, effect: wire.Problem_Effect.EFFECT_UNKNOWN });
  };
  const db = await scripted(t, { drop });
  await assert.rejects(db.dropKeyspace("carts", { keepMs: 0 }), { code: "uncertain" });
  assert.equal(drops, 1);
});
