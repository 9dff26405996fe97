// Finds the updates that Yjs would apply and the `yjs` plugin would reject for their form.

import * as Y from "yjs";
import { InvalidValue, TooLarge } from "./errors.js";
import { firstEndingAfter, type Ids, IdSet } from "./yjs-ids.js";
import { byClient, decode, type Part, referencesOf, type Struct, structParts } from "./yjs-parts.js";
import { idsOf } from "./yjs-updates.js";

/** The most levels of arrays and objects in a value, and of shared types inside a top-level one. */
const NESTING_MAX = 128;
const CLOCK_MAX = 2 ** 32 - 1;

/** Returns an update's deletions, and those of its structs that `doc` lacks. Throws `InvalidValue`. */
export function validate(doc: Y.Doc, update: Uint8Array): { structs: Part[]; deleted: Ids } {
  try {
    const { structs, ds } = decode(update);
    for (const { id, length } of structs) checkRange(id.clock, length);
    for (const ranges of ds.clients.values()) {
      let end = 0;
      for (const { clock, len } of ranges) {
        checkRange(clock, len);
        if (clock < end) throw new Error("deletions are out of order");
        end = clock + len;
      }
    }
    const deleted = new IdSet(ds);
    for (const struct of structs) {
      // The sender's `UndoManager` keeps a paste that was refused and undone. This document will drop it.
      if (doc.gc && struct instanceof Y.Item && deleted.has(struct.id.client, struct.id.clock, struct.length)) {
        if (!(struct.content instanceof Y.ContentType)) struct.content = new Y.ContentDeleted(struct.length);
      }
    }
    const parts = structParts(structs, idsOf(doc, new Set(structs.map(({ id }) => id.client))));
    const nesting = new Nesting(doc, parts);
    for (const struct of new Set(parts.map((part) => part.struct))) {
      if (struct instanceof Y.Item) checkItem(struct, nesting);
    }
    return { structs: parts, deleted };
  } catch (cause) {
    throw new InvalidValue(`the Yjs update is invalid: ${(cause as Error).message}`, { cause });
  }
}

/** Returns whether a write failed because of its content. */
export function isRefusal(error: unknown): boolean {
  return error instanceof TooLarge || error instanceof InvalidValue;
}

function checkRange(clock: number, len: number): void {
  if (len === 0) throw new Error("a struct or a deletion is empty");
  if (clock + len > CLOCK_MAX) throw new Error("a clock exceeds 32 bits");
}

function checkItem(item: Y.Item, nesting: Nesting): void {
  const { id, content } = item;
  if (referencesOf(item).some(({ client, clock }) => client === id.client && clock >= id.clock)) {
    throw new Error("an item refers to itself, or to a later one of its client");
  }
  if (content instanceof Y.ContentType) checkDepth(nesting.typesAround(item) + 1);
  else if (content instanceof Y.ContentFormat) checkValue(content.value, 0);
  // Yjs before 13.6.9 does not export the class of a subdocument's content.
  else if ("opts" in content) checkValue(content.opts, 0);
  else if (!(content instanceof Y.ContentString)) for (const value of content.getContent()) checkValue(value, 0);
}

function checkValue(value: unknown, depth: number): void {
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return;
  checkDepth(depth + 1);
  for (const member of Object.values(value)) checkValue(member, depth + 1);
}

function checkDepth(depth: number): void {
  if (depth > NESTING_MAX) throw new Error(`the nesting is deeper than ${NESTING_MAX} levels`);
}

/** Finds how deep the items of an update lie. Most of them name a neighbor instead of their parent. */
class Nesting {
  readonly #doc: Y.Doc;
  readonly #parts: Map<number, Part[]>;
  readonly #known = new Map<Struct | undefined, number>();

  constructor(doc: Y.Doc, parts: Part[]) {
    this.#doc = doc;
    this.#parts = byClient(parts);
  }

  typesAround(start: Y.Item): number {
    const path: Y.Item[] = [];
    let next: Struct | undefined = start;
    while (next instanceof Y.Item && !this.#known.has(next)) {
      // This ends the path if items refer to each other in a circle.
      this.#known.set(next, 0);
      path.push(next);
      next = this.#find(next.parent instanceof Y.AbstractType ? next.parent._item?.id : referencesOf(next).at(0));
    }
    let count = this.#known.get(next) ?? 0;
    for (const item of path.reverse()) {
      const { parent } = item;
      if (parent instanceof Y.ID || (parent instanceof Y.AbstractType && parent._item)) count++;
      this.#known.set(item, count);
    }
    return count;
  }

  #find(id: Y.ID | undefined): Struct | undefined {
    if (!id) return undefined;
    if (id.clock < Y.getState(this.#doc.store, id.client)) return Y.getItem(this.#doc.store, id);
    const parts = this.#parts.get(id.client) ?? [];
    const part = parts.at(firstEndingAfter(parts, id.clock));
    return part && part.clock <= id.clock ? part.struct : undefined;
  }
}
