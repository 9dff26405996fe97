// The request loop, which tries the nodes of a cluster as `retry` decides.

import { randomBytes } from "node:crypto";
import { abortError, wait } from "./abort.js";
import type { Nodes } from "./datacenter.js";
import {
  Closed,
  type MerganserError,
  NotEnoughReplicas,
  NotServing,
  Unavailable,
  Uncertain,
  UncertainChange,
} from "./errors.js";
import { typed } from "./failures.js";
import type { TopologyReply } from "./generated/merganser/v1/cluster.js";
import type { Wait } from "./health.js";
import { timeout, toRequestId } from "./input.js";
import { Limiter } from "./limiter.js";
import type { Attempt, Link } from "./link.js";
import { Observed } from "./observed.js";
import { ReplySizes } from "./reply-sizes.js";
import type { CallOptions } from "./options.js";
import { isPluginTimeout, mayHaveApplied, nextStep, WriteAttempts } from "./retry.js";
import { type Placed, Router } from "./routing.js";
import { Session } from "./session.js";

/** The least default timeout of a change, because every node may have to compile a plugin. */
export const CHANGE_TIMEOUT_MS = 30_000;
/** An aborted attempt counts against its node if it has had no reply for this long. */
const SILENT_AFTER_MS = 50;

export interface Limits {
  readonly timeoutMs: number;
  readonly attemptTimeoutMs: number;
  readonly attemptsMax: number;
  readonly isTimeoutExplicit?: boolean;
  readonly isAttemptTimeoutExplicit?: boolean;
  readonly inFlightMax: number;
}

/** The first attempt of a request, which failed as part of a batch. */
export interface FailedAttempt {
  readonly link: Link;
  readonly error: MerganserError;
  /** When it failed, on the clock of `performance.now()`. */
  readonly at: number;
}

export interface Request<T> {
  /**
   * A read can always be retried. A write has an id, and may end as uncertain. An administrative change is retried
   * only if it certainly had no effect.
   */
  readonly kind: "read" | "write" | "change";
  readonly isOperation?: boolean;
  /** The limits of all attempts together. */
  readonly limits: Attempt;
  /** Lets one attempt take all the time. */
  readonly isSlow?: boolean;
  /** The error of an earlier call that sent the same write. */
  readonly earlier?: MerganserError;
  readonly failed?: FailedAttempt;
  /** The key whose primaries are tried first. */
  readonly target?: Placed;
  /** The size of what it writes, or is expected to read. */
  readonly bytes?: () => number;
  send(link: Link, attempt: Attempt): Promise<T>;
}

export class Cluster {
  readonly observed = new Observed();
  readonly session = new Session(false);
  readonly replySizes = new ReplySizes();
  readonly limits: Limits;
  readonly #nodes: Nodes;
  readonly #router: Router | undefined;
  readonly #limiter: Limiter;
  #isClosed = false;
  readonly #clientId = randomBytes(8);
  #sequence = 0n;

  constructor(nodes: Nodes, limits: Limits, followsTopology: boolean) {
    this.#nodes = nodes;
    const ask = (link: Link) => this.#ask(link, { deadline: performance.now() + limits.attemptTimeoutMs });
    this.#router = followsTopology ? new Router(nodes, ask) : undefined;
    this.limits = limits;
    this.#limiter = new Limiter(limits.inFlightMax);
  }

