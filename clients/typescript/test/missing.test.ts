// The check with a primary before a key is reported missing.

import assert from "node:assert/strict";
import { test } from "node:test";
import * as wire from "../src/generated/merganser/v1/kv.js";
import { AbortError, Closed, Unavailable } from "../src/index.js";
import { failure, found, scripted } from "./node.js";

test("an interrupted check reports no missing key", async (t) => {
  for (const expected of [AbortError, Closed]) {
    const controller = new AbortController();
    const get = (): object => {
      if (expected === Closed) db.close();
      else if (++gets === 2) controller.abort();
      return gets === 2 ? new Promise(() => undefined) : found([], { acks: wire.Acks.create({ sloppy: true }) });
    };
    let gets = 0;
    const db = await scripted(t, { get });
    await assert.rejects(db.keyspace("carts").get("ada", { signal: controller.signal }), expected);
  }
});

test("a batch reports no unchecked key as missing, and still retries", async (t) => {
  const keys = Array.from({ length: 300 }, (_, index) => `${index}`);
  const reply = found([], { acks: wire.Acks.create({ sloppy: true }) });
  const db = await scripted(t, {
    batchGet: () => ({ items: [...keys.map(() => ({ reply })), failure({ tooLarge: { what: "reply" } })] }),
    get: ({ key }) => (key.toString() === "retried" ? found(["milk"]) : new Promise(() => undefined)),
  });
  const results = await db.keyspace("carts").batchGet([...keys, "retried"], { timeoutMs: 2000 });
  for (const result of results.slice(0, 300)) assert.ok(!result.ok && result.error instanceof Unavailable);
  assert.ok(results[300].ok);
});

test("a retried key is not missing if its check times out", async (t) => {
  const reply = found([], { acks: wire.Acks.create({ sloppy: true }) });
  let gets = 0;
  const db = await scripted(t, {
    batchGet: () => ({ items: [failure({ tooLarge: { what: "reply" } })] }),
    get: () => (++gets === 1 ? reply : new Promise(() => undefined)),
  });
  const [result] = await db.keyspace("carts").batchGet(["ada"], { timeoutMs: 500 });
  assert.ok(!result.ok && result.error instanceof Unavailable);
});
