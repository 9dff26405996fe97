import assert from "node:assert/strict";
import { test } from "node:test";

import { resolve, validate } from "#plugin";
import { encodeText, keep, remove } from "#sdk";
import { key, siblings } from "#sdk/testing";

const KEY = key("cart/7");

test("every item of every version is in the cart", () => {
  const verdict = resolve(KEY, siblings('{"milk":1,"tea":1}', '{"milk":2,"eggs":6}'));
  assert.deepEqual(verdict, keep('{"eggs":6,"milk":2,"tea":1}', "application/json"));
});

test("a change survives a concurrent delete", () => {
  assert.deepEqual(resolve(KEY, siblings('{"milk":1}', null)), keep(encodeText('{"milk":1}')));
  assert.deepEqual(resolve(KEY, siblings(null, null)), remove());
});

test("what is not a cart is rejected", () => {
  for (const value of ["oops", "[]", '{"milk":-1}', '{"milk":1.0}', '{"milk":4294967296}']) {
    assert.throws(() => validate(KEY, encodeText(value)), { kind: "malformed" }, value);
  }
  validate(KEY, encodeText('{"milk": 4294967295}'));
});
