// The result of a read, which writes with the causal context of that read.

import { AbortError, Changed, Closed, InvalidArgument, Unavailable, Uncertain, Unresolved } from "./errors.js";
import { checkResolved, typed } from "./failures.js";
import * as wire from "./generated/merganser/v1/kv.js";
import { type Bytes, type KeyParts, toKey, toValue } from "./input.js";
import { decodeText, type Json, parseJson } from "./json.js";
import { Limiter } from "./limiter.js";
import type { Attempt } from "./link.js";
import type { PutOptions, WriteOptions } from "./options.js";
import * as requests from "./requests.js";
import { type Revision, toRevision, type Written } from "./results.js";
import { isRetryable } from "./retry.js";
import type { Sending, Store } from "./store.js";

/** An entry as plain JSON, with its bytes in base64; see `Entry.save`. */
export interface SavedEntry {
  keyspace: string;
  key: string;
  sortKey: string;
  context: string;
  /** One for each sibling. A concurrent delete is null. */
  values: (string | null)[];
  acceptsBase: boolean;
  revision?: Revision;
  /** Set for a key without a value in an atomic keyspace. */
  atomic?: boolean;
}

/**
 * The versions of a key, together with the context of the read. A write through an entry replaces what was read.
 *
 * Overlapping writes take effect in the order of the calls. If one was uncertain, the next retries it first. The
 * methods with `IfUnchanged`, and all writes in an atomic keyspace, instead refer to what the entry held at the call.
 */
export class Entry {
  readonly key: Buffer;
  /** Empty if the key has no sort key. */
  readonly sortKey: Buffer;
  readonly #store: Store;
  readonly #isAtomic: boolean;
  #reply: wire.GetReply;
  /** A copy of the value that was read or put, because the caller may edit the original in place. */
  #base: Buffer | undefined;
  #merge: wire.WriteMerge | undefined;
  #turns: Limiter | undefined;
  #uncertain: Uncertain | undefined;

  /** @internal */
  constructor(store: Store, { key, sortKey }: KeyParts, reply: wire.GetReply) {
    this.key = key;
    this.sortKey = sortKey;
    this.#store = store;
    this.#isAtomic = reply.atomic;
    this.#reply = reply;
    const base = reply.acceptsBase ? this.values.at(0) : undefined;
    this.#base = base && Buffer.from(base);
  }

  /** Whether the key has a value. */
  get exists(): boolean {
    return this.#reply.state === wire.State.STATE_FOUND;
  }

