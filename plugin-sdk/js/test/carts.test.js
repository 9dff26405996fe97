// The templates of all three languages must accept the same carts and give the same bytes.

import assert from "node:assert/strict";
import { test } from "node:test";

import { decodeText, encodeText, keep, remove } from "#sdk";
import { base, key, siblings } from "#sdk/testing";

import { load } from "./assemblyscript-host.js";
import { nested } from "./inputs.js";

const KEY = key("cart/7");
const LANGUAGES = {
  javascript: (world) => import(`../projects/javascript-${world}/src/plugin.js`),
  typescript: (world) => import(`../projects/typescript-${world}/target/src/plugin.js`),
  assemblyscript: (world) => load(`projects/assemblyscript-${world}`),
};

const CARTS = [
  "{}",
  ' {\r\n"a" : 0 ,\t"b":4294967295 } ',
  '{"a":1,"a":2}',
  String.raw`{"\":1.5,\\":1,"\ud83e\udd86":2}`,
];
const QUANTITIES = [
  "-1",
  "-0",
  "1.0",
  "1e0",
  "01",
  "4294967296",
  "18446744073709551617",
  '"1"',
  "null",
  "{}",
  "[1]",
];
const NOT_CARTS = [
  ...["", "null", "1", "[]", "{}x", "\ufeff{}", '{"a":1,}', String.raw`{"\ud800":1}`],
  ...QUANTITIES.flatMap((quantity) => [`{"a":${quantity}}`, `{"a":${quantity},"a":1}`]),
];

const ODD_NAMES = [
  String.raw`{"🦆":1,"9":2,"__proto__":3,"\u0061":4,"\n":5}`,
  String.raw`{"\uffff":6,"10":7,"constructor":8,"toJSON":9,"a":1,"a":5}`,
];
const SORTED = '{"\\n":5,"10":7,"9":2,"__proto__":3,"a":5,"constructor":8,"toJSON":9,"\uffff":6,"🦆":1}';

/** The base, the two sides and the result for one item, which is absent where the quantity is null. */
const ITEM = [
  [1, 1, 1, 1],
  [1, 2, 2, 2],
  [1, null, null, null],
  [1, null, 1, null],
  [5, 2, 5, 2],
  [null, 0, null, 0],
  [5, 1, 2, 2],
  [null, 1, 4294967295, 4294967295],
  [1, null, 0, 0],
];

const cart = (text) => keep(text, "application/json");
const withText = ({ value, ...verdict }) => ({
  ...verdict,
  value: typeof value === "string" ? value : decodeText(value),
});

for (const [language, open] of Object.entries(LANGUAGES)) {
  const [threeWay, resolver] = [await open("three-way"), await open("resolver")];
  const merge = (old, a, b) => threeWay.merge(KEY, base(old), ...siblings(a, b));
  const resolve = (...values) => resolver.resolve(KEY, siblings(...values));

  test(`${language}: exactly the carts are valid, including the generated ones`, () => {
    for (const plugin of [threeWay, resolver]) {
      const validate = (text) => plugin.validate(KEY, encodeText(text));
      const generated = ["", "a", "abcdefgh"].map((seed) => plugin.generate(encodeText(seed)));
      assert.equal(new Set(generated).size, 3);
      for (const text of [...CARTS, ...generated]) validate(text);
      for (const text of NOT_CARTS) assert.throws(() => validate(text), { kind: "malformed" }, text);
      assert.throws(() => validate(nested(100_000)), { kind: "malformed", message: /nested deeper/ });
    }
  });

  test(`${language}: each item is merged against the base`, () => {
    for (const row of ITEM) {
      const [old, a, b, merged] = row.map((quantity) => (quantity === null ? "{}" : `{"tea":${quantity}}`));
      assert.deepEqual([merge(old, a, b), merge(old, b, a)], [cart(merged), cart(merged)], String(row));
    }
    assert.deepEqual(merge('{"a":1}', null, '{"a":1,"b":2}'), cart('{"b":2}'));
  });

  test(`${language}: any name is an item, and names are sorted by their UTF-8 bytes`, () => {
    assert.deepEqual([merge(null, ...ODD_NAMES), resolve(...ODD_NAMES)], [cart(SORTED), cart(SORTED)]);
  });

  test(`${language}: the resolver keeps the highest quantities, and ignores deletes`, () => {
    assert.deepEqual(resolve('{"a":0,"b":3}', null, '{"b":2}', '{"c":1}'), cart('{"a":0,"b":3,"c":1}'));
    assert.deepEqual(withText(resolve(null, '{ "a": 1 }')), keep('{ "a": 1 }'));
    assert.deepEqual(resolve(null, null), remove());
  });
}

test("assemblyscript: overlapping changes are reported", () => {
  const plugin = load("projects/assemblyscript-three-way");
  plugin.merge(KEY, base('{"é":1,"tea":1}'), ...siblings('{"é":2,"a":1,"b":1}', '{"é":3,"a":2}'));
  assert.deepEqual(plugin.takeReport(), { discarded: ["é", "a"], coincided: ["tea"] });
});
