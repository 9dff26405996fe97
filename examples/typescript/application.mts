// The code of docs/how-to/write-an-application.md.

import { type Client, Uncertain } from "merganser";

export async function createKeyspaces(db: Client): Promise<void> {
  await db.createKeyspace("shop-carts", { policy: "json-merge" }, { ifAbsent: true });
  await db.createKeyspace("shop-sales", { policy: "pn-counter" }, { ifAbsent: true });
}

type Cart = Record<string, number>;

export async function addItem(db: Client, user: string, item: string): Promise<void> {
  const document = db.keyspace("shop-carts").document<Cart>(user);
  const count = (cart?: Cart): number => new Map(Object.entries(cart ?? {})).get(item) ?? 0;
  await document.update((cart) => ({ ...cart, [item]: count(cart) + 1 }), { onConflict: unite });
}

export function unite(siblings: Cart[]): Cart {
  const united = new Map<string, number>();
  for (const cart of siblings) {
    for (const [item, quantity] of Object.entries(cart)) united.set(item, Math.max(united.get(item) ?? 0, quantity));
  }
  return Object.fromEntries(united);
}

export async function countSale(db: Client, item: string): Promise<void> {
  await db.keyspace("shop-sales").counter(item).add(1);
}

export async function confirm(write: Promise<unknown>): Promise<void> {
  try {
    await write;
  } catch (error) {
    if (!(error instanceof Uncertain)) throw error;
    await error.retry();
  }
}

export async function* watchCart(db: Client, user: string): AsyncGenerator<Cart> {
  let cart: Cart = {};
  for await (const event of db.keyspace("shop-carts").watch(user)) {
    if (event.type === "changed") cart = unite(event.entry.values.map((value) => JSON.parse(String(value))));
    if (event.type === "reset" || event.type === "removed") cart = {};
    if (event.type === "synced") yield cart;
  }
}
