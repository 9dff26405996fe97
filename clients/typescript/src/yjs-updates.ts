// Finds what a `Y.Doc` has and the cluster lacks.

import * as Y from "yjs";
import { IdSet } from "./yjs-ids.js";
import {
  byClient,
  decode,
  type Decoded,
  deletionParts,
  type Part,
  referencesOf,
  sizeOf,
  type Struct,
  structParts,
} from "./yjs-parts.js";

/** The most clients whose edits are tried separately after a refusal. */
const SEPARATE_CLIENTS_MAX = 64;

/** The edits that the cluster is known to have. */
export class Stored {
  readonly structs = new IdSet();
  readonly deletions = new IdSet();
  /** The contents of deleted shared types, of which the cluster keeps not even the places. */
  readonly collected = new IdSet();
  /** An upper estimate of the document's size in the cluster. */
  bytes = 0;

  add({ structs, ds }: Decoded): void {
    for (const struct of structs) {
      const { client, clock } = struct.id;
      this.structs.add(client, clock, struct.length);
      if (struct instanceof Y.GC) this.collected.add(client, clock, struct.length);
    }
    this.deletions.addAll(ds);
  }

  /** Returns whether these, taken together, have all of its edits. */
  isWithin(...others: Stored[]): boolean {
    let { structs, deletions } = this;
    for (const other of others) {
      structs = other.structs.missingOf(structs);
      deletions = other.deletions.missingOf(deletions);
    }
    return structs.clients.size === 0 && deletions.clients.size === 0;
  }

  /** Returns the parts of an update that are not stored. */
  missing({ structs, ds }: Decoded): Part[] {
    return [...structParts(structs, this.structs), ...deletionParts(ds, this.deletions)];
  }
}

export interface Edits {
  structs: Part[];
  /** Deletions, and the structs that replace the stored contents of deleted shared types. */
  removals: Part[];
}

/** Returns all that the cluster lacks, including the updates that Yjs holds back until a dependency arrives. */
export function missingEdits(doc: Y.Doc, stored: Stored): Edits {
  const { pendingStructs, pendingDs } = doc.store;
  let structs = structParts(unstoredStructs(doc, stored), stored.structs);
  if (pendingStructs) {
    const waiting = decode(pendingStructs.update, Y.decodeUpdateV2).structs;
    structs = structs.concat(structParts(waiting, new IdSet(stored.structs, idsOf(doc))));
  }
  const { deleted, collected } = removalsOf(doc);
  if (pendingDs) deleted.addAll(Y.decodeUpdateV2(pendingDs).ds);
  const deletions = deletionParts(deleted, stored.deletions);
  if (structs.length === 0 && deletions.length === 0) return { structs, removals: [] };

  // The plugin does not know which items a deleted type contained, and would keep their history for good.
  const known = new IdSet(stored.collected);
  for (const { client, clock, len } of structs) known.add(client, clock, len);
  return { structs, removals: [...deletions, ...structParts(collected, known)] };
}

/** Returns the ids that a document has applied. */
export function idsOf(doc: Y.Doc, clients: Iterable<number> = doc.store.clients.keys()): IdSet {
  const ids = new IdSet();
  for (const client of clients) ids.add(client, 0, Y.getState(doc.store, client));
  return ids;
}

function* unstoredStructs(doc: Y.Doc, stored: Stored): Generator<Struct> {
  for (const [client, structs] of doc.store.clients) {
    const from = stored.structs.nextClock(client);
    if (from < Y.getState(doc.store, client)) yield* structs.slice(Y.findIndexSS(structs, from));
  }
}

/** Returns a document's deleted ids, and the contents of its deleted shared types, in one pass over its structs. */
function removalsOf(doc: Y.Doc): { deleted: IdSet; collected: Struct[] } {
  const deleted = new IdSet();
  const collected: Struct[] = [];
  for (const [client, structs] of doc.store.clients) {
    for (const struct of structs) {
      if (!struct.deleted) continue;
      deleted.add(client, struct.id.clock, struct.length);
      if (struct instanceof Y.GC) collected.push(struct);
    }
  }
  return { deleted, collected };
}

/**
 * Separates the edits of different clients, so that a refusal of one does not hold back the others. Yjs does not record
 * who deleted something, but a deletion must not be stored without the content that replaces it.
 */
export class Authors {
  /** Deletions by the client that made them, or under `undefined` if an update held nothing else. */
  readonly #deletions = new Map<number | undefined, IdSet>();

  record({ doc, local, deleteSet, beforeState, afterState }: Y.Transaction): void {
    if (deleteSet.clients.size === 0) return;
    const authors = new Set(local ? [doc.clientID] : []);
    for (const [client, clock] of afterState) {
      if (clock !== beforeState.get(client)) authors.add(client);
    }
    if (authors.size > 1) return;
    const author = [...authors].at(0);
    const own = this.#deletions.get(author) ?? new IdSet();
    own.addAll(deleteSet);
    this.#deletions.set(author, own);
  }

  clear(): void {
    this.#deletions.clear();
  }

  /** Returns the parts of `edits` that can be stored alone, smallest first: a client's, with those that they need. */
  separate(edits: Edits, stored: Stored): Edits[] {
    const structs = byClient(edits.structs);
    const needs = new Map([...structs].map(([client, parts]) => [client, neededClients(parts, stored)]));
    const sizes = [...structs].map(([client, parts]) => ({ client, size: sizeOf(parts) }));
    sizes.sort((a, b) => a.size - b.size);

    const onlyDeleting = [...this.#deletions.keys()].filter((author) => author === undefined || !structs.has(author));
    const groups: Edits[] = [{ structs: [], removals: this.#deletedBy(onlyDeleting, stored) }];
    for (const { client } of sizes.slice(0, SEPARATE_CLIENTS_MAX)) {
      const clients = new Set([client]);
      for (const member of clients) {
        for (const needed of needs.get(member) ?? []) if (structs.has(needed)) clients.add(needed);
      }
      // All of them together have just been refused.
      if (clients.size === structs.size) continue;
      const own = [...clients].flatMap((member) => structs.get(member) ?? []);
      groups.push({ structs: own, removals: this.#deletedBy([...clients], stored) });
    }
    return groups;
  }

  #deletedBy(authors: (number | undefined)[], stored: Stored): Part[] {
    const deleted = new IdSet(...authors.flatMap((author) => this.#deletions.get(author) ?? []));
    return deletionParts(deleted, stored.deletions);
  }
}

/** Returns the clients on whose unstored edits these parts depend. */
function neededClients(parts: Part[], stored: Stored): Set<number> {
  const clients = new Set<number>();
  for (const { struct } of parts) {
    if (!(struct instanceof Y.Item)) continue;
    const ids = referencesOf(struct);
    // An overwritten value of a map is sent as deleted, which would empty its key without the next value.
    if (struct.parentSub !== null && struct.right) ids.push(struct.right.id);
    for (const { client, clock } of ids) if (!stored.structs.has(client, clock)) clients.add(client);
  }
  return clients;
}
