// The requests that read and write one key of a keyspace whose policy is `automerge`.

import * as Automerge from "@automerge/automerge";
import { wait } from "./abort.js";
import { type Change, groups, OPERATION_BYTES_MAX, pack } from "./automerge-chunks.js";
import {
  AbortError,
  InvalidArgument,
  InvalidValue,
  Late,
  MerganserError,
  TooLarge,
  Uncertain,
  Unresolved,
} from "./errors.js";
import { Problem, Unresolved_Cause } from "./generated/merganser/v1/kv.js";
import type { Key } from "./input.js";
import { parseJson } from "./json.js";
import type { Keyspace } from "./keyspace.js";
import type { QueryOptions, WriteOptions } from "./options.js";
import type { PartialAnswer, Written } from "./results.js";

export type Options = QueryOptions & WriteOptions;

/** The default time for a request for which the node loads a large document. */
const SLOW_TIMEOUT_MS = 60_000;
const PAUSE_MS = 250;
/** A saved document without changes. Automerge before 3.2.1 saves one that later releases cannot load. */
const EMPTY_DOCUMENT = Buffer.from("856f4a83b81a9544000400000000", "hex");

/** The state of the cluster's copy when a sync begins. */
export interface Status extends Pick<PartialAnswer, "context" | "unresolved" | "isPending"> {
  /** Whether the read counted a fallback replica. */
  isSloppy?: boolean | undefined;
  exists: boolean;
  heads: Automerge.Heads;
  /** The plugin asks for the operation `fold`, which makes later syncs cheaper. */
  isFoldDue: boolean;
}

/** Writes are based on their `Status`, and do not bring back a document that it has found. */
export class AutomergeKey {
  readonly #keyspace: Keyspace;
  readonly #key: Key;
  #isFirstModule = false;

  constructor(keyspace: Keyspace, key: Key) {
    this.#keyspace = keyspace;
    this.#key = key;
  }

  /** Whether `status` found the module `automerge-7e2c27e`, which knows neither `?status` nor `fold`. */
  get isFirstModule(): boolean {
    return this.#isFirstModule;
  }

  async status(options: Options | undefined): Promise<Status> {
    let reply: PartialAnswer;
    try {
      reply = await this.#query(this.#isFirstModule ? "?heads" : "?status", options);
    } catch (error) {
      if (this.#isFirstModule || !isUnknownQuery(error)) throw error;
      this.#isFirstModule = true;
      return this.status(options);
    }
    const parsed = reply.result ? parseJson(reply.result) : [];
    const { heads, fold } = (Array.isArray(parsed) ? { heads: parsed } : (parsed ?? {})) as Record<string, unknown>;
    if (!isHeads(heads)) throw new InvalidValue(`the keyspace ${this.#keyspace.name} holds no Automerge documents`);
    return {
      exists: reply.result !== undefined,
      heads,
      isFoldDue: fold === true,
      context: reply.context,
      unresolved: reply.unresolved,
      isPending: reply.isPending,
      isSloppy: reply.acks?.sloppy,
    };
  }

  /** Returns what `doc` lacks. `shared` are earlier heads of the key, which spare it the history before them. */
  async fetch<T>(
    doc: Automerge.Doc<T>,
    shared: Automerge.Heads,
    { heads, context }: Status,
    options?: Options,
  ): Promise<Uint8Array> {
    if (Automerge.hasHeads(doc, heads)) return new Uint8Array();
    const known = among(doc, [...shared, ...heads, ...Automerge.getHeads(doc)]);
    const { result } = await this.#query(`?since=${known.join(",")}`, { ...options, atLeast: context });
    return result ?? new Uint8Array();
  }

  /** Stores a document without changes, unless the keyspace was truncated after that read. Returns the new context. */
  async create({ context }: Status): Promise<Buffer> {
    const apply = (options?: Options) => this.#keyspace.apply(this.#key, EMPTY_DOCUMENT, { ...options, context });
    return (await patiently(undefined, apply)).context;
  }

  /** Sends chunks as an operation if they fit in one, and else as a put. Returns once they are merged. */
  async write(chunks: Uint8Array, remote: Status, options: Options | undefined): Promise<void> {
    if (isOperation(chunks)) {
      await patiently(options, (options) => this.#apply(chunks, remote, options));
      return;
    }
    // A put may be acknowledged before it is validated or merged, and yet be quarantined.
    const { context } = await this.#put(chunks, remote, options);
    await patiently(slowly(options), async (options) => {
      const { unresolved, isPending } = await this.#keyspace.queryPartial(this.#key, "?heads", {
        ...options,
        atLeast: context,
      });
      if (unresolved === undefined || unresolved === remote.unresolved) return;
      if (!isPending) throw new InvalidValue(unresolved);
      const problem = Problem.create({ unresolved: { reason: unresolved, cause: Unresolved_Cause.CAUSE_PENDING } });
      throw new Unresolved(unresolved, { problem });
    });
  }

