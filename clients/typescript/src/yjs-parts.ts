// Cuts the structs and deletions of Yjs into encoded parts, and packs those into updates that each fit one request.

import { BinaryWriter } from "@bufbuild/protobuf/wire";
import * as Y from "yjs";
import type { Ids, IdSet, Range } from "./yjs-ids.js";

/** The largest operation. A larger update must be sent as a put. */
export const OPERATION_BYTES_MAX = 64 << 10;
/** The most that an update needs for one part besides its bytes: counts, a client id and a clock. */
export const HEADER_BYTES = 24;
/** The kind of struct that stands for clocks which an update leaves out. */
const SKIP = 10;

export type Struct = Y.Item | Y.GC;

export interface Decoded {
  structs: Struct[];
  ds: Ids;
}

/** Some encoded clocks of a struct, or one encoded range of deleted clocks. */
export interface Part extends Range {
  client: number;
  bytes: Uint8Array;
  /** The struct that the part was cut from. A deletion has none. */
  struct?: Struct;
}

/** Decodes an update, without the structs that stand for its gaps. */
export function decode(update: Uint8Array, read = Y.decodeUpdate): Decoded {
  const { structs, ds } = read(update);
  return { structs: structs.filter((struct) => struct instanceof Y.Item || struct instanceof Y.GC), ds };
}

/** Encodes the clocks of `structs` that are not in `known`. Each part fits an operation, or is a single value. */
export function structParts(structs: Iterable<Struct>, known: IdSet): Part[] {
  const parts: Part[] = [];
  for (const struct of structs) {
    const { client, clock: start } = struct.id;
    for (const { clock, len } of known.missing(client, start, struct.length)) addParts(parts, struct, clock, len);
  }
  return parts;
}

function addParts(parts: Part[], struct: Struct, clock: number, len: number): void {
  const part = structPart(struct, clock, len);
  let half = Math.floor(len / 2);
  if (struct instanceof Y.Item && struct.content instanceof Y.ContentString) {
    const cutsSurrogatePair = /[\udc00-\udfff]/.test(struct.content.str[clock - struct.id.clock + half]);
    if (cutsSurrogatePair) half--;
  }
  if (part.bytes.length + HEADER_BYTES <= OPERATION_BYTES_MAX || half <= 0) {
    parts.push(part);
  } else {
    addParts(parts, struct, clock, half);
    addParts(parts, struct, clock + half, len - half);
  }
}

/** Encodes some clocks of a struct. */
export function structPart(struct: Struct, clock: number, len: number, dropsContent = isDropped(struct)): Part {
  const { client } = struct.id;
  const id = Y.createID(client, clock);
  const encoder = new Y.UpdateEncoderV1();
  if (struct instanceof Y.Item) {
    const offset = clock - struct.id.clock;
    const origin = offset > 0 ? Y.createID(client, clock - 1) : struct.origin;
    let content = dropsContent ? new Y.ContentDeleted(len) : struct.content;
    if (len < content.getLength()) {
      content = offset > 0 ? content.copy().splice(offset) : content.copy();
      content.splice(len);
    }
    new Y.Item(id, null, origin, null, struct.rightOrigin, struct.parent, struct.parentSub, content).write(encoder, 0);
  } else {
    new Y.GC(id, len).write(encoder, 0);
  }
  return { client, clock, len, bytes: encoder.toUint8Array(), struct };
}

/** An `UndoManager` keeps deleted content, which may be the very content that the cluster has refused. */
function isDropped(struct: Struct): boolean {
  if (!(struct instanceof Y.Item && struct.parent instanceof Y.AbstractType)) return false;
  return struct.deleted && struct.parent.doc?.gc === true;
}

/** Encodes the deletions that are not in `known`. */
export function deletionParts(deleted: Ids, known: IdSet): Part[] {
  const parts: Part[] = [];
  for (const [client, ranges] of known.missingOf(deleted).clients) {
    for (const { clock, len } of ranges) {
      parts.push({ client, clock, len, bytes: new BinaryWriter().uint64(clock).uint64(len).finish() });
    }
  }
  return parts;
}

/** Returns the ids without which Yjs cannot place an item. */
export function referencesOf({ origin, rightOrigin, parent }: Y.Item): Y.ID[] {
  const parentId = parent instanceof Y.AbstractType ? parent._item?.id : parent;
  return [origin, rightOrigin, parentId].filter((id) => id instanceof Y.ID);
}

export function sizeOf(parts: Part[]): number {
  return parts.reduce((sum, part) => sum + part.bytes.length, 0);
}

/** Groups parts by their client, in the order of their clocks. */
export function byClient(parts: Part[]): Map<number, Part[]> {
  const groups = new Map<number, Part[]>();
  for (const part of parts) {
    const own = groups.get(part.client) ?? [];
    own.push(part);
    groups.set(part.client, own);
  }
  for (const own of groups.values()) own.sort((a, b) => a.clock - b.clock);
  return groups;
}

/** Fills as few updates as the size of an operation allows. */
export function pack(parts: Part[]): Uint8Array[] {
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
export function encodeUpdate(parts: Part[]): Uint8Array {
  const structs = byClient(parts.filter((part) => part.struct));
  const writer = new BinaryWriter().uint32(structs.size);
  for (const [client, own] of structs) {
    const encoded: Uint8Array[] = [];
    let next = own[0].clock;
    for (const { clock, len, bytes } of own) {
      const gap = clock - next;
      if (gap > 0) encoded.push(new BinaryWriter().uint32(SKIP).uint64(gap).finish());
      encoded.push(bytes);
      next = clock + len;
    }
    writer.uint32(encoded.length).uint64(client).uint64(own[0].clock);
    for (const bytes of encoded) writer.raw(bytes);
  }
  const deletions = byClient(parts.filter((part) => !part.struct));
  writer.uint32(deletions.size);
  for (const [client, own] of deletions) {
    writer.uint64(client).uint32(own.length);
    for (const part of own) writer.raw(part.bytes);
  }
  return writer.finish();
}
