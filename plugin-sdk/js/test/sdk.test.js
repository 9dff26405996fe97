import assert from "node:assert/strict";
import { test } from "node:test";

import { Rejection, decodeText, encodeText, keep, parseJson, remove, stringifyJson, unresolved } from "#sdk";
import { base, key, siblings } from "#sdk/testing";

import { adapt } from "../sdk/adapter.js";
import * as encoding from "../sdk/encoding.js";
import { NOT_UTF8, nested } from "./inputs.js";

const KEY = key("k");
const parse = (text) => parseJson(encodeText(text));
const throwing = (error) => () => {
  throw error;
};
const toWit = ({ value, ...rest }) => ({
  ...rest,
  content: value ? { tag: "value", val: value } : { tag: "tombstone" },
});
const resolve = (resolve) => adapt({ resolve }).resolve.resolve(KEY, []);

test("text is encoded and decoded as the platform does it", () => {
  for (const text of ["", "100% a%41", "\ufeffé€🦆\0", "€".repeat(100_000), `${"a".repeat(8192)}é`]) {
    assert.deepEqual(encodeText(text), new TextEncoder().encode(text));
    assert.equal(decodeText(encodeText(text)), text);
  }
  assert.equal(decodeText(encodeText("\ud800")), "\ufffd");
  for (const bytes of NOT_UTF8)
    assert.throws(() => decodeText(bytes), { kind: "malformed", message: "not UTF-8" });
});

test("TextEncoder and TextDecoder agree with the platform's", () => {
  assert.deepEqual(new encoding.TextEncoder().encode("é🦆"), new TextEncoder().encode("é🦆"));
  const edges = [0x25, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc1, 0xc2, 0xe0, 0xed, 0xef, 0xf0, 0xf4, 0xf5];
  const pairs = edges.flatMap((a) => edges.map((b) => [a, b]));
  const sequences = pairs.flatMap((pair) => [[], [0x80], [0x80, 0x80]].map((tail) => [...pair, ...tail]));
  const marked = encodeText("\ufeffé");
  for (const input of [Uint8Array.from(sequences.flat()), marked, marked.buffer, marked.subarray(3)]) {
    for (const options of [{}, { ignoreBOM: true }]) {
      const expected = new TextDecoder("utf-8", options).decode(input);
      assert.equal(new encoding.TextDecoder("utf-8", options).decode(input), expected);
    }
  }
  assert.throws(() => new encoding.TextDecoder("utf8", { fatal: true }).decode(NOT_UTF8[0]), TypeError);
  assert.throws(() => new encoding.TextDecoder().decode(null), TypeError);
  assert.throws(() => new encoding.TextDecoder("latin1"), RangeError);
});

test("nesting is limited, and brackets in strings do not count", () => {
  for (const text of [nested(128), `["\\"${"[".repeat(200)}"]`, `[${"{},".repeat(200)}1]`]) {
    assert.deepEqual(parse(text), JSON.parse(text));
  }
  for (const text of [nested(129), '{"\\\\":'.repeat(100_000)])
    assert.throws(() => parse(text), { message: /nested deeper/ });
  assert.throws(() => parse(`"${'[\\"'.repeat(100_000)}`), { message: /^not JSON/ });
});

test("names are sorted by their UTF-8 bytes at every level", () => {
  const data = JSON.parse('[{"🦆":1,"\uffff":2,"9":3,"10":4,"__proto__":{"b":5,"a":6}}]');
  assert.equal(stringifyJson(data), '[{"10":4,"9":3,"__proto__":{"a":6,"b":5},"\uffff":2,"🦆":1}]');
  const odd = { a: undefined, b: [undefined, NaN, -Infinity, -0, 1e21], c: new Date(0), d: '"\n', e: null };
  assert.equal(stringifyJson(odd), JSON.stringify(odd));
});

test("a merge gets the SDK's types", (context) => {
  const merge = context.mock.fn(remove);
  const sides = siblings("a", null);
  const bases = [
    [
      { tag: "value", val: { value: encodeText("old"), contentType: "a/b" } },
      { ...base("old"), contentType: "a/b" },
    ],
    [{ tag: "none" }, base(null)],
    [{ tag: "lost" }, { ...base(null), kind: "lost" }],
  ];
  for (const [wit, expected] of bases) {
    adapt({ merge }).merge.merge(KEY, wit, ...sides.map(toWit));
    assert.deepEqual(merge.mock.calls.at(-1).arguments, [KEY, expected, ...sides]);
  }
});

test("each verdict is passed on, and a rejection leaves the siblings", () => {
  assert.deepEqual(
    resolve(() => keep("é")),
    { tag: "keep", val: { value: encodeText("é"), contentType: null } },
  );
  assert.deepEqual(resolve(remove), { tag: "delete" });
  assert.deepEqual(
    resolve(() => unresolved("why")),
    { tag: "unresolved", val: "why" },
  );
  assert.deepEqual(resolve(throwing(new Rejection("forbidden", "no"))), { tag: "unresolved", val: "no" });
});

test("any other error or result of a merge is logged and fails the call", (context) => {
  const logged = context.mock.method(console, "error", () => {});
  const mistakes = [
    throwing(new TypeError("bug")),
    () => "text",
    () => keep({}),
    () => keep("", 1),
    async () => remove(),
  ];
  for (const mistake of mistakes) assert.throws(() => resolve(mistake), TypeError);
  assert.equal(logged.mock.callCount(), mistakes.length);
});

test("whatever goes wrong in validate becomes a rejection", () => {
  const rows = [
    [throwing(new Rejection("too-large", "big")), "too-large", "big"],
    [throwing(new Error("bad")), "malformed", "bad"],
    [throwing(`a${"🦆".repeat(5000)}`), "malformed", `a${"🦆".repeat(511)}\ufffd`],
    [() => false, "malformed", "validate returned false"],
    [async () => {}, "malformed", "validate must not be async"],
  ];
  for (const [validate, kind, message] of rows) {
    assert.throws(() => adapt({ validate }).plugin.validate(KEY, encodeText("")), {
      payload: { kind, message },
    });
  }
  assert.throws(() => new Rejection("not a kind"), TypeError);
});

test("validate and generate are optional", () => {
  assert.equal(adapt({}).plugin.validate(KEY, encodeText("")), undefined);
  assert.equal(adapt({}).plugin.generate(encodeText("")), null);
});

test("a plugin has a console, and a clock that stands still", async (context) => {
  const [native, now, random] = [Object.getOwnPropertyDescriptors(globalThis), Date.now, Math.random];
  context.after(() => {
    Object.defineProperties(globalThis, native);
    [Date.now, Math.random] = [now, random];
  });
  // In Node.js it is read-only.
  delete globalThis.crypto;
  const { connectLog } = await import("../sdk/globals.js");
  const lines = [];
  console.log("during the build");
  connectLog((level, message) => lines.push(`${level}: ${message}`));
  console.log("a", 1, { b: 2n }, null);
  console.warn(Object.assign(new Error("bad"), { stack: "    at f (a.js:1)\n" }));
  assert.deepEqual(lines, ['info: a 1 {"b":"2"} null', "warn: Error: bad at f (a.js:1)"]);
  assert.equal(new Date().toISOString(), "2000-01-01T00:00:00.000Z");
  assert.equal(new Date(1000).toISOString(), "1970-01-01T00:00:01.000Z");
});
