// Read-your-writes sessions: for each key, the contexts that a later read must cover. Contexts are signed, so the
// client cannot merge them, and keeps several if requests for a key ran concurrently.

import { InvalidContext } from "./errors.js";
import type { KeyParts } from "./input.js";

/** The most contexts that a read can name. */
export const AT_LEAST_MAX = 8;
const KEYS_MAX = 8192;

interface Known extends KeyParts {
  readonly contexts: Buffer[];
}

/** Returns a string that identifies a key. */
export function idOf({ key, sortKey }: KeyParts): string {
  return `${key.length}:${key.toString("latin1")}${sortKey.toString("latin1")}`;
}

export class Session {
  /** The least recently used key comes first. */
  readonly #keys = new Map<string, Known>();

  /** Returns the contexts that a read of `key` must cover, oldest first. */
  known(key: KeyParts): Buffer[] {
    return this.#keys.get(idOf(key))?.contexts ?? [];
  }

  keysOf(partition: Buffer): KeyParts[] {
    return [...this.#keys.values()].filter(({ key }) => key.equals(partition));
  }

  /**
   * Forgets all keys if `error` refuses contexts that include a known one. What invalidates one context, such as
   * truncating the keyspace, invalidates those of all keys.
   */
  recordFailure(parts: KeyParts, sent: readonly Buffer[], error: unknown): void {
    const wasSent = (known: Buffer): boolean => sent.some((context) => context.equals(known));
    if (error instanceof InvalidContext && this.known(parts).some(wasSent)) this.#keys.clear();
  }

  /** Records the `context` of a reply, which replaces the `covered` contexts of its request. */
  record(parts: KeyParts, covered: readonly Buffer[], context: Buffer): void {
    if (context.length === 0) return;
    const others = this.known(parts).filter((known) => ![context, ...covered].some((other) => other.equals(known)));
    const id = idOf(parts);
    this.#keys.delete(id);
    this.#keys.set(id, { key: parts.key, sortKey: parts.sortKey, contexts: [...others, context].slice(-AT_LEAST_MAX) });
    if (this.#keys.size > KEYS_MAX) {
      const [oldest] = this.#keys.keys();
      this.#keys.delete(oldest);
    }
  }
}
