// Keeps a document of the `yjs` package in sync with a key of a keyspace whose policy is `yjs`.
//
// One loop watches the key and applies each state to the document. Another sends what the document has beyond the
// latest state. There is no queue of edits: the document is the queue, so it may be offline for any time.

import * as Y from "yjs";
import { abortError, wait } from "./abort.js";
import type { Entry } from "./entry.js";
import { Closed, InvalidArgument, InvalidValue, MerganserError, Unavailable, Uncertain, Unresolved } from "./errors.js";
import { type Key, timeout, toKey, wholeNumber } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import { isRetryable } from "./retry.js";
import { missingUpdates, OPERATION_BYTES_MAX, Stored } from "./yjs-updates.js";

const BATCH_MS = 50;
const BATCH_MS_MAX = 3_600_000;
const WAIT_MS = 30_000;
const PAUSE_MS = 100;
const PAUSE_MAX_MS = 5000;

/** While `offline`, the remote keeps trying, and edits stay in the document until it succeeds. */
export type YjsStatus = "connecting" | "online" | "offline" | "closed";

export interface YjsRemoteOptions {
  /**
   * Gets each error that retrying will not cure. If the cluster refused edits, they stay in the document, and are sent
   * again after the next edit or `flush`. If the key cannot be read, the status becomes `closed`.
   */
  onError: (error: Error) => void;
  /** Gets each new status, and with `offline` the reason. */
  onStatus?: (status: YjsStatus, reason?: MerganserError) => void;
  /** How long edits are collected for one write. Default: 50. */
  batchMs?: number;
  /** Never writes. A user without the right to write needs this, because Yjs also edits a document to tidy it. */
  readOnly?: boolean;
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

  #stored = new Stored();
  #isLoaded = false;
  /** Whether the document may have something that the cluster lacks. */
  #isDue = false;

  // Each local edit and each flush takes the next number. A round of sending covers all numbers before it.
  #lastNumber = 0;
  #lastEdit = 0;
  #lastFlush = 0;
  #acknowledged = 0;
  #refusal: { number: number; error: Error } | undefined;

  /** The temporary failures of the two loops, until they succeed again. */
  #receiveFailure: MerganserError | undefined;
  #sendFailure: MerganserError | undefined;
  /** Why the remote is closed. */
  #end: Error | undefined;
  #reportedStatus: YjsStatus = "connecting";
  #reportedUnresolved: string | undefined;

  #resolveChanged = (): void => {};
  /** Resolves at the next change of the fields above. */
  #changed = new Promise<void>((resolve) => (this.#resolveChanged = resolve));

  /** `doc` may be empty, or hold edits from any time and source. Quorums and timeouts are those of `keyspace`. */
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
    this.#batchMs = wholeNumber("batchMs", options.batchMs ?? BATCH_MS, 0, BATCH_MS_MAX);
    if (doc.store.clients.size > 0) this.#lastEdit = ++this.#lastNumber;

