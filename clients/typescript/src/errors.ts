// The errors of the client. Only `Uncertain` and `UncertainChange` mean that a write may have taken effect.

import { type Dot, type Problem, Uncertain_Cause } from "./generated/merganser/v1/kv.js";
import type { CallOptions, ReadOptions } from "./options.js";
import type { Outcome, Written } from "./results.js";

/** The base class of every error that the client raises. */
export abstract class MerganserError extends Error {
  /** Names the kind of error. All Merganser clients use the same codes. */
  abstract readonly code: string;
  readonly #problem: Problem | undefined;

  constructor(message: string, options: { problem?: Problem; cause?: unknown } = {}) {
    super(message, "cause" in options ? { cause: options.cause } : undefined);
    this.name = new.target.name;
    this.#problem = options.problem;
  }

  /** The node's full report, if a node sent the error: `problem.tooLarge.limitBytes`, for example. */
  get problem(): Problem | undefined {
    return this.#problem;
  }
}

/** No node responded in time. */
export class Unavailable extends MerganserError {
  readonly code = "unavailable";

  constructor(
    message: string,
    /** @internal Whether the last attempt may have reached its node. */
    readonly sent: boolean,
    problem?: Problem,
  ) {
    super(message, { problem });
  }
}

/** What an `Uncertain` needs to retry its write or look it up. */
export interface PendingWrite {
  readonly requestId: Buffer;
  retry(earlier: Uncertain, options: CallOptions): Promise<Written>;
  outcome(dot: Dot | undefined, options: ReadOptions): Promise<Outcome>;
}

/** The write may or may not take effect. Call `retry`: repeating the original call would be a second write. */
export class Uncertain extends MerganserError {
  readonly code = "uncertain";
  /** The dot that the write has if it takes effect, if a node reported one. */
  readonly dot: Dot | undefined;
  readonly #pending: PendingWrite | undefined;

  constructor(message: string, options: { problem?: Problem; cause?: unknown; pending?: PendingWrite } = {}) {
    super(message, options);
    this.dot = options.problem?.uncertain?.dot;
    this.#pending = options.pending;
  }

  /** Whether the key no longer shows if the write took effect. No retry can find out, so read the key instead. */
  get isForgotten(): boolean {
    return this.problem?.uncertain?.cause === Uncertain_Cause.CAUSE_FORGOTTEN;
  }

  /** The id with which any process can look the write up; see `Keyspace.outcome`. */
  get requestId(): Buffer | undefined {
    return this.#pending?.requestId;
  }

