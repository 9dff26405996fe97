// Makes a document keep deleted content if its keyspace does. Snapshots need it, and the cluster can keep only what it
// receives.

import * as Y from "yjs";
import { parseJson } from "./json.js";
import type { Keyspace } from "./keyspace.js";

/** Suspends a document's garbage collection until it is known whether the keyspace wants it. */
export class History {
  readonly #doc: Y.Doc;
  #isSuspended: boolean;

  constructor(doc: Y.Doc) {
    this.#doc = doc;
    this.#isSuspended = doc.gc;
    doc.gc = false;
  }

  /** Turns collection off for good, or gives the document its own setting back. */
  settle(keepsDeleted: boolean): void {
    const doc = this.#doc;
    if (keepsDeleted) {
      doc.gc = false;
    } else if (this.#isSuspended) {
      doc.gc = true;
      // An empty transaction would not collect what earlier ones have deleted.
      Y.tryGc(Y.createDeleteSetFromStructStore(doc.store), doc.store, doc.gcFilter);
    }
    this.#isSuspended = false;
  }
}

export async function keepsDeleted(keyspace: Keyspace): Promise<boolean> {
  const config = (await keyspace.settings())?.pluginConfig;
  // Another plugin with the same queries may have a configuration of any form.
  if (!config?.includes("keep_deleted")) return false;
  return (parseJson(config) as { keep_deleted?: unknown }).keep_deleted === true;
}
