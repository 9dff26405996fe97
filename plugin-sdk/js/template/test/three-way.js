import assert from "node:assert/strict";
import { test } from "node:test";

import { merge, validate } from "#plugin";
import { encodeText, keep } from "#sdk";
import { base, key, siblings, takeReport } from "#sdk/testing";

const KEY = key("cart/7");
const merged = (old, a, b) => merge(KEY, base(old), ...siblings(a, b));
const cart = (text) => keep(text, "application/json");

test("a removal and an addition both take effect", () => {
  const verdict = merged('{"milk":1,"tea":1}', '{"milk":1}', '{"milk":1,"tea":1,"eggs":6}');
  assert.deepEqual(verdict, cart('{"eggs":6,"milk":1}'));
});

test("of two changes to one item, the larger quantity wins", () => {
  assert.deepEqual(merged('{"milk":5}', '{"milk":1}', '{"milk":2}'), cart('{"milk":2}'));
  assert.deepEqual(merged(null, '{"milk":2}', '{"milk":1}'), cart('{"milk":2}'));
});

test("overlapping changes are reported", () => {
  merged('{"milk":1,"tea":1}', '{"milk":2,"eggs":6}', '{"milk":3}');
  assert.deepEqual(takeReport(), { discarded: ["milk"], coincided: ["tea"] });
});

test("only changed items survive a concurrent delete", () => {
  assert.deepEqual(merged('{"milk":1,"tea":1}', null, '{"milk":2,"tea":1}'), cart('{"milk":2}'));
});

test("what is not a cart is rejected", () => {
  for (const value of ["oops", "[]", '{"milk":-1}', '{"milk":1.0}', '{"milk":4294967296}']) {
    assert.throws(() => validate(KEY, encodeText(value)), { kind: "malformed" }, value);
  }
  validate(KEY, encodeText('{"milk": 4294967295}'));
});
