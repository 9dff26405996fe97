// Reads the headers of Automerge changes, and packs changes into operations. Numbers are in LEB128.
//
//   chunk:   magic, 4 bytes │ checksum, 4 bytes │ type │ length │ contents
//   change:  dependencies │ actor │ sequence │ first operation │ time │ message │ other actors │ columns
//
// `Automerge.decodeChange` would make an object of each operation, and a few bytes can hold millions.

import { createHash } from "node:crypto";
import { deflateRawSync } from "node:zlib";
import { InvalidValue } from "./errors.js";

/** The limit for the operation of a replicated type. */
export const OPERATION_BYTES_MAX = 64 << 10;

const TYPE_AT = 8;
const DOCUMENT = 0;
const CHANGE = 1;
const DEFLATED_CHANGE = 2;
const HASH_BYTES = 32;
/** This column has a boolean for each operation, and consists of the lengths of their runs. */
const INSERT_COLUMN = 0x34;

export interface Change {
  bytes: Uint8Array;
  hash: string;
  dependencies: string[];
  operations: number;
}

export function beginsWithDocument(chunks: Uint8Array): boolean {
  return chunks[TYPE_AT] === DOCUMENT;
}

/** Returns the chunks that follow a saved document. */
export function withoutDocument(saved: Uint8Array): Uint8Array {
  return saved.subarray(new Reader(saved).chunk().bytes.length);
}

/** Fails with `InvalidValue` unless all chunks are uncompressed changes. */
export function readChanges(chunks: Uint8Array): Change[] {
  const changes: Change[] = [];
  for (const reader = new Reader(chunks); !reader.isDone;) {
    const { bytes, contents } = reader.chunk();
    if (bytes[TYPE_AT] !== CHANGE) throw new InvalidValue("an Automerge chunk is not an uncompressed change");
    const hash = createHash("sha256").update(bytes.subarray(TYPE_AT)).digest("hex");
    changes.push({ bytes, hash, ...readHeader(new Reader(contents)) });
  }
  return changes;
}

function readHeader(reader: Reader): Pick<Change, "dependencies" | "operations"> {
  const dependencies = reader.list(() => Buffer.from(reader.take(HASH_BYTES)).toString("hex"));
  reader.sized(); // actor
  reader.number(); // sequence
  reader.number(); // first operation
  reader.number(); // time
  reader.sized(); // message
  reader.list(() => reader.sized()); // other actors
  let operations = 0;
  for (const [id, length] of reader.list(() => [reader.number(), reader.number()])) {
    const column = new Reader(reader.take(length));
    while (id === INSERT_COLUMN && !column.isDone) operations += column.number();
  }
  return { dependencies, operations };
}

export function byteLength(changes: Iterable<Change>): number {
  let length = 0;
  for (const { bytes } of changes) length += bytes.length;
  return length;
}

/** Groups changes in their order, so that each group fits in an operation or is a single change. */
export function* groups(changes: Change[]): Generator<Change[]> {
  let group: Change[] = [];
  let length = 0;
  for (const change of changes) {
    if (group.length > 0 && length + change.bytes.length > OPERATION_BYTES_MAX) {
      yield group;
      group = [];
      length = 0;
    }
    group.push(change);
    length += change.bytes.length;
  }
  if (group.length > 0) yield group;
}

/** Concatenates changes. One that is too large for an operation is deflated, and may still be too large. */
export function pack(changes: Change[]): Uint8Array {
  return Buffer.concat(changes.map(({ bytes }) => (bytes.length > OPERATION_BYTES_MAX ? deflate(bytes) : bytes)));
}

/** The checksum stays valid, because it covers the inflated form. */
function deflate(change: Uint8Array): Uint8Array {
  const deflated = deflateRawSync(new Reader(change).chunk().contents);
  const header = Uint8Array.of(DEFLATED_CHANGE, ...leb128(deflated.length));
  return Buffer.concat([change.subarray(0, TYPE_AT), header, deflated]);
}

function leb128(value: number): number[] {
  return value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...leb128(value >>> 7)];
}

class Reader {
  readonly #bytes: Uint8Array;
  #at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  get isDone(): boolean {
    return this.#at === this.#bytes.length;
  }

  take(length: number): Uint8Array {
    if (length > this.#bytes.length - this.#at) throw new InvalidValue("an Automerge chunk ends too early");
    this.#at += length;
    return this.#bytes.subarray(this.#at - length, this.#at);
  }

  number(): number {
    let value = 0;
    for (let factor = 1; factor < 2 ** 64; factor *= 0x80) {
      const byte = this.take(1)[0];
      value += (byte & 0x7f) * factor;
      if (byte < 0x80) return value;
    }
    throw new InvalidValue("a number in an Automerge chunk is too long");
  }

  sized(): Uint8Array {
    return this.take(this.number());
  }

  list<T>(readItem: () => T): T[] {
    const items: T[] = [];
    for (let count = this.number(); count > 0; count--) items.push(readItem());
    return items;
  }

  chunk(): { bytes: Uint8Array; contents: Uint8Array } {
    const start = this.#at;
    this.take(TYPE_AT + 1);
    const contents = this.sized();
    return { bytes: this.#bytes.subarray(start, this.#at), contents };
  }
}
