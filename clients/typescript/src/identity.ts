// Recognizes a deleted document and its copies, long after the cluster has collected its tombstone.
//
// While a document exists, the relay records a few *marks* of it: ids that its key and its copies hold. Merges never
// drop an id, so a key that provably lacks a mark was deleted. Without such proof, a document counts as live.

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
  /** Whether the first content had no known author, so that a new document may start with the same ids. */
  hasTemplate: boolean;
}

const NO_RECORD: IdentityRecord = { generation: 0, live: [], context: "", deleted: [], hasTemplate: false };

/** The ids that a read found in the key. */
export interface Seen {
  ids: number[];
  context: Uint8Array | undefined;
}

export interface KeyState extends Seen {
  context: Uint8Array;
  unresolved: string | undefined;
}

/** A state that follows an earlier read. */
interface LaterState extends KeyState {
  /** Whether the keyspace may have been truncated, created again or restored in between. */
  isReplaced: boolean;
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
  /** The first stored content with a mark, until the record has one. The key may be deleted before that. */
  #first: Seen | undefined;
  #isRecordDue = false;
  #recording: Promise<void> | undefined;

  constructor(gateway: Gateway, name: string, source: IdentitySource) {
    this.#gateway = gateway;
    this.#name = name;
    this.#source = source;
  }

  /** How many documents of this name were deleted before the room's own. */
  get generation(): number {
    return this.#generation ?? this.#record.generation;
  }