  /** The value, or undefined if the key has none. Throws `Unresolved` if it has siblings or unmerged operands. */
  get value(): Buffer | undefined {
    if (!this.exists) return undefined;
    checkResolved(this.#reply.resolution);
    const { siblings } = this;
    if (siblings.length === 1 && siblings[0].apart === "") return siblings[0].value;
    throw new Unresolved(`the key has ${siblings.length} concurrent versions; merge its \`values\` and put the result`);
  }

  /** The values of all siblings, without concurrent deletes. */
  get values(): Buffer[] {
    return this.#versions().flatMap(({ value }) => (value ? [value] : []));
  }

  /** All versions with their dots, content types and expiry, including deletes and quarantined operands. */
  get siblings(): readonly wire.Sibling[] {
    return this.#reply.siblings;
  }

  /** The causal context of the read, or of the last write through this entry. */
  get context(): Buffer {
    return this.#reply.context;
  }

  /** The fencing token of the value, or undefined if there is no value or the keyspace is not atomic. */
  get revision(): Revision | undefined {
    return toRevision(this.#reply.revision);
  }

  /** Whether a put with `context` may send `value` as its base. */
  get acceptsBase(): boolean {
    return this.#base !== undefined;
  }

  /** What to store beside `context`, and to pass to a put or patch with it. Do not change it. */
  get base(): Buffer | undefined {
    return this.#base;
  }

  /** @internal */
  get mergesAtWrite(): boolean {
    return this.#reply.mergesAtWrite;
  }

  /** What a three-way plugin discarded, if it merged the value for this read. */
  get report(): wire.MergeReport | undefined {
    return this.#reply.resolution?.report;
  }

  /**
   * How the last write was merged with others, if it was. The entry then holds the value that was sent, and further
   * puts need no read. A conditional write or a delete does, because the entry has not seen the stored value.
   */
  get merge(): wire.WriteMerge | undefined {
    return this.#merge;
  }

  /** Why the keyspace's plugin did not resolve a conflict, if it did not. */
  get unresolved(): string | undefined {
    const { resolution } = this.#reply;
    return resolution?.kind === wire.Resolution_Kind.KIND_UNRESOLVED ? resolution.reason : undefined;
  }

  /** The replicas that responded to the read or the last write. */
  get acks(): wire.Acks | undefined {
    return this.#reply.acks;
  }

  /** Returns `value` as text. Throws `InvalidValue` if it is not UTF-8. */
  text(): string | undefined {
    const { value } = this;
    return value && decodeText(value);
  }

  /** Returns `value` as parsed JSON. Throws `InvalidValue` if it is not JSON. */
  json(): Json | undefined {
    const { value } = this;
    return value && (parseJson(value) as Json);
  }

  /**
   * Replaces the versions of this entry. A version that was written since remains, as a conflict. In an atomic
   * keyspace, it makes every write through this entry fail with `Changed` instead.
   */
  async put(value: Bytes, options?: PutOptions): Promise<Written> {
    const all = this.#store.options(options);
    const copy = toValue("the value", value);
    return this.#afterPrevious(all, () => this.#put(copy, { ...all, context: this.context }));
  }

  /** Like `put`, but fails with `Changed` if the key was written since. It needs a majority of the primaries. */
  async putIfUnchanged(value: Bytes, options?: PutOptions): Promise<Written> {
    const all = this.#store.options(options);
    const write = this.#put(value, { ...all, ifUnchangedSince: this.context });
    return this.#writeInTurn(write, all);
  }

  /** @internal Sends the put of an update. After an earlier uncertain one, it is another attempt of that request. */
  async putChecked(value: Bytes, refuseOverlap: boolean, options: PutOptions, sending: Sending): Promise<Written> {
    const basis = refuseOverlap ? { context: this.context } : { ifUnchangedSince: this.context };
    const write = this.#put(value, { ...options, ...basis, refuseOverlap });
    if (sending.earlier?.requestId) {
      write.put.requestId = sending.earlier.requestId;
      write.put.updateRun = wire.PutRequest_UpdateRun.UPDATE_RUN_RERUN;
    } else if (this.mergesAtWrite) {
      write.put.updateRun = wire.PutRequest_UpdateRun.UPDATE_RUN_FIRST;
    }
    // A rerun that is refused must fail as such, so that the update can still resend the earlier put.
    return this.#write(write, options, { firstSent: sending.firstSent });
  }

  /**
   * Deletes the versions of this entry. Any other version stays, and `siblings` in the result is then above 1. Fails
   * with `Changed` if a document has been edited since it was read, and with `ContextRequired` if the read returned no
   * context.
   */
  async delete(options?: WriteOptions): Promise<Written> {
    const all = this.#store.options(options);
    return this.#afterPrevious(all, () => this.#delete({ ...all, context: this.context }));
  }

  /** Like `delete`, but fails with `Changed` if the key was written since. */
  async deleteIfUnchanged(options?: WriteOptions): Promise<Written> {
    const all = this.#store.options(options);
    const write = this.#delete({ ...all, ifUnchangedSince: this.context });
    return this.#writeInTurn(write, all);
  }

  /** Returns this read as plain JSON, so that a later process can write from it; see `Keyspace.restore`. */
  save(): SavedEntry {
    const values = this.#base ? [this.#base] : this.#versions().map(({ value }) => value);
    return {
      keyspace: this.#store.name,
      key: this.key.toString("base64"),
      sortKey: this.sortKey.toString("base64"),
      context: this.context.toString("base64"),
      values: values.map((value) => value?.toString("base64") ?? null),
      acceptsBase: this.acceptsBase,
      ...(this.revision && { revision: this.revision }),
      ...(this.#isAtomic && !this.revision && { atomic: true }),
    };
  }

  /** @internal */
  static restore(store: Store, saved: SavedEntry): Entry {
    if (!Array.isArray((saved as Partial<SavedEntry> | null | undefined)?.values)) throw notSaved();
    if (saved.keyspace !== store.name) throw new InvalidArgument("the saved entry belongs to another keyspace");
    const siblings = saved.values.map((value) => (value === null ? { tombstone: true } : { value: fromText(value) }));
    const state = saved.values.some((value) => value !== null) ? wire.State.STATE_FOUND : wire.State.STATE_NOT_FOUND;
    const reply = wire.GetReply.create({
      state,
      siblings,
      context: fromText(saved.context),
      acceptsBase: saved.acceptsBase,
      atomic: saved.atomic ?? saved.revision !== undefined,
      revision: fromText(saved.revision ?? "", "hex"),
    });
    return new Entry(store, toKey([fromText(saved.key), fromText(saved.sortKey)]), reply);
  }

  /** Leaves out the lattice operands that are quarantined or not yet validated. */
  #versions(): wire.Sibling[] {
    return this.#reply.siblings.filter(({ apart }) => apart === "");
  }

  #put(value: Bytes, options: PutOptions & requests.Basis): { put: wire.PutRequest } {
    const write = requests.put(this.#store.target(this, options), value, { ...options, base: this.#base });
    write.put.canSendBase = this.mergesAtWrite && write.put.base !== undefined;
    return write;
  }

  #delete(options: WriteOptions & requests.Basis): requests.Write {
    return requests.remove(this.#store.target(this, options), options);
  }

  #inTurn(options: WriteOptions, send: (limits: Attempt) => Promise<Written>): Promise<Written> {
    this.#turns ??= new Limiter(1);
    return this.#turns.run(this.#store.cluster.begin(options), send);
  }

  #writeInTurn(write: requests.Write, options: WriteOptions): Promise<Written> {
    return this.#inTurn(options, (limits) => this.#write(write, withTimeLeft(options, limits)));
  }

