// Keeps a document of the `yjs` package in sync with a key of a keyspace whose policy is `yjs`.
//
// One loop watches the key and applies each change to the document. Another sends what the document has beyond the
// latest state. There is no queue of edits: the document is the queue, so it may be offline for any time.

import { randomInt } from "node:crypto";
import * as Y from "yjs";
import { abortError, wait } from "./abort.js";
import { isSameDocument, predatesAnchor } from "./anchors.js";
import { Closed, InvalidArgument, type MerganserError, Unavailable, Uncertain, Unresolved } from "./errors.js";
import { type Key, timeout, toKey, wholeNumber } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import type { QueryOptions } from "./options.js";
import { isReadLost, type KeyState, readSince, Removed } from "./removal.js";
import type { Written } from "./results.js";
import { isTemporary } from "./retry.js";
import { type StateVector, YjsAnchors } from "./yjs-anchors.js";
import { readClients } from "./yjs-clients.js";
import { History, keepsDeleted } from "./yjs-history.js";
import { decode, encodeUpdate, OPERATION_BYTES_MAX, sizeOf } from "./yjs-parts.js";
import { Capacity, growthOf, measure, updatesFor } from "./yjs-size.js";
import { Authors, idsOf, missingEdits, Stored } from "./yjs-updates.js";
import { isRefusal, validate } from "./yjs-validate.js";
import { DocumentWatch, type State } from "./yjs-watch.js";

export { copyContent } from "./yjs-copy.js";

const BATCH_MS = 50;
const BATCH_MS_MAX = 3_600_000;
const WAIT_MS = 30_000;
/** A document that is edited without a pause must not keep `close` from returning. */
const CLOSING_FLUSHES_MAX = 4;
const EMPTY_UPDATE = Uint8Array.of(0, 0);
const PAUSE_MS = 100;
const PAUSE_MAX_MS = 5000;

/** The documents that a key is known to have had. */
const storedDocs = new WeakSet<Y.Doc>();

/** While `offline`, the remote keeps trying, and edits stay in the document until it succeeds. */
export type YjsStatus = "connecting" | "online" | "offline" | "closed";

/**
 * @internal Writes an update ahead of the edits, and returns the reply's context, or nothing after a refusal. With the
 * context of a read that has `found` the key, it does not create the key.
 */
export type StoreAhead = (update: Uint8Array, found: Uint8Array | undefined) => Promise<Uint8Array | undefined>;

/** A state that the key had, and the context of the read or write that showed it. */
interface Known {
  vector: StateVector;
  context: Uint8Array | undefined;
}

export interface YjsRemoteOptions {
  /**
   * Gets each error that retrying will not cure. If the cluster refused edits, they stay in the document, and are sent
   * again after the next edit or `flush`. If the key cannot be read, the status becomes `closed`. So it does after
   * `NotFound`, which means that the document was deleted.
   */
  onError: (error: Error) => void;
  /** Gets each new status, and with `offline` the reason. */
  onStatus?: (status: YjsStatus, reason?: MerganserError) => void;
  /** How long edits are collected for one write. Default: 50. */
  batchMs?: number;
  /**
   * Stores updates from elsewhere, such as a saved state or a template, although the key does not have their document.
   * Without this option, they count as a copy of a deleted document. A later delete holds either way.
   */
  create?: boolean;
  /** Never writes. A user without the right to write needs this, because Yjs also edits a document to tidy it. */
  readOnly?: boolean;
  /**
   * Selects, by their origin, the updates that their sender stores. They start no write, and `isSaved` and `close` ignore
   * them. Any write includes those that are still missing, because other edits may depend on them.
   */
  isRelayed?: (origin: unknown) => boolean;
  /** @internal Decides whether a key was removed that lacks one of the clients it had at the read with this context. */
  isRemoved?: (clients: number[], context: Uint8Array | undefined) => Promise<boolean>;
  /** @internal The context of the read with which `isRemoved` has decided, if that read found the document. */
  foundContext?: () => Uint8Array | undefined;
  /** @internal Runs before the document gets a state of the key, which has these clients. */
  beforeApply?: (clients: number[], context: Uint8Array | undefined) => Promise<void>;
  /** @internal Runs before the first write of edits, until it succeeds. The result is like that of `isRemoved`. */
  beforeFirstSave?: (store: StoreAhead) => Promise<boolean>;
  /** @internal Gets clients that a write has stored without fallback replicas. */
  onReplicated?: (clients: number[]) => void;
}

