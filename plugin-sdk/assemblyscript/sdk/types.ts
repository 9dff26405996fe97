// A plugin's arguments and results. The enums are in the order of the WIT cases.

export class Key {
  constructor(
    readonly keyspace: string,
    readonly key: Uint8Array,
    /** The keyspace's `--plugin-config`. */
    readonly config: Uint8Array,
  ) {}
}

/** Identifies one write. */
export class Dot {
  constructor(
    readonly actor: u64,
    readonly counter: u64,
  ) {}
}

export class Stamp {
  constructor(
    readonly millis: u64,
    readonly logical: u32,
  ) {}
}

/** One of the concurrent versions of a key. */
export class Sibling {
  constructor(
    /** Null for a tombstone, which is a concurrent delete. */
    readonly value: Uint8Array | null,
    readonly contentType: string | null,
    /** The timestamp of the write. */
    readonly at: Stamp,
    /** Every write that put this value. */
    readonly dots: Dot[],
  ) {}
}

export enum BaseKind {
  Value,
  /** The siblings started from nothing, so everything in them is an addition. */
  None,
  /** The ancestor is not known, so an addition cannot be told from a removal. */
  Lost,
}

/** The version that two siblings started from. */
export class Base {
  constructor(
    readonly kind: BaseKind,
    /** Null unless the kind is `Value`. */
    readonly value: Uint8Array | null,
    readonly contentType: string | null,
  ) {}
}

export enum VerdictKind {
  Keep,
  Delete,
  Unresolved,
}

/** The result of `keep`, `remove` or `unresolved`. */
export class Verdict {
  constructor(
    readonly kind: VerdictKind,
    readonly value: Uint8Array | null,
    /** The content type of a kept value, or the reason for leaving the siblings. */
    readonly text: string | null,
  ) {}
}

/** Replaces the siblings with this value. By default, it has the content type on which they agree. */
export function keep(value: Uint8Array, contentType: string | null = null): Verdict {
  return new Verdict(VerdictKind.Keep, value, contentType);
}

/** Deletes the key. */
export function remove(): Verdict {
  return new Verdict(VerdictKind.Delete, null, null);
}

/** Leaves the siblings for a client to resolve. */
export function unresolved(reason: string): Verdict {
  return new Verdict(VerdictKind.Unresolved, null, reason);
}
