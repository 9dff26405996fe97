// Syncs documents of the `@automerge/automerge` package with a keyspace whose policy is `automerge`.

import * as Automerge from "@automerge/automerge";
import { isSameDocument, predatesAnchor } from "./anchors.js";
import { type Anchors, AutomergeAnchors } from "./automerge-anchors.js";
import {
  beginsWithDocument,
  byteLength,
  type Change,
  groups,
  OPERATION_BYTES_MAX,
  pack,
  readChanges,
  withoutDocument,
} from "./automerge-chunks.js";
import { among, AutomergeKey, isRefusal, isTooLarge, type Options, slowly, type Status } from "./automerge-key.js";
import { Unresolved } from "./errors.js";
import { type Key, refuseRequestId, VALUE_BYTES_MAX } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import type { QueryOptions, ReadOptions, WriteOptions } from "./options.js";
import { isReadLost, type KeyState, readSince, Removed } from "./removal.js";

type Sent = "document" | "changes" | "nothing";

/** Beyond this many bytes of changes, the whole document is sent, which is compressed and so usually smaller. */
const CHANGES_BYTES_MAX = 512 << 10;
/** How often a sync starts again because the replicas that got a write lacked what it had read. */
const RESTARTS_MAX = 3;
/** The one id by which `readSince` follows a document: the key has the document. */
const MATCH = 0;

/** The histories that a key is known to have had, each with the context of the latest read that showed it. */
const stored = new WeakMap<object, Uint8Array | undefined>();

export interface AutomergeRemoteOptions {
  /**
   * Stores a loaded, cloned or merged document although the key does not have it. Without this option, it counts
   * as a copy of a deleted document. A delete after the first sync holds either way.
   */
  create?: boolean;
}

/** The cluster's copy of one Automerge document. */
export class AutomergeRemote {
  readonly #key: AutomergeKey;
  readonly #anchors: AutomergeAnchors;
  /** The heads after the last sync. They spare the next one from fetching the history before them. */
  #shared: Automerge.Heads = [];
  /** Stored changes that wait for a dependency. No heads show them, and each write of them would wake watches again. */
  #storedWaiting = new Set<string>();
  #unresolved: string | undefined;
  #mayCreate: boolean;

  constructor(keyspace: Keyspace, key: Key, options: AutomergeRemoteOptions = {}) {
    this.#mayCreate = options.create ?? false;
    this.#key = new AutomergeKey(keyspace, key);
    this.#anchors = new AutomergeAnchors(keyspace.name, key);
  }

  /** Why acknowledged writes were missing from the cluster's copy when the last sync began, if any were. */
  get unresolved(): string | undefined {
    return this.#unresolved;
  }

  /**
   * Sends the changes that the cluster lacks, and returns `doc` with those that it lacked. Pass `Automerge.init()` to
   * load a document. Syncs may overlap, and the result includes the edits that were made in the meantime. After any
   * failure, `doc` is untouched and the sync can be repeated. If the cluster refuses a change, the sync stores those
   * that do not depend on it, and then fails. It fails with `NotFound` if the document was deleted. Changes
   * that still wait for a dependency are stored too.
   */
  async sync<T>(doc: Automerge.Doc<T>, options?: ReadOptions & WriteOptions): Promise<Automerge.Doc<T>> {
    const heads = Automerge.getHeads(doc);
    return advance(doc, heads, await this.exchange(doc, options));
  }

