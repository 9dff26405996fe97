// Sets of Yjs ids. An id is a client and a clock, and names one character or value.

export interface Range {
  readonly clock: number;
  readonly len: number;
}

/** For each client, ranges that are sorted and disjoint. The delete sets of Yjs have this form. */
export interface Ids {
  readonly clients: ReadonlyMap<number, readonly Range[]>;
}

export class IdSet implements Ids {
  /** Ranges that touch are combined. */
  readonly clients = new Map<number, Range[]>();

  constructor(...sets: Ids[]) {
    for (const ids of sets) this.addAll(ids);
  }

  add(client: number, clock: number, len: number): void {
    let ranges = this.clients.get(client);
    if (!ranges) this.clients.set(client, (ranges = []));
    // Most ranges arrive in order, and need no search.
    const last = ranges.at(-1);
    if (!last || last.clock + last.len < clock) {
      ranges.push({ clock, len });
      return;
    }
    if (last.clock + last.len === clock) {
      ranges[ranges.length - 1] = { clock: last.clock, len: last.len + len };
      return;
    }
    const first = firstEndingAfter(ranges, clock - 1);
    let end = clock + len;
    let next = first;
    for (; next < ranges.length && ranges[next].clock <= end; next++) {
      clock = Math.min(clock, ranges[next].clock);
      end = Math.max(end, ranges[next].clock + ranges[next].len);
    }
    ranges.splice(first, next - first, { clock, len: end - clock });
  }

  addAll(ids: Ids): void {
    for (const [client, ranges] of ids.clients) {
      for (const { clock, len } of ranges) this.add(client, clock, len);
    }
  }

  /** Returns the parts of a range that are not in the set. */
  missing(client: number, clock: number, len: number): Range[] {
    const ranges = this.clients.get(client) ?? [];
    const end = clock + len;
    const rest: Range[] = [];
    for (let index = firstEndingAfter(ranges, clock); index < ranges.length && ranges[index].clock < end; index++) {
      const next = ranges[index];
      if (clock < next.clock) rest.push({ clock, len: next.clock - clock });
      clock = next.clock + next.len;
    }
    if (clock < end) rest.push({ clock, len: end - clock });
    return rest;
  }

  has(client: number, clock: number, len = 1): boolean {
    return this.missing(client, clock, len).length === 0;
  }

  /** Returns those of `ids` that are not in the set. */
  missingOf(ids: Ids): IdSet {
    const rest = new IdSet();
    for (const [client, ranges] of ids.clients) {
      const own = this.clients.get(client) ?? [];
      // Each save compares all deletions of a document. Nearly all are equal, and need no search.
      let next = 0;
      for (const { clock, len } of ranges) {
        if (next < own.length && own[next].clock === clock && own[next].len === len) {
          next++;
          continue;
        }
        for (const part of this.missing(client, clock, len)) rest.add(client, part.clock, part.len);
        next = firstEndingAfter(own, clock + len);
      }
    }
    return rest;
  }

  /** Returns the clients whose first clock is in the set, which are those of a state vector. */
  startedClients(): number[] {
    return [...this.clients.keys()].filter((client) => this.has(client, 0));
  }

  stateVector(): Map<number, number> {
    return new Map(this.startedClients().map((client) => [client, this.nextClock(client)]));
  }

  /** Returns a client's first clock that is not in the set, which is its entry in a state vector. */
  nextClock(client: number): number {
    return this.missing(client, 0, Infinity)[0].clock;
  }
}

/** Returns the index of the range that holds `clock`, or else of the next one. */
export function firstEndingAfter(ranges: readonly Range[], clock: number): number {
  let [low, high] = [0, ranges.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (ranges[middle].clock + ranges[middle].len > clock) high = middle;
    else low = middle + 1;
  }
  return low;
}
