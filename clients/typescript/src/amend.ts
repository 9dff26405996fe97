// Writes to a document that a read has found, without creating it again if it is gone by now.

import { InvalidArgument, InvalidContext, Stale } from "./errors.js";
import type { Key } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import type { ApplyOptions } from "./options.js";
import type { Written } from "./results.js";

/** The shortest time to live; 0 would mean forever. */
const AT_ONCE_MS = 1;

/**
 * Applies an operation to the value that was read with `options.context`.
 *
 * The node acts only on a state that covers the context, so if that state has no value, the value was deleted or has
 * expired. An operation's TTL counts in just that case, and removes the result without any help from its sender.
 */
export async function amend(
  keyspace: Keyspace,
  key: Key,
  operation: Uint8Array,
  options: ApplyOptions,
): Promise<Written> {
  // A handle that extends its documents' lives needs the TTL for that.
  if (options.context?.length && !keyspace.store.options(options).extendTtl) {
    try {
      return await keyspace.apply(key, operation, { ...options, ttlMs: AT_ONCE_MS });
    } catch (error) {
      // Lattices cannot expire before protocol 8.
      if (!(error instanceof InvalidArgument) || error.problem?.invalidArgument?.field !== "ttl_ms") throw error;
    }
  }
  return keyspace.apply(key, operation, options);
}

/** Returns whether a write failed because no reachable replica has what was read. Only a new read can show why. */
export function isReadLost(error: unknown): boolean {
  return error instanceof Stale || error instanceof InvalidContext;
}
