// The code of docs/how-to/choose-policy-and-quorums.md. Create its keyspaces first.

import assert from "node:assert";
import { randomUUID } from "node:crypto";
import { Changed, connect, type Lease } from "merganser";

const nodes = process.env.MERGANSER_NODE ?? "localhost:7401";
const db = await connect(nodes, { tls: process.env.MERGANSER_TLS ?? "merganser-data/client" });

async function claim(name: string, email: string): Promise<boolean> {
  const names = db.keyspace("names");
  try {
    await names.put(name, email, { ifAbsent: true });
    return true;
  } catch (error) {
    if (!(error instanceof Changed)) throw error;
    return (await names.get(name)).text() === email;
  }
}

async function takeOne(item: string): Promise<boolean> {
  for (;;) {
    const stock = await db.keyspace("stock").get(item);
    const left = Number(stock.text() ?? 0);
    if (left === 0) return false;
    try {
      await stock.putIfUnchanged(String(left - 1));
      return true;
    } catch (error) {
      if (!(error instanceof Changed)) throw error;
    }
  }
}

async function acquire(job: string, worker: string): Promise<Lease | undefined> {
  try {
    return await db.keyspace("leases").acquireLease(job, worker, { ttlMs: 30_000, waitMs: 0 });
  } catch (error) {
    if (!(error instanceof Changed)) throw error;
    return undefined;
  }
}

async function setQuantity(user: string, item: string, quantity: number): Promise<void> {
  await db.keyspace("user-carts").mergePatch(user, { [item]: quantity });
}

async function refresh(token: string): Promise<boolean> {
  for (;;) {
    const login = await db.keyspace("logins").get(token);
    if (!login.value) return false;
    try {
      await login.putIfUnchanged(login.value);
      return true;
    } catch (error) {
      if (!(error instanceof Changed)) throw error;
    }
  }
}

async function logOut(token: string): Promise<void> {
  await db.keyspace("logins").delete(token, { blind: true });
}

async function countView(page: string): Promise<void> {
  await db.keyspace("views").counter(page).add(1);
}

async function isAllowed(user: string, limit: number): Promise<boolean> {
  return (await db.keyspace("limits").counter(user).addAndGet(1)) <= limit;
}

async function cache(page: string, html: string): Promise<void> {
  await db.keyspace("pages").put(page, html, { blind: true });
}

const key = randomUUID(); // Each run has its own key in every keyspace.
console.log("name:", await claim(key, "ada@a.example"), await claim(key, "bob@b.example"));

await db.keyspace("stock").put(key, "1", { ifAbsent: true });
console.log("stock:", await takeOne(key), await takeOne(key));

const [first, second] = [await acquire(key, "ada"), await acquire(key, "bob")];
const token = first?.token;
await first?.release();
const third = await acquire(key, "bob");
assert(token && third);
console.log("lease:", Boolean(token), Boolean(second), third.token > token);
await third.release();

await setQuantity(key, "milk", 1);
await setQuantity(key, "tea", 2);
const cart = await db.keyspace("user-carts").document<Record<string, number>>(key).get();
console.log("cart:", cart?.milk, cart?.tea);

await db.keyspace("logins").put(key, "ada", { ifAbsent: true });
const before = await refresh(key);
await logOut(key);
console.log("login:", before, await refresh(key));

await countView(key);
await countView(key);
console.log("counter:", String(await db.keyspace("views").counter(key).get()));

console.log("limit:", await isAllowed(key, 2), await isAllowed(key, 2), await isAllowed(key, 2));

await cache(key, "<h1>Tea</h1>");
console.log("cache:", (await db.keyspace("pages").get(key)).text());

db.close();
