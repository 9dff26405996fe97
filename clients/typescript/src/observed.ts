// Remembers the dots of a client's operations. Its later operations name them, so that a removal takes the client's
// own additions even at a node that has yet to receive them.

import type { Dot } from "./generated/merganser/v1/kv.js";
import type { KeyParts } from "./input.js";
import { idOf } from "./session.js";

/** A client remembers at least this many keys, and at most twice as many. */
const KEYS_MIN = 8192;
/** The protocol's limit on the dots of one operation. */
const DOTS_MAX = 16;

/** Returns the highest dot of each of the most recent actors. */
export function latest(dots: readonly Dot[]): Dot[] {
  const byActor = new Map<bigint, Dot>();
  for (const dot of dots) {
    const known = byActor.get(dot.actor);
    byActor.delete(dot.actor);
    byActor.set(dot.actor, known && known.counter > dot.counter ? known : dot);
  }
  return [...byActor.values()].slice(-DOTS_MAX);
}

/** The dots of the most recently written keys. */
export class Observed {
  #young = new Map<string, Dot[]>();
  #old = new Map<string, Dot[]>();

  dots(keyspace: string, key: KeyParts): Dot[] {
    const name = nameOf(keyspace, key);
    return this.#young.get(name) ?? this.#old.get(name) ?? [];
  }

  record(keyspace: string, key: KeyParts, dot: Dot): void {
    const dots = latest([...this.dots(keyspace, key), dot]);
    if (this.#young.size >= KEYS_MIN) {
      this.#old = this.#young;
      this.#young = new Map();
    }
    this.#young.set(nameOf(keyspace, key), dots);
  }
}

function nameOf(keyspace: string, key: KeyParts): string {
  return `${keyspace} ${idOf(key)}`;
}
