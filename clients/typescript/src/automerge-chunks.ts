// Cuts the changes of an Automerge document into pieces that fit in operations.
//
//   chunk:   magic, 4 bytes │ checksum, 4 bytes │ type │ length, LEB128 │ contents

import { deflateRawSync } from "node:zlib";

/** The limit for the operation of a replicated type. */
export const OPERATION_BYTES_MAX = 64 << 10;

const TYPE_AT = 8;
const DOCUMENT = 0;
const DEFLATED_CHANGE = 2;

export function beginsWithDocument(chunks: Uint8Array): boolean {
  return chunks[TYPE_AT] === DOCUMENT;
}

/** Groups changes in their order. A change that is too large by itself is deflated, and may still be too large. */
export function* pieces(changes: Uint8Array): Generator<Uint8Array> {
  let start = 0;
  for (let at = 0; at < changes.length;) {
    const { contentsAt, end } = locate(changes, at);
    if (end - start > OPERATION_BYTES_MAX && start < at) {
      yield changes.subarray(start, at);
      start = at;
    }
    if (end - at > OPERATION_BYTES_MAX) {
      // The checksum stays valid, because it covers the inflated form.
      const deflated = deflateRawSync(changes.subarray(contentsAt, end));
      const header = Uint8Array.of(DEFLATED_CHANGE, ...leb128(deflated.length));
      yield Buffer.concat([changes.subarray(at, at + TYPE_AT), header, deflated]);
      start = end;
    }
    at = end;
  }
  if (start < changes.length) yield changes.subarray(start);
}

function locate(chunks: Uint8Array, at: number): { contentsAt: number; end: number } {
  let contentsAt = at + TYPE_AT + 1;
  let length = 0;
  for (let factor = 1, hasMore = true; hasMore; factor *= 0x80) {
    const byte = chunks[contentsAt++];
    length += (byte & 0x7f) * factor;
    hasMore = byte >= 0x80;
  }
  return { contentsAt, end: contentsAt + length };
}

function leb128(value: number): number[] {
  return value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...leb128(value >>> 7)];
}