export interface YjsWaitOptions {
  /** Default: 30,000. */
  timeoutMs?: number;
  signal?: AbortSignal;
}

/** Syncs one `Y.Doc` with one key, from its construction until `close`. It is the origin of the updates it applies. */
export class YjsRemote {
  readonly doc: Y.Doc;
  readonly #keyspace: Keyspace;
  readonly #key: Key;
  readonly #options: YjsRemoteOptions;
  readonly #batchMs: number;
  readonly #stop = new AbortController();
  readonly #authors = new Authors();
  readonly #capacity: Capacity;
  readonly #history: History;
  readonly #anchors: YjsAnchors;
  readonly #anchor = randomInt(2 ** 32);

  #stored = new Stored();
  /** A write whose outcome is unknown. The watch may deliver it although only one replica has it. */
  #uncertain: Uint8Array | undefined;
  /** The edits of the latest write, by which its echo is recognized. */
  #written = new Stored();
  /** The context of a read with other writers' edits. Their write may have missed its quorum. */
  #unconfirmed: Uint8Array | undefined;
  /** The updates that waited for a dependency after the latest transaction. */
  #waiting: Uint8Array[];
  /** The clients whose edits the key had at the latest read, or else after the first write. */
  #seen: (Known & { clients: number[]; saveContext?: Uint8Array }) | undefined;
  /** The state after this remote had stored an anchor. The watch may lag, or skip every state that has it. */
  #anchored: Known | undefined;
  #mayBeRemoved = false;
  #beforeFirstSave: YjsRemoteOptions["beforeFirstSave"];
  #isLoaded = false;
  /** Whether the document may have something that the cluster lacks. */
  #isDue = false;

  // Each edit, flush and loss in the cluster takes the next number. A round of sending covers all numbers before it.
  #lastNumber = 0;
  #lastEdit = 0;
  #lastFlush = 0;
  #lastSaved = 0;
  #acknowledged = 0;
  #refusal: { number: number; error: Error } | undefined;

  /** The temporary failures of the two loops, until they succeed again. */
  #receiveFailure: MerganserError | undefined;
  #sendFailure: MerganserError | undefined;
  /** Why the remote is closed. */
  #end: Error | undefined;
  #reportedStatus: YjsStatus = "connecting";
  #reportedUnresolved: string | undefined;

  /** Resolves at the next change of the fields above. */
  #changed = Promise.withResolvers<void>();

