// Waits for conditions, patiently enough for an overloaded machine.

import { setTimeout } from "node:timers/promises";

export const PATIENCE_MS = 180_000;
const POLL_MS = 250;

/** Repeats `check` until it does not throw, and returns its result. Fails with its last error. */
export async function eventually(check) {
  const deadline = performance.now() + PATIENCE_MS;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (performance.now() > deadline) throw error;
    }
    await setTimeout(POLL_MS);
  }
}
