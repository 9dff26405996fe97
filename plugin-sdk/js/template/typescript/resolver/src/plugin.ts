// A shopping cart that loses no item. A cart is a JSON object such as {"milk":2,"tea":1}.
//
// When clients change a cart concurrently, the store calls `resolve` with all versions. The resolved cart has
// every item of every version, each with its highest quantity.

import { Rejection, decodeText, keep, parseJson, remove, stringifyJson } from "#sdk";
import type { Key, Sibling, Verdict } from "#sdk";

/** Has no prototype, so that `constructor` and `__proto__` are names like any other. */
type Cart = Record<string, number | undefined>;

/** Multiplies the fuel and memory that a call may use. `merganser plugin check` measures the need. */
export const budget = 4;

const QUANTITY_MAX = 0xffff_ffff;
const MEMBER = /"(?:[^"\\]|\\.)*"\s*:\s*([^\s,}]*)/g;

export function resolve(_key: Key, siblings: Sibling[]): Verdict {
  // A change wins over a concurrent delete.
  const values = siblings.map((sibling) => sibling.value).filter((value) => value !== null);
  if (values.length === 0) return remove();
  if (values.length === 1) return keep(values[0]);
  const merged: Cart = Object.create(null);
  for (const cart of values.map(parse)) {
    for (const item in cart) merged[item] = Math.max(merged[item] ?? 0, cart[item] ?? 0);
  }
  return keep(stringifyJson(merged), "application/json");
}

/** Throws if a client writes something that is not a cart. */
export function validate(_key: Key, value: Uint8Array): void {
  parse(value);
  // Parsing reads 1.0 and 1e0 as 1, and hides all but the last quantity of a repeated name.
  for (const [, digits] of decodeText(value).matchAll(MEMBER)) {
    if (!/^\d+$/.test(digits) || Number(digits) > QUANTITY_MAX) throw notACart();
  }
}

/** Generates the carts on which `merganser plugin check` tests the laws. */
export function generate(seed: Uint8Array): string {
  const items = ["milk", "tea", "eggs", "bread"].map((item, index) => [item, seed[index] % 4 || undefined]);
  return stringifyJson(Object.fromEntries(items));
}

function parse(value: Uint8Array): Cart {
  const data = parseJson(value);
  if (typeof data !== "object" || data === null || Array.isArray(data)) throw notACart();
  const cart = Object.setPrototypeOf(data, null);
  for (const item in cart) {
    const count = cart[item];
    if (!Number.isInteger(count) || count < 0 || count > QUANTITY_MAX || !item.isWellFormed())
      throw notACart();
  }
  return cart;
}

function notACart(): Rejection {
  return new Rejection("malformed", `not a cart: expected an object of integers from 0 to ${QUANTITY_MAX}`);
}
