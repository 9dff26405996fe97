// What an update of a document sends to `Rewrite`, and what it then puts.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { status } from "@grpc/grpc-js";
import * as wire from "../src/generated/merganser/v1/kv.js";
import { AbortError, InvalidArgument, InvalidValue, ServerError, Unavailable } from "../src/index.js";
import { parseJson, stringifyJson } from "../src/json.js";
import { failure, found, recording, scripted } from "./node.js";

type Fields = Record<string, unknown>;

const SPACED = '{ "n": 1 }';
const REWRITTEN = { value: Buffer.from('{ "n": 2 }') };
const UNIMPLEMENTED = failure({ code: status.UNIMPLEMENTED });

const setN = (old: Fields = {}): Fields => Object.assign(old, { n: 2 });

/** Starts a node for each reply to `Rewrite`. Their gets return the siblings of `reads` in turn. */
async function cluster(t: TestContext, reads: string[][], replies: (object | (() => object))[] = [REWRITTEN]) {
  const puts: wire.PutRequest[] = [];
  const rewrites: wire.RewriteRequest[] = [];
  const scripts = replies.map((reply) => ({
    get: () => found(reads.shift() ?? []),
    put: recording(puts),
    rewrite: (request: wire.RewriteRequest) => {
      rewrites.push(request);
      return typeof reply === "function" ? reply() : reply;
    },
  }));
  const db = await scripted(t, scripts, { attemptsMax: 2 });
  const values = () => puts.map(({ value }) => String(value));
  return { document: db.keyspace("k").document<Fields>("a"), rewrites, values };
}

test("a text that equals its encoding needs no rewrite", async (t) => {
  const texts = ["0.1", "123456789012345678901", String.raw`"é \ud83d"`, "[1e999,-1e999]", '{"__proto__":[1e999]}'];
  const { document, rewrites, values } = await cluster(t, [...texts.map((text) => [`{"n":1,"x":${text}}`]), []]);
  for (let count = 0; count <= texts.length; count++) await document.update(setN);
  assert.deepEqual(values(), [...texts.map((text) => `{"n":2,"x":${text}}`), '{"n":2}']);
  assert.deepEqual(rewrites, []);
});

test("the put carries the rewritten text", async (t) => {
  for (const [stored, encoded] of [
    [SPACED, '{"n":1}'],
    ['\ufeff{"n":1}', '{"n":1}'],
    [String.raw`{"n":1,"x":[-0,1.0,1E3,"\u0041\/"]}`, '{"n":1,"x":[0,1,1000,"A/"]}'],
    ['{"n":1,"x":[1e400,-1e400]}', '{"n":1,"x":[1e999,-1e999]}'],
    ['{"n":1,"2":0,"1":0}', '{"1":0,"2":0,"n":1}'],
  ]) {
    const { document, rewrites, values } = await cluster(t, [[stored]]);
    assert.equal((await document.update(setN)).n, 2);
    const sources = [{ stored: Buffer.from(stored), encoded: Buffer.from(encoded) }];
    const edited = Buffer.from(encoded.replace('"n":1', '"n":2'));
    assert.deepEqual(rewrites, [wire.RewriteRequest.create({ keyspace: "k", sources, edited })]);
    assert.deepEqual(values(), [String(REWRITTEN.value)]);
  }
});

test("a resolution has all siblings as sources", async (t) => {
  const { document, rewrites, values } = await cluster(t, [['{"n":0}', SPACED], ['{"n":3}']]);
  await document.update((old) => ({ ...old, n: 4 }), { onConflict: (siblings) => setN(siblings.pop()) });
  const sources = rewrites.flatMap(({ sources }) => sources.flatMap(({ stored, encoded }) => [stored, encoded]));
  assert.deepEqual(sources.map(String), ['{"n":0}', '{"n":0}', SPACED, '{"n":1}']);
  assert.deepEqual(values(), [String(REWRITTEN.value), '{"n":4}']);
});

test("a function cannot add what JSON lacks", async (t) => {
  const cycle: unknown[] = [];
  cycle.push(cycle);
  const lacking = [Infinity, [NaN], new Map(), [new Set()], { toJSON: () => [NaN] }, cycle];
  const { document, rewrites, values } = await cluster(t, [...lacking.map(() => [SPACED]), ['{"x":1e400}']]);
  for (const n of [...lacking, NaN]) {
    await assert.rejects(
      document.update((old) => ({ ...old, n })),
      InvalidArgument,
    );
  }
  assert.deepEqual([rewrites, values()], [[], []]);
});

test("a failed rewrite writes nothing", async (t) => {
  for (const [reply, kind, message] of [
    [failure({ invalidValue: { kind: "ambiguous" }, message: "unclear" }), InvalidValue, /unclear/],
    [UNIMPLEMENTED, Unavailable, /upgrade the cluster/],
    [wire.RewriteReply.create(), ServerError, /no value/],
  ] as const) {
    const { document, values } = await cluster(t, [[SPACED]], [reply]);
    await assert.rejects(document.update(setN), (error) => error instanceof kind && message.test(error.message));
    assert.deepEqual(values(), []);
  }
});

test("a rewrite fails over", async (t) => {
  for (const first of [failure({ code: status.UNAVAILABLE }), UNIMPLEMENTED]) {
    const { document, rewrites, values } = await cluster(t, [[SPACED]], [first, REWRITTEN]);
    await document.update(setN);
    assert.equal(rewrites.length, 2);
    assert.deepEqual(values(), [String(REWRITTEN.value)]);
  }
});

test("a rewrite has the call's signal and timeout", async (t) => {
  const controller = new AbortController();
  const hang = () => {
    controller.abort();
    return new Promise(() => undefined);
  };
  const { document, values } = await cluster(t, [[SPACED], [SPACED]], [hang]);
  await assert.rejects(document.update(setN, { signal: controller.signal }), AbortError);
  await assert.rejects(document.update(setN, { timeoutMs: 500 }), Unavailable);
  assert.deepEqual(values(), []);
});

test("a cycle that is left behind does no harm", async (t) => {
  const { document } = await cluster(t, [['{"child":{}}']]);
  const edit = (old: Fields = {}) => {
    (old.child as Fields).parent = old;
    return { n: 2 };
  };
  assert.deepEqual(await document.update(edit), { n: 2 });
});

test("only unsafe integers are parsed as bigints", () => {
  const long = "12345678901234567890";
  const text = String.raw`["\\","\", ${long},",9007199254740991,-9007199254740992,0.${long},${long}.5,${long}e1,1e-${long}]`;
  const expected = JSON.parse(text) as unknown[];
  assert.deepEqual(parseJson(Buffer.from(text)), expected.with(3, -9007199254740992n));
  assert.equal(parseJson(Buffer.from(long)), BigInt(long));
});

test("printing heeds toJSON, and changes nothing", () => {
  const value = { at: new Date(0), ids: [1n], own: { toJSON: (name: string) => [name, 2n] }, none: undefined };
  assert.equal(stringifyJson(value), '{"at":"1970-01-01T00:00:00.000Z","ids":[1],"own":["own",2]}');
  assert.deepEqual(value.ids, [1n]);
});
