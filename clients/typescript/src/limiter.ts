// Limits how many requests run at once. docs/decisions/storage.md gives the reasons.

import { abortError, onAbort } from "./abort.js";
import { MerganserError, Unavailable } from "./errors.js";
import type { Attempt } from "./link.js";
import { isRetryable } from "./retry.js";

const WAITING_MAX = 100_000;
const SLOT_BYTES = 32 << 10;
/** The part of an explicit timeout that a request may wait. A write that is sent later would end as uncertain. */
const WAIT_SHARE = 0.9;

/** A semaphore whose waiters take their turns in order. */
export class Limiter {
  #free: number;
  readonly #waiting = new Set<() => void>();
  /** Kept between turns, because a new iterator would step over all deleted waiters again. */
  readonly #next = this.#waiting.values();
  #answeredAt = 0;

  constructor(slots: number) {
    this.#free = slots;
  }

  /** Calls `send` in its turn. Unless the deadline is explicit, it is later by the time that it has waited. */
  async run<T>(limits: Attempt, send: (limits: Attempt) => Promise<T>, bytes = (): number => 0): Promise<T> {
    let slots = 0;
    // A request is weighed in its turn, when more is known about the size of its reply.
    const grant = (): void => {
      slots = 1 + Math.floor(bytes() / SLOT_BYTES);
      this.#free -= slots;
    };
    if (this.#free > 0) {
      grant();
    } else {
      const timeoutMs = Math.max(1, Math.ceil(limits.deadline - performance.now()));
      await this.#wait(grant, limits.isExplicit ? Math.ceil(timeoutMs * WAIT_SHARE) : timeoutMs, limits);
      if (!limits.isExplicit) limits = { ...limits, deadline: performance.now() + timeoutMs };
    }
    try {
      const result = await send(limits);
      this.#answeredAt = performance.now();
      return result;
    } catch (error) {
      if (error instanceof MerganserError && error.problem && !isRetryable(error)) this.#answeredAt = performance.now();
      throw error;
    } finally {
      this.#free += slots;
      while (this.#waiting.size > 0 && this.#free > 0) this.#next.next().value?.();
    }
  }

  /** Fails after `timeoutMs`. Unless that is explicit, each final answer to an earlier request restarts it. */
  #wait(grant: () => void, timeoutMs: number, { signal, isExplicit }: Attempt): Promise<void> {
    if (signal?.aborted) throw abortError(signal);
    if (this.#waiting.size >= WAITING_MAX) {
      throw new Unavailable(`not sent, because ${WAITING_MAX} requests are waiting`, false);
    }
    return new Promise((resolve, reject) => {
      const end = (error?: Error): void => {
        this.#waiting.delete(end);
        clearTimeout(timer);
        stopListening?.();
        if (error) {
          reject(error);
        } else {
          grant();
          resolve();
        }
      };
      const check = (): void => {
        const leftMs = Math.ceil(this.#answeredAt + timeoutMs - performance.now());
        if (isExplicit) end(new Unavailable("not sent, because its time ran out in the queue", false));
        else if (leftMs > 0) timer = setTimeout(check, leftMs);
        else end(new Unavailable("not sent, because earlier requests got no answer", false));
      };
      let timer = setTimeout(check, timeoutMs);
      const stopListening = onAbort(signal, () => {
        end(signal && abortError(signal));
      });
      this.#waiting.add(end);
    });
  }
}
