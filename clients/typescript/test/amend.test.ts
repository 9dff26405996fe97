// When a save expires at once if its key has no value.

import assert from "node:assert/strict";
import { test } from "node:test";
import { amend } from "../src/amend.js";
import type * as wire from "../src/generated/merganser/v1/kv.js";
import { failure, recording, scripted, written } from "./node.js";

const EDIT = Buffer.from("edit");
const context = Buffer.from("read");

test("a first save and an extension keep the handle's TTL", async (t) => {
  const seen: wire.ApplyRequest[] = [];
  const pads = (await scripted(t, { apply: recording(seen) })).keyspace("pads").with({ ttlMs: 500 });
  await amend(pads, "note", EDIT, { context });
  await amend(pads, "note", EDIT, {});
  await amend(pads.with({ extendTtl: true }), "note", EDIT, { context });
  assert.deepEqual(
    seen.map(({ ttlMs }) => Number(ttlMs)),
    [1, 500, 500],
  );
});

test("a cluster without expiry still takes saves", async (t) => {
  const refusal = failure({ invalidArgument: { field: "ttl_ms" } });
  const db = await scripted(t, { apply: ({ ttlMs }) => (ttlMs ? refusal : written()) });
  const reply = await amend(db.keyspace("pads"), "note", EDIT, { context });
  assert.equal(String(reply.context), "written");
});
