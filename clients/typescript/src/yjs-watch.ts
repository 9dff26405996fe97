// Watches a Yjs document. After a listing has delivered the whole state, each poll asks only for what is new.
//
// An answer to `?since=` does not show that the key has lost edits, as when it was deleted and written again between two
// polls. So each poll also asks for every client's last known clock, and the key is listed again if one is missing.

import * as Y from "yjs";
import { InvalidValue, type MerganserError } from "./errors.js";
import { typed } from "./failures.js";
import * as wire from "./generated/merganser/v1/kv.js";
import type { KeyParts } from "./input.js";
import { Poller } from "./polling.js";
import { quorum } from "./requests.js";
import type { Store } from "./store.js";
import { IdSet } from "./yjs-ids.js";
import { decode, type Decoded, structPart } from "./yjs-parts.js";
import { Stored } from "./yjs-updates.js";

/** So many clients always fit a query of 64 KiB. The edits of further ones are delivered each time. */
const VECTOR_CLIENTS_MAX = 2500;
/** A client's last value is not asked for again if it is larger. */
const REPEATED_BYTES_MAX = 256;
const NO_CURSOR = Buffer.alloc(0);

export interface State {
  type: "state";
  /** All that the key has. */
  stored: Stored;
  /** The whole document, or at least what the previous state lacked. */
  updates: (Decoded & { bytes: Uint8Array })[];
  isWhole: boolean;
  context: Uint8Array | undefined;
  unresolved: string | undefined;
  /** Whether the key is unresolved only until the plugin has validated a put. */
  isPending: boolean;
}

export type Polled = State | { type: "unchanged" } | { type: "interrupted"; error: MerganserError };

export class DocumentWatch {
  readonly #store: Store;
  readonly #poller: Poller;
  readonly #request: wire.WatchRequest;
  /** The structs of the latest resolved state. */
  #delivered = new IdSet();
  /** The clients whose last value is too large to repeat. */
  readonly #large = new Set<number>();
  #isResolved = true;

  constructor(store: Store, key: KeyParts, signal: AbortSignal) {
    const options = store.options({ signal });
    this.#store = store;
    this.#poller = new Poller(store, options);
    this.#request = wire.WatchRequest.create({
      keyspace: store.name,
      ...key,
      read: quorum(options.read, options.strict),
    });
  }

  /** Makes the next poll return the whole state at once. */
  restart(): void {
    this.#request.cursor = NO_CURSOR;
  }

  /** Waits for a change. */
  async poll(): Promise<Polled> {
    const isListing = this.#request.cursor.length === 0;
    const vector = isListing ? undefined : this.#vector();
    const query = vector && Buffer.from(`?since=${Buffer.from(Y.encodeStateVector(vector)).toString("hex")}`);
    let polled: wire.WatchReply;
    let reply: wire.GetReply | undefined;
    try {
      polled = await this.#poller.watch({ ...this.#request, query });
      const item = polled.items.at(-1);
      reply = item && (await this.#poller.read(item));
    } catch (error) {
      this.restart();
      if (this.#poller.survives(error)) return { type: "interrupted", error: typed(error) };
      // Unlike a query, a plain read needs no plugin, and its answer may have any size.
      if (query) return this.poll();
      throw error;
    }
    this.#request.cursor = Buffer.from(polled.cursor);
    if (!reply && !polled.listingDone) return { type: "unchanged" };

    const isFound = reply?.state === wire.State.STATE_FOUND;
    const state = this.#read(isFound ? reply : undefined);
    if (isFound && vector) {
      if (polled.reset || state.unresolved !== undefined || !this.#continues(state, vector)) {
        this.restart();
        return this.poll();
      }
      state.isWhole = false;
      for (const [client, clock] of vector) if (clock > 0) state.stored.structs.add(client, 0, clock);
    }
    this.#isResolved = state.unresolved === undefined;
    if (this.#isResolved) this.#record(state);
    return state;
  }

  /** Returns the state vector to ask with, unless the answer could not be checked. */
  #vector(): Map<number, number> | undefined {
    if (!this.#isResolved) return undefined;
    const clocks = this.#delivered
      .startedClients()
      .map((client) => ({ client, next: this.#delivered.nextClock(client) }));
    const longest = clocks.sort((a, b) => b.next - a.next).slice(0, VECTOR_CLIENTS_MAX);
    if (longest.every(({ client }) => this.#large.has(client))) return undefined;
    return new Map(longest.map(({ client, next }) => [client, this.#large.has(client) ? next : next - 1]));
  }

  #continues({ stored }: State, vector: Map<number, number>): boolean {
    return [...vector].every(([client, clock]) => this.#large.has(client) || stored.structs.has(client, clock));
  }

  #record({ stored, updates }: State): void {
    this.#delivered = new IdSet(stored.structs);
    for (const struct of updates.flatMap(({ structs }) => structs)) {
      const { client, clock } = struct.id;
      const end = clock + struct.length;
      if (end !== this.#delivered.nextClock(client)) continue;
      if (structPart(struct, end - 1, 1).bytes.length > REPEATED_BYTES_MAX) this.#large.add(client);
      else this.#large.delete(client);
    }
  }

  #read(reply: wire.GetReply | undefined): State {
    const { key, sortKey = Buffer.alloc(0) } = this.#request;
    const entry = reply && this.#store.checkedEntry({ key, sortKey }, reply);
    const stored = new Stored();
    const updates: State["updates"] = [];
    for (const { value, apart } of entry?.siblings ?? []) {
      // The plugin has not accepted an operand that is set apart, so it could break the document.
      if (value === undefined || apart !== "") continue;
      try {
        updates.push({ ...decode(value), bytes: value });
      } catch (cause) {
        throw new InvalidValue(`the keyspace ${this.#store.name} holds no Yjs documents`, { cause });
      }
      stored.bytes += value.length;
    }
    for (const update of updates) stored.add(update);
    const isPending = reply?.resolution?.cause === wire.Unresolved_Cause.CAUSE_PENDING;
    const unresolved = entry?.unresolved;
    return { type: "state", stored, updates, isWhole: true, context: reply?.context, unresolved, isPending };
  }
}
