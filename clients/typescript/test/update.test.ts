// Updates whose function runs again after an uncertain attempt.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import * as wire from "../src/generated/merganser/v1/kv.js";
import { Uncertain } from "../src/index.js";
import { failure, found, scripted, written } from "./node.js";

const CHANGED = failure({ changed: {} });
const { UPDATE_RUN_FIRST, UPDATE_RUN_RERUN } = wire.PutRequest_UpdateRun;

/** Increments a number up to 10, at a node that leaves the first put uncertain and refuses its retry. */
async function increment(t: TestContext, reads: number[], reruns: object[]) {
  const puts: wire.PutRequest[] = [];
  const replies = [failure({ uncertain: {} }), CHANGED, ...reruns];
  const db = await scripted(t, {
    get: () => found([String(reads.shift())], { mergesAtWrite: true, acceptsBase: true, acceptsReruns: true }),
    put: (request) => replies[puts.push(request) - 1],
  });
  const document = db.keyspace("counts").document<number>("tea");
  const result = await document.update((count = 0) => {
    if (count >= 10) throw new RangeError("full");
    return count + 1;
  });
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
  const duplicate = { ...written(), merge: wire.WriteMerge.create({ duplicate: true }) };
  assert.equal((await increment(t, [0, 1, 1], [duplicate])).result, 1);
});

test("a declined rerun is uncertain", async (t) => {
  await assert.rejects(
    increment(t, [0, 10], []),
    (error) => error instanceof Uncertain && error.cause instanceof RangeError,
  );
});
