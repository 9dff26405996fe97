// The options of the client and of its calls.

import type { Dot, WriteMerge } from "./generated/merganser/v1/kv.js";
import type { Bytes } from "./input.js";

/** The PEM files of a TLS client, each as a path or as its contents in a `Uint8Array`. */
export interface TlsFiles {
  /** The authority that signed the nodes' certificates. */
  ca: string | Uint8Array;
  /** The client's own certificate, if the nodes require one. */
  cert?: string | Uint8Array;
  key?: string | Uint8Array;
}

export interface ConnectOptions {
  /**
   * A directory with `ca.crt` and optionally `tls.crt` and `tls.key`, as `merganser dev` and `merganser cert client`
   * write it, or the single files. Default: plaintext.
   */
  tls?: string | TlsFiles;
  /** An access token, as `merganser user add` prints it. */
  token?: string;
  /** A file that holds the access token. */
  tokenFile?: string;
  /** The default time for a request, including its retries. Default: 10,000. */
  timeoutMs?: number;
  /** The time for one attempt, after which the client tries the next node. Default: 3,000, or less if it hangs. */
  attemptTimeoutMs?: number;
  /** The most attempts for one request; 1 disables retries. Default: 10. */
  attemptsMax?: number;
  /** The most requests in flight. Further ones wait, which only an explicit `timeoutMs` counts. Default: 256. */
  inFlightMax?: number;
  /**
   * The datacenter to which all requests go, wherever the given addresses lie. The client never fails over to another
   * one. Default: that of the first node that responds.
   */
  localDatacenter?: string;
  /**
   * Whether small requests share a stream, which costs much less CPU time than a call for each. With true, even a lone
   * request waits for a stream. Default: they do while several are in flight.
   */
  pipelined?: boolean;
  /**
   * Whether a request goes to a primary of its key, if the client has its address. With false, all go to the first
   * address that works. Default: true.
   */
  followTopology?: boolean;
}

export interface CallOptions {
  /** The time for a request, including its retries. Each page of a scan and each step of an update has its own. */
  timeoutMs?: number;
  /** Ends the call with `AbortError`, or with `Uncertain` if a write may already have arrived. */
  signal?: AbortSignal;
  /** The caller's span, in the W3C Trace Context format. An invalid one is ignored. */
  traceparent?: string;
  /** @internal One attempt may take all the time, because the node is expected to work that long. */
  isSlow?: boolean;
  /** @internal The request skips the queue, and makes any number of attempts of at most this length. */
  urgentAttemptMs?: number;
}

/** How many of a key's replicas must respond: in all datacenters together, in the client's, or in each. */
export type Quorum = "one" | "quorum" | "all" | "local-one" | "local-quorum" | "each-quorum" | number;

export interface ReadOptions extends CallOptions {
  /** Default: the keyspace's R. */
  read?: Quorum;
  /** Whether only primaries count toward the quorum, and no fallback replicas. Default: the keyspace's setting. */
  strict?: boolean;
}

export interface WriteOptions extends CallOptions {
  /** Default: the keyspace's W. */
  write?: Quorum;
  /**
   * The 16 bytes that identify this one write; see `Client.newRequestId`. A handle, a whole batch and an update refuse
   * it, because they make several different writes. Default: a new id.
   */
  requestId?: Uint8Array;
  /** Whether only primaries count toward the quorum, and no fallback replicas. Default: the keyspace's setting. */
  strict?: boolean;
}

export interface QueryOptions extends ReadOptions {
  /** The result includes every write that this context covers, or the read fails with `Stale`. */
  atLeast?: Uint8Array;
}

export interface GetOptions extends QueryOptions {
  /** Returns all versions without calling the keyspace's plugin. */
  siblings?: boolean;
}

export interface PutOptions extends WriteOptions {
  /** The time after which the value reads as deleted; 0 means never. Default: the keyspace's. */
  ttlMs?: number;
  /** Whether an update restarts the keyspace's TTL, instead of keeping the value's expiry. */
  renewTtl?: boolean;
  /** @internal The expiry that an update keeps. */
  expiresAtMs?: bigint;
  /** @internal */
  refuseOverlap?: boolean;
  contentType?: string;
}

export interface UpdateOptions {
  /**
   * Which concurrent writes make the update start again. With true, all do, which protects a rule across fields. With
   * false, none do: the keyspace's policy settles the conflict, and may discard a change. Default: in a keyspace that
   * merges at write, those that changed the same part of the value; in others, all.
   */
  ifUnchanged?: boolean;
}

export interface DocumentUpdateOptions<T> extends UpdateOptions {
  /** Resolves siblings that the plugin could not merge. The result is stored, and then edited. */
  onConflict?: (siblings: T[]) => T | Promise<T>;
  /** Gets the report if the edit was merged with concurrent writes. */
  onMerge?: (merge: WriteMerge) => void;
}

