// Notices that a node hangs, and ends the attempts that wait for it. docs/decisions/retries.md gives the reasons.
// While an attempt has no reply, its node is probed with `Now`. A node that answers is only slow, and keeps the attempt.

import { Unavailable } from "./errors.js";
import type { NowReply } from "./generated/merganser/v1/kv.js";

/** The time between probes while a reply is due. */
const PROBE_PERIOD_MS = 200;
/** The time between probes during a long poll, and while the node hangs. */
const SLOW_PROBE_PERIOD_MS = 1000;
/** The least time for which an attempt stays at its node. */
const FAILOVER_MIN_MS = 600;
/** A probe times out this much sooner than an attempt may leave, because it begins later. */
const PROBE_DELAY_MS = 250;
/** More than two clocks drift apart while a reading is fresh. */
const CLOCK_DRIFT_MS = 50;
/** How long a slow reply makes later attempts wait longer. */
const SLOWEST_FOR_MS = 10_000;

/** Ends one attempt if its node hangs. */
export class Monitor {
  /** Fails the call for which the attempt waits now. */
  cancel: (() => void) | undefined;
  /** Infinite if the attempt must stay. */
  leaveAt = Infinity;
  hasLeft = false;

  /**
   * Returns the time by which a write that is about to be sent must be stored. Unless the write can be limited in this
   * way, the attempt stays at its node.
   */
  storeBy(canBeLimited: boolean): number | undefined {
    if (!canBeLimited || this.leaveAt - CLOCK_DRIFT_MS <= performance.now()) this.leaveAt = Infinity;
    return this.leaveAt === Infinity ? undefined : this.leaveAt - CLOCK_DRIFT_MS;
  }
}

/** How an attempt waits for its node. */
export interface Wait {
  readonly isLongPoll?: boolean;
  /** Whether it ends early if the node hangs. */
  readonly mayLeave: boolean;
}

/** The recent behavior of one node. */
export class Health {
  readonly #address: string;
  readonly #askNow: (deadline: number) => Promise<NowReply>;
  #isHung = false;
  #probing: Promise<void> | undefined;
  #probedAt = -Infinity;
  #replies = 0;
  /** The longest recent attempt that succeeded, and when it ended. */
  #slowest = { ms: 0, at: 0 };

  constructor(address: string, askNow: (deadline: number) => Promise<NowReply>) {
    this.#address = address;
    this.#askNow = askNow;
  }

  /** Returns whether the last probe has failed. If so, it repeats the probe from time to time. */
  isHung(): boolean {
    if (this.#isHung) this.#probeEvery(SLOW_PROBE_PERIOD_MS);
    return this.#isHung;
  }

  /** Makes an attempt, and probes the node meanwhile. */
  async monitor<T>({ isLongPoll = false, mayLeave }: Wait, send: (monitor: Monitor) => Promise<T>): Promise<T> {
    const began = performance.now();
    const periodMs = isLongPoll ? SLOW_PROBE_PERIOD_MS : PROBE_PERIOD_MS;
    const monitor = new Monitor();
    if (mayLeave && (isLongPoll || !this.isHung())) monitor.leaveAt = began + this.#failoverAfterMs();
    let hasEnded = false;
    const check = (): void => {
      if (hasEnded) return;
      const now = performance.now();
      if (!this.#isHung) {
        this.#probeEvery(periodMs);
        if (this.#probing) void this.#probing.then(check);
        else timer = setTimeout(check, Math.max(1, this.#probedAt + periodMs - now));
      } else if (now >= monitor.leaveAt) {
        monitor.hasLeft = true;
        monitor.cancel?.();
      } else if (monitor.leaveAt !== Infinity) {
        timer = setTimeout(check, monitor.leaveAt - now);
      }
    };
    let timer = setTimeout(check, periodMs);
    try {
      const reply = await send(monitor);
      if (!isLongPoll) this.#recordReply(began);
      return reply;
    } catch (error) {
      if (!monitor.hasLeft || !(error instanceof Unavailable)) throw error;
      throw new Unavailable(`${this.#address}: the node or its disk has stopped responding`, error.sent);
    } finally {
      hasEnded = true;
      clearTimeout(timer);
    }
  }

  #slowestMs(): number {
    return performance.now() - this.#slowest.at < SLOWEST_FOR_MS ? this.#slowest.ms : 0;
  }

  #failoverAfterMs(): number {
    return Math.max(FAILOVER_MIN_MS, 2 * this.#slowestMs());
  }

  #recordReply(began: number): void {
    const at = performance.now();
    this.#replies++;
    if (at - began >= this.#slowestMs()) this.#slowest = { ms: at - began, at };
  }

  /** Starts a probe, unless one is running or began less than `periodMs` ago. */
  #probeEvery(periodMs: number): void {
    if (this.#probing || performance.now() - this.#probedAt < periodMs) return;
    this.#probedAt = performance.now();
    this.#probing = this.#probe().finally(() => (this.#probing = undefined));
  }

  async #probe(): Promise<void> {
    const replies = this.#replies;
    try {
      this.#isHung = (await this.#askNow(this.#probedAt + this.#failoverAfterMs() - PROBE_DELAY_MS)).diskStalled;
    } catch (error) {
      // On a busy connection, the probe may only be queued behind other requests.
      this.#isHung = error instanceof Unavailable && this.#replies === replies;
    }
  }
}
