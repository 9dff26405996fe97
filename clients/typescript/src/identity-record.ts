// What the relay records of a document's identity, and how concurrent records are merged.

export const LIVE_MARKS_MAX = 4;
const DELETED_MARKS_MAX = 32;
const AUTHORS_MAX = 16;

/** A document holds a mark if it holds all of its ids. */
export type Mark = number[];

export interface IdentityRecord {
  /** How many documents of this name were found deleted. */
  generation: number;
  live: Mark[];
  /** The context of a read that held the live marks, in base64. */
  context: string;
  deleted: Mark[];
  /** The latest anchor. */
  anchor?: number;
  /** Marks of the copies that may lack the live marks. They prove nothing, because the key may never get them. */
  authors: Mark[];
}

export const NO_RECORD: IdentityRecord = { generation: 0, live: [], context: "", deleted: [], authors: [] };

/** Returns the union of the records. Before it is stored, it needs the context of a read that held its live marks. */
export function merge(records: IdentityRecord[]): IdentityRecord {
  const merged = { ...NO_RECORD };
  for (const record of records) {
    const live = distinct([...merged.live, ...record.live]);
    merged.live = live.slice(0, LIVE_MARKS_MAX);
    addAuthors(merged, [...record.authors, ...live.slice(LIVE_MARKS_MAX)]);
    addDeleted(merged, record.deleted, []);
    if (record.generation < merged.generation) continue;
    merged.generation = record.generation;
    merged.context = record.context;
    merged.anchor = record.anchor ?? merged.anchor;
  }
  return merged;
}

export function addAnchor(record: IdentityRecord, anchor: number, authors: Mark[]): void {
  record.anchor = anchor;
  // The oldest marks stay, because a backup may hold no others.
  addAuthors(record, [...record.live.slice(LIVE_MARKS_MAX - 1), ...authors]);
  record.live = distinct([...record.live.slice(0, LIVE_MARKS_MAX - 1), [anchor]]);
}

function addAuthors(record: IdentityRecord, authors: Mark[]): void {
  record.authors = distinct([...record.authors, ...authors]).slice(-AUTHORS_MAX);
}

/** Records those of the marks as deleted that a key with these ids lacks. */
export function addDeleted(record: IdentityRecord, marks: Mark[], ids: number[]): void {
  const lost = marks.filter((mark) => !holds(ids, mark));
  record.deleted = distinct([...record.deleted, ...lost]).slice(-DELETED_MARKS_MAX);
}

/** Returns whether there are marks, and a document with these ids holds none of them. */
export function lacksAll(ids: number[], marks: Mark[]): boolean {
  return marks.length > 0 && !marks.some((mark) => holds(ids, mark));
}

export function holdsAny(ids: number[], wanted: number[]): boolean {
  const held = new Set(ids);
  return wanted.some((id) => held.has(id));
}

export function holds(ids: number[], mark: Mark): boolean {
  const held = new Set(ids);
  return mark.every((id) => held.has(id));
}

export function distinct(marks: Mark[]): Mark[] {
  return [...new Map(marks.map((mark) => [mark.join(), mark])).values()];
}