  /**
   * `doc` may be empty, or hold edits from any time. Quorums and timeouts are those of `keyspace`. If that keeps deleted
   * content, so does `doc` from now on.
   */
  constructor(keyspace: Keyspace, key: Key, doc: Y.Doc, options: YjsRemoteOptions) {
    if (!(doc instanceof Y.Doc)) {
      throw new InvalidArgument(
        "`doc` must be a Y.Doc; is `yjs` loaded twice? If a library such as y-websocket's server loads it with " +
          "`require`, load `merganser/yjs` with `require` too",
      );
    }
    if (typeof options?.onError !== "function") throw new InvalidArgument("the option `onError` is required");
    const parts = toKey(key);
    this.doc = doc;
    this.#keyspace = keyspace;
    this.#key = [parts.key, parts.sortKey];
    this.#options = { ...options };
    this.#anchors = new YjsAnchors(keyspace.name, key);
    this.#beforeFirstSave = options.beforeFirstSave ?? ((store) => this.#storeAnchor(store));
    this.#batchMs = wholeNumber("batchMs", options.batchMs ?? BATCH_MS, 0, BATCH_MS_MAX);
    this.#capacity = new Capacity(doc);
    this.#history = new History(doc);
    this.#waiting = waitingUpdates(doc);
    if (doc.store.clients.size > 0 || this.#waiting.length > 0) {
      this.#lastEdit = ++this.#lastNumber;
      this.#isDue = true;
    }

    doc.on("update", this.#onUpdate);
    doc.on("afterTransaction", this.#onTransaction);
    doc.on("destroy", this.#onDestroy);
    void this.#receive();
    if (!options.readOnly) void this.#send();
  }

  get status(): YjsStatus {
    if (this.#end) return "closed";
    if (this.#receiveFailure ?? this.#sendFailure) return "offline";
    return this.#isLoaded ? "online" : "connecting";
  }

  /** Whether the cluster has acknowledged all local edits. */
  get isSaved(): boolean {
    return this.#acknowledged >= this.#lastEdit;
  }

  /** @internal The clients that the key had at the latest read that found any, and the context of that read. */
  get seen(): { ids: number[]; context: Uint8Array | undefined } | undefined {
    return this.#seen && { ids: this.#seen.clients, context: this.#seen.context };
  }

  /** Waits until the document holds what the cluster had at the start. If that times out, syncing goes on. */
  async loaded(options: YjsWaitOptions = {}): Promise<void> {
    const { timeoutMs = WAIT_MS, signal } = options;
    await this.#until(() => this.#isLoaded, timeout("timeoutMs", timeoutMs), signal);
    if (this.#isLoaded) return;
    if (this.#end) throw this.#end;
    if (signal?.aborted) throw abortError(signal);
    throw new Unavailable(`the document is not loaded yet: ${this.#receiveFailure?.message ?? "timed out"}`, false);
  }

  /**
   * Sends the edits made so far at once, and waits until the cluster has acknowledged them. Fails if it refuses them.
   * After a timeout or an abort the error is `Uncertain`, and syncing goes on; call `flush` to wait again.
   */
  async flush(options: YjsWaitOptions = {}): Promise<void> {
    this.#lastFlush = ++this.#lastNumber;
    this.#notify();
    await this.#acknowledgement(this.#lastFlush, options);
  }

  /**
   * Waits until a write quorum has all that the document holds now. Unlike `flush`, it keeps the pace of `batchMs`, and
   * covers what was read from the cluster, which can take an empty write.
   */
  async saved(options: YjsWaitOptions = {}): Promise<void> {
    // An earlier refusal is no answer, because there may be room by now.
    if (this.#refusal ?? this.#unconfirmed) this.#lastNumber++;
    this.#lastSaved = this.#lastNumber;
    await this.#acknowledgement(this.#lastNumber, options);
  }

  /**
   * Throws `TooLarge` or `InvalidValue` if an update could not be stored. A server calls this right before it applies a
   * user's update to a shared document, from which it could not be removed again.
   */
  check(update: Uint8Array): void {
    const { structs, deleted } = validate(this.doc, update);
    this.#capacity.admit(structs, deleted);
  }

  async #acknowledgement(number: number, { timeoutMs = WAIT_MS, signal }: YjsWaitOptions): Promise<void> {
    timeout("timeoutMs", timeoutMs);
    if (this.#options.readOnly) throw new InvalidArgument("a read-only remote sends no edits");
    // A closed remote does not see edits.
    if (this.#end) throw this.#end;
    if (this.#acknowledged < number) this.#setDue();

    const refusal = () => (this.#refusal && this.#refusal.number >= number ? this.#refusal.error : undefined);
    await this.#until(() => this.#acknowledged >= number || refusal() !== undefined, timeoutMs, signal);
    if (this.#acknowledged >= number) return;
    const cause: unknown = signal?.aborted ? signal.reason : (this.#sendFailure ?? this.#receiveFailure);
    throw refusal() ?? this.#end ?? new Uncertain("the cluster has not acknowledged the edits yet", { cause });
  }

  /** Flushes unsaved edits, also those made meanwhile, and stops syncing. If that fails, it stops too, and throws. */
  async close(options: YjsWaitOptions = {}): Promise<void> {
    try {
      let { timeoutMs = WAIT_MS } = options;
      const deadline = performance.now() + timeoutMs;
      for (let round = 0; round < CLOSING_FLUSHES_MAX; round++) {
        if (this.isSaved || this.#options.readOnly) break;
        await this.flush({ ...options, timeoutMs });
        timeoutMs = Math.max(1, Math.ceil(deadline - performance.now()));
      }
    } finally {
      this.#finish(new Closed("the Yjs remote is closed"));
    }
  }

  readonly #onUpdate = (update: Uint8Array, _origin: unknown, _doc: Y.Doc, transaction: Y.Transaction): void => {
    this.#capacity.record(update, transaction.deleteSet);
    this.#countEdit(transaction.origin);
  };

  /** Runs before any listener for updates, which may call `saved`, and also for an update that has to wait. */
  readonly #onTransaction = (transaction: Y.Transaction): void => {
    const waiting = waitingUpdates(this.doc);
    const isWaiting = waiting.some((update) => !this.#waiting.some((old) => Buffer.compare(old, update) === 0));
    this.#waiting = waiting;
    if (transaction.origin === this) return;
    if (!isWaiting) this.#authors.record(transaction);
    if (isWaiting || transaction.changed.size > 0) this.#countEdit(transaction.origin);
  };

  #countEdit(origin: unknown): void {
    if (origin === this) return;
    this.#lastNumber++;
    if (this.#options.isRelayed?.(origin)) return;
    this.#lastEdit = this.#lastNumber;
    this.#setDue();
  }

  #setDue(): void {
    if (this.#isDue) return;
    this.#isDue = true;
    this.#notify();
  }

  readonly #onDestroy = (): void => {
    this.close().catch((error: unknown) => {
      // The others have been reported where they occurred.
      if (error instanceof Uncertain) this.#report(error);
    });
  };

  async #receive(): Promise<void> {
    const { signal } = this.#stop;
    const watch = new DocumentWatch(this.#keyspace.store, toKey(this.#key), signal);
    for (let failures = 0; !this.#end; failures++) {
      try {
        await this.#checkPolicy();
        this.#history.settle(await keepsDeleted(this.#keyspace.with({ signal })));
        watch.restart();
        while (!signal.aborted) {
          const polled = await watch.poll();
          if (polled.type === "state" && polled.unresolved === undefined) {
            await this.#closeIfRemoved(polled.stored.structs.stateVector());
            if (!this.#end) await this.#options.beforeApply?.(polled.stored.structs.startedClients(), polled.context);
          }
          if (this.#end) return;
          if (polled.type === "interrupted") {
            this.#receiveFailure = polled.error;
          } else {
            if (polled.type === "state") this.#take(polled);
            failures = 0;
            this.#receiveFailure = undefined;
          }
          this.#notify();
        }
      } catch (error) {
        if (this.#end) return;
        if (!isTemporary(error)) {
          this.#report(error as Error);
          this.#finish(error as Error);
          return;
        }
        this.#receiveFailure = error;
        this.#notify();
        await wait(pauseMs(failures), signal);
      }
    }
  }

  /** Fails unless the keyspace takes queries. In an `lww` keyspace, a put of a large value would replace the rest. */
  async #checkPolicy(): Promise<void> {
    try {
      await readClients(this.#keyspace, this.#key, { signal: this.#stop.signal });
    } catch (error) {
      if (!(error instanceof Unresolved)) throw error;
    }
  }

  /** A removed key lacks earlier clients, even if it was written again. But so may a replica that lags. */
  async #closeIfRemoved(vector: StateVector): Promise<void> {
    const lacked = this.#lacked(vector);
    this.#mayBeRemoved = lacked !== undefined;
    if (!lacked) return;
    const clients = [...lacked.vector.keys()];
    this.#mayBeRemoved = await (this.#options.isRemoved?.(clients, lacked.context) ?? this.#isRemoved(lacked));
    if (this.#mayBeRemoved) this.closeAsRemoved();
  }

  /** Returns what a key with this state vector lacks, and would have if it held this document. */
  #lacked(vector: StateVector): Known | undefined {
    if (this.#seen) {
      const known = [this.#seen, this.#anchored];
      return known.find((state) => state && [...state.vector.keys()].some((client) => !vector.has(client)));
    }
    // A copy may also have edits that were never stored.
    const copied = this.#copied();
    const isMatch = copied.size === 0 || isSameDocument(this.#anchors.compare(copied, vector));
    return isMatch ? undefined : { vector: copied, context: undefined };
  }

  async #isRemoved({ vector, context }: Known): Promise<boolean> {
    const { signal } = this.#stop;
    const read = async (options?: QueryOptions): Promise<KeyState> => {
      const state = await readClients(this.#keyspace, this.#key, { ...options, signal });
      const comparison = this.#anchors.compare(vector, state.vector);
      // The clients that another document shares with this one are those of a template.
      return isSameDocument(comparison) ? state : { ...state, ids: [], predatesAnchor: predatesAnchor(comparison) };
    };
    return (await readSince(read, { ids: [...vector.keys()], context })).isGone;
  }

  /** Returns the edits that a deleted key may have had, unless the remote may store those anyway. */
  #copied(): StateVector {
    if (this.#options.create || this.#options.readOnly) return new Map();
    const vector = idsOf(this.doc).stateVector();
    if (!storedDocs.has(this.doc)) vector.delete(this.doc.clientID);
    return vector;
  }

  /** Whether a write could bring a deleted document back, because no read of the key can be its condition. */
  get #isUnmatchedCopy(): boolean {
    return !this.#seen && this.#copied().size > 0;
  }

  /** @internal Closes without saving, and reports `Removed`. */
  closeAsRemoved(): void {
    if (this.#end) return;
    const error = new Removed();
    this.#report(error);
    this.#finish(error);
  }

  /** Reads the key, because the watch may lag. Returns the context on which to base a write, if there is one. */
  async #failIfRemoved(): Promise<Uint8Array | undefined> {
    if (!this.#seen && !this.#isUnmatchedCopy) return undefined;
    const { vector, context } = await readClients(this.#keyspace, this.#key, { signal: this.#stop.signal });
    await this.#closeIfRemoved(vector);
    if (this.#end) throw this.#end;
    if (!this.#seen) this.#recordSeen(context, vector);
    // Saves may keep failing because of the earlier context, and a watch brings no new one while nothing is saved.
    // This read may lag and hold only a template, so the earlier one stays the evidence of a delete.
    if (this.#seen?.clients.some((client) => vector.has(client))) this.#seen.saveContext = context;
    if (vector.size > 0) return context;
    // This read has lagged, and a delete may still follow. Only `isRemoved` can know that a key was lost instead.
    return this.#options.isRemoved ? this.#options.foundContext?.() : this.#seen?.context;
  }

  #recordSeen(context: Uint8Array | undefined, vector: StateVector = this.#stored.structs.stateVector()): void {
    if (vector.size === 0) return;
    this.#seen = { vector, clients: [...vector.keys()], context };
    storedDocs.add(this.doc);
  }

  /** Applies a state of the key to the document. */
  #take({ stored, updates, context, isWhole, unresolved, isPending }: State): void {
    if (isPending && updates.length === 0 && !this.#isLoaded) {
      throw new Unresolved(`the cluster has not validated the document yet: ${unresolved}`);
    }
    const before = this.#stored;
    const hasLost = !before.isWithin(stored);
    if (!stored.isWithin(before, this.#written) || (hasLost && this.#unconfirmed)) this.#unconfirmed = context;
    if (isWhole) {
      for (const { bytes } of updates) this.#apply(Y.diffUpdate(bytes, Y.encodeStateVector(this.doc)));
    } else {
      stored.collected.addAll(before.collected);
      stored.bytes = before.bytes;
      for (const update of updates) {
        const parts = before.missing(update);
        stored.bytes += growthOf(parts);
        if (parts.length > 0) this.#apply(encodeUpdate(parts));
      }
    }

    if (unresolved !== undefined) {
      // What is missing from an unresolved key may be a put of ours that awaits validation. Do not send that again.
      stored.structs.addAll(before.structs);
      stored.deletions.addAll(before.deletions);
      if (!isPending && unresolved !== this.#reportedUnresolved) {
        this.#report(new Unresolved(`the cluster has not merged all edits of the document: ${unresolved}`));
      }
    } else if (hasLost) {
      // The cluster has less than before, as after a restore. Refused edits wait for the next edit, though.
      this.#lastNumber++;
      if (!this.#refusal) this.#setDue();
    }
    this.#reportedUnresolved = unresolved;
    this.#stored = stored;
    if (unresolved === undefined) this.#recordSeen(context);
    this.#isLoaded = true;
  }

  #apply(update: Uint8Array): void {
    try {
      Y.applyUpdate(this.doc, update, this);
    } catch (error) {
      // Yjs passes on what the application's observers throw, after it has applied the update.
      this.#report(error as Error);
    }
  }

  async #send(): Promise<void> {
    let failures = 0;
    while (!this.#end) {
      if (!this.#isLoaded || !this.#isDue) {
        await this.#changed.promise;
        continue;
      }
      await this.#until(() => this.#lastFlush > (this.#refusal?.number ?? this.#acknowledged), this.#batchMs);
      if (this.#end) return;
      const number = this.#lastNumber;
      this.#isDue = false;
      try {
        await this.#sendMissing();
        this.#acknowledged = number;
        if (number === this.#lastNumber) this.#authors.clear();
        this.#refusal = undefined;
        this.#sendFailure = undefined;
      } catch (error) {
        if (this.#end) return;
        if (isTemporary(error)) {
          this.#sendFailure = error;
          this.#isDue = true;
        } else {
          this.#sendFailure = undefined;
          this.#refusal = { number, error: error as Error };
          this.#isDue &&= this.#lastNumber > number;
          // The other loop reports a closed client.
          if (!(error instanceof Closed)) this.#report(error as Error);
        }
      }
      this.#notify();
      failures = this.#sendFailure ? failures + 1 : 0;
      if (failures > 0) await wait(pauseMs(failures), this.#stop.signal);
    }
  }

  async #sendMissing(): Promise<void> {
    if (this.status === "offline") await this.#failIfRemoved();
    if (this.#beforeFirstSave && this.#hasMissingEdits()) {
      if (await this.#beforeFirstSave((update, found) => this.#storeAhead(update, found))) this.closeAsRemoved();
      if (this.#end) throw this.#end;
      this.#beforeFirstSave = undefined;
    }
    // An update has the same effect however often it arrives, so an uncertain write is simply made again.
    try {
      if (this.#uncertain) await this.#write([this.#uncertain]);
    } catch (error) {
      ignoreRefusal(error);
      // The watch may have delivered the first attempt, which no quorum has confirmed.
      this.#unconfirmed = this.#seen?.context ?? this.#unconfirmed;
    }
    const context = this.#lastSaved > this.#acknowledged ? this.#unconfirmed : undefined;
    try {
      const updates = this.#updatesBeyond(this.#stored);
      if (context) await this.#writeAndConfirm(updates, context);
      else await this.#write(updates);
    } catch (error) {
      if (isRefusal(error)) await this.#sendSeparately();
      throw error;
    }
  }

  #hasMissingEdits(): boolean {
    const { structs, removals } = missingEdits(this.doc, this.#stored);
    return structs.length > 0 || removals.length > 0;
  }

  /** Gives the document an anchor, unless it has one. A copy gets it only once it is stored. */
  async #storeAnchor(store: StoreAhead): Promise<boolean> {
    const vector = idsOf(this.doc).stateVector();
    if (this.#anchors.in(vector).length > 0) return false;
    const isFromTemplate = !this.#seen && [...vector.keys()].some((client) => client !== this.doc.clientID);
    const update = this.#anchors.update(this.#anchor, isFromTemplate);
    const context = await store(update, undefined);
    // A full document refuses it.
    if (!context) return false;
    this.#anchored = { vector: new Map([...(this.#seen?.vector ?? []), ...Y.parseUpdateMeta(update).to]), context };
    this.#apply(update);
    return false;
  }

  /** Writes an update without the document's other edits. */
  async #storeAhead(update: Uint8Array, found: Uint8Array | undefined): Promise<Uint8Array | undefined> {
    try {
      return await this.#writeOne(update, (await this.#failIfRemoved()) ?? found);
    } catch (error) {
      if (isReadLost(error)) throw new Unavailable("the Yjs document is missing", false);
      ignoreRefusal(error);
      return undefined;
    }
  }

  #updatesBeyond(known: Stored): Uint8Array[] {
    return updatesFor(missingEdits(this.doc, known), this.#stored, () => measure(this.doc));
  }

  /** An operation with a read's context replicates a state that includes what was read. */
  async #writeAndConfirm(updates: Uint8Array[], context: Uint8Array): Promise<void> {
    const hasOperation = updates.some((update) => update.length <= OPERATION_BYTES_MAX);
    await this.#write(hasOperation ? updates : [...updates, EMPTY_UPDATE], context);
    if (this.#unconfirmed === context) this.#unconfirmed = undefined;
  }

  /** Stores the edits that do not depend on refused ones. */
  async #sendSeparately(): Promise<void> {
    for (const edits of this.#authors.separate(missingEdits(this.doc, this.#stored), this.#stored)) {
      try {
        await this.#write(updatesFor(edits, this.#stored, () => this.#stored.bytes + sizeOf(edits.structs)));
      } catch (error) {
        ignoreRefusal(error);
      }
    }
  }

  /** Bases every write on a read that found the document. */
  async #write(updates: Uint8Array[], context?: Uint8Array): Promise<void> {
    context ??= this.#seen?.saveContext ?? this.#seen?.context;
    try {
      await this.#writeEach(updates, context);
    } catch (error) {
      if (!context || !isReadLost(error)) throw error;
      // No reachable replica has what was read, but the document has. A removed key must stay so, though.
      const current = await this.#failIfRemoved();
      try {
        await this.#writeEach(this.#updatesBeyond(new Stored()), current);
      } catch (error) {
        // That read may have preceded a delete, so the next round must read again.
        throw isReadLost(error) ? new Unavailable("the Yjs document is missing", false) : error;
      }
    }
  }

  async #writeEach(updates: Uint8Array[], context: Uint8Array | undefined): Promise<void> {
    for (const update of updates) await this.#writeOne(update, context);
  }

  /** Returns the context of the reply. */
  async #writeOne(update: Uint8Array, context: Uint8Array | undefined): Promise<Uint8Array> {
    if (this.#mayBeRemoved || this.#isUnmatchedCopy) throw new Unavailable("the Yjs document is missing", false);
    const written = decode(update);
    this.#written = new Stored();
    this.#written.add(written);
    this.#uncertain = undefined;
    // An operation with a read's context replicates all that was read.
    const read = context === this.#seen?.context && update.length <= OPERATION_BYTES_MAX ? this.#seen : undefined;
    let reply: Written;
    try {
      reply = await this.#request(update, context);
    } catch (error) {
      if (isTemporary(error)) this.#uncertain = update;
      throw error;
    }
    this.#stored.bytes += growthOf(this.#stored.missing(written));
    this.#stored.add(written);
    if (read && reply.acks?.sloppy === false) this.#options.onReplicated?.(read.clients);
    if (!this.#seen) this.#recordSeen(reply.context);
    return reply.context;
  }

  async #request(update: Uint8Array, context: Uint8Array | undefined): Promise<Written> {
    const { signal } = this.#stop;
    const isOperation = update.length <= OPERATION_BYTES_MAX;
    if (context?.length) {
      const options = { context, unlessRemoved: true, signal };
      if (isOperation) return this.#keyspace.apply(this.#key, update, options);
      return this.#keyspace.put(this.#key, update, options);
    }
    if (isOperation) return this.#keyspace.apply(this.#key, update, { signal });
    return this.#keyspace.join(this.#key, update, { signal });
  }

  #finish(reason: Error): void {
    if (this.#end) return;
    this.#end = reason;
    this.doc.off("update", this.#onUpdate);
    this.doc.off("afterTransaction", this.#onTransaction);
    this.doc.off("destroy", this.#onDestroy);
    this.#stop.abort();
    // The remote may close during a transaction, in which nothing may be collected.
    queueMicrotask(() => this.#history.settle(false));
    this.#notify();
  }

  /** Waits until the condition holds, the time is up, the signal aborts or the remote is closed. */
  async #until(condition: () => boolean, ms: number, signal?: AbortSignal): Promise<void> {
    const deadline = performance.now() + ms;
    while (!condition() && !this.#end && !signal?.aborted && performance.now() < deadline) {
      await wait(deadline - performance.now(), signal, this.#changed.promise);
    }
  }

  /** Wakes all that wait, and reports a new status. Callbacks run later, so that they cannot disturb the loops. */
  #notify(): void {
    this.#changed.resolve();
    this.#changed = Promise.withResolvers();
    const { status } = this;
    if (status === this.#reportedStatus) return;
    this.#reportedStatus = status;
    const reason = status === "offline" ? (this.#receiveFailure ?? this.#sendFailure) : undefined;
    queueMicrotask(() => this.#options.onStatus?.(status, reason));
  }

  #report(error: Error): void {
    queueMicrotask(() => this.#options.onError(error));
  }
}

/** Returns the structs and the deletions that Yjs holds back until a dependency arrives. */
function waitingUpdates({ store }: Y.Doc): Uint8Array[] {
  return [store.pendingStructs?.update ?? null, store.pendingDs].filter((update) => update !== null);
}

function ignoreRefusal(error: unknown): void {
  if (!isRefusal(error)) throw error;
}

function pauseMs(failures: number): number {
  return Math.min(PAUSE_MS * 2 ** failures, PAUSE_MAX_MS) * (0.5 + Math.random() / 2);
}
