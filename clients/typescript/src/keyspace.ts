// The handle through which a program reads and writes one keyspace.

import { batchGet, type BatchWrite, batchWrite, type BatchWriteWithId } from "./batch.js";
import { Conflicts } from "./conflicts.js";
import { Counter, JsonDocument, JsonMap, StringSet } from "./datatypes.js";
import { Entry, type SavedEntry } from "./entry.js";
import { InvalidArgument } from "./errors.js";
import { changes, type FeedEvent } from "./feed.js";
import { type KeyspaceSettings, KeyspacesService } from "./generated/merganser/v1/keyspaces.js";
import { PatchRequest_Format as Format } from "./generated/merganser/v1/kv.js";
import { type Bytes, type Key, type KeyParts, toKey, toValue } from "./input.js";
import type { Json } from "./json.js";
import { acquire, type Lease } from "./lease.js";
import type * as option from "./options.js";
import * as requests from "./requests.js";
import type { Outcome, PartialAnswer, QueryResult, Result, Written } from "./results.js";
import * as scan from "./scan.js";
import { Session } from "./session.js";
import { Store, type WriteId } from "./store.js";
import { type Round, update } from "./update.js";
import { watch, type WatchEvent } from "./watch.js";

/** A handle on one keyspace, from `Client.keyspace`. */
export class Keyspace {
  readonly #store: Store;

  /** @internal */
  constructor(store: Store) {
    this.#store = store;
  }

  get name(): string {
    return this.#store.name;
  }

