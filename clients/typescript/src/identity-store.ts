// Keeps the records of one document in a partition of the relay.
//
// Each write adds an entry under a random sort key, and then deletes the entries that it has merged. Concurrent records
// are therefore all kept, and a write needs neither a condition nor a primary.
//
// A conditional write would need a majority of the record's primaries, in all datacenters together. Only the summary is
// written with a condition.
//
// Opening and closing a document each read and write its record, and a first save reads it twice and writes it up to
// twice. A read is a scan, and a write is usually two puts, a get and a delete.

import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import type { Entry } from "./entry.js";
import { Changed, Uncertain } from "./errors.js";
import type { Gateway } from "./gateway.js";
import { type IdentityRecord, NO_RECORD } from "./identity-record.js";
import { parseJson } from "./json.js";
import type { Keyspace } from "./keyspace.js";
import type { ReadOptions } from "./options.js";
import { partitionOf } from "./relay.js";
import { isTemporary } from "./retry.js";

/** How long a record lasts after its document was last opened or closed, or was found deleted. */
const RECORD_MS = 365 * 24 * 3_600_000;
/** How long an open room waits for the record's primaries. It then uses what it knows or can reach of the record. */
const READ_MS = 2000;
/** Longer than one attempt, so that the client can leave a silent node. */
const WRITE_MS = 4000;
/** How long an open room reads only the summary after a failed scan. A first save would otherwise wait for several. */
const SCAN_PAUSE_MS = 10_000;
/**
 * The sort key of a copy of the latest record. Unlike a scan, a get of it needs only one primary. It also serves a scan
 * that sees a write's deletes but not its new entry.
 */
const SUMMARY = "";

export interface StoredRecord {
  record: IdentityRecord;
  /** The entries that hold it. */
  sortKeys: string[];
}

export interface Listing {
  records: StoredRecord[];
  /** Whether a quorum of the primaries has answered. */
  isComplete: boolean;
}

export class IdentityStore {
  readonly #relay: Keyspace;
  readonly #partition: string;
  readonly #isStrict: boolean;
  /** The entries as they were last read or written, by their sort keys. */
  #known = new Map<string, IdentityRecord>();
  #scanAgainAt = 0;
  /** The entry whose put has failed, and may yet be stored. */
  #unconfirmed: [string, IdentityRecord] | undefined;

  constructor({ documents, relay }: Gateway, name: string, signal: AbortSignal) {
    this.#relay = relay.with({ signal });
    this.#partition = `identity/${partitionOf(documents, name)}`;
    this.#isStrict = documents.options({}).strict === true;
  }

  /** Reads the records. For a room that is open, those that are known take the place of unreachable ones. */
  async read(isOpen: boolean): Promise<Listing> {
    if (!isOpen || performance.now() >= this.#scanAgainAt) {
      const needsQuorum = !isOpen && this.#isStrict;
      try {
        await this.#scan(needsQuorum ? {} : { timeoutMs: READ_MS });
        return this.#list(true);
      } catch (error) {
        if (needsQuorum || !isTemporary(error)) throw error;
        this.#scanAgainAt = performance.now() + SCAN_PAUSE_MS;
      }
    }
    try {
      const entry = await this.#relay.get(this.#partition, { strict: false, ...(isOpen && { timeoutMs: READ_MS }) });
      if (entry.exists) this.#known.set(SUMMARY, recordOf(entry));
    } catch (error) {
      if (!isOpen || !isTemporary(error)) throw error;
    }
    return this.#list(false);
  }

  /** Stores a record that includes the `merged` ones, and returns whether it has become the summary. */
  async write(record: IdentityRecord, { records, isComplete }: Listing, merged: StoredRecord[]): Promise<boolean> {
    const options = { blind: true, timeoutMs: WRITE_MS } as const;
    // Otherwise each retry would add an entry while puts are stored, but not acknowledged.
    if (this.#unconfirmed) await this.#add(...this.#unconfirmed);
    await this.#add(randomUUID(), record);
    const replaced = merged.flatMap(({ sortKeys }) => sortKeys).filter((sortKey) => sortKey !== SUMMARY);
    for (const sortKey of replaced) this.#known.delete(sortKey);
    // The summary may hold a record that was not read, and only fallback replicas may have the new entry.
    if (!isComplete) return false;
    try {
      const [isSummary] = await Promise.all([
        merged.length === records.length && this.#summarize(record, merged),
        ...replaced.map((sortKey) => this.#relay.delete([this.#partition, sortKey], options)),
      ]);
      return isSummary;
    } catch (error) {
      if (error instanceof Changed || isTemporary(error)) return false;
      throw error;
    }
  }

  async #add(sortKey: string, record: IdentityRecord): Promise<void> {
    const options = { blind: true, ttlMs: RECORD_MS, timeoutMs: WRITE_MS } as const;
    try {
      await this.#relay.put([this.#partition, sortKey], JSON.stringify(record), options);
    } catch (error) {
      // The caller goes on to change its record.
      if (error instanceof Uncertain) this.#unconfirmed = [sortKey, structuredClone(record)];
      throw error;
    }
    if (this.#unconfirmed?.[0] === sortKey) this.#unconfirmed = undefined;
    this.#known.set(sortKey, record);
  }

  /** Replaces only a summary that was merged, because a reader that cannot scan would lose the other record. */
  async #summarize(record: IdentityRecord, merged: StoredRecord[]): Promise<boolean> {
    const entry = await this.#relay.get(this.#partition, { timeoutMs: READ_MS });
    if (entry.exists && !merged.some((stored) => isDeepStrictEqual(stored.record, recordOf(entry)))) return false;
    await entry.putIfUnchanged(JSON.stringify(record), { ttlMs: RECORD_MS, timeoutMs: WRITE_MS });
    this.#known.set(SUMMARY, record);
    return true;
  }

  async #scan(options: ReadOptions): Promise<void> {
    const found = new Map<string, IdentityRecord>();
    for await (const entry of this.#relay.scan(this.#partition, options)) {
      found.set(entry.sortKey.toString(), recordOf(entry));
    }
    this.#known = found;
  }

  #list(isComplete: boolean): Listing {
    const records: StoredRecord[] = [];
    for (const [sortKey, record] of this.#known) {
      const same = records.find((other) => isDeepStrictEqual(other.record, record));
      if (same) same.sortKeys.push(sortKey);
      else records.push({ record, sortKeys: [sortKey] });
    }
    return { records, isComplete };
  }
}

function recordOf({ value }: Entry): IdentityRecord {
  return { ...NO_RECORD, ...(value && (parseJson(value) as IdentityRecord)) };
}