export interface PatchOptions extends WriteOptions {
  /**
   * Applies the patch to the document that was read with this context, and merges the result like a put. Use this if
   * the patch has array indexes, which other writes may shift.
   */
  context?: Uint8Array;
  /** The `Entry.base` that belongs to the context. */
  base?: Bytes;
  /** Fails with `Changed` if the key has a version that this context does not cover. */
  ifUnchangedSince?: Uint8Array;
  /** The time after which the document reads as deleted; 0 means never. Default: it keeps its expiry. */
  ttlMs?: number;
}

export interface ApplyOptions extends WriteOptions {
  /** The operation acts on a state that covers this context, and a removal affects only what the context covers. */
  context?: Uint8Array;
  /** If the key has no value, the time after which the new one expires; 0 means never. Default: the keyspace's. */
  ttlMs?: number;
  /** Makes an existing value, too, live for at least the TTL from now. */
  extendTtl?: boolean;
  /**
   * Fails with `NotEnoughReplicas` unless R primaries can be read first, as a removal without a context always does.
   * Otherwise the result has `missedReadQuorum`, and its answer may lack earlier writes.
   */
  requireReadQuorum?: boolean;
  /**
   * Fails with `Changed` if the value that `context` saw was deleted or has expired, even if the key has a new one.
   * Once the tombstone has been collected, it fails with `Stale`.
   */
  unlessRemoved?: boolean;
  /**
   * The dots of earlier operations on this key. A removal takes what they added, even at a node that has yet to
   * receive them. The client adds those of its own operations.
   */
  observed?: readonly Dot[];
  /**
   * A query of the state right after the operation, whose result is in `Written.answer`. If it fails, the operation
   * has no effect.
   */
  query?: Bytes;
}

/** The defaults for all calls through one `Keyspace`. */
export type KeyspaceOptions = ReadOptions & PutOptions & Pick<ApplyOptions, "extendTtl" | "requireReadQuorum">;

/** What a delete is based on. */
export type DeleteBasis =
  /** Replaces the versions that the context covers, and leaves any others. In an atomic keyspace, it is a condition. */
  | { context: Uint8Array }
  /** Like `context`, but fails with `Changed` if the key has other versions. It needs a majority of the primaries. */
  | { ifUnchangedSince: Uint8Array }
  /** Replaces nothing, except in `lww` and atomic keyspaces, where the latest write wins. */
  | { blind: true };

/** What a put is based on. With `ifAbsent`, it fails with `Changed` if the key has a value. */
export type PutBasis = (DeleteBasis | { ifAbsent: true } | { base: Bytes }) & {
  /**
   * The value that was read or put with the context, if that result had `acceptsBase`. `Entry.put` supplies it. In a
   * keyspace that merges at write, the put is then merged even if `context` is missing, empty or no longer valid.
   */
  base?: Bytes;
  /** Only for lattice keyspaces; see `ApplyOptions.unlessRemoved`. */
  unlessRemoved?: boolean;
};

export interface LeaseOptions extends CallOptions {
  /** The time within which the lease ends if this process dies, from 3 seconds to a day. */
  ttlMs: number;
  /** Fails with `Changed` if another holder still has the lease after this time; 0 tries once. Default: no limit. */
  waitMs?: number;
}

export interface ScanOptions extends ReadOptions {
  /** Only sort keys with this prefix. */
  prefix?: Bytes;
  /** The first sort key, inclusive. */
  from?: Bytes;
  /** The last sort key, exclusive. */
  to?: Bytes;
  backwards?: boolean;
  /** The most keys in one page, from 1 to 4,096. */
  pageLimit?: number;
  /** Continues a scan with the same options from the `next` of one of its pages. */
  page?: Uint8Array;
  /** Scans one of `count` disjoint parts of a whole keyspace, counted from 0. */
  segment?: { index: number; count: number };
  /**
   * For a replicated type, makes each entry's value the answer to this query: `""` gives a counter's total. Such a
   * scan does not wait for the writes of a session.
   */
  query?: Bytes;
}

export interface WatchOptions extends ReadOptions {
  /** Continues from a `synced` event, in any process. If the cluster cannot, the watch begins with `reset`. */
  cursor?: Uint8Array;
  /** See `ScanOptions.query`. */
  query?: Bytes;
}

export type WatchPartitionOptions = WatchOptions & Pick<ScanOptions, "prefix" | "from" | "to">;

export interface FeedOptions extends CallOptions {
  /** Continues from a `checkpoint` event, in any process. Without it, the feed lists all keys first. */
  cursor?: Uint8Array;
  /**
   * Declares that the caller handles `reset` at any time. Without it, a feed that cannot continue from its cursor
   * throws `InvalidArgument`, because a caller that ignored the reset would keep deleted keys forever.
   */
  allowReset?: boolean;
  /**
   * Starts without a listing, both at first and after a reset, which also works while a node is down. Every change
   * after `reset` is delivered, and no `listingDone` follows.
   */
  fromNow?: boolean;
  /** Follows one of up to 64 disjoint parts, counted from 0. A cursor also works for any part of its segment. */
  segment?: { index: number; count: number };
  /** The most keys between two checkpoints, from 1 to 4,096. Default: 250. */
  pageLimit?: number;
  /** See `ScanOptions.query`. */
  query?: Bytes;
}
