// Updates whose function runs again after an uncertain attempt.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import * as wire from "../src/generated/merganser/v1/kv.js";
import { InvalidArgument, Uncertain } from "../src/index.js";
import { failure, found, scripted, written } from "./node.js";

const CHANGED = failure({ changed: {} });
const REFUSED = failure({ invalidArgument: {} });
const DUPLICATE = { ...written(), merge: wire.WriteMerge.create({ duplicate: true }) };
const { UPDATE_RUN_FIRST, UPDATE_RUN_RERUN } = wire.PutRequest_UpdateRun;

/** Increments a number up to 10, at a node that leaves the first put uncertain and refuses its retry. */
async function increment(t: TestContext, reads: number[], reruns: object[]) {
  const puts: wire.PutRequest[] = [];
  const replies = [failure({ uncertain: {} }), CHANGED, ...reruns];
  const db = await scripted(t, {
    get: () =>
      reads.length === 0 ? REFUSED : found([String(reads.shift())], { mergesAtWrite: true, acceptsBase: true }),
    put: (request) => replies[puts.push(request) - 1],
  });
  const document = db.keyspace("counts").document<number>("tea");
  const result = await document
    .update((count = 0) => {
      if (count >= 10) throw new RangeError("full");
      return count + 1;
    })
    .catch((error: unknown) => error);
  return { result, puts };
}

test("a rerun continues its request", async (t) => {
  const { result, puts } = await increment(t, [0, 5, 7], [CHANGED, written()]);
  assert.equal(result, 8);
  const runs = puts.map((put) => put.updateRun);
  assert.deepEqual(runs, [UPDATE_RUN_FIRST, UPDATE_RUN_FIRST, UPDATE_RUN_RERUN, UPDATE_RUN_RERUN]);
  for (const put of puts.slice(1)) {
    assert.ok(put.refuseOverlap && put.retryOfMsAgo > 0n && put.requestId.equals(puts[0].requestId));
  }
});

test("a duplicate rerun returns a read", async (t) => {
  assert.equal((await increment(t, [0, 1, 1], [DUPLICATE])).result, 1);
});

test("a failed rerun keeps the check", async (t) => {
  const declined = { ...(await increment(t, [0, 10], [CHANGED, written()])), cause: RangeError };
  const refused = { ...(await increment(t, [0, 5], [REFUSED, CHANGED, written()])), cause: InvalidArgument };
  for (const { result, puts, cause } of [declined, refused]) {
    assert.ok(result instanceof Uncertain && result.cause instanceof cause);
    await result.retry();
    const [resent, retried] = puts.slice(-2);
    assert.deepEqual([resent.requestId, resent.value], [puts[0].requestId, puts[0].value]);
    assert.deepEqual([resent.updateRun, resent.refuseOverlap, retried.refuseOverlap], [UPDATE_RUN_FIRST, true, true]);
  }
});

test("an applied put succeeds although its rerun declines", async (t) => {
  assert.equal((await increment(t, [9, 10, 10], [DUPLICATE])).result, 10);
});

test("an unread duplicate is uncertain", async (t) => {
  for (const second of [5, 10]) {
    const { result } = await increment(t, [0, second], [DUPLICATE]);
    assert.ok(result instanceof Uncertain && result.cause instanceof InvalidArgument);
  }
});
