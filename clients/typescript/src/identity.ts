// Recognizes a deleted document and its copies, long after the cluster has collected its tombstone.
//
// While a document exists, the relay records a few *marks* of it: ids that its key and its copies hold. Merges never
// drop an id, so a key that provably lacks a mark was deleted. Without such proof, a document counts as live.
//
// The record precedes the first save. A gateway first stores an *anchor*, which is an id without content, and records
// it with the authors of the unsaved edits. They count as deleted once the key has lost the anchor, and not before.
// That save waits for the record's write. Reads do not, so other failed writes are retried in the background.
//
// Only a read that counted no fallback replica can be the basis of a proof. A gateway with sloppy quorums therefore
// saves first and records later, and remembers which ids a primary has had. Until it has recorded the document, it
// notices a delete only by the tombstone, or if it has seen the document on a primary and all primaries answer.
//
// After an invalid context, any id of a deleted mark undoes all recorded deletes of the name, because an import may
// bring back as little as a template. A new document with the same template is no such import: its gateway has recorded
// the delete and a new anchor before it saved the template, and deletes stand while the key holds that anchor.

import { isDeepStrictEqual } from "node:util";
import { wait } from "./abort.js";
import { Closed, Unavailable, Unresolved } from "./errors.js";
import type { Gateway } from "./gateway.js";
import {
  addAnchor,
  addDeleted,
  distinct,
  holds,
  holdsAny,
  type IdentityRecord,
  lacksAll,
  LIVE_MARKS_MAX,
  type Mark,
  merge,
  NO_RECORD,
} from "./identity-record.js";
import { IdentityStore, type StoredRecord } from "./identity-store.js";
import type { QueryOptions } from "./options.js";
import { type KeyState, type LaterState, readSince, type Seen } from "./removal.js";
import { isTemporary } from "./retry.js";

const MARK_IDS_MAX = 16;
const CLOSE_MS = 10_000;
/** The average pause before an open room retries a record that it could not store. It tries once more as it closes. */
const RETRY_MS = 5000;

/** A room's first save, before it is made. */
interface FirstSave {
  anchor: number;
  authors: Mark[];
}

/** The union of the stored records, after each was compared with the key. */
interface Comparison {
  record: IdentityRecord;
  /** The latest read, which holds the record's live marks. */
  state: KeyState;
  /** The stored records that it can replace. */
  merged: StoredRecord[];
}

/** What depends on the document's library. */
export interface IdentitySource {
  read(options: QueryOptions): Promise<KeyState>;
  /** Whether an id belongs to one user's copy, and therefore to no template. */
  isAuthor(id: number): boolean;
  /** The ids of declared templates. Any document may hold them, even if a record has them as a mark. */
  templateIds?: Iterable<number>;
  /** The anchor that all gateways use, if they have none of their own. */
  sharedAnchor?: number;
}

/** One room's access to the record of its document. */
export class Identity {
  readonly #gateway: Gateway;
  readonly #name: string;
  readonly #source: IdentitySource;
  readonly #stop = new AbortController();
  readonly #store: IdentityStore;
  /** The ids that a key can get again after a delete. */
  readonly #recurring: Set<number | undefined>;
  /** The ids that a primary of the key is known to have had. */
  readonly #onPrimaries = new Set<number>();
  #record = NO_RECORD;
  #foundContext: Uint8Array | undefined;
  #generation: number | undefined;
  #retry: NodeJS.Timeout | undefined;
  /** The deleted marks that the room has refused from its start. Only its server can have brought them in. */
  #refused: number[] = [];

  constructor(gateway: Gateway, name: string, source: IdentitySource) {
    this.#gateway = gateway;
    this.#name = name;
    this.#source = source;
    this.#recurring = new Set([...(source.templateIds ?? []), source.sharedAnchor]);
    this.#store = new IdentityStore(gateway, name, this.#stop.signal);
  }

  /** How many documents of this name were deleted before the room's own. */
  get generation(): number {
    return this.#generation ?? this.#record.generation;
  }

