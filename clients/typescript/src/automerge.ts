// Syncs documents of the `@automerge/automerge` package with a keyspace whose policy is `automerge`.

import * as Automerge from "@automerge/automerge";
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
import { type Key, refuseRequestId, VALUE_BYTES_MAX } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import type { ReadOptions, WriteOptions } from "./options.js";

type Sent = "document" | "changes" | "nothing";

/** Beyond this many bytes of changes, the whole document is sent, which is compressed and so usually smaller. */
const CHANGES_BYTES_MAX = 512 << 10;

/** The cluster's copy of one Automerge document. */
export class AutomergeRemote {
  readonly #key: AutomergeKey;
  /** The heads after the last sync. They spare the next one from fetching the history before them. */
  #shared: Automerge.Heads = [];
  /** Stored changes that wait for a dependency. No heads show them, and each write of them would wake watches again. */
  #storedWaiting = new Set<string>();
  #unresolved: string | undefined;

  constructor(keyspace: Keyspace, key: Key) {
    this.#key = new AutomergeKey(keyspace, key);
  }

  /** Why acknowledged writes were missing from the cluster's copy when the last sync began, if any were. */
  get unresolved(): string | undefined {
    return this.#unresolved;
  }

  /**
   * Sends the changes that the cluster lacks, and returns `doc` with those that it lacked. Pass `Automerge.init()` to
   * load a document. Syncs may overlap, and the result includes the edits that were made in the meantime. After any
   * failure, `doc` is untouched and the sync can be repeated. If the cluster refuses a change, the sync stores those
   * that do not depend on it, and then fails.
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
    this.#shared = remote.heads;
    return advance(doc, heads, incoming);
  }

  /** Like `sync`, but returns the cluster's changes, for `Automerge.loadIncremental` on the newest document. */
  async exchange<T>(doc: Automerge.Doc<T>, options?: ReadOptions & WriteOptions): Promise<Uint8Array> {
    refuseRequestId("a sync", options);
    return this.#exchangeWith(doc, await this.#status(options), options);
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
    const waiting = waitingChanges(doc);
    const unsent = waiting.filter(({ hash }) => !remote.exists || !this.#storedWaiting.has(hash));
    if (own.length > 0 || unsent.length > 0) {
      // Only a document with the cluster's heads can tell what the cluster lacks. Loading would invalidate `doc`.
      const both = incoming.length > 0 ? Automerge.loadIncremental(Automerge.clone(newest(doc)), incoming) : doc;
      try {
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
    }
    // A second document, or changes on top of an old version, make the node load its copy until it is folded.
    const isDistant = sent === "changes" && beginsWithDocument(incoming);
    if ((sent === "document" || isDistant) && !this.#key.isOldModule) await this.#key.fold(remote, options);
    this.#shared = shared;
    this.#storedWaiting = new Set(waiting.map(({ hash }) => hash));
    return incoming;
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
      // An old module cannot merge two large documents, and only an operation is refused for that in time.
      const mayPut = !this.#key.isOldModule || remote.heads.length === 0;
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
 * All versions of a document share one history, and a view without heads is a writable version at its end. A clone
 * would not do: it has a history of its own, so overlapping syncs would each return a part of the edits.
 */
function newest<T>(doc: Automerge.Doc<T>): Automerge.Doc<T> {
  return Automerge.view(doc, undefined as unknown as Automerge.Heads);
}
