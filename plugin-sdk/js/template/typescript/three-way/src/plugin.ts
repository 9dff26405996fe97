// A shopping cart in which removed items stay removed. A cart is a JSON object such as {"milk":2,"tea":1}.
//
// When two clients change a cart concurrently, the store calls `merge` with both versions and with the one
// that they started from.

import { Rejection, decodeText, keep, parseJson, report, stringifyJson } from "#sdk";
import type { Base, Key, Sibling, Verdict } from "#sdk";

/** Has no prototype, so that `constructor` and `__proto__` are names like any other. */
type Cart = Record<string, number | undefined>;

/** Multiplies the fuel and memory that a call may use. `merganser plugin check` measures the need. */
export const budget = 4;

const QUANTITY_MAX = 0xffff_ffff;
const MEMBER = /"(?:[^"\\]|\\.)*"\s*:\s*([^\s,}]*)/g;

export function merge(_key: Key, base: Base, left: Sibling, right: Sibling): Verdict {
  const old = parse(base.value);
  const a = parse(left.value);
  const b = parse(right.value);
  const merged: Cart = Object.create(null);
  // Without the base, a removed item returns, and nobody can tell which. "" means the whole cart.
  const discarded = base.kind === "lost" ? [""] : [];
  const coincided: string[] = [];
  for (const item of Object.keys({ ...old, ...a, ...b })) {
    merged[item] = quantity(old[item], a[item], b[item]);
    // Tell the writer about each item that both sides changed.
    if (a[item] !== old[item] && b[item] !== old[item]) {
      if (a[item] === b[item]) coincided.push(item);
      else discarded.push(item);
    }
  }
  report(discarded, coincided);
  return keep(stringifyJson(merged), "application/json");
}

/** Merges one item. Undefined means that it is not in the cart. */
function quantity(old?: number, a?: number, b?: number): number | undefined {
  if (b === old || b === a) return a;
  if (a === old) return b;
  // Both sides changed it: the larger quantity wins, and a change beats a removal.
  return Math.max(a ?? 0, b ?? 0);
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

/** A delete and a missing base have no value, and count as an empty cart. */
function parse(value: Uint8Array | null): Cart {
  const data = value === null ? {} : parseJson(value);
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
