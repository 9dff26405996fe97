// Batches. Each part is one attempt at one node; items that fail are then retried singly, and keep their ids.

import type { FailedAttempt } from "./cluster.js";
import type { Entry } from "./entry.js";
import { Late, ServerError } from "./errors.js";
import { fromProblem, isReplyTooLarge, typed } from "./failures.js";
import * as wire from "./generated/merganser/v1/kv.js";
import { type Bytes, type Key, refuseRequestId, toKey } from "./input.js";
import { type Attempt, type Link, nodeTimeoutMs } from "./link.js";
import type { ApplyOptions, CallOptions, DeleteBasis, GetOptions, PutBasis, PutOptions } from "./options.js";
import * as requests from "./requests.js";
import { type Result, settle, settled, type Written } from "./results.js";
import type { Store } from "./store.js";

const PART_ITEMS_MAX = 1000;
/** Below a node's limit of 2 MiB for a message, which also holds for a batch of gets. */
const PART_BYTES_MAX = 1.5 * (1 << 20);
const PARTS_IN_FLIGHT = 4;
const RETRIES_IN_FLIGHT = 16;

type ValueOptions = Pick<PutOptions, "ttlMs" | "contentType">;

/** One write of a batch, with the arguments of the `Keyspace` method of the same name. */
export type BatchWrite =
  | ({ put: Key; value: Bytes } & PutBasis & ValueOptions)
  | ({ join: Key; value: Bytes } & Pick<PutOptions, "ttlMs" | "contentType">)
  | ({ delete: Key } & DeleteBasis)
  | ({ apply: Key; operation: Bytes } & Pick<
      ApplyOptions,
      "context" | "ttlMs" | "extendTtl" | "query" | "requireReadQuorum" | "observed" | "unlessRemoved"
    >);

/** A write of a batch whose id the caller may choose. */
export type BatchWriteWithId = BatchWrite & Pick<PutOptions, "requestId">;

/** How to send one kind of item. */
interface Batch<Request, Reply, Value> {
  sizeOf(request: Request): number;
  send(link: Link, part: Request[], attempt: Attempt): Promise<{ reply?: Reply; problem?: wire.Problem }[]>;
  accept(request: Request, reply: Reply): Value;
  retry(request: Request, failed: FailedAttempt, limits: Attempt, sentAt: number): Promise<Value>;
}

export function batchGet(store: Store, keys: readonly Key[], options: GetOptions): Promise<Result<Entry>[]> {
  const gets = keys.map((key) => settle(() => store.getRequest(toKey(key), options)));
  return run<wire.GetRequest, wire.GetReply, Entry>(store, gets, options, {
    sizeOf: (get) => sizeOf([get.key, get.sortKey, ...get.atLeast, ...(get.session?.contexts ?? [])]),
    async send(link, part, attempt) {
      const timeoutMs = nodeTimeoutMs(attempt);
      const items = part.map((get) => ({ ...get, timeoutMs }));
      return (await link.call(wire.KvService.batchGet, { items }, attempt)).items;
    },
    accept: (get, reply) => store.entry(get, reply),
    retry: (get, failed, limits) => store.get(get, limits, isReplyTooLarge(failed.error) ? undefined : failed),
  });
}

export function batchWrite(
  store: Store,
  items: readonly BatchWriteWithId[],
  options: PutOptions,
): Promise<Result<Written>[]> {
  refuseRequestId("a whole batch", options);
  const writes = items.map((item) => settle(() => writeOf(store, item, options)));
  return run<requests.Write, wire.WriteReply, Written>(store, writes, options, {
    sizeOf: (write) => sizeOf(Object.values(requests.targetOf(write))),
    send: (link, part, attempt) =>
      link.write(attempt, "other", async (until, timeoutMs) => {
        const timed = part.map((write) => requests.timed(write, until, timeoutMs, 0n) as wire.WriteItem);
        return (await link.call(wire.KvService.batchWrite, { items: timed }, attempt)).items;
      }),
    accept: (write, reply) => store.recordWrite(write, reply),
    retry: (write, failed, limits, firstSent) => store.write(write, options, { failed, limits, firstSent }),
  });
}

function writeOf(store: Store, item: BatchWriteWithId, options: PutOptions): requests.Write {
  const merged = { ...options, ...item };
  if ("put" in item) return requests.put(store.target(toKey(item.put), item), item.value, merged);
  if ("join" in item) return requests.put(store.target(toKey(item.join), item), item.value, merged);
  if ("delete" in item) return requests.remove(store.target(toKey(item.delete), item), merged);
  return store.applyRequest(toKey(item.apply), item.operation, merged);
}

/** Estimates the size of a message with these fields, generously. */
function sizeOf(fields: unknown[]): number {
  return fields.reduce<number>((size, field) => size + (field instanceof Buffer ? field.length : 0), 400);
}

async function run<Request, Reply, Value>(
  { cluster }: Store,
  items: Result<Request>[],
  options: CallOptions,
  batch: Batch<Request, Reply, Value>,
): Promise<Result<Value>[]> {
  const limits = cluster.begin(options);
  const results = new Array<Result<Value>>(items.length);
  const parts: { index: number; request: Request }[][] = [];
  let bytes = Infinity;
  for (const [index, item] of items.entries()) {
    if (!item.ok) {
      results[index] = item;
      continue;
    }
    const size = batch.sizeOf(item.value);
    if (bytes + size > PART_BYTES_MAX || parts[parts.length - 1].length === PART_ITEMS_MAX) {
      parts.push([]);
      bytes = 0;
    }
    bytes += size;
    parts[parts.length - 1].push({ index, request: item.value });
  }

  await forEach(parts, PARTS_IN_FLIGHT, async (part) => {
    const located = await settled(cluster.locate(limits));
    if (!located.ok) {
      for (const { index } of part) results[index] = located;
      return;
    }
    const link = cluster.preferred;
    const sentAt = performance.now();
    const attempt = cluster.attempt(limits);
    const messages = part.map(({ request }) => request);
    const send = () => cluster.ifLocal(link, attempt, () => batch.send(link, messages, attempt));
    // A batch may need long to be stored, so it stays at its node.
    const sent = await settled(cluster.monitor(link, attempt, { mayLeave: false }, send));
    const at = performance.now();
    if (!sent.ok) cluster.report(link, sent.error, limits, at - sentAt);
    const failures: { index: number; request: Request; failed: FailedAttempt }[] = [];
    for (const [position, { index, request }] of part.entries()) {
      try {
        if (!sent.ok) throw sent.error;
        const { reply, problem } = sent.value.length === part.length ? sent.value[position] : {};
        if (!reply) throw problem ? fromProblem(problem) : new ServerError("the reply lacks an outcome for each item");
        results[index] = settle(() => batch.accept(request, reply));
      } catch (error) {
        if (error instanceof Late) link.forgetClock();
        failures.push({ index, request, failed: { link, error: typed(error), at } });
      }
    }
    await forEach(failures, RETRIES_IN_FLIGHT, async ({ index, request, failed }) => {
      results[index] = await settled(batch.retry(request, failed, limits, sentAt));
    });
  });
  return results;
}

async function forEach<T>(items: T[], inFlight: number, visit: (item: T) => Promise<void>): Promise<void> {
  const remaining = items.values();
  const work = async (): Promise<void> => {
    for (const item of remaining) await visit(item);
  };
  await Promise.all(Array.from({ length: Math.min(inFlight, items.length) }, work));
}