  /** The handle for listing, explaining, settling and undoing this keyspace's conflicts. */
  get conflicts(): Conflicts {
    return new Conflicts(this.#store);
  }

  /** @internal */
  get store(): Store {
    return this.#store;
  }

  /** @internal Fills in this handle's defaults. */
  options(given: option.PutOptions | undefined): option.PutOptions {
    return this.#store.options(given);
  }

  /** @internal Asks the cluster for the keyspace's settings. */
  async settings(): Promise<KeyspaceSettings | undefined> {
    const { cluster, name, defaults } = this.#store;
    const { keyspace } = await cluster.run({
      kind: "read",
      limits: cluster.begin(defaults),
      send: (link, attempt) => link.call(KeyspacesService.get, { name }, attempt),
    });
    return keyspace?.settings;
  }

  /** Returns a handle with further default options, in the same session. */
  with(defaults: option.KeyspaceOptions): Keyspace {
    const { cluster, name, session } = this.#store;
    return new Keyspace(new Store(cluster, name, this.#store.options(defaults), session));
  }

  /**
   * Returns a handle with a session of its own, whose reads also never go back. Any handle reads what its client has
   * written. This one remembers the last 8,192 keys that were written or read through it, and also covers scans of a
   * partition. A read fails with `Stale` if no reachable replica is up to date.
   */
  session(): Keyspace {
    const { cluster, name, defaults } = this.#store;
    return new Keyspace(new Store(cluster, name, defaults, new Session(true)));
  }

  /** Reads a key. The entry of a missing key has no value, and can be written like any other. */
  async get(key: Key, options?: option.GetOptions): Promise<Entry> {
    const store = this.#store;
    const all = store.options(options);
    return store.get(store.getRequest(toKey(key), all), store.cluster.begin(all));
  }

  /** Recreates an entry from what `Entry.save` returned, without a request. */
  restore(saved: SavedEntry): Entry {
    return Entry.restore(this.#store, saved);
  }

  /** Writes a value. `options` must say what it is based on; `Entry.put` and `update` do that by themselves. */
  put(key: Key, value: Bytes, options: option.PutBasis & option.PutOptions): Promise<Written> {
    return this.#put(key, value, options);
  }

  /** Merges a state into a key of a lattice keyspace, which needs no context. */
  join(key: Key, value: Bytes, options?: option.PutOptions): Promise<Written> {
    return this.#put(key, value, options);
  }

  async #put(key: Key, value: Bytes, options: (option.PutOptions & requests.Basis) | undefined): Promise<Written> {
    const store = this.#store;
    const all = store.options(options);
    return store.write(requests.put(store.target(toKey(key), all), value, all), all);
  }

  /** Deletes the versions that a context covers. Only `lww` and atomic keyspaces take a blind delete. */
  async delete(key: Key, options: option.DeleteBasis & option.WriteOptions): Promise<Written> {
    const store = this.#store;
    const all = store.options(options);
    return store.write(requests.remove(store.target(toKey(key), all), all), all);
  }

  /**
   * Replaces a key's values with what `change` makes of them, or deletes them if it returns null. `values` is empty
   * for a missing key, and has several items if there are siblings.
   *
   * If the key is written in between, it is read again and `change` runs again. In a keyspace that merges at write,
   * that happens only if both changed the same part of the value; see `ifUnchanged`. The 100th time, the update fails
   * with `Changed`. The check needs a majority of the key's primaries, and otherwise fails with `NotEnoughReplicas`.
   *
   * The value keeps its expiry and its content type, unless `options` or the handle sets them.
   */
  async update(
    key: Key,
    change: (values: Buffer[]) => Bytes | null | Promise<Bytes | null>,
    options?: option.ReadOptions & option.PutOptions & option.UpdateOptions,
  ): Promise<Entry> {
    const decide = async (entry: Entry): Promise<Round> => {
      const edit = await change(entry.values);
      if ((edit as unknown) === undefined) {
        throw new InvalidArgument("`change` must return the new value, or null to delete the key");
      }
      return { edit };
    };
    return update(this, key, decide, options);
  }

  /**
   * Applies a JSON Patch (RFC 6902), or its text, in a keyspace that merges at write. Fails with `InvalidValue` if it
   * does not fit the document. The result's context covers no version, so read the key before a put.
   */
  patch(key: Key, operations: readonly object[] | Bytes, options?: option.PatchOptions): Promise<Written> {
    return this.#patch(key, operations, Format.FORMAT_JSON_PATCH, options);
  }

  /** Like `patch`, with a JSON Merge Patch (RFC 7396). It creates a missing document. */
  mergePatch(key: Key, fields: object | Bytes, options?: option.PatchOptions): Promise<Written> {
    return this.#patch(key, fields, Format.FORMAT_MERGE_PATCH, options);
  }

  async #patch(key: Key, patch: object | Bytes, format: Format, options?: option.PatchOptions): Promise<Written> {
    const store = this.#store;
    const all = store.options(options);
    const target = store.target(toKey(key), all);
    return store.write(requests.patch(target, patch, format, all, store.session.known(store.name, target)), all);
  }

  /** Applies an operation to a replicated type, in its plugin's format. Retries count once. */
  async apply(key: Key, operation: Bytes, options?: option.ApplyOptions): Promise<Written> {
    const store = this.#store;
    const all = store.options(options);
    return store.write(store.applyRequest(toKey(key), operation, all), all);
  }

  /**
   * Queries a replicated type through its plugin. The empty path selects the whole state. Fails with `Unresolved` if
   * the answer would lack a write that is quarantined or not yet validated.
   */
  async query(key: Key, path: Bytes = "", options?: option.QueryOptions): Promise<QueryResult> {
    return this.#store.query(toKey(key), path, this.#store.options(options));
  }

  /** @internal Like `query`, for a caller that syncs what has been merged and reports the rest. */
  async queryPartial(key: Key, path: Bytes, options?: option.QueryOptions): Promise<PartialAnswer> {
    return this.#store.queryPartial(toKey(key), path, this.#store.options(options));
  }

  /** Looks up a write that was `Uncertain`, from any process. */
  async outcome(key: Key, write: WriteId, options?: option.ReadOptions): Promise<Outcome> {
    return this.#store.outcome(toKey(key), write, this.#store.options(options));
  }

  /**
   * Iterates over a partition in sort key order or, without one, over the whole keyspace. A scan is not a snapshot.
   * It throws at a key that cannot be read; `scanPages` can go on after that.
   */
  async *scan(partition?: Bytes, options?: option.ScanOptions): AsyncGenerator<Entry> {
    for await (const { items } of this.scanPages(partition, options)) {
      for (const item of items) {
        if (!item.ok) throw item.error;
        yield item.value;
      }
    }
  }

  /** Like `scan`, page by page, each with a token from which the scan can be resumed. */
  scanPages(partition?: Bytes, options?: option.ScanOptions): AsyncGenerator<scan.Page> {
    return scan.pages(this.#store, partition, this.#store.options(options));
  }

  /** Like `scan`, without the values. It does not take the session into account. */
  scanKeys(partition?: Bytes, options?: option.ScanOptions): AsyncGenerator<KeyParts> {
    return scan.keys(this.#store, partition, this.#store.options(options));
  }

  /**
   * Watches one key, until the loop is left or `signal` aborts. A watch reports states, not writes: it may skip or
   * repeat a key's intermediate states, but never misses the final one. It throws only a permanent error or a failure
   * to start, and does not take part in a session.
   */
  async *watch(key: Key, options?: option.WatchOptions): AsyncGenerator<WatchEvent, never> {
    return yield* watch(this.#store, toKey(key), this.#store.options(options));
  }

  /** Like `watch`, for the keys of a partition that `scan` would return. */
  async *watchPartition(partition: Bytes, options?: option.WatchPartitionOptions): AsyncGenerator<WatchEvent, never> {
    return yield* watch(this.#store, { key: toKey([partition, ""]).key }, this.#store.options(options));
  }

  /**
   * Follows the change feed, until the loop is left or `signal` aborts. The keyspace needs the setting `changeFeedMs`.
   * Like a watch, the feed reports states, throws only a permanent error or a failure to start, and does not take part
   * in a session.
   */
  async *changes(options?: option.FeedOptions): AsyncGenerator<FeedEvent, never> {
    return yield* changes(this.#store, this.#store.options(options));
  }

  /** Reads any number of keys within one timeout, and returns one result for each, in order. */
  async batchGet(keys: readonly Key[], options?: Omit<option.GetOptions, "atLeast">): Promise<Result<Entry>[]> {
    return batchGet(this.#store, keys, this.#store.options(options));
  }

  /** Performs any number of writes within one timeout, and returns one result for each, in order. It is no transaction. */
  async batchWrite(
    writes: readonly BatchWrite[] | readonly BatchWriteWithId[],
    options?: option.PutOptions,
  ): Promise<Result<Written>[]> {
    return batchWrite(this.#store, writes, this.#store.options(options));
  }

  /** Waits until `key` is free, stores `holder` in it, and keeps renewing it. The keyspace must be atomic. */
  async acquireLease(key: Key, holder: Bytes, options: option.LeaseOptions): Promise<Lease> {
    return acquire(this.#store, toKey(key), toValue("the holder", holder), this.#store.options(options));
  }

  /** Returns a key of a `pn-counter` keyspace as a counter. */
  counter(key: Key): Counter {
    return new Counter(this, key);
  }

  /** Returns a key of an `or-set` keyspace as a set. */
  stringSet(key: Key): StringSet {
    return new StringSet(this, key);
  }

  /** Returns a key of an `lww-map` keyspace as a map. */
  map<T extends object = Record<string, Json>>(key: Key): JsonMap<T> {
    return new JsonMap(this, key);
  }

  /** Returns a key of a `json-merge` keyspace as a document. */
  document<T = Json>(key: Key): JsonDocument<T> {
    return new JsonDocument(this, key);
  }
}