  /** Returns whether a copy with these ids would bring a deleted document back into one with the ids `present`. */
  isDeletedCopy(ids: number[], present: number[] = []): boolean {
    const allowed = [...present, ...(this.#source.templateIds ?? [])];
    return this.#record.deleted.some((mark) => holds([...ids, ...allowed], mark) && !holds(allowed, mark));
  }

  /** Brings the record up to date. Returns whether the key was deleted after the room's read `seen`. */
  async check(seen?: Seen): Promise<boolean> {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      try {
        return await this.#update(seen);
      } catch (error) {
        // A document can be read while its plugin answers no queries.
        if (error instanceof Unresolved && !seen) return false;
        if (!(error instanceof Changed)) throw error;
      }
    }
    throw new Unavailable("other gateways keep changing the document's record in the relay", false);
  }

  /** Takes note of a template before it is stored, so that no gateway makes a mark of it. */
  noteUnsaved(ids: Iterable<number>): void {
    if (this.#hasTemplate || this.#record.live.length > 0) return;
    this.#hasTemplate = [...ids].some((id) => !this.#source.isAuthor(id));
    if (this.#hasTemplate) this.#recordSoon();
  }

  /** Takes note of ids that the key holds, with the context of the write or read that showed them. */
  noteSeen(seen: Seen): void {
    if (this.#record.live.length === 0 && this.#marksOf(seen.ids, []).length > 0) this.#first ??= seen;
  }

  /** Records any new marks in the background, because a save must not depend on the relay. */
  noteStored(ids: number[]): void {
    const { live } = this.#record;
    if (this.#marksOf(ids, live).length > live.length) this.#recordSoon();
  }

  /** Call this after the room's last write. It never fails. */
  async close(): Promise<void> {
    const finishing = this.#finish().catch(this.#report);
    await wait(CLOSE_MS, this.#stop.signal, finishing);
    this.#stop.abort();
  }

  async #finish(): Promise<void> {
    await this.#recording;
    if (this.#generation !== undefined) await this.#recordMarks();
  }

  async #recordMarks(): Promise<void> {
    await this.check(this.#first);
    if (this.#record.live.length > 0) this.#first = undefined;
  }

  #recordSoon(): void {
    this.#isRecordDue = true;
    this.#recording ??= this.#recordWhileDue();
  }

  async #recordWhileDue(): Promise<void> {
    while (this.#isRecordDue) {
      this.#isRecordDue = false;
      await this.#recordMarks().catch(this.#report);
    }
    this.#recording = undefined;
  }

  async #update(seen: Seen | undefined): Promise<boolean> {
    const { documents, relay } = this.#gateway;
    const options = { strict: documents.options({}).strict, signal: this.#stop.signal };
    // The record is read before the key, so that it names nothing that was stored after the key was read.
    const entry = await relay.get(`identity/${partitionOf(documents, this.#name)}`, options);
    const before = entry.value ? (parseJson(entry.value) as IdentityRecord) : NO_RECORD;
    this.#hasTemplate ||= before.hasTemplate;
    if (this.#generation === undefined) this.#record = before;
    const record = { ...before, hasTemplate: this.#hasTemplate };

    // The room's own read also covers a document whose record is lost or not written yet.
    const lost = seen && (await this.#lostMarks(seen, before));
    await this.#compare(record);
    if (lost) {
      record.deleted = distinct([...record.deleted, ...lost]);
      record.generation = Math.max(record.generation, this.generation + 1);
    }
    record.deleted = record.deleted.slice(-DELETED_MARKS_MAX);

    const isWritten = await this.#write(entry, record, before, options);
    // Marks that the relay lacks are recorded after the next save.
    this.#record = isWritten ? record : { ...record, live: before.live };
    this.#generation ??= record.generation;
    return seen !== undefined && (lost !== undefined || this.isDeletedCopy(seen.ids));
  }

  /** If the key was provably deleted after `seen`, returns the marks that it has lost. There may be none. */
  async #lostMarks(seen: Seen, record: IdentityRecord): Promise<Mark[] | undefined> {
    if (!seen.context?.length) return undefined;
    const marks = this.#marksOf(seen.ids, []);
    const since = await this.#readSince(seen);
    if (since) {
      if (since.unresolved !== undefined || !isGone(since, seen.ids)) return undefined;
      return marks.filter((mark) => !holds(since.ids, mark));
    }
    // After a sloppy write, only fallback replicas may have the document.
    if (!this.#gateway.documents.options({}).strict) return undefined;
    // The comparison of the record covers a document that it knows, and needs all primaries only once.
    if ([...record.live, ...record.deleted].some((mark) => holds(seen.ids, mark))) return undefined;
    const state = await this.#confirmAbsence(marks, await this.#read());
    return state.unresolved === undefined && lacksAll(state.ids, marks) ? marks : undefined;
  }

  /**
   * Reads all primaries if a state lacks all marks. Either the tombstone was collected, or the replicas with the
   * document are unreachable.
   */
  async #confirmAbsence(marks: Mark[], state: KeyState): Promise<KeyState> {
    return lacksAll(state.ids, marks) ? this.#read({ read: "all", strict: true }) : state;
  }

  /** Fails only with `Changed`, because a cluster that takes no writes can still serve documents. */
  async #write(entry: Entry, record: IdentityRecord, before: IdentityRecord, options: PutOptions): Promise<boolean> {
    const isSame = isDeepStrictEqual(record, before);
    if (isSame && record.live.length === 0) return true;
    try {
      await entry.putIfUnchanged(JSON.stringify(record), { ...options, ttlMs: RECORD_MS });
      return true;
    } catch (error) {
      if (!(error instanceof Changed)) this.#report(error);
      else if (!isSame) throw error;
      return false;
    }
  }

  /** Reads the key, and sorts the record's marks into live and deleted ones. */
  async #compare(record: IdentityRecord): Promise<void> {
    let state = await this.#read();
    const isHeld = (mark: Mark): boolean => holds(state.ids, mark);
    let isProven = false;
    let isRestored = false;
    if (!record.live.every(isHeld) || holdsAny(state.ids, record.deleted.flat())) {
      const since = await this.#readSince({ ids: record.live.flat(), context: Buffer.from(record.context, "base64") });
      if (since) {
        state = since;
        isProven = isGone(since, record.live.flat());
        isRestored = since.isReplaced && holdsAny(since.ids, record.deleted.flat());
      } else {
        state = await this.#confirmAbsence(record.live, state);
        isProven = lacksAll(state.ids, record.live);
      }
    }
    if (state.unresolved !== undefined) return;

    // A backup may lack the later marks of a document that it brings back.
    if (isRestored) record.deleted = [];
    const lost = isProven ? record.live.filter((mark) => !isHeld(mark)) : [];
    if (lost.length > 0) record.generation++;
    record.live = this.#marksOf(state.ids, [...record.live, ...record.deleted].filter(isHeld));
    record.deleted = distinct([...record.deleted.filter((mark) => !isHeld(mark)), ...lost]);
    if (record.live.length > 0) record.context = Buffer.from(state.context).toString("base64");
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

  /** Reads a state that follows an earlier one, which a lagging replica cannot supply. Returns nothing if none can. */
  async #readSince({ ids, context }: Seen): Promise<LaterState | undefined> {
    if (!context?.length) return undefined;
    try {
      return { ...(await this.#read({ atLeast: context })), isReplaced: false };
    } catch (error) {
      if (error instanceof Stale) return undefined;
      if (!(error instanceof InvalidContext)) throw error;
    }
    let state = await this.#read();
    // Rotating the signing key also invalidates contexts, and the gateway's own quorum may miss a live document.
    if (ids.length > 0 && !holdsAny(state.ids, ids)) state = await this.#read({ read: "quorum", strict: true });
    return { ...state, isReplaced: true };
  }

  #read(options?: QueryOptions): Promise<KeyState> {
    return this.#source.read({ ...options, signal: this.#stop.signal });
  }

  readonly #report = (error: unknown): void => {
    if (this.#stop.signal.aborted || error instanceof Closed || isTemporary(error)) return;
    this.#gateway.report(error, this.#name);
  };
}

/** Returns whether the document that had these ids is gone. A backup may hold an older version, with only some of them. */
function isGone(state: LaterState, ids: number[]): boolean {
  return state.isReplaced ? !holdsAny(state.ids, ids) : !holds(state.ids, ids);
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
