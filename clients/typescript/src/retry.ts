// Whether, where and when to retry a failed attempt, and what to report in the end. This module does no I/O.

import { MerganserError, Unavailable, Uncertain } from "./errors.js";
import { Problem_Effect, Problem_Retry, Uncertain_Cause, Unresolved_Cause } from "./generated/merganser/v1/kv.js";

const PAUSE_MS = 20;
const PAUSE_MAX_MS = 1000;
/** With less time left, the attempt that the plugin outlasted already had about all of it. */
const SLOW_ATTEMPT_MIN_MS = 1000;
/** The failures that will not pass within a request's timeout. Each node is tried only once. */
const LASTING = new Set(["server", "disk_full", "clock_skew", "stale", "unknown_seal"]);
/** Of the failures that arise in this client, those that may pass. For all others, the node says so. */
const RETRIED_WITHOUT_ADVICE = new Set(["unavailable", "uncertain", "server", "overloaded"]);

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
  const { code, problem } = error;
  const isFirstRound = attempts < nodes;
  if (!isRetryable(error) || (LASTING.has(code) && !isFirstRound)) return undefined;
  const other = (afterMs: number): Step => ({ node: (node + 1) % nodes, afterMs });
  if (problem?.retry === Problem_Retry.RETRY_SAME_NODE) {
    // The same node recognizes the request id, but may be cut off from its peers.
    const moves = cancelsDuplicates && problem.uncertain?.cause === Uncertain_Cause.CAUSE_UNACKNOWLEDGED;
    return moves ? other(pauseMs) : { node, afterMs: pauseMs };
  }
  const shed = problem?.overloaded ?? problem?.keyTooHot;
  if (shed) return other(Math.max(pauseMs, shed.retryAfterMs));
  // One node that reaches too few replicas may be partitioned. If a second one does too, they are down.
  const areReplicasDown = code === "no_majority" || (code === "not_enough_replicas" && attempts > 1);
  // Another node may be healthy, so do not back off until each has been tried.
  return other(isFirstRound && !areReplicasDown ? 0 : pauseMs);
}

/** Returns whether an attempt ran out of time while the plugin was at work. The next gets all the remaining time. */
export function isPluginTimeout(error: MerganserError): boolean {
  return error.problem?.unresolved?.cause === Unresolved_Cause.CAUSE_TIMED_OUT;
}

/** Returns whether another attempt may have a different result. */
export function isRetryable(error: MerganserError): boolean {
  if (isPluginTimeout(error)) return true;
  const advice = error.problem?.retry;
  return advice ? advice !== Problem_Retry.RETRY_NO : RETRIED_WITHOUT_ADVICE.has(error.code);
}

/** A key is unresolved, or at its limit of operands, while the nodes cannot run the plugin. */
export function isTemporary(error: unknown): error is MerganserError {
  if (!(error instanceof MerganserError)) return false;
  return isRetryable(error) || error.code === "unresolved" || error.code === "operand_limit";
}

/** Returns whether the attempt that failed with `error` may have changed something. */
export function mayHaveApplied(error: MerganserError): boolean {
  if (error instanceof Unavailable) return error.sent;
  const effect = error.problem?.effect;
  return effect ? effect !== Problem_Effect.EFFECT_NONE : error.code === "uncertain" || error.code === "server";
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