  /**
   * Sends the write again with the same id. If that fails, the write is still uncertain, except that a conditional one
   * may get `Changed`: then no attempt took effect.
   */
  async retry(options: CallOptions = {}): Promise<Written> {
    if (!this.#pending) throw this;
    return this.#pending.retry(this, options);
  }

  /**
   * Looks the write up. `unknown` is not final, because the write may still arrive from another replica. A write
   * to a replicated type cannot be looked up without a `dot`; retry it instead, and it counts once.
   */
  async outcome(options: ReadOptions = {}): Promise<Outcome> {
    if (!this.#pending) throw this;
    return this.#pending.outcome(this.dot, options);
  }
}

/** An administrative change may or may not take effect. */
export class UncertainChange extends MerganserError {
  readonly code = "uncertain";
  /** The id to pass to `Client.changeApplied`. Without one, no node can settle it, and the message says why. */
  readonly change =
    this.problem?.uncertain?.cause === Uncertain_Cause.CAUSE_UNACKNOWLEDGED
      ? undefined
      : this.problem?.uncertain?.change;
}

/** The caller's signal aborted the call, and nothing was changed. `cause` is the signal's reason. */
export class AbortError extends MerganserError {
  readonly code = "aborted";
}

/** The client was closed. */
export class Closed extends MerganserError {
  readonly code = "closed";
}

/** The condition of a conditional write does not hold. Read the key again and decide anew. */
export class Changed extends MerganserError {
  readonly code = "changed";
}

/** One value was required, but the key has siblings or its plugin failed. */
export class Unresolved extends MerganserError {
  readonly code = "unresolved";
}

/** No reachable replica has all the writes that a context or session covers. */
export class Stale extends MerganserError {
  readonly code = "stale";
}

/** Fewer replicas are reachable than the quorum requires. */
export class NotEnoughReplicas extends MerganserError {
  readonly code = "not_enough_replicas";
}

/** An administrative change could not reach a majority of the voters. */
export class NoMajority extends MerganserError {
  readonly code = "no_majority";
}

/** The key has too many or too large siblings. Read and merge them, and put with that context. */
export class SiblingLimit extends MerganserError {
  readonly code = "sibling_limit";
}

/** A lattice key has too many operands that its plugin has not merged. */
export class OperandLimit extends MerganserError {
  readonly code = "operand_limit";
}

/** A key, value or reply exceeds its size limit. */
export class TooLarge extends MerganserError {
  readonly code = "too_large";
}

/** The keyspace's plugin rejected the value or operation, or a stored value is not of the expected type. */
export class InvalidValue extends MerganserError {
  readonly code = "invalid_value";
}

/** An argument or option is invalid. */
export class InvalidArgument extends MerganserError {
  readonly code = "invalid_argument";
}

/** A put or delete has no context and is not marked as blind. */
export class ContextRequired extends MerganserError {
  readonly code = "context_required";
}

/** The node no longer has the value that a patch is based on. Pass it as `base`. */
export class BaseNeeded extends MerganserError {
  readonly code = "base_needed";
}

/** The context is corrupt, or belongs to another key or cluster. */
export class InvalidContext extends MerganserError {
  readonly code = "invalid_context";
}

/** The nodes do not yet know the key that signed this context or page token. */
export class UnknownSeal extends MerganserError {
  readonly code = "unknown_seal";
}

/** The keyspace does not exist. */
export class UnknownKeyspace extends MerganserError {
  readonly code = "unknown_keyspace";
}

/** The cluster has no datacenter of the name given as `localDatacenter`. */
export class UnknownDatacenter extends MerganserError {
  readonly code = "unknown_datacenter";

  constructor(
    readonly datacenter: string,
    /** The names of the cluster's datacenters. */
    readonly known: readonly string[],
  ) {
    super(`datacenter \`${datacenter}\` does not exist; the cluster has: ${known.join(", ")}`);
  }
}

/** The nodes have too much work in flight. */
export class Overloaded extends MerganserError {
  readonly code = "overloaded";
}

/** Requests for this key exceed the keyspace's rate limit. */
export class KeyTooHot extends MerganserError {
  readonly code = "key_too_hot";
}

/** The nodes' disks are full, so they accept only deletes. */
export class DiskFull extends MerganserError {
  readonly code = "disk_full";
}

/** The node's clock differs from other nodes', and the write depends on it. */
export class ClockSkew extends MerganserError {
  readonly code = "clock_skew";
}

/** The nodes are drained for shutdown. */
export class NotServing extends MerganserError {
  readonly code = "not_serving";
}

/** The write reached the node after its deadline. */
export class Late extends MerganserError {
  readonly code = "late";
}

/** The request id belongs to a different request. */
export class RequestIdReused extends MerganserError {
  readonly code = "request_id_reused";
}

/** The caller is not authenticated, or lacks a right. */
export class MissingRight extends MerganserError {
  readonly code = "missing_right";
}

/** A keyspace with this name exists already. */
export class AlreadyExists extends MerganserError {
  readonly code = "already_exists";
}

/** The named keyspace or plugin does not exist. */
export class NotFound extends MerganserError {
  readonly code = "not_found";
}

/** Another administrative change came first. */
export class Conflict extends MerganserError {
  readonly code = "conflict";
}

/** The cluster holds its maximum of keyspaces or plugins. */
export class LimitReached extends MerganserError {
  readonly code = "limit_reached";
}

/** The request is not allowed in the cluster's current state. */
export class Refused extends MerganserError {
  readonly code = "refused";
}

/** The node failed internally, or sent a reply that breaks the protocol. */
export class ServerError extends MerganserError {
  readonly code = "server";
}
