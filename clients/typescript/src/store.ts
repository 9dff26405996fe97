// Sends the requests of one keyspace handle, and keeps its session up to date. `Keyspace` is its public face.

import type { Cluster, FailedAttempt } from "./cluster.js";
import { Entry } from "./entry.js";
import { BaseNeeded, type PendingWrite, ServerError, Uncertain } from "./errors.js";
import { checkResolved, fromProblem, TOO_OLD, typed } from "./failures.js";
import * as wire from "./generated/merganser/v1/kv.js";
import { type Bytes, EMPTY, type KeyParts, refuseRequestId, toBuffer } from "./input.js";
import { type Attempt, type Link, type Method, nodeTimeoutMs } from "./link.js";
import { latest } from "./observed.js";
import type {
  ApplyOptions,
  CallOptions,
  GetOptions,
  KeyspaceOptions,
  QueryOptions,
  ReadOptions,
  WriteOptions,
} from "./options.js";
import {
  apply,
  isRerun,
  payloadBytes,
  quorum,
  replacedBy,
  REWRITE,
  type Target,
  targetOf,
  timed,
  withoutBase,
  type Write,
} from "./requests.js";
import { type Outcome, type PartialAnswer, type QueryResult, toWritten, type Written } from "./results.js";
import { mayHaveApplied } from "./retry.js";
import type { Placed } from "./routing.js";
import type { Session } from "./session.js";

/** Identifies a write for a lookup. */
export type WriteId = { requestId: Uint8Array } | { dot: wire.Dot };

type Read = KeyParts & Pick<wire.GetRequest, "atLeast" | "session">;

/** What a write knows beyond its message. */
export interface Sending {
  /** Called once the write is acknowledged, even if only `Uncertain.retry` achieves that. */
  readonly onWritten?: (written: Written) => void;
  /** When an earlier call or a batch first sent it, on the clock of `performance.now()`. */
  readonly firstSent?: number;
  readonly earlier?: Uncertain;
  readonly failed?: FailedAttempt;
  /** The limits of the batch that it belongs to. */
  readonly limits?: Attempt;
}

export class Store {
  constructor(
    readonly cluster: Cluster,
    readonly name: string,
    readonly defaults: KeyspaceOptions,
    readonly session: Session,
  ) {
    refuseRequestId("all writes of a handle", defaults);
  }

  /** Fills in the handle's defaults where `options` has no value. */
  options<T extends object>(options: T | undefined): T & KeyspaceOptions {
    const merged: Record<string, unknown> = { ...(options as object | undefined) };
    for (const [name, value] of Object.entries(this.defaults)) merged[name] ??= value;
    return merged as T;
  }

  target({ key, sortKey }: KeyParts, { requestId }: WriteOptions): Target {
    const mayBeRetry = requestId !== undefined;
    return { keyspace: this.name, key, sortKey, requestId: this.cluster.requestId(requestId), mayBeRetry };
  }

  applyRequest(parts: KeyParts, operation: Bytes, options: ApplyOptions): Write {
    const observed = latest([...(options.observed ?? []), ...this.cluster.observed.dots(this.name, parts)]);
    return apply(this.target(parts, options), operation, options, observed);
  }

  /** Makes a call that changes nothing. */
  read<Request extends Placed & { timeoutMs: number }, Reply>(
    method: Method<Request, Reply>,
    request: Request,
    options: CallOptions,
    bytes?: () => number,
  ): Promise<Reply> {
    return this.cluster.run({
      kind: "read",
      limits: this.cluster.begin(options),
      target: request,
      bytes,
      send: (link, attempt) => link.call(method, { ...request, timeoutMs: nodeTimeoutMs(attempt) }, attempt),
    });
  }

  getRequest(parts: KeyParts, options: GetOptions): wire.GetRequest {
    return {
      keyspace: this.name,
      key: parts.key,
      sortKey: parts.sortKey,
      read: quorum(options.read, options.strict),
      want: options.siblings ? wire.Want.WANT_SIBLINGS : wire.Want.WANT_RESOLVED,
      atLeast: atLeastOf(options),
      session: this.session.known(this.name, parts),
      timeoutMs: 0,
    };
  }

