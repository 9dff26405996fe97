// Finds what a `Y.Doc` has and the cluster lacks, and encodes it as updates that each fit one request.

import { BinaryWriter } from "@bufbuild/protobuf/wire";
import * as Y from "yjs";
import { checkSize, VALUE_BYTES_MAX } from "./input.js";

/** The largest operation. A larger update must be sent as a put. */
export const OPERATION_BYTES_MAX = 64 << 10;
/** The size to which the `yjs` plugin lets operations grow a document. */
const DOCUMENT_BYTES_MAX = 2_000_000;
/** The most that an update needs for one part besides its bytes: counts, a client id and a clock. */
const HEADER_BYTES = 24;

interface Range {
  clock: number;
  len: number;
}

/** One encoded struct, or one encoded range of deleted clocks. */
interface Part {
  isDeletion: boolean;
  client: number;
  clock: number;
  bytes: Uint8Array;
}

/** The edits that the cluster is known to have. */
export class Stored {
  /** The state vector: for each client, the first clock that the cluster lacks. */
  readonly clocks = new Map<number, number>();
  /** For each client, the deleted ranges, sorted and disjoint. */
  readonly deletions = new Map<number, Range[]>();
  /** An upper estimate of the document's size in the cluster. */
  bytes = 0;

  add(update: Uint8Array): void {
    const { structs, ds } = Y.decodeUpdate(update);
    for (const struct of structs) {
      const { client, clock } = struct.id;
      const next = this.clocks.get(client) ?? 0;
      const isGap = !(struct instanceof Y.Item || struct instanceof Y.GC);
      if (!isGap && clock <= next) this.clocks.set(client, Math.max(next, clock + struct.length));
    }
    for (const [client, ranges] of ds.clients) {
      const known = this.deletions.get(client) ?? [];
      const all = [...known, ...subtract(ranges, known)];
      all.sort((a, b) => a.clock - b.clock);
      this.deletions.set(client, all);
    }
    this.bytes += update.length;
  }
}

/**
 * Returns the updates that bring the cluster up to date, in the order in which to send them. Each fits an operation,
 * unless it holds a single value that does not. Throws `TooLarge` if only some of them could be stored.
 */
export function missingUpdates(doc: Y.Doc, stored: Stored): Uint8Array[] {
  const structs = missingStructs(doc, stored);
  const deletions = missingDeletions(doc, stored);
  const updates = pack([...structs, ...deletions]);
  const fitsOneOperation = updates.length === 1 && updates[0].length <= OPERATION_BYTES_MAX;
  if (fitsOneOperation || structs.length === 0) return updates;

  for (const update of updates) checkSize("a single value of the Yjs document", update.length, VALUE_BYTES_MAX);
  if (stored.bytes + sizeOf(structs) <= DOCUMENT_BYTES_MAX) return updates;
  const nothing = new Stored();
  const size = sizeOf(missingStructs(doc, nothing)) + sizeOf(missingDeletions(doc, nothing));
  checkSize("the Yjs document", size, DOCUMENT_BYTES_MAX);
  // Deletions usually come last, so that an interrupted upload loses nothing. Here they have to make room.
  return [...pack(deletions), ...pack(structs)];
}

function sizeOf(parts: Part[]): number {
  return parts.reduce((sum, part) => sum + part.bytes.length, 0);
}

function missingStructs(doc: Y.Doc, stored: Stored): Part[] {
  const parts: Part[] = [];
  for (const [client, structs] of doc.store.clients) {
    const from = stored.clocks.get(client) ?? 0;
    if (from >= Y.getState(doc.store, client)) continue;
    for (const struct of structs.slice(Y.findIndexSS(structs, from))) {
      const offset = Math.max(0, from - struct.id.clock);
      if (struct instanceof Y.Item) {
        // An `UndoManager` keeps deleted content, which may be the very content that the cluster has refused.
        const content = struct.deleted && doc.gc ? new Y.ContentDeleted(struct.length) : struct.content;
        addItem(parts, struct, content, offset, struct.length);
      } else {
        parts.push(structPart(struct, offset));
      }
    }
  }
  return parts;
}

