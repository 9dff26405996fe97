// A scripted node with a `yjs` keyspace that holds one document, and an `lww` keyspace that holds one partition.

import { EventEmitter, once } from "node:events";
import type { TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { status } from "@grpc/grpc-js";
import * as Y from "yjs";
import type { GatewayOptions } from "../src/gateway.js";
import { Durability, KeyspaceReply } from "../src/generated/merganser/v1/keyspaces.js";
import * as wire from "../src/generated/merganser/v1/kv.js";
import type { ConnectOptions } from "../src/index.js";
import { answer, failure, holding, type Script, scripted, written } from "./node.js";
import { isRecordKey, Records } from "./records.js";
import * as plugin from "./yjs-plugin.js";

export const DOWN = failure({ code: status.UNAVAILABLE, notServing: {} });
export const INVALID_CONTEXT = failure({ invalidContext: {} });
export const CHANGED = failure({ changed: {} });
const WAIT_MS = 60_000;

export async function until(condition: () => unknown): Promise<void> {
  const deadline = performance.now() + WAIT_MS;
  while (!condition()) {
    if (performance.now() > deadline) throw new Error(`timed out: ${String(condition)}`);
    await setTimeout(10);
  }
}

export class RoomNode {
  state: Buffer | undefined;
  readonly relay = new Map<string, Buffer>();
  readonly records = new Records();
  /** Whether watches of the document miss all changes. */
  isWatchBehind = false;
  /** Whether the tombstone is gone, so that no read covers an earlier context. */
  isCollected = false;
  /** Whether a query that need not cover an earlier context reaches an empty replica. */
  lags = false;
  /** Runs once, just before the next save arrives. */
  beforeSave: (() => void) | undefined;
  /** Runs once, just after the next save that leaves the document with text. */
  afterSave: (() => void) | undefined;
  /** How many more saves fail their condition although the key has a value. */
  refusals = 0;
  /** Answers a save with an outdated context. */
  refuseContext = (): object => INVALID_CONTEXT;
  /** Whether gateways allow sloppy quorums, and the queries that find the document count a fallback replica. */
  isSloppy = false;
  deletes = 0;
  relayPolicy = "lww";
  relayDurability = Durability.DURABILITY_SYNC;
  pluginConfig = "";
  readFailure: object | undefined;
  failedReads = 0;
  /** The gateways, by their order of connecting, whose saves fail. */
  readonly cutOff = new Set<number>();
  saveFailure = DOWN;
  failedSaves = 0;
  readonly errors: Error[] = [];
  readonly #events = new EventEmitter().setMaxListeners(0);
  readonly #versions: Record<string, number> = { documents: 0, relay: 0 };
  #gateways = 0;
  #context = Buffer.from("read");

  get text(): string {
    const doc = new Y.Doc();
    if (this.state) Y.applyUpdate(doc, this.state);
    return doc.getText().toJSON();
  }

  store(state: Buffer | undefined): object {
    this.state = state;
    return { ...this.#changed("documents"), context: this.#context, acks: wire.Acks.create() };
  }

  /** Truncates or restores the keyspace, which invalidates all contexts. Watches do not learn of it yet. */
  replace(state: Buffer | undefined): void {
    this.state = state;
    this.#context = Buffer.from(`${String(this.#context)} again`);
  }

  async connect(t: TestContext, options?: ConnectOptions): Promise<GatewayOptions> {
    const gateway = this.#gateways++;
    const script: Script = {
      describe: ({ name }) => {
        const relay = { policy: this.relayPolicy, durability: this.relayDurability };
        const settings = name === "relay" ? relay : { pluginConfig: Buffer.from(this.pluginConfig) };
        return KeyspaceReply.create({ keyspace: { settings } });
      },
      watch: (request) => this.#watch(request),
      query: (request) => this.#failRead() ?? this.#query(request),
      apply: ({ op, context, unlessRemoved }) => {
        const { beforeSave } = this;
        this.beforeSave = undefined;
        beforeSave?.();
        if (context.length > 0 && !context.equals(this.#context)) return this.refuseContext();
        if (unlessRemoved && !this.state) return CHANGED;
        if (unlessRemoved && this.refusals > 0) {
          this.refusals--;
          return CHANGED;
        }
        if (this.cutOff.has(gateway)) {
          this.failedSaves++;
          return this.saveFailure;
        }
        const reply = this.store(plugin.apply(this.state, op, this.pluginConfig));
        if (this.text === "") return reply;
        this.afterSave?.();
        this.afterSave = undefined;
        return reply;
      },
      get: (request) => this.records.get(request),
      scan: (request) => this.records.scan(request),
      put: (request) => {
        const { key, sortKey, value } = request;
        if (isRecordKey(key)) return this.records.put(request);
        this.relay.set(String(sortKey), value);
        return this.#changed("relay");
      },
      delete: (request) => {
        const { keyspace, key, sortKey } = request;
        if (isRecordKey(key)) return this.records.delete(request);
        if (keyspace === "documents") {
          this.deletes++;
          return this.store(undefined);
        }
        this.relay.delete(String(sortKey));
        return this.#changed("relay");
      },
    };
    const db = await scripted(t, script, options);
    const onError = (error: Error) => this.errors.push(error);
    return {
      documents: db.keyspace("documents").with(this.isSloppy ? { strict: false } : {}),
      relay: db.keyspace("relay"),
      onError,
    };
  }

  #query({ path, atLeast }: wire.QueryRequest): object {
    if (atLeast.some((context) => !context.equals(this.#context))) return INVALID_CONTEXT;
    if (atLeast.length > 0 && this.isCollected) return failure({ stale: {} });
    if (atLeast.length === 0 && this.lags) return missing();
    const acks = wire.Acks.create({ sloppy: this.isSloppy });
    return this.state ? { ...answer(plugin.query(this.state, String(path))), context: this.#context, acks } : missing();
  }

  #failRead(): object | undefined {
    if (this.readFailure) this.failedReads++;
    return this.readFailure;
  }

  #changed(keyspace: string): object {
    if (keyspace === "documents" && this.isWatchBehind) return written();
    this.#versions[keyspace]++;
    this.#events.emit(keyspace);
    return written();
  }

  async #watch({ keyspace, key, cursor, waitMs, query }: wire.WatchRequest): Promise<object> {
    if (waitMs !== 0 && String(cursor) === String(this.#versions[keyspace])) await once(this.#events, keyspace);
    const item = (sortKey: string, value?: Buffer) => ({
      key,
      sortKey: Buffer.from(sortKey),
      reply: { ...holding(value), context: this.#context },
    });
    const isRelay = keyspace === "relay";
    const items = isRelay
      ? [...this.relay].map(([sortKey, value]) => item(sortKey, value))
      : [item("", this.state && query ? plugin.query(this.state, String(query)) : this.state)];
    const reset = isRelay || cursor.length === 0;
    const next = Buffer.from(String(this.#versions[keyspace]));
    return this.#failRead() ?? wire.WatchReply.create({ items, cursor: next, reset, listingDone: reset });
  }
}

function missing(): wire.QueryReply {
  return wire.QueryReply.create({ state: wire.State.STATE_NOT_FOUND, heedsAtLeast: true });
}

/** Ways to remove the document, each of which must hold although a save follows. */
export const REMOVALS: Record<string, (node: RoomNode) => void> = {
  "a delete just before a save": (node) => (node.beforeSave = () => (node.state = undefined)),
  "a truncation just before a save": (node) => (node.beforeSave = () => node.replace(undefined)),
  "a truncation": (node) => {
    node.replace(undefined);
    node.store(undefined);
  },
};

export function nodeWithText(text: string): RoomNode {
  const [node, doc] = [new RoomNode(), new Y.Doc()];
  doc.getText().insert(0, text);
  node.store(Buffer.from(Y.encodeStateAsUpdate(doc)));
  return node;
}
