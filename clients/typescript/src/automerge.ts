// Syncs documents of the `@automerge/automerge` package with a keyspace whose policy is `automerge`.

import * as Automerge from "@automerge/automerge";
import { wait } from "./abort.js";
import { beginsWithDocument, OPERATION_BYTES_MAX, pieces } from "./automerge-chunks.js";
import { AbortError, InvalidArgument, InvalidValue, Late, MerganserError, Uncertain, Unresolved } from "./errors.js";
import { Problem, Unresolved_Cause } from "./generated/merganser/v1/kv.js";
import { type Key, refuseRequestId, VALUE_BYTES_MAX } from "./input.js";
import { parseJson } from "./json.js";
import type { Keyspace } from "./keyspace.js";
import type { QueryOptions, ReadOptions, WriteOptions } from "./options.js";
import type { QueryResult } from "./results.js";
import { causeOf } from "./retry.js";

type Options = QueryOptions & WriteOptions;
type Sent = "document" | "changes" | "nothing";

/** The default time for a request for which the node loads a large document. */
const SLOW_TIMEOUT_MS = 60_000;
const PAUSE_MS = 250;
/** Beyond this many bytes of changes, the whole document is sent, which is compressed and so usually smaller. */
const CHANGES_BYTES_MAX = 512 << 10;

/** The state of the cluster's copy when a sync begins. */
interface Status extends Pick<QueryResult, "context" | "unresolved"> {
  heads: Automerge.Heads;
  /** The plugin asks for the operation `fold`, which makes later syncs cheaper. */
  isFoldDue: boolean;
}

/** The cluster's copy of one Automerge document. */
export class AutomergeRemote {
  readonly #keyspace: Keyspace;
  readonly #key: Key;
  /** The heads after the last sync. They spare the next one from fetching the history before them. */
  #shared: Automerge.Heads = [];
  /** The keyspace has a module of release 0.1.2 or earlier, which knows neither `?status` nor `fold`. */
  #isOldModule = false;
  #unresolved: string | undefined;

  constructor(keyspace: Keyspace, key: Key) {
    this.#keyspace = keyspace;
    this.#key = key;
  }

  /** Why acknowledged writes were missing from the cluster's copy when the last sync began, if any were. */
  get unresolved(): string | undefined {
    return this.#unresolved;
  }

  /**
   * Sends the changes that the cluster lacks, and returns `doc` with those that it lacked. Pass `Automerge.init()` to
   * load a document. After any failure, `doc` is untouched and the sync can be repeated. If `doc` may be changed
   * before the sync ends, use `exchange`.
   */
  async sync<T>(doc: Automerge.Doc<T>, options?: ReadOptions & WriteOptions): Promise<Automerge.Doc<T>> {
    const incoming = await this.exchange(doc, options);
    return incoming.length > 0 ? Automerge.loadIncremental(doc, incoming) : doc;
  }

  /** Like `sync`, but sends nothing. A document with an edit that the cluster refuses gets other people's this way. */
  async pull<T>(doc: Automerge.Doc<T>, options?: ReadOptions): Promise<Automerge.Doc<T>> {
    const remote = await this.#status(options);
    const incoming = await this.#fetch(doc, remote, options);
    this.#shared = remote.heads;
    return incoming.length > 0 ? Automerge.loadIncremental(doc, incoming) : doc;
  }

  /** Like `sync`, but returns the cluster's changes, for `Automerge.loadIncremental` on the newest document. */
  async exchange<T>(doc: Automerge.Doc<T>, options?: ReadOptions & WriteOptions): Promise<Uint8Array> {
    refuseRequestId("a sync", options);
    const remote = await this.#status(options);
    try {
      return await this.#exchangeWith(doc, remote, options);
    } catch (error) {
      if (!isTooLarge(error)) throw error;
      // Another device may have sent a large document meanwhile. The cluster cannot join every two that fit into one.
      const newer = await this.#status(options);
      if (Automerge.hasHeads(doc, newer.heads) || newer.heads.join() === remote.heads.join()) throw error;
      return this.#exchangeWith(doc, newer, options);
    }
  }

  async #exchangeWith<T>(doc: Automerge.Doc<T>, remote: Status, options: Options | undefined): Promise<Uint8Array> {
    if (remote.isFoldDue) await this.#fold(options);
    const own = Automerge.getHeads(doc);
    const incoming = await this.#fetch(doc, remote, options);

    let shared = remote.heads;
    let sent: Sent = "nothing";
    if (own.length > 0) {
      // Only a document with the cluster's heads can tell what the cluster lacks. Loading would invalidate `doc`.
      const both = incoming.length > 0 ? Automerge.loadIncremental(Automerge.clone(doc), incoming) : doc;
      try {
        shared = Automerge.getHeads(both);
        sent = await this.#send(both, remote, options);
      } finally {
        if (both !== doc) Automerge.free(both);
      }
    }
    // A second document, or changes on top of an old version, make the node load its copy until it is folded.
    const isDistant = sent === "changes" && beginsWithDocument(incoming);
    if ((sent === "document" || isDistant) && !this.#isOldModule) await this.#fold(options);
    this.#shared = shared;
    return incoming;
  }

