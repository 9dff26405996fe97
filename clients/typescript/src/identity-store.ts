// Keeps the records of one document in a partition of the relay.
//
// Each write adds an entry under a random sort key, and then deletes the entries that it has merged. Concurrent records
// are therefore all kept, and a write needs neither a condition nor a primary.

import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import type { Entry } from "./entry.js";
import { Changed } from "./errors.js";
import type { Gateway } from "./gateway.js";
import { type IdentityRecord, NO_RECORD } from "./identity-record.js";
import { parseJson } from "./json.js";
import type { Keyspace } from "./keyspace.js";
import type { ReadOptions } from "./options.js";
import { partitionOf } from "./relay.js";
import { isTemporary } from "./retry.js";

/** How long a record lasts after its document was last opened or closed, or was found deleted. */
const RECORD_MS = 365 * 24 * 3_600_000;
const READ_MS = 2000;
/** Longer than one attempt, so that the client can leave a silent node. */
const WRITE_MS = 4000;
/** How long an open room does without reads after a failed one. A first save would otherwise wait for several. */
const READ_PAUSE_MS = 10_000;
/**
 * The sort key of a copy of the latest record. Earlier builds know only this entry. Unlike a scan, a get of it needs no
 * primaries. It also serves a scan that sees a write's deletes but not its new entry.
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
  readonly #unwritten = new Map<string, IdentityRecord>();
  #readAgainAt = 0;

  constructor({ documents, relay }: Gateway, name: string, signal: AbortSignal) {
    this.#relay = relay.with({ signal });
    this.#partition = `identity/${partitionOf(documents, name)}`;
    this.#isStrict = documents.options({}).strict === true;
  }

  /** Reads the records. For a room that is open, those that are known take the place of unreachable ones. */
  async read(isOpen: boolean): Promise<Listing> {
    if (isOpen && performance.now() < this.#readAgainAt) return this.#list(false);
    const needsQuorum = !isOpen && this.#isStrict;
    try {
      await this.#scan(needsQuorum ? {} : { timeoutMs: READ_MS });
      return this.#list(true);
    } catch (error) {
      if (needsQuorum || !isTemporary(error)) throw error;
    }
    try {
      const entry = await this.#relay.get(this.#partition, { strict: false, ...(isOpen && { timeoutMs: READ_MS }) });
      if (entry.exists) this.#known.set(SUMMARY, recordOf(entry));
    } catch (error) {
      if (!isOpen || !isTemporary(error)) throw error;
    }
    this.#readAgainAt = performance.now() + READ_PAUSE_MS;
    return this.#list(false);
  }

  /**
   * Stores a record that includes the `merged` ones, and returns whether it has become the summary. If it cannot be
   * stored, reads return it until `flush` succeeds.
   */
  async write(record: IdentityRecord, { records, isComplete }: Listing, merged: StoredRecord[]): Promise<boolean> {
    const replaced = merged.flatMap(({ sortKeys }) => sortKeys).filter((sortKey) => sortKey !== SUMMARY);
    for (const sortKey of replaced) {
      this.#known.delete(sortKey);
      this.#unwritten.delete(sortKey);
    }
    await this.#add(randomUUID(), record);
    // The summary may hold a record that was not read, and only fallback replicas may have the new entry.
    if (!isComplete) return false;
    const options = { blind: true, timeoutMs: WRITE_MS } as const;
    const [isSummary] = await Promise.all([
      merged.length === records.length && this.#summarize(record, merged),
      ...replaced.map((sortKey) => this.#relay.delete([this.#partition, sortKey], options)),
    ]);
    return isSummary;
  }

  /** Stores the records whose writes have failed. */
  async flush(): Promise<void> {
    for (const [sortKey, record] of [...this.#unwritten]) await this.#add(sortKey, record);
  }

  async #add(sortKey: string, record: IdentityRecord): Promise<void> {
    this.#unwritten.set(sortKey, record);
    const options = { blind: true, ttlMs: RECORD_MS, timeoutMs: WRITE_MS } as const;
    await this.#relay.put([this.#partition, sortKey], JSON.stringify(record), options);
    this.#known.set(sortKey, record);
    this.#unwritten.delete(sortKey);
  }

  /** Replaces only a summary that was merged, because an earlier build keeps its record nowhere else. */
  async #summarize(record: IdentityRecord, merged: StoredRecord[]): Promise<boolean> {
    const entry = await this.#relay.get(this.#partition, { timeoutMs: READ_MS });
    if (entry.exists && !merged.some((stored) => isDeepStrictEqual(stored.record, recordOf(entry)))) return false;
    try {
      await entry.putIfUnchanged(JSON.stringify(record), { ttlMs: RECORD_MS, timeoutMs: WRITE_MS });
    } catch (error) {
      if (error instanceof Changed) return false;
      throw error;
    }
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
    for (const [sortKey, record] of new Map([...this.#known, ...this.#unwritten])) {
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
