// Revisions, and the failed conditions of atomic keyspaces.

import assert from "node:assert/strict";
import { test } from "node:test";
import * as wire from "../src/generated/merganser/v1/kv.js";
import { Changed, Uncertain } from "../src/index.js";
import { failure, found, scripted, written } from "./node.js";

const UNCERTAIN = failure({ uncertain: {} });
const CONCLUSIVE = failure({ changed: { conclusive: true } });
// Neither is valid UTF-8, so as buffers they would compare as equal.
const [OLD, NEW] = [Buffer.alloc(16, 0x80), Buffer.alloc(16, 0x81)];

/** Returns a method that gives these replies in turn, and records its requests in `puts`. */
function replying(puts: wire.PutRequest[], replies: object[]): (request: wire.PutRequest) => object {
  return (request) => replies[puts.push(request) - 1];
}

test("an entry has the revision of its value", async (t) => {
  const write = () => ({ ...written(), revision: NEW });
  const db = await scripted(t, { get: () => found(["1"], { revision: OLD }), put: write, delete: write });
  const entry = await db.keyspace("stock").get("tea");
  const before = entry.revision;
  const { revision } = await entry.put("2");
  assert.ok(before && revision && before < revision);
  assert.equal(entry.revision, NEW.toString("hex"));
  assert.equal(db.keyspace("stock").restore(entry.save()).revision, revision);
  await entry.delete();
  assert.equal(entry.revision, undefined);
});

test("other keyspaces have no revisions", async (t) => {
  const entry = await (await scripted(t, { get: () => found(["1"]), put: written })).keyspace("carts").get("ada");
  assert.deepEqual([entry.revision, (await entry.put("2")).revision], [undefined, undefined]);
});

test("an update continues after a conclusive retry", async (t) => {
  const puts: wire.PutRequest[] = [];
  const put = replying(puts, [UNCERTAIN, CONCLUSIVE, written()]);
  const db = await scripted(t, { get: () => found([String(puts.length)]), put });
  await db.keyspace("stock").update("tea", ([value]) => `${String(value)}!`);
  const sent = puts.map(({ value, retryOfMsAgo }) => `${String(value)} ${retryOfMsAgo > 0n}`);
  assert.deepEqual(sent, ["0! false", "0! true", "2! false"]);
});

test("only a conclusive retry ends uncertainty", async (t) => {
  const puts: wire.PutRequest[] = [];
  const db = await scripted(t, { put: replying(puts, [UNCERTAIN, failure({ changed: {} }), CONCLUSIVE]) });
  const error = await db
    .keyspace("stock")
    .put("tea", "1", { context: OLD })
    .catch((error: unknown) => error);
  assert.ok(error instanceof Uncertain);
  await assert.rejects(error.retry(), Changed);
  assert.ok(puts[2].retryOfMsAgo > 0n);
});

test("a batch reports revisions and conclusive retries", async (t) => {
  const puts: wire.PutRequest[] = [];
  const batchWrite = () => ({ items: [UNCERTAIN, { reply: { ...written(), revision: NEW } }] });
  const db = await scripted(t, { batchWrite, put: replying(puts, [CONCLUSIVE]) });
  const items = ["tea", "milk"].map((key) => ({ put: key, value: "1", context: OLD }));
  const results = await db.keyspace("stock").batchWrite(items);
  const outcomes = results.map((result) => (result.ok ? result.value.revision : result.error.code));
  assert.deepEqual(outcomes, ["changed", NEW.toString("hex")]);
  assert.ok(puts[0].retryOfMsAgo > 0n);
});
