// A shopping cart that loses no item. A cart is a JSON object such as {"milk":2,"tea":1}.
//
// When clients change a cart concurrently, the store calls `resolve` with all versions. The resolved cart has
// every item of every version, each with its highest quantity.

import { Json, Key, Member, RejectionKind, Sibling, Verdict } from "../sdk";
import { keep, parseJson, reject, remove, stringifyJson } from "../sdk";

type Cart = Map<string, i64>;

const QUANTITY_MAX: i64 = 0xffff_ffff;

export function resolve(_key: Key, siblings: Sibling[]): Verdict {
  // A change wins over a concurrent delete.
  const changes = siblings.filter((sibling: Sibling): bool => sibling.value !== null);
  if (changes.length === 0) return remove();
  if (changes.length === 1) return keep(changes[0].value as Uint8Array);
  const all = new Map<string, i64>();
  for (let index = 0; index < changes.length; index++) raise(all, parse(changes[index].value as Uint8Array));
  const items = all.keys();
  const merged: Member[] = [];
  for (let index = 0; index < items.length; index++) {
    merged.push(new Member(items[index], Json.ofInteger(all.get(items[index]))));
  }
  return keep(stringifyJson(Json.ofObject(merged)), "application/json");
}

/** Raises each quantity in `all` to that in `cart`. */
function raise(all: Cart, cart: Cart): void {
  const items = cart.keys();
  for (let index = 0; index < items.length; index++) {
    const item = items[index];
    all.set(item, max(all.has(item) ? all.get(item) : 0, cart.get(item)));
  }
}

/** Rejects a client's write that is not a cart. */
export function validate(_key: Key, value: Uint8Array): void {
  parse(value);
}

/** Generates the carts on which `merganser plugin check` tests the laws. */
export function generate(seed: Uint8Array): Uint8Array {
  const items = ["milk", "tea", "eggs", "bread"];
  const members: Member[] = [];
  for (let index = 0; index < min(items.length, seed.length); index++) {
    const count = seed[index] % 4;
    if (count > 0) members.push(new Member(items[index], Json.ofInteger(count)));
  }
  return stringifyJson(Json.ofObject(members));
}

function parse(value: Uint8Array): Cart {
  const cart = new Map<string, i64>();
  const members = parseJson(value).asObject();
  for (let index = 0; index < members.length; index++) {
    const count = members[index].value.asInteger();
    if (count < 0 || count > QUANTITY_MAX) reject(RejectionKind.Malformed, "a quantity is out of range");
    cart.set(members[index].name, count);
  }
  return cart;
}
