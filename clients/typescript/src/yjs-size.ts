// Keeps writes and incoming updates within the sizes that the `yjs` plugin accepts.

import * as Y from "yjs";
import { TooLarge } from "./errors.js";
import { checkSize, VALUE_BYTES_MAX } from "./input.js";
import type { Ids } from "./yjs-ids.js";
import { HEADER_BYTES, OPERATION_BYTES_MAX, pack, type Part, sizeOf, structPart } from "./yjs-parts.js";
import { type Edits, missingEdits, Stored } from "./yjs-updates.js";

/** The size to which the plugin lets operations grow a document. */
const DOCUMENT_BYTES_MAX = 2_000_000;
/** The limit for incoming updates. It leaves room for deletions, and for what other servers accept meanwhile. */
const ADMITTED_BYTES_MAX = 1_900_000;
/** How far an estimate may pass that limit. Without it, a nearly full document would be measured for each update. */
const ESTIMATE_SLACK_BYTES = 30_000;
/** The most that a deletion adds by splitting items. The plugin counts as much for one that precedes its content. */
const SPLIT_BYTES = 64;
/** The least that the plugin counts for a struct, on average. */
const STRUCT_BYTES_MIN = 8;

const FULL_ADVICE =
  "undo or delete large content; if the document's history fills it, continue under a new key with `copyContent`";

/**
 * Returns the updates that store `edits`, in the order in which to send them. Each fits an operation, unless it holds a
 * single value that does not. Throws `TooLarge` if only some of them could be stored.
 */
export function updatesFor({ structs, removals }: Edits, stored: Stored, sizeAfter: () => number): Uint8Array[] {
  const updates = pack([...structs, ...removals]);
  const fitsOneOperation = updates.length === 1 && updates[0].length <= OPERATION_BYTES_MAX;
  if (fitsOneOperation || structs.length === 0) return updates;

  for (const update of updates) checkValue(update.length);
  if (stored.bytes + sizeOf(structs) <= DOCUMENT_BYTES_MAX) return updates;
  checkDocument(sizeAfter(), DOCUMENT_BYTES_MAX);
  // Removals usually come last, so that an interrupted upload loses nothing. Here they have to make room.
  return [...pack(removals), ...pack(structs)];
}

/** Returns about the size that the plugin counts for a document. */
export function measure(doc: Y.Doc): number {
  const { structs, removals } = missingEdits(doc, new Stored());
  const early = removals.filter(({ client, clock, len }) => clock + len > Y.getState(doc.store, client));
  return storedSize(structs) + sizeOf(removals) + early.length * SPLIT_BYTES;
}

/** Returns an upper estimate of what these parts add to a document. */
export function growthOf(parts: Part[]): number {
  const structs = parts.filter((part) => part.struct);
  return storedSize(structs) + (parts.length - structs.length) * SPLIT_BYTES;
}

function storedSize(structs: Part[]): number {
  let bytes = sizeOf(structs);
  let previous: Part | undefined;
  for (const part of structs) {
    const { struct, client, clock, len } = part;
    if (previous?.client !== client) bytes += HEADER_BYTES;
    else if (previous.clock + previous.len < clock) bytes += SPLIT_BYTES;
    // The plugin writes the last of several values as an item of its own.
    if (len > 1 && struct instanceof Y.Item && struct.content instanceof Y.ContentAny) {
      bytes += structPart(struct, clock + len - 1, 1, true).bytes.length;
    }
    previous = part;
  }
  return Math.max(bytes, structs.length * STRUCT_BYTES_MIN);
}

/** Decides whether updates fit a document. It measures the document only when a running estimate reaches the limit. */
export class Capacity {
  readonly #doc: Y.Doc;
  #measured = 0;
  /** An upper estimate of the growth since the measurement. */
  #grown: number;

  constructor(doc: Y.Doc) {
    this.#doc = doc;
    this.#grown = doc.store.clients.size > 0 ? Infinity : 0;
  }

  /** Counts an update that the document has applied. */
  record(update: Uint8Array, deleted: Ids): void {
    // The plugin's encoding can take up to twice the bytes.
    this.#grown += 2 * update.length;
    for (const ranges of deleted.clients.values()) this.#grown += ranges.length * SPLIT_BYTES;
  }

  /** Throws `TooLarge` unless there is room for an update with these new structs and these deletions. */
  admit(structs: Part[], deleted: Ids): void {
    for (const { bytes } of structs) checkValue(bytes.length + HEADER_BYTES);
    const growth = storedSize(structs) + this.#earlyDeletions(structs, deleted) * SPLIT_BYTES;
    if (growth === 0) return;
    const uncertainty = Math.max(0, this.#grown - ESTIMATE_SLACK_BYTES);
    if (this.#measured + uncertainty + growth > ADMITTED_BYTES_MAX) {
      if (this.#grown > 0) this.#measured = measure(this.#doc);
      this.#grown = 0;
      const net = growth - freedBytes(this.#doc, deleted);
      if (net > 0) checkDocument(this.#measured + net, ADMITTED_BYTES_MAX);
    }
    // An update that waits for a dependency never reaches `record`.
    this.#grown += growth;
  }

  /** Counts the deletions of content that neither the document nor the update has. */
  #earlyDeletions(structs: Part[], deleted: Ids): number {
    const ends = new Map(structs.map(({ client, clock, len }) => [client, clock + len]));
    let count = 0;
    for (const [client, ranges] of deleted.clients) {
      const end = ends.get(client) ?? Y.getState(this.#doc.store, client);
      count += ranges.filter(({ clock, len }) => clock + len > end).length;
    }
    return count;
  }
}

/** Returns about how much these deletions take from a document. */
function freedBytes(doc: Y.Doc, deleted: Ids): number {
  if (!doc.gc) return 0;
  let bytes = 0;
  for (const [client, ranges] of deleted.clients) {
    const structs = doc.store.clients.get(client) ?? [];
    for (const range of ranges) {
      const end = Math.min(range.clock + range.len, Y.getState(doc.store, client));
      if (range.clock >= end) continue;
      for (const item of structs.slice(Y.findIndexSS(structs, range.clock), Y.findIndexSS(structs, end - 1) + 1)) {
        if (item.deleted || !(item instanceof Y.Item)) continue;
        const clock = Math.max(range.clock, item.id.clock);
        const len = Math.min(end, item.id.clock + item.length) - clock;
        bytes += structPart(item, clock, len).bytes.length - structPart(item, clock, len, true).bytes.length;
        if (item.content instanceof Y.ContentType) bytes += countItems(item.content) * STRUCT_BYTES_MIN;
      }
    }
  }
  return bytes;
}

/** Counts the items of a shared type, including the deleted ones. */
function countItems({ type }: Y.ContentType): number {
  let count = 0;
  for (let item = type._start; item; item = item.right) count++;
  for (const latest of type._map.values()) {
    for (let item: Y.Item | null = latest; item; item = item.left) count++;
  }
  return count;
}

function checkValue(size: number): void {
  checkSize("a single value of the Yjs document", size, VALUE_BYTES_MAX);
}

function checkDocument(size: number, limit: number): void {
  if (size > limit)
    throw new TooLarge(`the Yjs document would take ${size} bytes, the limit is ${limit}; ${FULL_ADVICE}`);
}
