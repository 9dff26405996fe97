// Gives each write a request id, and repeats it while the write's outcome is unknown, so that it takes effect once.

import { toHex } from "./bytes.js";
import { Problem } from "./http.js";

/** A replicated type remembers a request id for this long. */
const RESEND_MS_MAX = 600_000;
/** Replicated types store the ids of one prefix compactly if they count up. */
const PREFIX = toHex(crypto.getRandomValues(new Uint8Array(8)));
let counter = 0;

/** The attempts at one write. While `isUncertain`, the caller must repeat the same request. */
export class Attempts {
  /** The earliest attempt that may have taken effect. @type {{id: string, at: number} | undefined} */
  #first;

  get isUncertain() {
    return this.#first !== undefined;
  }

  /**
   * @template T
   * @param {(id: string, msAgo: number) => Promise<T>} request `msAgo` is 0 only for a first attempt.
   */
  async send(request) {
    const [first, now] = [this.#first, Date.now()];
    const msAgo = first ? Math.max(now - first.at, 1) : 0;
    if (msAgo > RESEND_MS_MAX) {
      throw new Error("The first attempt is too old to repeat safely. Cancel, and see whether it took effect.");
    }
    const attempt = first ?? { id: `${PREFIX}-${++counter}`, at: now };
    try {
      const reply = await request(attempt.id, msAgo);
      this.#first = undefined;
      return reply;
    } catch (error) {
      if (!(error instanceof Problem)) throw error;
      if (error.isUncertain) this.#first = attempt;
      else if (first) {
        throw new Error(`The first attempt may have taken effect. This one failed: ${error.message}`, { cause: error });
      }
      throw error;
    }
  }
}