  /** Writes all changes except refused ones and their dependents. Returns the first refusal. */
  async writeAcceptable(changes: Change[], remote: Status, options?: Options): Promise<MerganserError | undefined> {
    const omitted = new Set<string>();
    let refusal: MerganserError | undefined;
    const writeGroup = async (candidates: Change[]): Promise<void> => {
      const group: Change[] = [];
      for (const change of candidates) {
        if (change.dependencies.some((hash) => omitted.has(hash))) omitted.add(change.hash);
        else group.push(change);
      }
      if (group.length === 0) return;
      try {
        await this.write(pack(group), remote, options);
      } catch (error) {
        if (!isRefusal(error)) throw error;
        if (group.length === 1) {
          refusal ??= error;
          omitted.add(group[0].hash);
          return;
        }
        // The error does not identify the change, so bisect.
        const half = group.length >> 1;
        await writeGroup(group.slice(0, half));
        await writeGroup(group.slice(half));
      }
    };
    for (const group of groups(changes)) await writeGroup(group);
    return refusal;
  }

  /**
   * Returns once a write quorum has both `changes` and the state that `remote` describes. Having read that state
   * proves only that one replica has it. An operation with its context replicates all of it.
   */
  async replicate(changes: Change[], remote: Status): Promise<void> {
    const writes = [...groups(changes)].map(pack);
    // A put carries only its own chunks.
    if (!writes.some(isOperation)) writes.push(Buffer.from("fold"));
    for (const chunks of writes) await this.write(chunks, remote, undefined);
  }

  async fold(remote: Status, options: Options | undefined): Promise<void> {
    try {
      await this.#apply(Buffer.from("fold"), remote, slowly(options));
    } catch (error) {
      // The sync is complete without it, and a client that may only read cannot do it.
      if (!(error instanceof MerganserError) || error instanceof AbortError) throw error;
    }
  }

  #apply(operation: Uint8Array, { exists, context }: Status, options: Options | undefined): Promise<Written> {
    return this.#keyspace.apply(this.#key, operation, exists ? { ...options, context, unlessRemoved: true } : options);
  }

  #put(chunks: Uint8Array, { exists, context }: Status, options: Options | undefined): Promise<Written> {
    if (!exists) return this.#keyspace.join(this.#key, chunks, options);
    return this.#keyspace.put(this.#key, chunks, { ...options, context, unlessRemoved: true });
  }

  #query(path: string, options: Options | undefined): Promise<PartialAnswer> {
    return patiently(options, (options) => this.#keyspace.queryPartial(this.#key, path, options));
  }
}

function isOperation(chunks: Uint8Array): boolean {
  return chunks.length <= OPERATION_BYTES_MAX;
}

export function slowly(options: Options | undefined): Options {
  return { ...options, timeoutMs: options?.timeoutMs ?? SLOW_TIMEOUT_MS, isSlow: true };
}

/**
 * Makes a request, and repeats it with more time if the plugin was still at work. The first try keeps the client's
 * timeouts, so that a node that is down is left quickly. A repeated write is harmless, because a change counts once.
 */
async function patiently<T>(options: Options | undefined, request: (options?: Options) => Promise<T>): Promise<T> {
  const deadline = performance.now() + (options?.timeoutMs ?? SLOW_TIMEOUT_MS);
  for (let current = options; ;) {
    try {
      return await request(current);
    } catch (error) {
      const isLate = error instanceof Late || error instanceof Uncertain || isPluginAtWork(error);
      const timeoutMs = Math.floor(deadline - performance.now()) - PAUSE_MS;
      if (!isLate || timeoutMs < PAUSE_MS || options?.signal?.aborted) throw error;
      await wait(PAUSE_MS, options?.signal);
      current = slowly({ ...options, timeoutMs });
    }
  }
}

/** Returns whether a write failed because of its content, so that other changes may still be accepted. */
export function isRefusal(error: unknown): error is InvalidValue | TooLarge {
  return error instanceof InvalidValue || error instanceof TooLarge;
}

export function isTooLarge(error: unknown): boolean {
  return error instanceof InvalidValue && error.problem?.invalidValue?.kind === "too-large";
}

function isPluginAtWork(error: unknown): boolean {
  const cause = error instanceof Unresolved ? error.problem?.unresolved?.cause : undefined;
  return cause === Unresolved_Cause.CAUSE_TIMED_OUT || cause === Unresolved_Cause.CAUSE_PENDING;
}

function isUnknownQuery(error: unknown): boolean {
  return error instanceof InvalidArgument && error.problem?.invalidArgument?.field === "path";
}

function isHeads(value: unknown): value is Automerge.Heads {
  return Array.isArray(value) && value.every((head) => typeof head === "string" && /^[0-9a-f]{64}$/.test(head));
}

/** Returns those of `heads` that `doc` has. */
export function among<T>(doc: Automerge.Doc<T>, heads: Automerge.Heads): Automerge.Heads {
  return [...new Set(heads)].filter((head) => Automerge.hasHeads(doc, [head]));
}