  /** The context of the latest check, if it found the key. An anchor without it could create a deleted key again. */
  get foundContext(): Uint8Array | undefined {
    return this.#foundContext;
  }

  noteOnPrimaries(ids: number[]): void {
    for (const id of ids) this.#onPrimaries.add(id);
  }

  /** Returns whether the record has all these ids among the marks of a live document. */
  isRecorded(ids: number[]): boolean {
    return holds(this.#record.live.flat(), ids);
  }

  /** Returns whether a document with these ids holds the recorded anchor, so that it needs no other. */
  isAnchored(ids: number[]): boolean {
    return ids.some((id) => id === this.#record.anchor);
  }

  /** Returns whether a copy with these ids would bring a deleted document back into one with the ids `present`. */
  isDeletedCopy(ids: number[], present: number[] = []): boolean {
    return this.#isDeletedIn(this.#record, ids, present);
  }

  /** Returns whether a room with these ids has admitted a copy before it learned of that copy's delete. */
  hasDeletedCopy(ids: number[]): boolean {
    return this.#isDeletedIn(this.#record, ids);
  }

  /** The first `check` of a room that admits copies. */
  async open(seen?: Seen): Promise<boolean> {
    try {
      return await this.check(seen);
    } catch (error) {
      // A document can be read while its plugin answers no queries.
      if (error instanceof Unresolved) return false;
      throw error;
    } finally {
      this.#refused = this.#record.deleted.flat();
    }
  }

  /** Brings the record up to date. Returns whether the key was deleted after the room's read `seen`. */
  check(seen?: Seen): Promise<boolean> {
    return this.#update(seen);
  }

  /** Like `check`, but fails while the relay takes no writes. */
  record(seen: Seen): Promise<boolean> {
    return this.#update(seen, true);
  }

  /**
   * Records an anchor that was stored with this context, and the authors among the room's `ids`. The room may save
   * once this has succeeded, unless it returns that the anchor was deleted.
   */
  recordAnchor(anchor: number, context: Uint8Array, ids: number[]): Promise<boolean> {
    const authors = ids.filter((id) => id !== anchor && this.#source.isAuthor(id)).slice(0, LIVE_MARKS_MAX);
    return this.#update({ ids: [anchor], context }, true, { anchor, authors: authors.map((id) => [id]) });
  }

  /** Records content that the key has got after the room had opened, unless a mark covers its copies. It never fails. */
  async recordIfNew(seen: Seen): Promise<void> {
    const { live } = this.#record;
    if (live.flat().some((id) => this.#source.isAuthor(id))) return;
    if (this.#marksOf(seen.ids, live).length === live.length) return;
    if (!this.#retry) await this.#renew(seen);
  }

  /** Renews the record, or records a delete since the read `seen`. Call this after the last write. It never fails. */
  async close(seen?: Seen): Promise<void> {
    if (this.#generation !== undefined) await wait(CLOSE_MS, this.#stop.signal, this.#renew(seen));
    this.#stop.abort();
    clearTimeout(this.#retry);
  }

  #isDeletedIn({ deleted }: IdentityRecord, ids: number[], present = this.#refused): boolean {
    const allowed = [...present, ...(this.#source.templateIds ?? [])];
    return deleted.some((mark) => holds([...ids, ...allowed], mark) && !holds(allowed, mark));
  }

  async #renew(seen?: Seen): Promise<void> {
    try {
      await this.#update(seen);
    } catch (error) {
      this.#onFailure(error);
    }
  }

  async #update(seen: Seen | undefined, mustWrite = false, first?: FirstSave): Promise<boolean> {
    // The records are read before the key, so that they name nothing that was stored after the key was read.
    const listing = await this.#store.read(this.#generation !== undefined);
    const before = merge(listing.records.map(({ record }) => record));
    if (this.#generation === undefined) this.#record = before;

    // The room's own read also covers a document whose record is lost or not written yet.
    const isInDoubt = seen?.context?.length && !this.#isDeletedIn(before, seen.ids);
    const own = isInDoubt ? await this.#readSinceOwn(seen) : undefined;
    // A backup of the same document also lacks the anchor. The room decides by all that it has read.
    if (first && own?.isGone && own.ids.length > 0) throw new Unavailable("the document has lost its anchor", false);
    if (seen && own?.restored.length && !holds(own.ids, seen.ids)) {
      // A new document with the same template looks like a backup. Its gateway has recorded the delete beforehand.
      const { records } = await this.#store.read(true);
      const isOutdated = records.some(({ record }) => record.generation > before.generation);
      if (isOutdated) return this.#update(seen, mustWrite, first);
    }
    const { record, state, merged } = await this.#compareAll(listing.records, own ?? (await this.#read()));
    if (seen && own?.isGone) {
      addDeleted(record, this.#marksOf(seen.ids, []), own.ids);
      record.generation = Math.max(record.generation, this.generation + 1);
    }
    const isDeleted = seen !== undefined && (own?.isGone === true || this.#isDeletedIn(record, seen.ids));

    if (first && isDeleted) {
      addDeleted(record, first.authors, state.ids);
    } else if (first && state.ids.includes(first.anchor)) {
      addAnchor(record, first.anchor, first.authors);
    } else if (first && state.unresolved === undefined) {
      throw new Unavailable("the replicas that answered lack the document's anchor", false);
    }

    const isSame = isDeepStrictEqual({ ...record, context: before.context }, before);
    const isRenewal = listing.isComplete && (record.live.length > 0 || merged.length > 1);
    if (record.live.length > 0) record.context = Buffer.from(state.context).toString("base64");
    if (state.isSloppy) {
      // A later read of all primaries can prove a delete only if one of them has had the marks.
      record.live = before.live;
      if (!isSame) this.#retryLater();
    } else if (!isSame || isRenewal) {
      try {
        const isSummary = await this.#store.write(record, listing, merged);
        // A gateway that cannot scan reads only the summary, and cannot learn the authors from the key.
        if (first && listing.isComplete && !isSummary) this.#retryLater();
      } catch (error) {
        if (isTemporary(error) && mustWrite && !isDeleted) throw error;
        // The marks count as recorded after a lasting error, which would otherwise be reported at every save.
        if (isTemporary(error)) record.live = before.live;
        this.#onFailure(error);
      }
    }
    this.#record = record;
    this.#foundContext = state.ids.length > 0 ? state.context : undefined;
    this.#generation ??= record.generation;
    return isDeleted;
  }

  /** Each record is compared by itself, because its context proves nothing of the marks of another. */
  async #compareAll(stored: StoredRecord[], state: KeyState): Promise<Comparison> {
    const records = stored.map(({ record }) => ({ ...record }));
    const liveIds = records.flatMap(({ live }) => live.flat());
    let undoneGeneration = -1;
    for (const record of records) {
      const { generation } = record;
      const compared = await this.#compare(record, state, liveIds);
      state = compared.state;
      if (compared.isUndone) undoneGeneration = Math.max(undoneGeneration, generation);
    }
    // Other records may know a restored document only by marks that the backup lacks. A later document stays deleted.
    for (const [index, record] of records.entries()) {
      const { generation, deleted } = stored[index].record;
      if (generation < undoneGeneration) record.deleted = [];
      if (generation === undoneGeneration) record.deleted = record.deleted.filter((mark) => !deleted.includes(mark));
    }

    const merged: StoredRecord[] = [];
    for (const [index, record] of records.entries()) {
      // The latest read may lag or be unresolved. A record whose marks it lacks stays in the relay.
      if (holds(state.ids, record.live.flat())) merged.push(stored[index]);
      else records[index] = { ...record, live: [], authors: [] };
    }
    const record = merge(records);
    if (merged.length === stored.length) record.live = this.#marksOf(state.ids, record.live);
    return { record, state, merged };
  }

  /**
   * Sorts the record's marks into live and deleted ones. `liveIds` are those of all records. Returns the state that
   * decided, which may be a later one, and whether a restore has undone a recorded delete.
   */
  async #compare(
    record: IdentityRecord,
    read: KeyState,
    liveIds: number[],
  ): Promise<{ state: KeyState; isUndone: boolean }> {
    const seen = { ids: record.live.flat(), context: Buffer.from(record.context, "base64") };
    const isInDoubt = !holds(read.ids, seen.ids) || holdsAny(read.ids, record.deleted.flat());
    const since = isInDoubt ? await this.#readSince(seen, record.live, true) : undefined;
    const state = since ?? read;
    if (state.unresolved !== undefined && !holds(state.ids, seen.ids)) return { state, isUndone: false };

    // A backup may lack the later marks of a document that it brings back. But a key that still has the live anchor
    // shares only a template with the deleted documents.
    const keepsAnchor = seen.ids.some((id) => id === record.anchor && state.ids.includes(id));
    const isUndone = !keepsAnchor && holdsAny(since?.restored ?? [], record.deleted.flat());
    if (isUndone) record.deleted = [];
    if (since?.isGone && !holdsAny(since.restored, liveIds)) {
      addDeleted(record, [...record.authors, ...record.live], state.ids);
      record.authors = [];
      record.generation++;
    }
    const isHeld = (mark: Mark): boolean => holds(state.ids, mark);
    record.live = [...record.live, ...record.deleted].filter(isHeld);
    record.deleted = record.deleted.filter((mark) => !isHeld(mark));
    return { state, isUndone };
  }

  /** Adds the marks of a document with these ids to those that are known. */
  #marksOf(ids: number[], known: Mark[]): Mark[] {
    if (known.length >= LIVE_MARKS_MAX) return known.slice(0, LIVE_MARKS_MAX);
    const marks = [...known];
    // Any one of these ids may be that of an unnoticed template, so they count only together.
    if (known.length === 0 && ids.length > 0) marks.push(ids.slice(0, MARK_IDS_MAX));
    for (const id of ids) if (this.#source.isAuthor(id)) marks.push([id]);
    return distinct(marks).slice(0, LIVE_MARKS_MAX);
  }

  /** Like `#readSince`, for a read of the room. Fallback replicas alone may have what a sloppy read has found. */
  #readSinceOwn(seen: Seen): Promise<LaterState> {
    const isStrict = this.#gateway.documents.options({}).strict === true;
    const ids = seen.ids.filter((id) => isStrict || this.#onPrimaries.has(id));
    return this.#readSince(seen, this.#marksOf(ids, []), isStrict);
  }

  /** Decides whether the key has lost the document of an earlier read, of which a primary had these marks. */
  #readSince(seen: Seen, marks: Mark[], needsAll: boolean): Promise<LaterState> {
    const lacksDocument = (state: KeyState): boolean => this.#lacksMarks(state, marks);
    return readSince((options) => this.#read(options), seen, { lacksDocument, needsAll });
  }

  /** Ignores the marks that a key can get again after a delete, unless there are no others. */
  #lacksMarks({ ids }: KeyState, marks: Mark[]): boolean {
    const unique = marks.filter((mark) => mark.some((id) => !this.#recurring.has(id)));
    return lacksAll(ids, unique.length > 0 ? unique : marks);
  }

  async #read(options?: QueryOptions): Promise<KeyState> {
    const state = await this.#source.read({ ...options, signal: this.#stop.signal });
    if (!state.isSloppy) this.noteOnPrimaries(state.ids);
    return state;
  }

  #onFailure(error: unknown): void {
    if (this.#stop.signal.aborted || error instanceof Closed) return;
    if (isTemporary(error)) this.#retryLater();
    else this.#gateway.report(error, this.#name);
  }

  /** A room has one such timer, and retries for as long as it is open. */
  #retryLater(): void {
    const retry = (): void => {
      this.#retry = undefined;
      void this.#renew();
    };
    this.#retry ??= setTimeout(retry, RETRY_MS * (0.5 + Math.random())).unref();
  }
}
