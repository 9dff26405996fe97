// Whether, where and when to retry a failed attempt, and what to report in the end. This module does no I/O.

import { MerganserError, Unavailable, Uncertain } from "./errors.js";
import { isInternal } from "./failures.js";
import {
  Problem_Effect,
  Problem_Retry,
  Uncertain_Cause,
  type Unresolved,
  Unresolved_Cause,
} from "./generated/merganser/v1/kv.js";

const PAUSE_MS = 20;
const PAUSE_MAX_MS = 1000;
/** The reasons by which nodes before release 0.1.4 report these causes. */
const RELEASED_TIMEOUT_REASON = "no answer before the request's deadline";
const RELEASED_PENDING_REASON = /not validated yet|no answer in time/;
/** With less time left, the attempt that the plugin outlasted already had about all of it. */
const SLOW_ATTEMPT_MIN_MS = 1000;

/** The state of a request after an attempt has failed. */
export interface RetryState {
  /** The number of attempts made, including this one. */
  attempts: number;
  attemptsMax: number;
  /** The index of the node that was just tried. */
  node: number;
  nodes: number;
  remainingMs: number;
  /** Whether attempts of this write at several nodes count once. */
  cancelsDuplicates?: boolean;
}

export interface Step {
  node: number;
  afterMs: number;
}

/** Returns the next attempt, or undefined to give up. `jitter` is between 0 and 1. */
export function nextStep(state: RetryState, error: MerganserError, jitter: number): Step | undefined {
  if (state.attempts >= state.attemptsMax) return undefined;
  if (isPluginTimeout(error)) {
    return state.remainingMs >= SLOW_ATTEMPT_MIN_MS ? { node: state.node, afterMs: 0 } : undefined;
  }
  const pauseMs = Math.min(PAUSE_MS * 2 ** (state.attempts - 1), PAUSE_MAX_MS) * (0.5 + jitter / 2);
  const step = choose(state, error, pauseMs);
  return step && step.afterMs < state.remainingMs ? step : undefined;
}

function choose(
  { attempts, node, nodes, cancelsDuplicates }: RetryState,
  error: MerganserError,
  pauseMs: number,
): Step | undefined {
  const isFirstRound = attempts < nodes;
  const other = (afterMs: number): Step => ({ node: (node + 1) % nodes, afterMs });
  const { problem } = error;
  switch (error.code) {
    // The same node recognizes the request id, but may be cut off from its peers.
    case "uncertain":
      if (cancelsDuplicates && problem?.uncertain?.cause === Uncertain_Cause.CAUSE_UNACKNOWLEDGED) {
        return other(pauseMs);
      }
      return error instanceof Uncertain && error.isForgotten ? undefined : { node, afterMs: pauseMs };
    // Another node may be healthy, so do not back off until each has been tried.
    case "unavailable":
    case "late":
    case "not_serving":
      if (error instanceof Unavailable && problem?.retry === Problem_Retry.RETRY_SAME_NODE) {
        return { node, afterMs: pauseMs };
      }
      return other(isFirstRound ? 0 : pauseMs);
    // One node that reaches too few replicas may be partitioned. If a second one does too, they are down.
    case "not_enough_replicas":
      return other(isFirstRound && attempts === 1 ? 0 : pauseMs);
    case "no_majority":
      return other(pauseMs);
    case "overloaded":
    case "key_too_hot":
      return other(Math.max(pauseMs, (problem?.overloaded ?? problem?.keyTooHot)?.retryAfterMs ?? 0));
    // These belong to one node, and waiting does not help.
    case "disk_full":
    case "clock_skew":
    case "stale":
    case "unknown_seal":
      return isFirstRound ? other(0) : undefined;
    default:
      return isInternal(error) && isFirstRound ? other(0) : undefined;
  }
}

/** Returns whether an attempt ran out of time while the plugin was at work. The next gets all the remaining time. */
export function isPluginTimeout(error: MerganserError): boolean {
  return causeOf(error.problem?.unresolved) === Unresolved_Cause.CAUSE_TIMED_OUT;
}

/** Returns why a plugin gave no result, from the detail of an error or from the resolution of a read. */
export function causeOf(failure: Unresolved | undefined): Unresolved_Cause | undefined {
  if (failure?.cause !== Unresolved_Cause.CAUSE_UNSPECIFIED) return failure?.cause;
  if (failure.reason === RELEASED_TIMEOUT_REASON) return Unresolved_Cause.CAUSE_TIMED_OUT;
  return RELEASED_PENDING_REASON.test(failure.reason) ? Unresolved_Cause.CAUSE_PENDING : undefined;
}

/** Returns whether another attempt may have a different result. */
export function isRetryable(error: MerganserError): boolean {
  return nextStep({ attempts: 1, attemptsMax: 2, node: 0, nodes: 2, remainingMs: Infinity }, error, 0) !== undefined;
}

/** A key is unresolved, or at its limit of operands, while the nodes cannot run the plugin. */
export function isTemporary(error: unknown): error is MerganserError {
  if (!(error instanceof MerganserError)) return false;
  return isRetryable(error) || error.code === "unresolved" || error.code === "operand_limit";
}

/** Returns whether the attempt that failed with `error` may have changed something. */
export function mayHaveApplied(error: MerganserError): boolean {
  if (error instanceof Unavailable) return error.sent;
  return error.code === "uncertain" || isInternal(error) || error.problem?.effect === Problem_Effect.EFFECT_UNKNOWN;
}

/**
 * Tracks the attempts of one write. Once one may have been applied, the write is uncertain whatever fails later, unless
 * an atomic keyspace rules out that it was.
 */
export class WriteAttempts {
  #unknown: MerganserError | undefined;

  record(error: MerganserError): void {
    // Prefer the latest attempt whose dot is known.
    const hasDot = error instanceof Uncertain && error.dot !== undefined;
    if (hasDot || (!this.#unknown && mayHaveApplied(error))) this.#unknown = error;
  }

  /** Returns the error to report for a write whose last attempt failed with `last`. */
  outcome(last: MerganserError): MerganserError {
    const unknown = this.#unknown;
    if (!unknown || last.problem?.changed?.conclusive) return last;
    if (last instanceof Uncertain && last.isForgotten && last.problem?.uncertain) {
      const uncertain = { ...last.problem.uncertain, dot: unknown.problem?.uncertain?.dot };
      return new Uncertain(last.message, { problem: { ...last.problem, uncertain }, cause: last });
    }
    const message =
      unknown instanceof Uncertain ? unknown.message : `the write may or may not take effect: ${unknown.message}`;
    return new Uncertain(message, { problem: unknown.problem, cause: last });
  }
}