    doc.on("update", this.#onUpdate);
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
    const { timeoutMs = WAIT_MS, signal } = options;
    timeout("timeoutMs", timeoutMs);
    if (this.#options.readOnly) throw new InvalidArgument("a read-only remote sends no edits");
    const number = ++this.#lastNumber;
    this.#lastFlush = number;
    this.#isDue = true;
    this.#notify();

    const refusal = () => (this.#refusal && this.#refusal.number >= number ? this.#refusal.error : undefined);
    await this.#until(() => this.#acknowledged >= number || refusal() !== undefined, timeoutMs, signal);
    if (this.#acknowledged >= number) return;
    const cause: unknown = signal?.aborted ? signal.reason : (this.#sendFailure ?? this.#receiveFailure);
    throw refusal() ?? this.#end ?? new Uncertain("the cluster has not acknowledged the edits yet", { cause });
  }

  /** Flushes unsaved edits and stops syncing. If the flush fails, it stops too, and throws that error. */
  async close(options?: YjsWaitOptions): Promise<void> {
    try {
      if (!this.isSaved && !this.#options.readOnly) await this.flush(options);
    } finally {
      this.#finish(new Closed("the Yjs remote is closed"));
    }
  }

  readonly #onUpdate = (_: Uint8Array, origin: unknown): void => {
    if (origin === this) return;
    this.#lastEdit = ++this.#lastNumber;
    this.#isDue = true;
    this.#notify();
  };

  readonly #onDestroy = (): void => {
    this.close().catch((error: unknown) => {
      // The others have been reported where they occurred.
      if (error instanceof Uncertain) this.#report(error);
    });
  };

  async #receive(): Promise<void> {
    const { signal } = this.#stop;
    for (let failures = 0; !this.#end; failures++) {
      try {
        await this.#checkPolicy();
        let isMissing = false;
        for await (const event of this.#keyspace.watch(this.#key, { signal })) {
          if (this.#end) return;
          if (event.type === "changed") {
            isMissing = false;
            this.#take(event.entry);
          } else if (event.type === "reset" || event.type === "removed") {
            isMissing = true;
          } else if (event.type === "synced") {
            if (isMissing) this.#setStored(new Stored());
            isMissing = false;
            failures = 0;
            this.#isLoaded = true;
            this.#receiveFailure = undefined;
          } else {
            this.#receiveFailure = event.error;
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
      await this.#keyspace.query(this.#key, "?state-vector", { signal: this.#stop.signal });
    } catch (error) {
      if (!(error instanceof Unresolved)) throw error;
    }
  }

  /** Applies a state of the key to the document. */
  #take(entry: Entry): void {
    // What is missing from an unresolved key may be a put of ours that awaits validation. Do not send that again.
    const stored = entry.unresolved === undefined ? new Stored() : this.#stored;
    stored.bytes = 0;
    for (const { value, apart } of entry.siblings) {
      // The plugin has not accepted an operand that is set apart, so it could break the document.
      if (value === undefined || apart !== "") continue;
      try {
        stored.add(value);
      } catch (cause) {
        throw new InvalidValue(`the keyspace ${this.#keyspace.name} holds no Yjs documents`, { cause });
      }
      try {
        Y.applyUpdate(this.doc, Y.diffUpdate(value, Y.encodeStateVector(this.doc)), this);
      } catch (error) {
        // Yjs passes on what the application's observers throw, after it has applied the update.
        this.#report(error as Error);
      }
    }
    this.#setStored(stored);
    if (entry.unresolved !== undefined && entry.unresolved !== this.#reportedUnresolved) {
      this.#report(new Unresolved(`the cluster has not merged all edits of the document: ${entry.unresolved}`));
    }
    this.#reportedUnresolved = entry.unresolved;
  }

  /** The cluster may now have less than before, as after a restore. Refused edits wait for the next edit, though. */
  #setStored(stored: Stored): void {
    this.#stored = stored;
    if (!this.#refusal) this.#isDue = true;
  }

  async #send(): Promise<void> {
    let failures = 0;
    while (!this.#end) {
      if (!this.#isLoaded || !this.#isDue) {
        await this.#changed;
        continue;
      }
      await this.#until(() => this.#lastFlush > (this.#refusal?.number ?? this.#acknowledged), this.#batchMs);
      if (this.#end) return;
      const number = this.#lastNumber;
      this.#isDue = false;
      try {
        await this.#sendMissing();
        this.#acknowledged = number;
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
          this.#isDue = this.#lastNumber > number;
          // The other loop reports a closed client.
          if (!(error instanceof Closed)) this.#report(error as Error);
        }
      }
      this.#notify();
      failures = this.#sendFailure ? failures + 1 : 0;
      if (failures > 0) await wait(pauseMs(failures), this.#stop.signal);
    }
  }

  /** An update has the same effect however often it arrives, so an uncertain write is simply made again. */
  async #sendMissing(): Promise<void> {
    const { signal } = this.#stop;
    for (const update of missingUpdates(this.doc, this.#stored)) {
      if (update.length <= OPERATION_BYTES_MAX) await this.#keyspace.apply(this.#key, update, { signal });
      else await this.#keyspace.join(this.#key, update, { signal });
      this.#stored.add(update);
    }
  }

  #finish(reason: Error): void {
    if (this.#end) return;
    this.#end = reason;
    this.doc.off("update", this.#onUpdate);
    this.doc.off("destroy", this.#onDestroy);
    this.#stop.abort();
    this.#notify();
  }

  /** Waits until the condition holds, the time is up, the signal aborts or the remote is closed. */
  async #until(condition: () => boolean, ms: number, signal?: AbortSignal): Promise<void> {
    const deadline = performance.now() + ms;
    while (!condition() && !this.#end && !signal?.aborted && performance.now() < deadline) {
      await wait(deadline - performance.now(), signal, this.#changed);
    }
  }

  /** Wakes all that wait, and reports a new status. Callbacks run later, so that they cannot disturb the loops. */
  #notify(): void {
    this.#resolveChanged();
    this.#changed = new Promise((resolve) => (this.#resolveChanged = resolve));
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

/** A key is unresolved, or at its limit of operands, while the nodes cannot run the plugin. */
function isTemporary(error: unknown): error is MerganserError {
  if (!(error instanceof MerganserError)) return false;
  return isRetryable(error) || error.code === "unresolved" || error.code === "operand_limit";
}

function pauseMs(failures: number): number {
  return Math.min(PAUSE_MS * 2 ** failures, PAUSE_MAX_MS) * (0.5 + Math.random() / 2);
}
