// Recognizes a deleted document and its copies, long after the cluster has collected its tombstone.
//
// While a document exists, the relay records a few *marks* of it: ids that its key and its copies hold. Merges never
// drop an id, so a key that provably lacks a mark was deleted. Without such proof, a document counts as live.
//
// The record precedes the first save. A gateway first stores an *anchor*, which is an id without content, and records
// it with the authors of the unsaved edits. They count as deleted once the key has lost the anchor, and not before.

import { isDeepStrictEqual } from "node:util";
import { wait } from "./abort.js";
import type { Entry } from "./entry.js";
import { Changed, Closed, InvalidContext, Stale, Unavailable, Unresolved } from "./errors.js";
import type { Gateway } from "./gateway.js";
import { parseJson } from "./json.js";
import type { PutOptions, QueryOptions } from "./options.js";
import { partitionOf } from "./relay.js";
import { isTemporary } from "./retry.js";

/** How long a record lasts after its document was last opened or closed, or was found deleted. */
const RECORD_MS = 365 * 24 * 3_600_000;
const LIVE_MARKS_MAX = 4;
const DELETED_MARKS_MAX = 32;
const MARK_IDS_MAX = 16;
const AUTHORS_MAX = 16;
const ATTEMPTS_MAX = 8;
const CLOSE_MS = 10_000;

/** A document holds a mark if it holds all of its ids. */
type Mark = number[];

interface IdentityRecord {
  /** How many documents of this name were found deleted. */
  generation: number;
  live: Mark[];
  /** The context of a read that held the live marks, in base64. */
  context: string;
  deleted: Mark[];
  /** The latest anchor. */
  anchor?: number;
  /** Marks of the copies that are older than the anchor. They prove nothing, because the key may never get them. */
  authors: Mark[];
  /** Set by release 0.1.4, which stored no anchor, if the first content had no known author. */
  hasTemplate?: boolean;
}

const NO_RECORD: IdentityRecord = { generation: 0, live: [], context: "", deleted: [], authors: [] };

/** The ids that a read found in the key. */
export interface Seen {
  ids: number[];
  context: Uint8Array | undefined;
}

export interface KeyState extends Seen {
  context: Uint8Array;
  unresolved: string | undefined;
  /** Whether the read counted a fallback replica, so that no primary may have these ids. */
  isSloppy?: boolean | undefined;
}

/** A state that follows an earlier read. */
interface LaterState extends KeyState {
  /** Whether the keyspace may have been truncated, created again or restored in between. */
  isReplaced: boolean;
  /** Whether the document of the earlier read was provably deleted. */
  isGone: boolean;
}

/** A room's first save, before it is made. */
interface FirstSave {
  anchor: number;
  authors: Mark[];
}

/** What depends on the document's library. */
export interface IdentitySource {
  read(options: QueryOptions): Promise<KeyState>;
  /** Whether an id belongs to one user's copy, and therefore to no template. */
  isAuthor(id: number): boolean;
  /** The ids of declared templates. Any document may hold them, even if a record has them as a mark. */
  templateIds?: Iterable<number>;
}

/** One room's access to the record of its document. */
export class Identity {
  readonly #gateway: Gateway;
  readonly #name: string;
  readonly #source: IdentitySource;
  readonly #stop = new AbortController();
  #record = NO_RECORD;
  #generation: number | undefined;
  #hasTemplate = false;
  #isRecording = false;
  /** The deleted marks that the room has refused from its start. Only its server can have brought them in. */
  #refused: number[] = [];

  constructor(gateway: Gateway, name: string, source: IdentitySource) {
    this.#gateway = gateway;
    this.#name = name;
    this.#source = source;
  }

  /** How many documents of this name were deleted before the room's own. */
  get generation(): number {
    return this.#generation ?? this.#record.generation;
  }

  /** Returns whether the relay has all these ids among the marks of a live document. */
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