  async #status(options: Options | undefined): Promise<Status> {
    let reply: QueryResult;
    try {
      reply = await this.#query(this.#isOldModule ? "?heads" : "?status", options);
    } catch (error) {
      if (this.#isOldModule || !isUnknownQuery(error)) throw error;
      this.#isOldModule = true;
      return this.#status(options);
    }
    const parsed = reply.result ? parseJson(reply.result) : [];
    const { heads, fold } = (Array.isArray(parsed) ? { heads: parsed } : (parsed ?? {})) as Record<string, unknown>;
    if (!isHeads(heads)) throw new InvalidValue(`the keyspace ${this.#keyspace.name} holds no Automerge documents`);
    this.#unresolved = reply.unresolved;
    return { heads, isFoldDue: fold === true, context: reply.context, unresolved: reply.unresolved };
  }

  /** Returns what `doc` lacks. */
  async #fetch<T>(doc: Automerge.Doc<T>, { heads, context }: Status, options?: Options): Promise<Uint8Array> {
    if (Automerge.hasHeads(doc, heads)) return new Uint8Array();
    const known = among(doc, [...this.#shared, ...heads, ...Automerge.getHeads(doc)]);
    const atLeast = { ...options, atLeast: context };
    try {
      return (await this.#query(`?since=${known.join(",")}`, atLeast)).result ?? new Uint8Array();
    } catch (error) {
      if (!(error instanceof InvalidArgument && this.#isOldModule)) throw error;
      // An old module has no answer above 4 MiB. The state itself will do, unless it has a quarantined change.
      const entry = await this.#keyspace.get(this.#key, atLeast);
      const { result } = await this.#query("?problems", { ...options, atLeast: entry.context });
      const state = entry.value;
      if (!state || !result || (parseJson(result) as { aside: unknown[] }).aside.length > 0) throw error;
      return state;
    }
  }

  /** Sends what `doc` has beyond the cluster's heads, and returns in which form. */
  async #send<T>(doc: Automerge.Doc<T>, remote: Status, options?: Options): Promise<Sent> {
    const sendDocument = async (): Promise<boolean> => {
      const saved = Automerge.save(doc);
      // An old module cannot merge two large documents, and only an operation is refused for that in time.
      const mayPut = !this.#isOldModule || remote.heads.length === 0;
      if (saved.length > (mayPut ? VALUE_BYTES_MAX : OPERATION_BYTES_MAX)) return false;
      await this.#write(saved, remote, slowly(options));
      return true;
    };
    const known = among(doc, remote.heads);
    if (known.length === 0 && (await sendDocument())) return "document";
    const changes = Automerge.saveSince(doc, known);
    if (changes.length === 0) return "nothing";
    if (changes.length > CHANGES_BYTES_MAX && (await sendDocument())) return "document";
    try {
      for (const piece of pieces(changes)) await this.#write(piece, remote, options);
      return "changes";
    } catch (error) {
      // The limit for a saved document is higher than that for a single change, such as a huge deletion.
      if (isTooLarge(error) && (await sendDocument())) return "document";
      throw error;
    }
  }

  /** Sends chunks as an operation if they fit in one, and else as a put. Returns once they are merged. */
  async #write(chunks: Uint8Array, remote: Status, options: Options | undefined): Promise<void> {
    if (chunks.length <= OPERATION_BYTES_MAX) {
      await patiently(options, (options) => this.#keyspace.apply(this.#key, chunks, options));
      return;
    }
    // A put may be acknowledged before it is validated or merged, and yet be quarantined.
    const { context } = await this.#keyspace.join(this.#key, chunks, options);
    await patiently(slowly(options), async (options) => {
      const { unresolved, isPending } = await this.#keyspace.query(this.#key, "?heads", {
        ...options,
        atLeast: context,
      });
      if (unresolved === undefined || unresolved === remote.unresolved) return;
      if (!isPending) throw new InvalidValue(unresolved);
      const problem = Problem.create({ unresolved: { reason: unresolved, cause: Unresolved_Cause.CAUSE_PENDING } });
      throw new Unresolved(unresolved, { problem });
    });
  }

  async #fold(options: Options | undefined): Promise<void> {
    try {
      await this.#keyspace.apply(this.#key, "fold", slowly(options));
    } catch (error) {
      // The sync is complete without it, and a client that may only read cannot do it.
      if (!(error instanceof MerganserError) || error instanceof AbortError) throw error;
    }
  }

  #query(path: string, options: Options | undefined): Promise<QueryResult> {
    return patiently(options, (options) => this.#keyspace.query(this.#key, path, options));
  }
}

function slowly(options: Options | undefined): Options {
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

function isTooLarge(error: unknown): boolean {
  return error instanceof InvalidValue && error.problem?.invalidValue?.kind === "too-large";
}

function isPluginAtWork(error: unknown): boolean {
  const cause = error instanceof Unresolved ? causeOf(error.problem?.unresolved) : undefined;
  return cause === Unresolved_Cause.CAUSE_TIMED_OUT || cause === Unresolved_Cause.CAUSE_PENDING;
}

/** Returns whether the module does not know a query. Nodes before release 0.1.3 say that only in the text. */
function isUnknownQuery(error: unknown): boolean {
  if (error instanceof InvalidArgument) return error.problem?.invalidArgument?.field === "path";
  const detail = error instanceof Unresolved ? error.problem?.unresolved : undefined;
  return detail?.cause === Unresolved_Cause.CAUSE_UNSPECIFIED && detail.reason.includes("the questions are");
}

function isHeads(value: unknown): value is Automerge.Heads {
  return Array.isArray(value) && value.every((head) => typeof head === "string" && /^[0-9a-f]{64}$/.test(head));
}

/** Returns those of `heads` that `doc` has. */
function among<T>(doc: Automerge.Doc<T>, heads: Automerge.Heads): Automerge.Heads {
  return [...new Set(heads)].filter((head) => Automerge.hasHeads(doc, [head]));
}
