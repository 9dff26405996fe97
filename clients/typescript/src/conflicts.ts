// The conflicts of one keyspace. The results are the messages of conflicts.proto.

import { InvalidArgument, UncertainChange } from "./errors.js";
import * as wire from "./generated/merganser/v1/conflicts.js";
import type { Dot } from "./generated/merganser/v1/kv.js";
import {
  type Bytes,
  duration,
  EMPTY,
  type Key,
  toBuffer,
  toKey,
  toModule,
  toValue,
  UINT32_MAX,
  wholeNumber,
} from "./input.js";
import type { Method } from "./link.js";
import type { CallOptions, PutOptions, ReadOptions, WriteOptions } from "./options.js";
import { quorum } from "./requests.js";
import { toWritten, type Written } from "./results.js";
import { paged } from "./scan.js";
import type { Store } from "./store.js";

const SERVICE = wire.ConflictsService;
/** The default timeout of one page of a dry run, for which the node may have to compile the candidate. */
const DRY_RUN_TIMEOUT_MS = 120_000;

export interface ExplainOptions extends CallOptions {
  /** If the values exceed 4 MiB together, they are truncated, except that of this version. */
  whole?: Dot;
}

export interface UndoOptions extends WriteOptions {
  /** The input to bring back. Default: the only one that the resolution dropped. */
  pick?: Dot;
  /** Also replaces what was written after the resolution, instead of failing with `Changed`. */
  force?: boolean;
  /** Merges the input with what was written after the resolution, instead of failing with `Changed`. */
  keepLater?: boolean;
  /** Replaces the input's expiry; 0 means never. */
  ttlMs?: number;
}

/** What replaces a key's versions: one of them, a new value, or a delete. */
export type Choice = { pick: Dot } | { value: Bytes } | { delete: true };

export interface DryRunOptions extends CallOptions {
  /** Default: the keyspace's. */
  pluginConfig?: Bytes;
  /** Default: the keyspace's. */
  pluginBudget?: number;
}

/**
 * Inspects and settles conflicts, outside any session. A version is named by any of its `dots`. If `undo` or `resolve`
 * fails with `UncertainChange`, `explain` shows whether it took effect.
 */
export class Conflicts {
  readonly #store: Store;

  /** @internal */
  constructor(store: Store) {
    this.#store = store;
  }

  /** Iterates over the keys that have concurrent versions, without reading their values. */
  async *list(options?: ReadOptions): AsyncGenerator<wire.OpenConflict> {
    const { read, strict } = this.#store.options(options);
    const request = { keyspace: this.#store.name, limit: 0, read: quorum(read, strict) };
    for await (const reply of paged(EMPTY, (page) => this.#read(SERVICE.list, { ...request, page }, options))) {
      yield* reply.conflicts;
    }
  }

  /** Returns a key's versions, what each replica holds, and what the policy answers. It changes nothing. */
  async explain(key: Key, options?: ExplainOptions): Promise<wire.ExplainReply> {
    return this.#read(SERVICE.explain, { keyspace: this.#store.name, ...toKey(key), whole: options?.whole }, options);
  }

  /** Iterates over the logged resolutions of one key or of all, newest first, with 128 bytes of each value. */
  async *log(key?: Key, options?: CallOptions): AsyncGenerator<wire.ConflictEntry> {
    const request = wire.ConflictLogRequest.create({
      keyspace: this.#store.name,
      ...(key !== undefined && toKey(key)),
    });
    for await (const reply of paged(EMPTY, (page) => this.#read(SERVICE.log, { ...request, page }, options))) {
      yield* reply.entries;
    }
  }

  /** Returns an entry of the log with its values. */
  async entry(id: string, options?: ExplainOptions): Promise<wire.ConflictEntry> {
    return this.#read(SERVICE.getEntry, { keyspace: this.#store.name, id, whole: options?.whole }, options);
  }

  /** Replaces a logged resolution with one of its inputs. */
  async undo(id: string, options: UndoOptions = {}): Promise<Written> {
    const { pick, force, keepLater } = options;
    const request = wire.UndoRequest.create({ ...this.#write(options), id, input: pick, force, keepLater });
    return toWritten(await this.#change(SERVICE.undo, request, options));
  }

  /** Replaces the versions that the context of `explain` or a get covers. Fails with `Changed` if there are others. */
  async resolve(key: Key, context: Uint8Array, choice: Choice, options: PutOptions = {}): Promise<Written> {
    const { pick, value, delete: deletes }: { pick?: Dot; value?: Bytes; delete?: true } = { ...choice };
    if ([pick, value, deletes].filter((given) => given !== undefined).length !== 1) {
      throw new InvalidArgument("give exactly one of pick, value and delete");
    }
    const request = wire.ResolveRequest.create({
      ...this.#write(options),
      ...toKey(key),
      context: toBuffer("the context", context),
      pick,
      value: value === undefined ? undefined : toValue("the value", value),
      delete: deletes,
      contentType: options.contentType,
    });
    return toWritten(await this.#change(SERVICE.resolve, request, options));
  }

  /**
   * Runs a candidate, given as a plugin's name or as a WebAssembly module, on the open and logged conflicts. It yields
   * a report for each page of conflicts, and changes nothing.
   */
  async *dryRun(candidate: string | Uint8Array, options: DryRunOptions = {}): AsyncGenerator<wire.DryRunReply> {
    const { pluginConfig, pluginBudget = 0, timeoutMs = DRY_RUN_TIMEOUT_MS } = options;
    const request = wire.DryRunRequest.create({
      keyspace: this.#store.name,
      ...(typeof candidate === "string" ? { plugin: candidate } : { module: toModule(candidate) }),
      pluginConfig: pluginConfig === undefined ? undefined : toBuffer("pluginConfig", pluginConfig),
      pluginBudget: wholeNumber("pluginBudget", pluginBudget, 0, UINT32_MAX),
    });
    try {
      // Like an upload, a module that may have crashed one node is not sent to the next.
      yield* paged(EMPTY, (page) => this.#change(SERVICE.dryRun, { ...request, page }, { ...options, timeoutMs }));
    } catch (error) {
      throw error instanceof UncertainChange ? (error.cause ?? error) : error;
    }
  }

  /** Returns the fields that `undo` and `resolve` have in common. */
  #write(options: PutOptions): Pick<wire.UndoRequest, "keyspace" | "requestId" | "write" | "ttlMs"> {
    const { write, strict } = this.#store.options(options);
    return {
      keyspace: this.#store.name,
      requestId: this.#store.cluster.requestId(options.requestId),
      write: quorum(write, strict),
      ttlMs: options.ttlMs === undefined ? undefined : duration("ttlMs", options.ttlMs),
    };
  }

  #read<Request, Reply>(method: Method<Request, Reply>, request: Request, options?: CallOptions): Promise<Reply> {
    const { cluster } = this.#store;
    const limits = cluster.begin(this.#store.options(options));
    return cluster.run({ kind: "read", limits, send: (link, attempt) => link.call(method, request, attempt) });
  }

  #change<Request, Reply>(method: Method<Request, Reply>, request: Request, options: CallOptions): Promise<Reply> {
    const store = this.#store;
    return store.cluster.change(store.options(options), (link, attempt) => link.call(method, request, attempt));
  }
}
