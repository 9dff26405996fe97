// When a save goes without its condition.

import assert from "node:assert/strict";
import { test } from "node:test";
import { amend, isReadLost } from "../src/amend.js";
import { InvalidContext_Reason } from "../src/generated/merganser/v1/kv.js";
import { failure, scripted, written } from "./node.js";

const context = Buffer.from("read");

for (const [cause, problem, isSaved] of [
  ["an earlier release", { invalidContext: { reason: InvalidContext_Reason.REASON_MALFORMED } }, true],
  ["a truncation", { invalidContext: { reason: InvalidContext_Reason.REASON_FORGED } }, false],
  ["a delete", { changed: {} }, false],
] as const) {
  test(`${cause} ${isSaved ? "takes" : "refuses"} a save`, async (t) => {
    const db = await scripted(t, { put: ({ unlessRemoved }) => (unlessRemoved ? failure(problem) : written()) });
    const saving = amend((unlessRemoved) => db.keyspace("pads").put("note", "edit", { context, unlessRemoved }));
    if (isSaved) assert.equal(String((await saving).context), "written");
    else await assert.rejects(saving, isReadLost);
  });
}
