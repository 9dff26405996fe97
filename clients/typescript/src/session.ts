// Remembers the contexts that later reads and patches must cover, so that a client reads its own writes. Contexts are
// signed, so the client cannot merge them, and keeps several if no reply has covered the others.

import type * as wire from "./generated/merganser/v1/kv.js";
import type { KeyParts } from "./input.js";

/** The most contexts that a request can name. */
const CONTEXTS_MAX = 8;
/** A session remembers at least this many keys, and at most twice as many. */
const KEYS_MIN = 8192;

interface Known {
  /** In Latin-1, because a small `Buffer` keeps its whole pool in memory. */
  readonly contexts: readonly string[];
  readonly primaryCopies: number;
}

/** Returns a string that identifies a key. */
export function idOf({ key, sortKey }: KeyParts): string {
  return `${key.length}:${key.toString("latin1")}${sortKey.toString("latin1")}`;
}

function nameOf(keyspace: string, parts: KeyParts): string {
  return `${keyspace}/${idOf(parts)}`;
}

function toText(context: Buffer): string {
  return context.toString("latin1");
}

export class Session {
  #young = new Map<string, Known>();
  #old = new Map<string, Known>();

  /** Unless it `includesReads`, a session remembers only the keys that were written. */
  constructor(readonly includesReads: boolean) {}

  /** Returns what a request for a key must cover, oldest first. */
  known(keyspace: string, parts: KeyParts): wire.Session | undefined {
    const known = this.#lookUp(nameOf(keyspace, parts));
    return known && { ...known, contexts: known.contexts.map((context) => Buffer.from(context, "latin1")) };
  }

  keysOf(keyspace: string, key: Buffer): KeyParts[] {
    const prefix = nameOf(keyspace, { key, sortKey: Buffer.alloc(0) });
    const names = [...this.#old.keys(), ...this.#young.keys()].filter((name) => name.startsWith(prefix));
    return names.map((name) => ({ key, sortKey: Buffer.from(name.slice(prefix.length), "latin1") }));
  }

  /** Records the context of a reply, which replaces the `covered` contexts of its request. */
  recordWrite(keyspace: string, parts: KeyParts, covered: readonly Buffer[], reply: wire.WriteReply): void {
    if (reply.context.length === 0) return;
    this.#replace(nameOf(keyspace, parts), covered.map(toText), toText(reply.context), reply.primaryCopies);
  }

  /** Like `recordWrite`. The context lacks the writes that the node has given up, and may be empty. */
  recordRead(keyspace: string, parts: KeyParts, sent: wire.Session | undefined, context: Buffer): void {
    if (!sent && !this.includesReads) return;
    const [name, covered] = [nameOf(keyspace, parts), sent?.contexts.map(toText) ?? []];
    const known = this.#lookUp(name);
    if (this.includesReads) {
      // Nothing says how many primaries have what a read has found.
      this.#replace(name, covered, toText(context), 0);
    } else if (known?.contexts.some((earlier) => covered.includes(earlier))) {
      this.#replace(name, covered, toText(context), known.primaryCopies);
    }
  }

  #lookUp(name: string): Known | undefined {
    return this.#young.get(name) ?? this.#old.get(name);
  }

  #replace(name: string, covered: readonly string[], context: string, copies: number): void {
    const known = this.#lookUp(name);
    const contexts = known?.contexts.filter((earlier) => earlier !== context && !covered.includes(earlier)) ?? [];
    const primaryCopies = known && contexts.length > 0 ? Math.min(copies, known.primaryCopies) : copies;
    if (context) contexts.push(context);
    this.#old.delete(name);
    if (contexts.length === 0) {
      this.#young.delete(name);
      return;
    }
    this.#young.set(name, { contexts: contexts.slice(-CONTEXTS_MAX), primaryCopies });
    if (this.#young.size === KEYS_MIN) [this.#old, this.#young] = [this.#young, new Map<string, Known>()];
  }
}