/** Adds the clocks of an item between two offsets, halved until each part fits an operation or is a single value. */
function addItem(parts: Part[], item: Y.Item, content: Y.Item["content"], from: number, to: number): void {
  const { client, clock } = item.id;
  const id = Y.createID(client, clock + from);
  const origin = from > 0 ? Y.createID(client, clock + from - 1) : item.origin;
  let slice = content;
  if (to - from < item.length) {
    slice = from > 0 ? content.copy().splice(from) : content.copy();
    slice.splice(to - from);
  }
  const part = structPart(new Y.Item(id, null, origin, null, item.rightOrigin, item.parent, item.parentSub, slice), 0);

  let middle = from + Math.floor((to - from) / 2);
  const cutsSurrogatePair = content instanceof Y.ContentString && /[\udc00-\udfff]/.test(content.str[middle]);
  if (cutsSurrogatePair) middle--;
  if (part.bytes.length + HEADER_BYTES <= OPERATION_BYTES_MAX || middle <= from) {
    parts.push(part);
  } else {
    addItem(parts, item, content, from, middle);
    addItem(parts, item, content, middle, to);
  }
}

function structPart(struct: Y.Item | Y.GC, offset: number): Part {
  const encoder = new Y.UpdateEncoderV1();
  struct.write(encoder, offset);
  return {
    isDeletion: false,
    client: struct.id.client,
    clock: struct.id.clock + offset,
    bytes: encoder.toUint8Array(),
  };
}

function missingDeletions(doc: Y.Doc, stored: Stored): Part[] {
  const parts: Part[] = [];
  for (const [client, ranges] of Y.snapshot(doc).ds.clients) {
    for (const { clock, len } of subtract(ranges, stored.deletions.get(client) ?? [])) {
      parts.push({ isDeletion: true, client, clock, bytes: new BinaryWriter().uint64(clock).uint64(len).finish() });
    }
  }
  return parts;
}

/** Returns the clocks of `ranges` that are not in `known`. Both are sorted. */
function subtract(ranges: Range[], known: Range[]): Range[] {
  const rest: Range[] = [];
  let index = 0;
  // The clocks before this one are known, or have been added to the result.
  let clock = 0;
  for (const range of ranges) {
    const end = range.clock + range.len;
    clock = Math.max(clock, range.clock);
    for (; index < known.length && known[index].clock < end; index++) {
      const next = known[index];
      if (clock < next.clock) rest.push({ clock, len: next.clock - clock });
      clock = Math.max(clock, next.clock + next.len);
    }
    if (clock < end) rest.push({ clock, len: end - clock });
  }
  return rest;
}

/** Fills as few updates as the size of an operation allows. */
function pack(parts: Part[]): Uint8Array[] {
  const groups: Part[][] = [];
  let size = Infinity;
  for (const part of parts) {
    const partSize = part.bytes.length + HEADER_BYTES;
    if (size + partSize > OPERATION_BYTES_MAX) {
      groups.push([]);
      size = 0;
    }
    groups[groups.length - 1].push(part);
    size += partSize;
  }
  return groups.map(encodeUpdate);
}

/** Writes the update format v1, whose numbers are the varints of Protocol Buffers. */
function encodeUpdate(parts: Part[]): Uint8Array {
  const structs = new Map<number, Part[]>();
  const deletions = new Map<number, Part[]>();
  for (const part of parts) {
    const byClient = part.isDeletion ? deletions : structs;
    const own = byClient.get(part.client) ?? [];
    own.push(part);
    byClient.set(part.client, own);
  }
  const writer = new BinaryWriter().uint32(structs.size);
  for (const [client, own] of structs) {
    writer.uint32(own.length).uint64(client).uint64(own[0].clock);
    for (const part of own) writer.raw(part.bytes);
  }
  writer.uint32(deletions.size);
  for (const [client, own] of deletions) {
    writer.uint64(client).uint32(own.length);
    for (const part of own) writer.raw(part.bytes);
  }
  return writer.finish();
}
