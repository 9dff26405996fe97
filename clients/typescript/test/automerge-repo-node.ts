// A scripted node with an `automerge` keyspace that holds one document, and an `lww` keyspace that holds one partition.

import { EventEmitter, once } from "node:events";
import type { TestContext } from "node:test";
import * as Automerge from "@automerge/automerge";
import { status } from "@grpc/grpc-js";
import type { GatewayOptions } from "../src/gateway.js";
import { KeyspaceReply } from "../src/generated/merganser/v1/keyspaces.js";
import * as wire from "../src/generated/merganser/v1/kv.js";
import { answer, failure, found, scripted, written } from "./node.js";
import { isRecordKey, Records } from "./records.js";
import { CHANGED } from "./room-node.js";
import * as plugin from "./yjs-plugin.js";

const NO_QUORUM = failure({ notEnoughReplicas: {} });
const QUARANTINED = wire.Resolution.create({ kind: wire.Resolution_Kind.KIND_UNRESOLVED, reason: "quarantined" });

let automergePlugin: object | undefined;

export type Fields = Record<string, number | Uint8Array>;

export class AutomergeNode {
  doc: Automerge.Doc<Fields> | undefined;
  readonly relay = new Map<string, Buffer>();
  /** A write that misses its quorum can still be read. One that is lost cannot. */
  writes: "succeed" | "miss-quorum" | "lost" = "succeed";
  readonly records = new Records();
  /** Runs after each operation that is stored. */
  afterSave: (() => void) | undefined;
  /** The answer to requests that must cover an earlier context, while the document is gone. */
  contextFailure: object | undefined;
  /** Whether the tombstone is gone, so that no read covers an earlier context. */
  isCollected = false;
  /** Whether a query that need not cover an earlier context reaches an empty replica. */
  lags = false;
  /** Whether the key is deleted just before the next save arrives. */
  isDeleteRacing = false;
  /** A quarantined put is acknowledged, and leaves the key unresolved. */
  quarantine: "next-put" | "holds-put" | undefined;
  isReadable = true;
  hasRelay = true;
  failures = 0;
  readonly errors: Error[] = [];
  readonly #events = new EventEmitter().setMaxListeners(0);
  readonly #versions: Record<string, number> = { documents: 0, relay: 0 };

  get #isEmpty(): boolean {
    return !this.doc || Automerge.getHeads(this.doc).length === 0;
  }

  async connect(t: TestContext): Promise<GatewayOptions> {
    const db = await scripted(
      t,
      {
        describe: () =>
          this.hasRelay
            ? KeyspaceReply.create({ keyspace: { settings: { policy: "lww" } } })
            : failure({ code: status.NOT_FOUND }),
        watch: (request) => this.#watch(request),
        query: ({ path, atLeast }) => {
          if (atLeast.length > 0 && this.#isEmpty && this.contextFailure) return this.contextFailure;
          if (atLeast.length > 0 && this.isCollected) return failure({ stale: {} });
          if (!this.isReadable) return this.#fail();
          if (this.lags && atLeast.length === 0) return wire.QueryReply.create({ state: wire.State.STATE_NOT_FOUND });
          return { ...this.#query(String(path)), context: Buffer.from(this.doc ? "read" : ""), heedsAtLeast: true };
        },
        get: (request) => this.records.get(request),
        scan: (request) => this.records.scan(request),
        apply: ({ op, context, unlessRemoved }) => {
          if (this.isDeleteRacing) this.doc = undefined;
          this.isDeleteRacing = false;
          if (context.length > 0 && !this.doc && this.contextFailure) return this.contextFailure;
          return !this.doc && unlessRemoved ? CHANGED : this.#apply(op);
        },
        put: (request) => {
          const { keyspace, key, sortKey, value } = request;
          if (keyspace === "documents") return this.#put(value);
          if (isRecordKey(key)) return this.records.put(request);
          this.relay.set(String(sortKey), value);
          return this.#changed("relay");
        },
        delete: (request) => {
          const { keyspace, key, sortKey } = request;
          if (isRecordKey(key)) return this.records.delete(request);
          if (keyspace === "documents") this.doc = undefined;
          this.relay.delete(String(sortKey));
          return this.#changed("relay");
        },
      },
      { attemptsMax: 1 },
    );
    const onError = (error: Error) => this.errors.push(error);
    return { documents: db.keyspace("documents"), relay: db.keyspace("relay"), onError };
  }

  #query(path: string): object {
    const { doc } = this;
    if (!doc) return wire.QueryReply.create({ state: wire.State.STATE_NOT_FOUND });
    const result = path === "?status" ? JSON.stringify({ heads: Automerge.getHeads(doc) }) : Automerge.save(doc);
    return { ...answer(result), resolution: this.quarantine === "holds-put" ? QUARANTINED : undefined };
  }

  #apply(operation: Buffer): object {
    if (this.writes === "lost" || operation.includes("failing")) return this.#fail();
    if (operation.includes("refused")) return failure({ invalidValue: { kind: "too-large" } });
    // Unlike the installed library, the plugin may be unable to load what that library saves.
    if (!this.doc) plugin.apply(undefined, operation, "", (automergePlugin ??= plugin.compile("automerge.wasm")));
    if (String(operation) !== "fold") this.doc = Automerge.loadIncremental(this.doc ?? Automerge.init(), operation);
    this.afterSave?.();
    const reply = this.#changed("documents");
    return this.writes === "succeed" ? reply : this.#fail();
  }

  #put(chunks: Buffer): object {
    if (this.quarantine !== "next-put") return this.#apply(chunks);
    this.quarantine = "holds-put";
    return this.#changed("documents");
  }

  #fail(): object {
    this.failures++;
    return NO_QUORUM;
  }

  #changed(keyspace: string): object {
    this.#versions[keyspace]++;
    this.#events.emit(keyspace);
    return written();
  }

  async #watch({ keyspace, key, cursor, waitMs }: wire.WatchRequest): Promise<object> {
    if (waitMs !== 0 && String(cursor) === String(this.#versions[keyspace])) await once(this.#events, keyspace);
    const next = Buffer.from(String(this.#versions[keyspace]));
    const entries = keyspace === "relay" ? this.relay : new Map([["", next]]);
    const items = [...entries].map(([sortKey, value]) => ({
      key,
      sortKey: Buffer.from(sortKey),
      reply: found([""], { siblings: [wire.Sibling.create({ value })] }),
    }));
    return wire.WatchReply.create({ items, cursor: next, reset: true, listingDone: true });
  }
}