  /**
   * Records an anchor that was stored with this context, and the authors among the room's `ids`. The room may save
   * once this has succeeded, unless it returns that the anchor was deleted.
   */
  recordAnchor(anchor: number, context: Uint8Array, ids: number[]): Promise<boolean> {
    const authors = ids.filter((id) => id !== anchor && this.#source.isAuthor(id)).slice(0, LIVE_MARKS_MAX);
    return this.#update({ ids: [anchor], context }, { anchor, authors: authors.map((id) => [id]) });
  }

  /** Records a document that was created after the room had opened, in the background. It never fails. */
  recordIfNew(seen: Seen | undefined): void {
    if (this.#record.live.length > 0 || this.#isRecording) return;
    this.#isRecording = true;
    void this.check(seen)
      .catch(this.#report)
      .finally(() => (this.#isRecording = false));
  }

  /** Renews the record, or records a delete since the read `seen`. Call this after the last write. It never fails. */
  async close(seen?: Seen): Promise<void> {
    if (this.#generation !== undefined) {
      const renewing = this.check(seen).then(() => {}, this.#report);
      await wait(CLOSE_MS, this.#stop.signal, renewing);
    }
    this.#stop.abort();
  }

  #isDeletedIn({ deleted }: IdentityRecord, ids: number[], present = this.#refused): boolean {
    const allowed = [...present, ...(this.#source.templateIds ?? [])];
    return deleted.some((mark) => holds([...ids, ...allowed], mark) && !holds(allowed, mark));
  }

  async #update(seen: Seen | undefined, first?: FirstSave): Promise<boolean> {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      try {
        return await this.#tryUpdate(seen, first);
      } catch (error) {
        if (!(error instanceof Changed)) throw error;
      }
    }
    throw new Unavailable("other gateways keep changing the document's record in the relay", false);
  }

  async #tryUpdate(seen: Seen | undefined, first: FirstSave | undefined): Promise<boolean> {
    const { documents, relay } = this.#gateway;
    const options = { strict: documents.options({}).strict, signal: this.#stop.signal };
    // The record is read before the key, so that it names nothing that was stored after the key was read.
    const entry = await relay.get(`identity/${partitionOf(documents, this.#name)}`, options);
    const before = { ...NO_RECORD, ...(entry.value && (parseJson(entry.value) as IdentityRecord)) };
    if (this.#generation === undefined) this.#record = before;
    this.#hasTemplate ||= before.hasTemplate === true;
    const record = { ...before };

    // The room's own read also covers a document whose record is lost or not written yet.
    const isInDoubt = seen?.context?.length && !this.#isDeletedIn(before, seen.ids);
    const own = isInDoubt ? await this.#readSince(seen, this.#marksOf(seen.ids, []), options.strict) : undefined;
    // A backup of the same document also lacks the anchor. The room decides by all that it has read.
    if (first && own?.isGone && own.ids.length > 0) throw new Unavailable("the document has lost its anchor", false);
    const state = await this.#compare(record, own ?? (await this.#read()));
    if (seen && own?.isGone) {
      addDeleted(record, this.#marksOf(seen.ids, []), own);
      record.generation = Math.max(record.generation, this.generation + 1);
    }
    const isDeleted = seen !== undefined && (own?.isGone === true || this.#isDeletedIn(record, seen.ids));

    if (first && isDeleted) {
      addDeleted(record, first.authors, state);
    } else if (first && holds(state.ids, [first.anchor, ...record.live.flat()])) {
      record.anchor = first.anchor;
      // The oldest marks stay, because a backup may hold no others.
      record.live = distinct([...record.live.slice(0, LIVE_MARKS_MAX - 1), [first.anchor]]);
      record.authors = distinct([...record.authors, ...first.authors]).slice(-AUTHORS_MAX);
    } else if (first && state.unresolved === undefined) {
      throw new Unavailable("the replicas that answered lack the document's anchor", false);
    }

    // Sloppy quorums are chosen to keep saving while primaries are down, and the record's write needs its primaries.
    const isRequired = first !== undefined && options.strict === true;
    // A later read of all primaries can prove a delete only if one of them has had the marks.
    const isWritten = state.isSloppy !== true && (await this.#write(entry, record, before, options, isRequired));
    this.#record = isWritten ? record : { ...record, live: before.live };
    this.#generation ??= record.generation;
    return isDeleted;
  }

  /**
   * Unless the write is required, it fails only with `Changed`: a cluster that takes no writes can still be read. An
   * error that retrying will not cure is only reported, so that it does not stop saves.
   */
  async #write(
    entry: Entry,
    record: IdentityRecord,
    before: IdentityRecord,
    options: PutOptions,
    isRequired: boolean,
  ): Promise<boolean> {
    const isSame = isDeepStrictEqual(record, before);
    if (isSame && record.live.length === 0) return true;
    try {
      await entry.putIfUnchanged(JSON.stringify(record), { ...options, ttlMs: RECORD_MS });
      return true;
    } catch (error) {
      if (error instanceof Changed ? isRequired || !isSame : isRequired && isTemporary(error)) throw error;
      if (!(error instanceof Changed)) this.#report(error);
      return false;
    }
  }

  /** Sorts the record's marks into live and deleted ones. Returns the state that decided, which may be a later one. */
  async #compare(record: IdentityRecord, read: KeyState): Promise<KeyState> {
    const seen = { ids: record.live.flat(), context: Buffer.from(record.context, "base64") };
    const isInDoubt = !holds(read.ids, seen.ids) || holdsAny(read.ids, record.deleted.flat());
    const since = isInDoubt ? await this.#readSince(seen, record.live, true) : undefined;
    const state = since ?? read;
    if (state.unresolved !== undefined && !holds(state.ids, seen.ids)) return state;

    // A backup may lack the later marks of a document that it brings back.
    if (since?.isReplaced && holdsAny(state.ids, record.deleted.flat())) record.deleted = [];
    if (since?.isGone) {
      addDeleted(record, [...record.authors, ...record.live], state);
      record.authors = [];
      record.generation++;
    }
    const isHeld = (mark: Mark): boolean => holds(state.ids, mark);
    record.live = this.#marksOf(state.ids, [...record.live, ...record.deleted].filter(isHeld));
    record.deleted = record.deleted.filter((mark) => !isHeld(mark));
    if (record.live.length > 0) record.context = Buffer.from(state.context).toString("base64");
    return state;
  }

  /** Adds the marks of a document with these ids to those that are known. */
  #marksOf(ids: number[], known: Mark[]): Mark[] {
    if (known.length >= LIVE_MARKS_MAX) return known.slice(0, LIVE_MARKS_MAX);
    const marks = [...known];
    // Any one of these ids may be that of an unnoticed template, so they count only together.
    if (known.length === 0 && ids.length > 0 && !this.#hasTemplate) marks.push(ids.slice(0, MARK_IDS_MAX));
    for (const id of ids) if (this.#source.isAuthor(id)) marks.push([id]);
    return distinct(marks).slice(0, LIVE_MARKS_MAX);
  }

  /**
   * Reads the key, and decides whether it has lost the document of an earlier read, which had these marks. Unless that
   * read `wasStrict`, only fallback replicas may have the document.
   */
  async #readSince({ ids, context }: Seen, marks: Mark[], wasStrict: boolean | undefined): Promise<LaterState> {
    const later = (state: KeyState, isGone: boolean, isReplaced = false): LaterState => ({
      ...state,
      isGone: isGone && state.unresolved === undefined,
      isReplaced,
    });
    let isReplaced = false;
    try {
      // A lagging replica cannot supply this state.
      const state = context?.length ? await this.#read({ atLeast: context }) : undefined;
      if (state) return later(state, !holds(state.ids, ids));
    } catch (error) {
      isReplaced = error instanceof InvalidContext;
      if (!isReplaced && !(error instanceof Stale)) throw error;
    }
    // A backup may hold an older version, with only some of the ids.
    const lacksDocument = (state: KeyState): boolean =>
      isReplaced ? ids.length > 0 && !holdsAny(state.ids, ids) : lacksAll(state.ids, marks);
    let state = await this.#read();
    if (!isReplaced && wasStrict !== true) return later(state, false);
    // The gateway's own quorum may miss a live document: rotating the signing key also invalidates contexts, and
    // unreachable replicas look like a collected tombstone.
    if (lacksDocument(state)) state = await this.#read({ read: isReplaced ? "quorum" : "all", strict: true });
    return later(state, lacksDocument(state), isReplaced);
  }

  #read(options?: QueryOptions): Promise<KeyState> {
    return this.#source.read({ ...options, signal: this.#stop.signal });
  }

  readonly #report = (error: unknown): void => {
    if (this.#stop.signal.aborted || error instanceof Closed || isTemporary(error)) return;
    this.#gateway.report(error, this.#name);
  };
}

/** Records those of the marks as deleted that the key lacks. */
function addDeleted(record: IdentityRecord, marks: Mark[], { ids }: KeyState): void {
  const lost = marks.filter((mark) => !holds(ids, mark));
  record.deleted = distinct([...record.deleted, ...lost]).slice(-DELETED_MARKS_MAX);
}

/** Returns whether there are marks, and a document with these ids holds none of them. */
function lacksAll(ids: number[], marks: Mark[]): boolean {
  return marks.length > 0 && !marks.some((mark) => holds(ids, mark));
}

function holdsAny(ids: number[], wanted: number[]): boolean {
  const held = new Set(ids);
  return wanted.some((id) => held.has(id));
}

function holds(ids: number[], mark: Mark): boolean {
  const held = new Set(ids);
  return mark.every((id) => held.has(id));
}

function distinct(marks: Mark[]): Mark[] {
  return [...new Map(marks.map((mark) => [mark.join(), mark])).values()];
}