  close(): void {
    this.#isClosed = true;
    for (const link of this.#nodes.all) link.close();
  }

  /** Returns `chosen`, or the client's random id and a counter. Replicated types store consecutive ids compactly. */
  requestId(chosen?: Uint8Array): Buffer {
    if (chosen !== undefined) return toRequestId(chosen);
    const id = Buffer.allocUnsafe(16);
    id.set(this.#clientId);
    id.writeBigUInt64BE(++this.#sequence, 8);
    return id;
  }

  /** Returns the limits of a request that begins now. */
  begin(options: CallOptions): Attempt {
    const { timeoutMs, signal, traceparent, isSlow, urgentAttemptMs } = options;
    return {
      deadline: performance.now() + timeout("timeoutMs", timeoutMs ?? this.limits.timeoutMs),
      isExplicit: timeoutMs !== undefined || this.limits.isTimeoutExplicit,
      signal,
      traceparent,
      isSlow,
      urgentAttemptMs,
    };
  }

  /** The node to try first, once `locate` has succeeded. */
  get preferred(): Link {
    return hungLast(this.#nodes.usable)[0];
  }

  /** Waits until a node is known to be in the client's datacenter. */
  async locate(limits: Attempt): Promise<void> {
    const nodes = this.#nodes;
    try {
      // Each round ends the search or rules out one node.
      while (!nodes.hasLocal) {
        if (nodes.usable.length === 0) {
          throw new Unavailable(`none of the known addresses leads to datacenter \`${nodes.datacenter ?? ""}\``, false);
        }
        await this.#tryInTurn({ kind: "read", limits, send: (link, attempt) => this.#ask(link, attempt) });
      }
    } catch (error) {
      nodes.startOver();
      throw error;
    }
  }

  /** Calls `send` if the node is in the client's datacenter, and fails otherwise. */
  async ifLocal<T>(link: Link, attempt: Attempt, send: () => Promise<T>): Promise<T> {
    if (!this.#nodes.isLocal(link)) await this.#ask(link, attempt);
    if (this.#nodes.isLocal(link)) return send();
    throw new Unavailable(`${link.address}: it is not in datacenter \`${this.#nodes.datacenter ?? ""}\``, false);
  }

  async #ask(link: Link, attempt: Attempt): Promise<TopologyReply> {
    const reply = await link.topology(attempt);
    // Recording it may open connections.
    if (this.#isClosed) throw new Closed("the client is closed");
    this.#nodes.record(link, reply);
    return reply;
  }

  /** Returns the limits of an attempt that begins now. */
  attempt(limits: Attempt): Attempt {
    const lengthMs = Math.min(this.limits.attemptTimeoutMs, limits.urgentAttemptMs ?? Infinity);
    return { ...limits, deadline: Math.min(limits.deadline, performance.now() + lengthMs) };
  }

  /**
   * Notes that an attempt at `link` failed after its reply had been due for `waitedMs`. An abort counts too, or else a
   * caller whose `AbortSignal.timeout` is shorter than an attempt would never leave a paused node.
   */
  report(link: Link, error: MerganserError, { signal }: Attempt, waitedMs: number): void {
    if (signal?.aborted && waitedMs < SILENT_AFTER_MS) return;
    // A node that reaches too few replicas may be on the small side of a network partition.
    if ([Unavailable, NotServing, NotEnoughReplicas].some((kind) => error instanceof kind)) this.#demote(link);
  }

  #demote(link: Link): void {
    this.#nodes.demote(link);
    this.#router?.demote(link);
  }

  /** Makes an attempt, and probes its node meanwhile if there are others to choose from. */
  monitor<T>(link: Link, attempt: Attempt, how: Wait, send: (attempt: Attempt) => Promise<T>): Promise<T> {
    const { usable, hasLocal } = this.#nodes;
    if (usable.length < 2) return send(attempt);
    // The first node that answers decides the datacenter, so a new client waits for a slow one.
    const mayLeave =
      how.mayLeave &&
      hasLocal &&
      !this.limits.isAttemptTimeoutExplicit &&
      usable.some((other) => other !== link && !other.health.isHung());
    return link.health.monitor({ ...how, mayLeave }, (monitor) => send({ ...attempt, monitor }));
  }

  #order(target: Placed | undefined): readonly Link[] {
    return hungLast(target && this.#router ? this.#router.order(target) : this.#nodes.usable);
  }

  /** Sends a request that is repeated only if it certainly had no effect. */
  change<Reply>(options: CallOptions, send: (link: Link, attempt: Attempt) => Promise<Reply>): Promise<Reply> {
    const timeoutMs = options.timeoutMs ?? Math.max(this.limits.timeoutMs, CHANGE_TIMEOUT_MS);
    return this.run({
      kind: "change",
      limits: this.begin({ ...options, timeoutMs }),
      isSlow: true,
      async send(link, attempt) {
        // A node that is down or paused fails here, while the change can still go to another one.
        await link.readClock(attempt);
        return send(link, attempt);
      },
    });
  }

  async run<T>(request: Request<T>): Promise<T> {
    try {
      // A batch limits its own retries.
      const skipsQueue =
        !request.target || request.failed !== undefined || request.limits.urgentAttemptMs !== undefined;
      if (skipsQueue) return await this.#send(request, request.limits);
      return await this.#limiter.run(request.limits, (limits) => this.#send(request, limits), request.bytes);
    } catch (error) {
      if (!request.earlier || error instanceof Uncertain) throw error;
      // A retry that was not sent says nothing about the earlier call.
      const writes = new WriteAttempts();
      writes.record(request.earlier);
      throw writes.outcome(typed(error));
    }
  }

  async #send<T>(request: Request<T>, limits: Attempt): Promise<T> {
    if (!this.#nodes.hasLocal) await this.locate(limits);
    return this.#tryInTurn({
      ...request,
      limits,
      send: (link, attempt) => this.ifLocal(link, attempt, () => request.send(link, attempt)),
    });
  }

  async #tryInTurn<T>(request: Request<T>): Promise<T> {
    const { kind, limits, failed, earlier, target } = request;
    const usable = this.#order(target);
    const links = failed && !usable.includes(failed.link) ? [failed.link, ...usable] : usable;
    const writes = new WriteAttempts();
    if (earlier) writes.record(earlier);
    let node = failed ? links.indexOf(failed.link) : 0;
    // Both say more than a last attempt that merely ran out of time.
    let tooFew: MerganserError | undefined;
    let unreached: MerganserError | undefined;
    const isAlwaysSlow = request.isSlow ?? limits.isSlow;
    let isSlow = isAlwaysSlow;

    for (let attempts = 1; ; attempts++) {
      const link = links[node];
      const began = performance.now();
      let failure = attempts === 1 ? failed : undefined;
      if (!failure) {
        try {
          // A write that turns out to be slow is repeated, so it must have time for two attempts.
          const hasTime = kind === "read" || limits.deadline - began >= 2 * this.limits.attemptTimeoutMs;
          const mayLeave = hasTime && attempts < this.limits.attemptsMax;
          const send = (attempt: Attempt) => request.send(link, attempt);
          return await (isSlow ? send(limits) : this.monitor(link, this.attempt(limits), { mayLeave }, send));
        } catch (error) {
          failure = { link, error: typed(error), at: performance.now() };
          this.report(link, failure.error, limits, failure.at - began);
        }
      }

      const { error, at } = failure;
      if (kind === "change" && mayHaveApplied(error)) {
        if (error instanceof UncertainChange) throw error;
        throw new UncertainChange(`the change may or may not take effect: ${error.message}`, { cause: error });
      }
      writes.record(error);
      const remainingMs = limits.deadline - performance.now();
      if (error instanceof NotEnoughReplicas || error.code === "no_majority") tooFew = error;
      if (error instanceof Unavailable && remainingMs > 1) unreached = error;

      const attemptsMax = limits.urgentAttemptMs ? Infinity : this.limits.attemptsMax;
      const cancelsDuplicates = link.cancelsDuplicates(request.isOperation ?? false);
      const state = { attempts, attemptsMax, node, nodes: links.length, remainingMs, cancelsDuplicates };
      const step = nextStep(state, error, Math.random());
      // Another attempt of a change would run out of time, and turn a definite failure into an uncertain one.
      const isHopeless = kind === "change" && remainingMs < 2 * (at - began);
      if (!step || isHopeless || limits.signal?.aborted || this.#isClosed) {
        const clearest = error instanceof Unavailable ? (tooFew ?? unreached ?? error) : error;
        const last = this.#interruption(error, limits) ?? clearest;
        throw kind === "write" ? writes.outcome(last) : last;
      }
      const pauseMs = at + step.afterMs - performance.now();
      if (pauseMs > 0) await wait(pauseMs, limits.signal);
      node = step.node;
      isSlow = isAlwaysSlow === true || isPluginTimeout(error);
    }
  }

  /** Returns the error for an attempt that the caller cut short. */
  #interruption(error: MerganserError, { signal }: Attempt): MerganserError | undefined {
    if (!(error instanceof Unavailable)) return undefined;
    if (signal?.aborted) return abortError(signal);
    return this.#isClosed ? new Closed("the client is closed") : undefined;
  }
}

function hungLast(links: readonly Link[]): readonly Link[] {
  const hung = links.filter((link) => link.health.isHung());
  return hung.length === 0 ? links : [...links.filter((link) => !hung.includes(link)), ...hung];
}