  async get(request: wire.GetRequest, limits: Attempt, failed?: FailedAttempt): Promise<Entry> {
    return this.entry(request, await this.getReply(request, limits, failed));
  }

  async getReply(request: wire.GetRequest, limits: Attempt, failed?: FailedAttempt): Promise<wire.GetReply> {
    // A reply whose merge ran out of time. Its siblings are the result if no retry does better.
    let unmerged: wire.GetReply | undefined;
    const send = async (link: Link, attempt: Attempt): Promise<wire.GetReply> => {
      const reply = await link.get(request, attempt);
      if (reply.resolution?.cause !== wire.Unresolved_Cause.CAUSE_TIMED_OUT) return reply;
      unmerged = reply;
      throw fromProblem(wire.Problem.create({ unresolved: { cause: wire.Unresolved_Cause.CAUSE_TIMED_OUT } }));
    };
    try {
      const bytes = (): number => this.cluster.replySizes.estimate(this.name);
      const reply = await this.cluster.run({ kind: "read", limits, failed, target: request, bytes, send });
      const valueBytes = reply.siblings.reduce((sum, { value }) => sum + (value?.length ?? 0), 0);
      this.cluster.replySizes.record(this.name, valueBytes);
      return reply;
    } catch (error) {
      if (!unmerged || limits.signal?.aborted) throw error;
      return unmerged;
    }
  }

  /** Makes an entry of the reply to a get, and records it in the session. */
  entry(request: Read, reply: wire.GetReply): Entry {
    const entry = this.checkedEntry(request, reply);
    this.#recordRead(request, reply);
    return entry;
  }

  checkedEntry(parts: KeyParts, reply: wire.GetReply): Entry {
    if (reply.siblings.some(({ value, tombstone }) => value === undefined && tombstone === undefined)) {
      throw new ServerError("a sibling has no content");
    }
    if (reply.state === wire.State.STATE_FOUND && reply.siblings.length === 0) {
      throw new ServerError("the key is reported as found but has no value");
    }
    return new Entry(this, parts, reply);
  }

  async query(parts: KeyParts, path: Bytes, options: QueryOptions): Promise<QueryResult> {
    const reply = await this.#query(parts, path, options);
    checkResolved(reply.resolution);
    return toQueryResult(reply);
  }

  async queryPartial(parts: KeyParts, path: Bytes, options: QueryOptions): Promise<PartialAnswer> {
    const reply = await this.#query(parts, path, options);
    const { resolution } = reply;
    const unresolved = resolution?.kind === wire.Resolution_Kind.KIND_UNRESOLVED ? resolution.reason : undefined;
    const answer = { ...toQueryResult(reply), unresolved };
    return resolution?.cause === wire.Unresolved_Cause.CAUSE_PENDING ? { ...answer, isPending: true } : answer;
  }

