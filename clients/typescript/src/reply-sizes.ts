// Estimates the size of a read's reply from earlier ones of its keyspace, so that the limiter can weigh it.

/** The estimate before the first reply. It is high, so that a first burst of large values starts slowly. */
const FIRST_BYTES = 256 << 10;
/** Each reply moves the estimate by one such part of the difference. */
const PARTS = 8;
const KEYSPACES_MAX = 1024;

export class ReplySizes {
  readonly #estimates = new Map<string, number>();

  estimate(keyspace: string): number {
    return this.#estimates.get(keyspace) ?? FIRST_BYTES;
  }

  record(keyspace: string, bytes: number): void {
    if (this.#estimates.size > KEYSPACES_MAX) this.#estimates.clear();
    this.#estimates.set(keyspace, (this.estimate(keyspace) * (PARTS - 1) + bytes) / PARTS);
  }
}
