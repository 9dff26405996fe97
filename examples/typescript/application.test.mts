// Tests application.mts with node:test. The program `merganser` must be on the PATH.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { test, type TestContext } from "node:test";
import { type Client, connect } from "merganser";
import { addItem, confirm, countSale, createKeyspaces, unite, watchCart } from "./application.mjs";

async function startNode(t: TestContext): Promise<{ db: Client; dir: string }> {
  const dev = spawn("merganser", ["dev", "--temporary", "--json"]);
  t.after(() => dev.stdin.end());
  const [line] = await once(createInterface(dev.stdout), "line");
  const ready = JSON.parse(line);
  const db = await connect(ready.nodes[0].client, { tls: ready.tls, timeoutMs: 60_000 });
  t.after(() => db.close());
  await createKeyspaces(db);
  return { db, dir: ready.dir };
}

test("concurrent writers", async (t) => {
  const { db } = await startNode(t);
  await Promise.all(["tea", "tea", "tea", "milk"].map((item) => confirm(addItem(db, "ada", item))));
  assert.deepEqual(await db.keyspace("shop-carts").document("ada").get(), { tea: 3, milk: 1 });
});

test("uncertain write", async (t) => {
  const { db, dir } = await startNode(t);
  await countSale(db, "tea");
  execFileSync("merganser", ["dev", `--dir=${dir}`, "pause", "a"]);
  const write = db.keyspace("shop-sales", { timeoutMs: 3000 }).counter("tea").add(1);
  await assert.rejects(write, { code: "uncertain" });
  execFileSync("merganser", ["dev", `--dir=${dir}`, "resume", "a"]);
  await confirm(write);
  assert.equal(await db.keyspace("shop-sales").counter("tea").get(), 2n);
});

test("watch", async (t) => {
  const { db } = await startNode(t);
  await addItem(db, "ada", "tea");
  const carts = watchCart(db, "ada");
  assert.deepEqual((await carts.next()).value, { tea: 1 });
  await (await db.keyspace("shop-carts").get("ada")).delete();
  for await (const cart of carts) {
    if (cart.tea !== 1) return assert.deepEqual(cart, {});
  }
  assert.fail("the watch ended");
});

test("unite", () => {
  assert.deepEqual(unite([{ tea: 2 }, { tea: 1, milk: 1 }]), { tea: 2, milk: 1 });
});
