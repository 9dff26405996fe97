// Writes to a document that a read has found, without creating it again if it is gone by now.

import { Changed, InvalidContext, Stale, Uncertain } from "./errors.js";
import { InvalidContext_Reason } from "./generated/merganser/v1/kv.js";
import type { Written } from "./results.js";

/** Makes a write with the condition `unlessRemoved`, or without it if the key's coordinator does not know it. */
export async function amend(write: (unlessRemoved: boolean) => Promise<Written>): Promise<Written> {
  try {
    return await write(true);
  } catch (error) {
    // Saves must go on during a rolling upgrade.
    const reason = error instanceof InvalidContext ? error.problem?.invalidContext?.reason : undefined;
    if (reason !== InvalidContext_Reason.REASON_MALFORMED) throw error;
    return write(false);
  }
}

/** Returns whether a write failed because no reachable replica has what was read. Only a new read can show why. */
export function isReadLost(error: unknown): boolean {
  // `Stale` makes the client try every node, so a silent one leaves each such write uncertain.
  const last = error instanceof Uncertain ? error.cause : error;
  return last instanceof Changed || last instanceof Stale || last instanceof InvalidContext;
}
