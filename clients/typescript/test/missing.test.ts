// The check with a primary before a key is reported missing.

import assert from "node:assert/strict";
import { test } from "node:test";
import * as wire from "../src/generated/merganser/v1/kv.js";
import { AbortError, Closed } from "../src/index.js";
import { found, scripted } from "./node.js";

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
