import assert from "node:assert/strict";
import { test } from "node:test";

import { keep, remove, stringifyJson, unresolved } from "#sdk";
import { base, key, siblings } from "#sdk/testing";

import { load } from "./assemblyscript-host.js";
import { NOT_UTF8, nested } from "./inputs.js";

const probe = load("projects/assemblyscript-probe");
const run = (command, value = "") => probe.merge(key(command), base(null), ...siblings(value, null));

test("the description comes from package.json and `budget`, and `generate` is optional", () => {
  const { name, version, budget } = probe.describe();
  assert.deepEqual([name, version, budget], ["cart", "0.1.0", 7]);
  assert.equal(load("projects/assemblyscript-three-way").describe().budget, 1);
  assert.equal(probe.generate("seed"), null);
});

test("every field of the arguments reaches the plugin", () => {
  const [left, right] = siblings("é", null);
  left.contentType = "a/b";
  left.at = { millis: 2n ** 40n, logical: 3 };
  left.dots.push({ actor: 2n ** 64n - 1n, counter: 2n ** 33n });
  const sides = "| é a/b 1099511627776.3 1:1 18446744073709551615:8589934592 | - - 2.0 2:1";
  const bases = [
    [{ ...base("old"), contentType: "c/d" }, "0 old c/d"],
    [base(null), "1 - -"],
    [{ ...base(null), kind: "lost" }, "2 - -"],
  ];
  for (const [old, shown] of bases) {
    const expected = keep(`test config ${shown} ${sides}`, "text/plain");
    assert.deepEqual(probe.merge(key("show", "config"), old, left, right), expected);
  }
});

test("a merge returns each verdict, and a rejection leaves the siblings", () => {
  assert.deepEqual(run("remove"), remove());
  assert.deepEqual(run("unresolved"), unresolved("ask a person"));
  assert.deepEqual(run("reject"), unresolved("rejected"));
});

test("an error in a merge is logged with its place, and traps", () => {
  assert.throws(() => run("throw"), WebAssembly.RuntimeError);
  assert.match(probe.lines.at(-1), /^error: thrown at src\/plugin.ts:\d+:\d+$/);
});

test("an error in validate becomes a rejection", () => {
  assert.throws(() => probe.validate(key("throw"), ""), { kind: "malformed", message: "thrown" });
  assert.throws(() => probe.validate(key("reject"), ""), { kind: "forbidden", message: "rejected" });
  for (const bytes of NOT_UTF8) {
    assert.throws(() => probe.validate(key("log"), bytes), { kind: "malformed", message: "not UTF-8" });
  }
  probe.validate(key("log"), "🦆");
  assert.equal(probe.lines.at(-1), "info: valid: 🦆");
});

test("JSON is written as the JavaScript SDK writes it, but numbers keep their spelling", () => {
  const texts = [
    ' { "b" : [ 1 , true , false , null , [ ] , { } ] ,\r\n\t"a" : -2.5 , "b":0, "10":1, "9":2 } ',
    String.raw`["\"\\\/\b\f\n\r\t\u0000\u001F\u007f\u00E9\ud83e\udd86", "", {"🦆":1,"\uffff":2,"":3}]`,
    nested(128),
  ];
  for (const text of texts) assert.deepEqual(run("json", text), keep(stringifyJson(JSON.parse(text))));
  assert.deepEqual(run("json", "[1.0, -0, 1E+400]"), keep("[1.0,-0,1E+400]"));
});

test("what is not JSON is rejected", () => {
  const texts = String.raw`[ [1,] [,] {"a"} {"a":1,} {a:1} 01 - 1. .5 1e +1 tru nul " "\ "\x" "\u12" "\udc00" "\ud800a" []]`;
  for (const text of [...texts.split(" "), "", '"\n"', "\ufeff1", "1 2"]) {
    assert.match(run("json", text).reason, /^not JSON: expected .+ at character \d+$/, text);
  }
  assert.deepEqual(run("json", nested(129)), unresolved("JSON is nested deeper than 128 levels"));
});
