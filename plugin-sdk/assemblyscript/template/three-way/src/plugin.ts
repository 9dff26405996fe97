// A shopping cart in which removed items stay removed. A cart is a JSON object such as {"milk":2,"tea":1}.
//
// When two clients change a cart concurrently, the store calls `merge` with both versions and with the one
// that they started from.

import { Base, BaseKind, Json, Key, Member, RejectionKind, Sibling, Verdict } from "../sdk";
import { keep, parseJson, reject, report, stringifyJson } from "../sdk";

type Cart = Map<string, i64>;

const QUANTITY_MAX: i64 = 0xffff_ffff;
/** The quantity of an item that is not in the cart. It is lower than any other. */
const ABSENT: i64 = -1;

export function merge(_key: Key, base: Base, left: Sibling, right: Sibling): Verdict {
  const old = parse(base.value);
  const a = parse(left.value);
  const b = parse(right.value);
  const items = a.keys().concat(b.keys()).concat(old.keys());
  const merged: Member[] = [];
  // Without the base, a removed item returns, and nobody can tell which. "" means the whole cart.
  const discarded: string[] = base.kind === BaseKind.Lost ? [""] : [];
  const coincided: string[] = [];
  for (let index = 0; index < items.length; index++) {
    const item = items[index];
    if (index >= a.size && a.has(item)) continue;
    if (index >= a.size + b.size && b.has(item)) continue;
    const before = countOf(old, item);
    const ours = countOf(a, item);
    const theirs = countOf(b, item);
    const count = quantity(before, ours, theirs);
    if (count !== ABSENT) merged.push(new Member(item, Json.ofInteger(count)));
    // Tell the writer about each item that both sides changed.
    if (ours !== before && theirs !== before) {
      if (ours === theirs) coincided.push(item);
      else discarded.push(item);
    }
  }
  report(discarded, coincided);
  return keep(stringifyJson(Json.ofObject(merged)), "application/json");
}

/** Merges one item. */
function quantity(old: i64, a: i64, b: i64): i64 {
  if (b === old) return a;
  if (a === old) return b;
  // Both sides changed it: the larger quantity wins, and a change beats a removal.
  return max(a, b);
}

function countOf(cart: Cart, item: string): i64 {
  return cart.has(item) ? cart.get(item) : ABSENT;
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

/** A delete and a missing base have no value, and count as an empty cart. */
function parse(value: Uint8Array | null): Cart {
  const cart = new Map<string, i64>();
  if (value === null) return cart;
  const members = parseJson(value).asObject();
  for (let index = 0; index < members.length; index++) {
    const count = members[index].value.asInteger();
    if (count < 0 || count > QUANTITY_MAX) reject(RejectionKind.Malformed, "a quantity is out of range");
    cart.set(members[index].name, count);
  }
  return cart;
}
