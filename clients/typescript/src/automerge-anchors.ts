// The anchor of an Automerge document is a change without operations. Its message marks it as an anchor of its key.

import * as Automerge from "@automerge/automerge";
import { type Comparison, keyDigest } from "./anchors.js";
import { among } from "./automerge-key.js";
import type { Key } from "./input.js";

const PREFIX = "merganser anchor ";
const FROM_TEMPLATE = " from a template";

/** The messages of anchors, by their hashes. */
export type Anchors = Map<string, string>;

/** The anchors of each history, for any key, and the heads up to which it was searched. */
const known = new WeakMap<object, { anchors: Anchors; heads: Automerge.Heads }>();

/** In all methods, `both` has the changes of `doc` and those of the key. */
export class AutomergeAnchors {
  readonly #message: string;

  constructor(keyspace: string, key: Key) {
    this.#message = PREFIX + keyDigest(keyspace, key).toString(16);
  }

  /** Returns the anchors of `doc` and of the key. */
  all<T>(doc: Automerge.Doc<T>, both: Automerge.Doc<T>): Anchors {
    const since = among(both, Automerge.getBackend(doc).getHeads());
    return this.#ofKey([...anchorsOf(doc), ...anchorsSince(both, since)]);
  }

  /** Counts these anchors as those of `doc`. Another sync may begin before it has loaded the result of this one. */
  adopt<T>(doc: Automerge.Doc<T>, anchors: Anchors): void {
    const own = anchorsOf(doc);
    for (const [hash, message] of anchors) own.set(hash, message);
  }

  /** Returns `both` with a new anchor. Its actor must be one that makes no other change. */
  add<T>(both: Automerge.Doc<T>, isFromTemplate: boolean): Automerge.Doc<T> {
    return Automerge.emptyChange(both, { message: this.#message + (isFromTemplate ? FROM_TEMPLATE : "") });
  }

  /** Compares `doc` with a key that has these heads. */
  compare<T>(doc: Automerge.Doc<T>, both: Automerge.Doc<T>, heads: Automerge.Heads): Comparison {
    const lacking = Automerge.getBackend(both).getChangesMeta(among(both, heads));
    const dependencies = new Map(lacking.map(({ hash, deps }) => [hash, deps]));
    const isStored = (hash: string): boolean => !dependencies.has(hash) && Automerge.hasHeads(both, [hash]);
    const actor = Automerge.getActorId(doc);
    return {
      anchors: [...this.#ofKey(anchorsOf(doc)).keys()].map(isStored),
      hasAny: hasOtherChange(doc, dependencies),
      hasAllCopied: lacking.every((change) => change.actor === actor),
      hasMore: !Automerge.hasHeads(doc, heads),
      isFromTemplate: [...this.all(doc, both).values()].includes(this.#message + FROM_TEMPLATE),
    };
  }

  #ofKey(anchors: Iterable<[string, string]>): Anchors {
    return new Map(
      [...anchors].filter(([, message]) => [this.#message, this.#message + FROM_TEMPLATE].includes(message)),
    );
  }
}

function anchorsOf<T>(doc: Automerge.Doc<T>): Anchors {
  const history = Automerge.getBackend(doc);
  const { anchors, heads } = known.get(history) ?? { anchors: new Map<string, string>(), heads: [] };
  for (const [hash, message] of anchorsSince(doc, heads)) anchors.set(hash, message);
  known.set(history, { anchors, heads: history.getHeads() });
  return anchors;
}

function anchorsSince<T>(doc: Automerge.Doc<T>, heads: Automerge.Heads): [string, string][] {
  const changes = Automerge.getBackend(doc).getChangesMeta(heads);
  return changes.flatMap(({ hash, message }) => (message?.startsWith(PREFIX) ? [[hash, message]] : []));
}

/** Returns whether `doc` has a change beside these, which are given with their dependencies. */
function hasOtherChange<T>(doc: Automerge.Doc<T>, dependencies: Map<string, string[]>): boolean {
  const own = new Set(Automerge.getBackend(doc).getHeads());
  for (const hash of own) {
    if (!dependencies.has(hash)) return true;
    for (const earlier of dependencies.get(hash) ?? []) own.add(earlier);
  }
  return false;
}