  /** Builds and sends a write once the entry holds the result of the previous one. */
  #afterPrevious(options: WriteOptions, build: () => requests.Write): Promise<Written> {
    // A condition must refer to what the caller saw.
    if (this.#isAtomic) return this.#writeInTurn(build(), options);
    return this.#inTurn(options, async (limits) => {
      if (this.#uncertain) await this.#settle(this.#uncertain, withTimeLeft(options, limits));
      return this.#write(build(), withTimeLeft(options, limits));
    });
  }

  /** Retries an uncertain write, because the next one can replace it only with its context. */
  async #settle(uncertain: Uncertain, options: WriteOptions): Promise<void> {
    if (options.requestId instanceof Uint8Array && uncertain.requestId?.equals(options.requestId)) return;
    try {
      await uncertain.retry(options);
    } catch (error) {
      // The caller's own retry may have succeeded meanwhile.
      if (!this.#uncertain) return;
      const cause = typed(error instanceof Uncertain ? error.cause : error);
      if (cause instanceof AbortError || cause instanceof Closed) throw cause;
      const reason = "not sent, because the entry's previous write could not be confirmed";
      if (isRetryable(cause)) throw new Unavailable(reason, false);
      this.#uncertain = undefined;
      if (!(cause instanceof Uncertain)) throw cause;
      // The caller would take `Uncertain` for the outcome of the new write.
      throw new Changed(`${reason}; read the key again`, { cause });
    }
  }

  async #write(write: requests.Write, options: WriteOptions, sending?: Sending): Promise<Written> {
    const put = "put" in write ? write.put : undefined;
    const before = this.#reply;
    const onWritten = ({ context, acks, dot, acceptsBase, merge, revision }: Written): void => {
      // A late retry must not take the entry back behind a newer write.
      if (this.#reply !== before) return;
      const siblings = put ? [{ value: put.value, contentType: put.contentType, dots: dot ? [dot] : [] }] : [];
      const state = put ? wire.State.STATE_FOUND : wire.State.STATE_DELETED;
      this.#reply = wire.GetReply.create({ state, siblings, context, acks, mergesAtWrite: before.mergesAtWrite });
      if (put && revision) this.#reply.revision = Buffer.from(revision, "hex");
      this.#base = put && acceptsBase ? Buffer.from(put.value) : undefined;
      this.#merge = merge;
      this.#uncertain = undefined;
    };
    try {
      return await this.#store.write(write, options, { ...sending, onWritten });
    } catch (error) {
      if (error instanceof Uncertain && this.#reply === before) this.#uncertain = error;
      throw error;
    }
  }
}

function withTimeLeft(options: WriteOptions, { isExplicit, deadline }: Attempt): WriteOptions {
  return isExplicit ? { ...options, timeoutMs: Math.max(1, Math.ceil(deadline - performance.now())) } : options;
}

function fromText(text: unknown, encoding: "base64" | "hex" = "base64"): Buffer {
  const bytes = typeof text === "string" ? Buffer.from(text, encoding) : undefined;
  if (!bytes || bytes.toString(encoding) !== text) throw notSaved();
  return bytes;
}

function notSaved(): InvalidArgument {
  return new InvalidArgument("the saved entry is not what `Entry.save` returned");
}
