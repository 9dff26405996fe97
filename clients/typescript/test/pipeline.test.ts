// Pipelines in Node.js. The conformance suite covers what they share with the other clients.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { EventEmitter, once } from "node:events";
import { test, type TestContext } from "node:test";
import { promisify } from "node:util";
import * as grpc from "@grpc/grpc-js";
import * as wire from "../src/generated/merganser/v1/kv.js";
import { AbortError, connect, type ConnectOptions, InvalidArgument, Uncertain } from "../src/index.js";
import { found } from "./node.js";

const TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const BLIND = { blind: true } as const;

/** Starts a node whose replies name the way by which they came. On a stream, some keys have a special effect. */
async function start(t: TestContext, options: ConnectOptions = { pipelined: true }) {
  const node = { refusesStreams: false, streams: [] as wire.PipelineRequest[][], events: new EventEmitter() };
  const written = (way: string) => wire.WriteReply.create({ context: Buffer.from(way) });
  const unary = (reply: object) => (_: unknown, done: grpc.sendUnaryData<object>) => done(null, reply);
  const pipeline = (call: grpc.ServerDuplexStream<wire.PipelineRequest, wire.PipelineReply>): void => {
    const seen: wire.PipelineRequest[] = [];
    node.streams.push(seen);
    if (node.refusesStreams) return void call.emit("error", { code: grpc.status.UNIMPLEMENTED });
    call.on("data", (request: wire.PipelineRequest) => {
      seen.push(request);
      const { id, get, put } = request;
      const key = String((get ?? put)?.key);
      const answer = () => call.write(put ? { id, write: written("stream") } : { id, get: found(["stream"]) });
      if (key === "breaks") call.emit("error", { code: grpc.status.INVALID_ARGUMENT });
      else if (key === "held") node.events.emit("held", answer, call);
      else if (key === "large") call.write({ id, get: found(["x".repeat(40_000)]) });
      else answer();
    });
  };
  const server = new grpc.Server();
  const now = unary({ moment: { session: 1n, runningMs: 1000n, storeByMs: 0n }, heedsStoreBy: true });
  server.addService(wire.KvService, { now, get: unary(found(["unary"])), put: unary(written("unary")), pipeline });
  const port = await promisify(server.bindAsync.bind(server))("127.0.0.1:0", grpc.ServerCredentials.createInsecure());
  const address = `127.0.0.1:${port}`;
  const db = await connect(address, { attemptTimeoutMs: 60_000, timeoutMs: 60_000, attemptsMax: 1, ...options });
  t.after(() => {
    db.close();
    server.forceShutdown();
  });
  const keys = db.keyspace("k");
  const get = async (key = "a") => String((await keys.get(key)).value);
  const put = async (value: Uint8Array | string, key = "a") => String((await keys.put(key, value, BLIND)).context);
  return { node, address, db, keys, get, put };
}

test("only overlapping requests open a stream", async (t) => {
  const { node, get } = await start(t, {});
  for (let count = 0; count < 40; count++) assert.equal(await get(), "unary");
  assert.equal(node.streams.length, 0);
  let ways: string[] = [];
  for (let round = 0; round < 1000 && !ways.includes("stream"); round++) {
    ways = await Promise.all(Array.from({ length: 8 }, () => get()));
  }
  assert.ok(ways.includes("stream"));
});

test("a refused stream fails no write", async (t) => {
  const { node, put } = await start(t);
  node.refusesStreams = true;
  assert.equal(await put("v"), "unary");
  assert.equal(node.streams.length, 1);
});

test("a broken stream makes a write uncertain", async (t) => {
  const { get, put } = await start(t);
  await assert.rejects(put("v", "breaks"), Uncertain);
  assert.equal(await get(), "stream");
});

test("streams are replaced before a mebibyte", async (t) => {
  const { node, put } = await start(t);
  for (let count = 0; count < 40; count++) assert.equal(await put(Buffer.alloc(30_000)), "stream");
  for (const seen of node.streams) assert.ok(seen.length * 30_000 < 1 << 20);
});

test("large values use unary calls", async (t) => {
  const { get, put } = await start(t);
  assert.equal(await put(Buffer.alloc(40_000)), "unary");
  const now = performance.now();
  t.mock.method(performance, "now", () => now);
  assert.equal((await get("large")).length, 40_000);
  assert.equal(await get(), "unary");
  assert.equal(await put("v"), "stream");
});

test("an abort ends only its request", async (t) => {
  const { node, keys, get } = await start(t);
  const controller = new AbortController();
  const held: [() => void, EventEmitter][] = [];
  node.events.on("held", (answer: () => void, call: EventEmitter) => held.push([answer, call]));
  const [aborted, other] = [keys.get("held", { signal: controller.signal }), get("held")];
  while (held.length < 2) await once(node.events, "held");
  const [answer, call] = held[1];
  const cancelled = once(call, "cancelled");
  assert.equal(await get(), "stream");
  controller.abort();
  await assert.rejects(aborted, AbortError);
  answer();
  assert.equal(await other, "stream");
  await cancelled;
});

test("each request carries its own trace", async (t) => {
  const { node, keys } = await start(t);
  for (const traceparent of [TRACEPARENT, "invalid", undefined]) await keys.get("a", { traceparent });
  const traces = node.streams.flat().flatMap(({ get, traceparent }) => (get ? [traceparent] : []));
  assert.deepEqual(traces, [TRACEPARENT, "", ""]);
});

test("a request that cannot be encoded fails alone", async (t) => {
  const { keys, get } = await start(t);
  const bad = keys.put("a", "v", { ...BLIND, contentType: Object.create(null) });
  const [way] = await Promise.all([get(), assert.rejects(bad, InvalidArgument)]);
  assert.equal(way, "stream");
});

test("a stream lets the process exit", async (t) => {
  const { address } = await start(t);
  const program = `
    const { connect } = await import(${JSON.stringify(new URL("../src/index.js", import.meta.url))});
    const db = await connect("${address}", { pipelined: true, attemptTimeoutMs: 60000, timeoutMs: 60000 });
    console.log(String((await db.keyspace("k").get("a")).value));`;
  const run = promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], { timeout: 50_000 });
  assert.equal((await run).stdout, "stream\n");
});