  async #query(parts: KeyParts, path: Bytes, options: QueryOptions): Promise<wire.QueryReply> {
    const request: wire.QueryRequest = {
      keyspace: this.name,
      ...parts,
      path: toBuffer("the path", path),
      read: quorum(options.read, options.strict),
      context: EMPTY,
      atLeast: atLeastOf(options),
      session: this.session.known(this.name, parts),
      timeoutMs: 0,
    };
    const bytes = (): number => this.cluster.replySizes.estimate(this.name);
    const reply = await this.read(wire.KvService.query, request, options, bytes);
    this.cluster.replySizes.record(this.name, reply.result.length);
    this.#recordRead(request, reply);
    return reply;
  }

  #recordRead(request: Read, reply: { context: Buffer; heedsAtLeast: boolean }): void {
    if (request.atLeast.length > 0 && !reply.heedsAtLeast) {
      throw new ServerError(TOO_OLD);
    }
    this.session.recordRead(this.name, request, request.session, reply.context);
  }

  /** Has a node apply an edit to the stored text of a document. That changes nothing, so it is sent like a read. */
  async rewrite(
    { key }: KeyParts,
    sources: wire.RewriteRequest_Source[],
    edited: Buffer,
    options: CallOptions,
  ): Promise<Buffer> {
    const request = { keyspace: this.name, sources, edited };
    const { value } = await this.cluster.run({
      kind: "read",
      limits: this.cluster.begin(options),
      target: { keyspace: this.name, key },
      bytes: () => sources.reduce((sum, { stored, encoded }) => sum + stored.length + encoded.length, edited.length),
      send: (link, attempt) => link.call(REWRITE, request, attempt),
    });
    if (value.length === 0) throw new ServerError("the reply to `Rewrite` has no value");
    return value;
  }

  async write(write: Write, options: CallOptions, sending: Sending = {}): Promise<Written> {
    const { earlier, failed, onWritten } = sending;
    let { firstSent } = sending;
    let isUncertain = earlier !== undefined || (failed !== undefined && mayHaveApplied(failed.error));
    const call = (message: Write, link: Link, attempt: Attempt): Promise<wire.WriteReply> =>
      link.write(attempt, "apply" in write ? "operation" : "other", (until, timeoutMs) => {
        firstSent ??= performance.now();
        // A busy key may have to answer a marked retry with `Uncertain`, so a refused attempt does not count.
        const isMarked = isUncertain || isRerun(write);
        const ago = isMarked ? BigInt(Math.max(1, Math.floor(performance.now() - firstSent))) : 0n;
        const item = timed(message, until, timeoutMs, ago);
        if ("put" in item) return link.call(wire.KvService.put, item.put, attempt);
        if ("delete" in item) return link.call(wire.KvService.delete, item.delete, attempt);
        if ("patch" in item) return link.call(wire.KvService.patch, item.patch, attempt);
        return link.call(wire.KvService.apply, item.apply, attempt);
      });
    const send = async (link: Link, attempt: Attempt): Promise<wire.WriteReply> => {
      // The node usually has the base, so it is withheld until the node asks for it.
      for (let message = withoutBase(write); ; message = write) {
        try {
          return await call(message, link, attempt);
        } catch (error) {
          if (error instanceof BaseNeeded && message !== write) continue;
          isUncertain ||= mayHaveApplied(typed(error));
          throw error;
        }
      }
    };
    try {
      const limits = sending.limits ?? this.cluster.begin(options);
      const reply = await this.cluster.run({
        kind: "write",
        isOperation: "apply" in write,
        limits,
        earlier,
        failed,
        target: targetOf(write),
        bytes: () => payloadBytes(write),
        send,
      });
      const written = this.recordWrite(write, reply);
      onWritten?.(written);
      return written;
    } catch (error) {
      if (!(error instanceof Uncertain)) throw error;
      const pending = this.#pending(write, { firstSent, onWritten });
      throw new Uncertain(error.message, { problem: error.problem, cause: error.cause, pending });
    }
  }

  recordWrite(write: Write, reply: wire.WriteReply): Written {
    if ("apply" in write && reply.dot) this.cluster.observed.record(this.name, write.apply, reply.dot);
    this.session.recordWrite(this.name, targetOf(write), replacedBy(write), reply);
    return toWritten(reply);
  }

  #pending(write: Write, sending: Sending): PendingWrite {
    const { key, sortKey, requestId } = targetOf(write);
    return {
      requestId,
      retry: (earlier, options) => this.write(write, this.options(options), { ...sending, earlier }),
      outcome: (dot, options) => this.outcome({ key, sortKey }, dot ? { dot } : { requestId }, this.options(options)),
    };
  }

  async outcome(parts: KeyParts, write: WriteId, options: ReadOptions): Promise<Outcome> {
    const id = "dot" in write ? { dot: write.dot } : { requestId: toBuffer("the request id", write.requestId) };
    const request = { keyspace: this.name, ...parts, ...id, read: quorum(options.read, options.strict), timeoutMs: 0 };
    const { effect } = await this.read<wire.OutcomeRequest, wire.OutcomeReply>(
      wire.KvService.getOutcome,
      request,
      options,
    );
    if (effect === wire.OutcomeReply_Effect.EFFECT_LIVE) return "live";
    return effect === wire.OutcomeReply_Effect.EFFECT_REPLACED ? "replaced" : "unknown";
  }
}

function atLeastOf({ atLeast }: QueryOptions): Buffer[] {
  return atLeast?.length ? [toBuffer("atLeast", atLeast)] : [];
}

function toQueryResult({ state, result, context, acks }: wire.QueryReply): QueryResult {
  return { result: state === wire.State.STATE_FOUND ? result : undefined, context, acks };
}
