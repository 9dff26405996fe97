// A lease that renews itself. docs/concepts/atomic.md explains its times.

import { wait } from "./abort.js";
import { Changed, InvalidArgument, ServerError, Uncertain } from "./errors.js";
import { typed } from "./failures.js";
import { KeyspacesService } from "./generated/merganser/v1/keyspaces.js";
import { duration, EMPTY, type KeyParts, wholeNumber } from "./input.js";
import type { CallOptions, LeaseOptions } from "./options.js";
import * as requests from "./requests.js";
import type { Revision, Written } from "./results.js";
import { isRetryable } from "./retry.js";
import type { Store } from "./store.js";

const TTL_MIN_MS = 3000;
const TTL_MAX_MS = 86_400_000;
/** The node that ends a lease can be this far ahead of the one that granted it. */
const CLOCK_SKEW_MS = 1000;
const RENEWALS_PER_TERM = 4;
const ATTEMPTS_PER_TERM = 8;
const POLL_INTERVAL_MS = 500;

/** Now, on both clocks: the monotonic one stops in a system suspend, and the wall clock can be set back. */
class Moment {
  readonly #monotonic = performance.now();
  readonly #wall = Date.now();

  get elapsedMs(): number {
    return Math.max(performance.now() - this.#monotonic, Date.now() - this.#wall);
  }
}

/** The requests of one holder for one key. */
class LeaseKey {
  /** For how long after it was first sent a put can be relied on. */
  readonly termMs: number;
  #isKnownAtomic = false;
  /** A put that may have acquired the lease. If it were forgotten, nobody could have the lease until it expires. */
  #uncertain: Uncertain | undefined;

  constructor(
    readonly store: Store,
    readonly parts: KeyParts,
    readonly holder: Buffer,
    readonly ttlMs: number,
    readonly timeoutMs: number,
  ) {
    this.termMs = ttlMs - CLOCK_SKEW_MS;
  }

  async take(options: CallOptions): Promise<Lease> {
    const { store } = this;
    if (!this.#isKnownAtomic) {
      const { keyspace } = await store.cluster.run({
        kind: "read",
        limits: store.cluster.begin(options),
        send: (link, attempt) => link.call(KeyspacesService.get, { name: store.name }, attempt),
      });
      if (keyspace?.settings?.policy !== "atomic") throw new InvalidArgument("a lease needs an atomic keyspace");
      this.#isKnownAtomic = true;
    }
    // The other half of the term is left for the first renewal.
    const limits = { signal: options.signal, timeoutMs: Math.min(Math.floor(this.termMs / 2), this.timeoutMs) };
    try {
      let context: Buffer = EMPTY;
      if (this.#uncertain) {
        // The grant may be old, so it is renewed before it is relied on.
        ({ context } = await this.#uncertain.retry(this.#urgent(limits)));
      } else if ((await store.get(store.getRequest(this.parts, {}), store.cluster.begin(options))).exists) {
        throw new Changed("the lease is taken");
      }
      const sent = new Moment();
      return new Lease(this, await this.put(context, limits), sent);
    } catch (error) {
      if (!isRetryable(typed(error instanceof Uncertain ? error.cause : error))) this.#uncertain = undefined;
      else if (error instanceof Uncertain) this.#uncertain = error;
      throw error;
    }
  }

  put(ifUnchangedSince: Buffer, options: CallOptions): Promise<Written> {
    const target = this.store.target(this.parts, {});
    return this.#write(requests.put(target, this.holder, { ifUnchangedSince, ttlMs: this.ttlMs }), options);
  }

  delete(ifUnchangedSince: Buffer): Promise<Written> {
    const timeoutMs = Math.min(this.termMs, this.timeoutMs);
    return this.#write(requests.remove(this.store.target(this.parts, {}), { ifUnchangedSince }), { timeoutMs });
  }

  #write(write: requests.Write, options: CallOptions): Promise<Written> {
    return this.store.write(write, this.#urgent(options));
  }

  #urgent(options: CallOptions): CallOptions {
    return { ...options, urgentAttemptMs: this.termMs / ATTEMPTS_PER_TERM };
  }
}

/** A lease from `Keyspace.acquireLease`. Until it ends, it renews itself and keeps the process alive. */
export class Lease {
  /** The fencing token. It never changes, and every later holder has a greater one. */
  readonly token: Revision;
  readonly #key: LeaseKey;
  readonly #ended = new AbortController();
  readonly #keeping: Promise<void>;
  #renewed: Moment;

  /** @internal */
  constructor(key: LeaseKey, granted: Written, sent: Moment) {
    if (!granted.revision) throw new ServerError("the lease has no revision");
    this.token = granted.revision;
    this.#key = key;
    this.#renewed = sent;
    this.#keeping = this.#keep(granted.context).catch((error: unknown) => {
      this.#ended.abort(error);
    });
  }

  /** Whether the lease is still held. It checks the clock, so it is right just after a pause too. */
  get held(): boolean {
    return !this.signal.aborted && this.#renewed.elapsedMs < this.#key.termMs;
  }

  /** Aborts when the lease is lost or released. Pass it to the work that needs the lease. */
  get signal(): AbortSignal {
    return this.#ended.signal;
  }

  /** Frees the lease for others. It never fails: if no node answers, the lease expires. */
  async release(): Promise<void> {
    this.#ended.abort();
    await wait(this.#key.timeoutMs, undefined, this.#keeping);
  }

  async #keep(context: Buffer): Promise<void> {
    const key = this.#key;
    for (;;) {
      await wait(Math.max(0, key.termMs / RENEWALS_PER_TERM - this.#renewed.elapsedMs), this.signal);
      const sent = new Moment();
      const timeoutMs = Math.floor(key.termMs - this.#renewed.elapsedMs);
      if (this.signal.aborted || timeoutMs < 1) break;
      ({ context } = await key.put(context, { timeoutMs }));
      if (!this.held) break;
      this.#renewed = sent;
    }
    this.#ended.abort();
    await key.delete(context);
  }
}

export async function acquire(store: Store, parts: KeyParts, holder: Buffer, options: LeaseOptions): Promise<Lease> {
  const { waitMs, signal, timeoutMs = store.cluster.limits.timeoutMs } = options;
  const ttlMs = wholeNumber("ttlMs", options.ttlMs, TTL_MIN_MS, TTL_MAX_MS);
  const deadline = waitMs === undefined ? Infinity : performance.now() + Number(duration("waitMs", waitMs));
  const key = new LeaseKey(store, parts, holder, ttlMs, timeoutMs);
  for (;;) {
    try {
      return await key.take(options).catch((error: unknown) => {
        // Even a caller that does not wait must not leave its own grant behind.
        if (error instanceof Uncertain) return key.take(options);
        throw error;
      });
    } catch (error) {
      const mayPass = error instanceof Changed || error instanceof Uncertain || isRetryable(typed(error));
      if (!mayPass || performance.now() >= deadline) throw error;
    }
    await wait((POLL_INTERVAL_MS * (1 + Math.random())) / 2, signal);
  }
}
