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

/** The writes of one holder to one key. */
class LeaseKey {
  /** For how long after it was first sent a put can be relied on. */
  readonly termMs: number;

  constructor(
    readonly store: Store,
    readonly parts: KeyParts,
    readonly holder: Buffer,
    readonly ttlMs: number,
    readonly timeoutMs: number,
  ) {
    this.termMs = ttlMs - CLOCK_SKEW_MS;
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
    return this.store.write(write, { ...options, urgentAttemptMs: this.termMs / ATTEMPTS_PER_TERM });
  }
}

/** A lease from `Keyspace.acquireLease`. Until it ends, it renews itself and keeps the process alive. */
export class Lease {
  /** The fencing token. It never changes, and every later holder has a greater one. */
  readonly token: Revision;
  readonly #key: LeaseKey;
  readonly #ended = new AbortController();
  readonly #keeping: Promise<void>;
  #renewed: number;

  /** @internal */
  constructor(key: LeaseKey, granted: Written, sent: number) {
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
    return !this.signal.aborted && performance.now() < this.#renewed + this.#key.termMs;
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
      await wait(Math.max(0, this.#renewed + key.termMs / RENEWALS_PER_TERM - performance.now()), this.signal);
      const sent = performance.now();
      const timeoutMs = Math.floor(this.#renewed + key.termMs - sent);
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
  const { cluster, name } = store;
  const { waitMs, signal, timeoutMs = cluster.limits.timeoutMs } = options;
  const ttlMs = wholeNumber("ttlMs", options.ttlMs, TTL_MIN_MS, TTL_MAX_MS);
  const deadline = waitMs === undefined ? Infinity : performance.now() + Number(duration("waitMs", waitMs));
  const { keyspace } = await cluster.run({
    kind: "read",
    limits: cluster.begin(options),
    send: (link, attempt) => link.call(KeyspacesService.get, { name }, attempt),
  });
  if (keyspace?.settings?.policy !== "atomic") throw new InvalidArgument("a lease needs an atomic keyspace");
  const key = new LeaseKey(store, parts, holder, ttlMs, timeoutMs);
  for (;;) {
    try {
      const entry = await store.get(store.getRequest(parts, {}), cluster.begin(options));
      if (entry.exists) throw new Changed("the lease is taken");
      const sent = performance.now();
      // The other half of the term is left for the first renewal.
      const granted = await key.put(EMPTY, { signal, timeoutMs: Math.min(Math.floor(key.termMs / 2), timeoutMs) });
      return new Lease(key, granted, sent);
    } catch (error) {
      const mayPass = error instanceof Changed || error instanceof Uncertain || isRetryable(typed(error));
      if (!mayPass || performance.now() >= deadline) throw error;
    }
    await wait((POLL_INTERVAL_MS * (1 + Math.random())) / 2, signal);
  }
}
