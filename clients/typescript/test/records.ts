// The partition of a scripted relay that holds the records of one document.

import * as wire from "../src/generated/merganser/v1/kv.js";
import { failure, holding, written } from "./node.js";

const NO_QUORUM = failure({ notEnoughReplicas: {} });

export function isRecordKey(key: Buffer): boolean {
  return String(key).startsWith("identity/");
}

export class Records {
  entries = new Map<string, Buffer>();
  /** Runs before each scan. */
  beforeScan: (() => void) | undefined;
  /** Runs after each put. */
  afterPut: (() => void) | undefined;
  /** Whether writes have no effect, as if they were still on their way. */
  areDelayed = false;
  /** Without a quorum of primaries, only sloppy gets and writes succeed. */
  hasQuorum = true;
  putFailure: object | undefined;
  failedPuts = 0;
  storesFailedPuts = false;

  get summary(): Buffer | undefined {
    return this.entries.get("");
  }

  get({ sortKey, read }: wire.GetRequest): object {
    return this.#lacks(read) ? NO_QUORUM : holding(this.entries.get(String(sortKey)));
  }

  scan({ key }: wire.ScanRequest): object {
    this.beforeScan?.();
    if (!this.hasQuorum) return NO_QUORUM;
    const items = [...this.entries].map(([name, value]) => ({
      key,
      sortKey: Buffer.from(name),
      reply: holding(value),
    }));
    return wire.ScanReply.create({ items: items.sort((one, other) => one.sortKey.compare(other.sortKey)) });
  }

  put({ sortKey, value, write }: wire.PutRequest): object {
    if (this.#lacks(write)) return NO_QUORUM;
    if (this.putFailure) {
      this.failedPuts++;
      if (this.storesFailedPuts) this.entries.set(String(sortKey), value);
      return this.putFailure;
    }
    if (!this.areDelayed) this.entries.set(String(sortKey), value);
    this.afterPut?.();
    return written();
  }

  delete({ sortKey }: wire.DeleteRequest): object {
    if (!this.areDelayed) this.entries.delete(String(sortKey));
    return written();
  }

  #lacks(quorum: wire.Quorum | undefined): boolean {
    return !this.hasQuorum && quorum?.strictness === wire.Quorum_Strictness.STRICTNESS_STRICT;
  }
}