  /** Like `sync`, but sends nothing. A document with an edit that the cluster refuses gets other people's this way. */
  async pull<T>(doc: Automerge.Doc<T>, options?: ReadOptions): Promise<Automerge.Doc<T>> {
    const heads = Automerge.getHeads(doc);
    const remote = await this.#status(options);
    const incoming = await this.#key.fetch(doc, this.#shared, remote, options);
    // Once it has the changes of a new document under this key, a copy of the old one would pass for that.
    await withChanges(doc, incoming, (both) => this.#failIfRemoved(doc, both, remote, options));
    this.#shared = remote.heads;
    return advance(doc, heads, incoming);
  }

  /** Like `sync`, but returns the cluster's changes, for `Automerge.loadIncremental` on the newest document. */
  async exchange<T>(doc: Automerge.Doc<T>, options?: ReadOptions & WriteOptions): Promise<Uint8Array> {
    refuseRequestId("a sync", options);
    for (let restarts = 0; ; restarts++) {
      try {
        return await this.#exchangeWith(doc, await this.#status(options), options);
      } catch (error) {
        if (!isReadLost(error) || restarts === RESTARTS_MAX) throw error;
      }
    }
  }

  async #exchangeWith<T>(
    doc: Automerge.Doc<T>,
    remote: Status,
    options?: Options,
    isRetry = false,
  ): Promise<Uint8Array> {
    if (remote.isFoldDue) await this.#key.fold(remote, options);
    const own = Automerge.getHeads(doc);
    const incoming = await this.#key.fetch(doc, this.#shared, remote, options);

    let shared = remote.heads;
    let sent: Sent = "nothing";
    let anchor: Uint8Array | undefined;
    const waiting = waitingChanges(doc);
    const unsent = waiting.filter(({ hash }) => !remote.exists || !this.#storedWaiting.has(hash));
    if (own.length > 0 || unsent.length > 0) {
      let both = joined(doc, incoming);
      let anchors = this.#anchors.all(doc, both);
      try {
        remote = await this.#failIfRemoved(doc, both, remote, options);
        const hasEdits = Automerge.getHeads(both).some((head) => !remote.heads.includes(head));
        if (hasEdits && among(both, [...anchors.keys()]).length === 0) {
          both = this.#anchors.add(both === doc ? Automerge.clone(newest(doc)) : both, !remote.exists && !isNew(doc));
          anchor = Automerge.getLastLocalChange(both);
          anchors = this.#anchors.all(doc, both);
        }
        shared = Automerge.getHeads(both);
        sent = await this.#send(both, unsent, remote, options);
      } catch (error) {
        if (!isRefusal(error)) throw error;
        if (isTooLarge(error) && !isRetry) {
          // Another device may have sent a large document meanwhile. The cluster cannot join every two that fit in one.
          const newer = await this.#status(options);
          if (!Automerge.hasHeads(both, newer.heads)) return await this.#exchangeWith(doc, newer, options, true);
        }
        const refusal = await this.#key.writeAcceptable(missing(both, unsent, remote), remote, options);
        // Changes that were too large only together are all stored now.
        if (refusal || !isTooLarge(error)) throw error;
        sent = "changes";
      } finally {
        if (both !== doc) Automerge.free(both);
      }
      const context = anchor && (await this.#contextWith(anchors, options));
      if (own.length > 0) this.#noteStored(doc, anchors, context);
    }
    // A second document, or changes on top of an old version, make the node load its copy until it is folded.
    const isDistant = sent === "changes" && beginsWithDocument(incoming);
    const isFoldDue = remote.exists && (sent === "document" || isDistant);
    if (isFoldDue && !this.#key.isFirstModule) await this.#key.fold(remote, options);
    this.#shared = shared;
    this.#storedWaiting = new Set(waiting.map(({ hash }) => hash));
    return anchor ? Buffer.concat([incoming, anchor]) : incoming;
  }

  /** Fails if `doc` is a copy of a document that the key has lost. Returns the status on which to base writes. */
  async #failIfRemoved<T>(
    doc: Automerge.Doc<T>,
    both: Automerge.Doc<T>,
    remote: Status,
    options: Options | undefined,
  ): Promise<Status> {
    if (isSameDocument(this.#anchors.compare(doc, both, remote.heads))) {
      this.#noteStored(doc, this.#anchors.all(doc, both), remote.context);
      return remote;
    }
    if (this.#mayCreate || isNew(doc)) return remote;
    const read = async (quorum?: QueryOptions): Promise<KeyState> => {
      const status = await this.#key.status({ ...options, ...quorum });
      const incoming = await this.#key.fetch(doc, this.#shared, status, options);
      const comparison = await withChanges(doc, incoming, (both) => this.#anchors.compare(doc, both, status.heads));
      return { ...status, ids: isSameDocument(comparison) ? [MATCH] : [], predatesAnchor: predatesAnchor(comparison) };
    };
    const later = await readSince(read, { ids: [MATCH], context: stored.get(Automerge.getBackend(doc)) });
    if (later.isGone) throw new Removed();
    // Only a quarantined or pending put leaves this open.
    if (later.ids.length === 0 && later.unresolved !== undefined) {
      throw new Unresolved(`the key may have lost the document: ${later.unresolved}`);
    }
    return { ...remote, exists: true, context: Buffer.from(later.context) };
  }

  /** Returns the context of a read that shows a new anchor, or an empty one. An earlier read cannot prove its loss. */
  async #contextWith(anchors: Anchors, options: Options | undefined): Promise<Uint8Array> {
    const { heads, context } = await this.#key.status(options);
    return heads.some((head) => anchors.has(head)) ? context : new Uint8Array();
  }

  #noteStored<T>(doc: Automerge.Doc<T>, anchors: Anchors, context?: Uint8Array): void {
    this.#anchors.adopt(doc, anchors);
    const history = Automerge.getBackend(doc);
    stored.set(history, context ?? stored.get(history));
    this.#mayCreate = false;
  }

  async #status(options: Options | undefined): Promise<Status> {
    const status = await this.#key.status(options);
    this.#unresolved = status.unresolved;
    return status;
  }

  /** Sends what `doc` has beyond the cluster's heads, and returns in which form. */
  async #send<T>(doc: Automerge.Doc<T>, unsent: Change[], remote: Status, options?: Options): Promise<Sent> {
    const sendDocument = async (): Promise<boolean> => {
      const saved = Automerge.save(doc);
      // The first module cannot merge two large documents, and only an operation is refused for that in time.
      const mayPut = !this.#key.isFirstModule || remote.heads.length === 0;
      if (saved.length > (mayPut ? VALUE_BYTES_MAX : OPERATION_BYTES_MAX)) return false;
      await this.#key.write(saved, remote, slowly(options));
      return true;
    };
    if (among(doc, remote.heads).length === 0 && (await sendDocument())) return "document";
    const changes = missing(doc, unsent, remote);
    if (changes.length === 0) return "nothing";
    if (byteLength(changes) > CHANGES_BYTES_MAX && (await sendDocument())) return "document";
    try {
      for (const group of groups(changes)) await this.#key.write(pack(group), remote, options);
      return "changes";
    } catch (error) {
      // The limit for a saved document is higher than that for a single change, such as a huge deletion.
      if (isTooLarge(error) && (await sendDocument())) return "document";
      throw error;
    }
  }
}

/** Only a document with the key's heads can tell what the key lacks. Loading them would invalidate `doc`. */
function joined<T>(doc: Automerge.Doc<T>, incoming: Uint8Array): Automerge.Doc<T> {
  return incoming.length > 0 ? Automerge.loadIncremental(Automerge.clone(newest(doc)), incoming) : doc;
}

async function withChanges<T, Result>(
  doc: Automerge.Doc<T>,
  incoming: Uint8Array,
  use: (both: Automerge.Doc<T>) => Result | Promise<Result>,
): Promise<Result> {
  // A document without changes matches nothing, so it needs no copy of the key's.
  const both = Automerge.getBackend(doc).getHeads().length > 0 ? joined(doc, incoming) : doc;
  try {
    return await use(both);
  } finally {
    if (both !== doc) Automerge.free(both);
  }
}

/** Returns whether no key can have had the document, because all its changes were made in it, and never synced. */
function isNew<T>(doc: Automerge.Doc<T>): boolean {
  const [history, own] = [Automerge.getBackend(doc), Automerge.getActorId(doc)];
  return !stored.has(history) && history.getChangesMeta([]).every(({ actor }) => actor === own);
}

/** Only `save` gives the changes that wait for a dependency, which it appends to the document. */
function waitingChanges<T>(doc: Automerge.Doc<T>): Change[] {
  return Automerge.getMissingDeps(doc, []).length > 0 ? readChanges(withoutDocument(Automerge.save(doc))) : [];
}

/** Returns the changes beyond the cluster's heads, followed by `waiting`. */
function missing<T>(doc: Automerge.Doc<T>, waiting: Change[], remote: Status): Change[] {
  return readChanges(Automerge.saveSince(doc, among(doc, remote.heads))).concat(waiting);
}

/** Applies `incoming` to the newest version of a document that had `heads` when the sync began. */
function advance<T>(doc: Automerge.Doc<T>, heads: Automerge.Heads, incoming: Uint8Array): Automerge.Doc<T> {
  const current = Automerge.getBackend(doc).getHeads().join() === heads.join() && isWritable(doc) ? doc : newest(doc);
  return incoming.length > 0 ? Automerge.loadIncremental(current, incoming) : current;
}

/** Even a call that leaves the heads as they are, such as one that adds a waiting change, outdates its argument. */
function isWritable<T>(doc: Automerge.Doc<T>): boolean {
  try {
    Automerge.change(doc, () => {});
    return true;
  } catch {
    return false;
  }
}

/**
 * Returns a writable version at the end of the history that all versions of a document share. A clone would not do:
 * it has a history of its own, so overlapping syncs would each return a part of the edits. Automerge has no function
 * for this, so the version is made as `Automerge.load` makes it, with the options that the document was given.
 */
function newest<T>(doc: Automerge.Doc<T>): Automerge.Doc<T> {
  const handle = Automerge.getBackend(doc);
  const { freeze, patchCallback } = Reflect.get(doc, Symbol.for("_am_meta")) as Automerge.InitOptions<T>;
  return handle.materialize("/", undefined, { handle, freeze, patchCallback }) as Automerge.Doc<T>;
}
