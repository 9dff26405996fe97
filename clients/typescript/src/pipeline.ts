// Decides which requests to one node share a stream. docs/decisions/storage.md gives the reasons.

import { ServerError } from "./errors.js";
import { fromProblem } from "./failures.js";
import { type GetReply, KvService, type PipelineReply, type QueryReply } from "./generated/merganser/v1/kv.js";
import type { Attempt } from "./link.js";
import { type Call, Stream } from "./stream.js";

/** A stream is opened after this many requests have overlapped with others, so that a useless one costs little. */
const OVERLAPS_TO_OPEN = 32;
/** A larger message would hold up those behind it. */
const MESSAGE_BYTES_MAX = 32 << 10;
/** How long reads use unary calls after a larger reply. */
const LARGE_REPLIES_MS = 1000;

/** The fields of `PipelineRequest` and `PipelineReply` that carry a method's messages. */
export interface Fields {
  readonly request: "get" | "put" | "delete" | "apply" | "query";
  readonly reply: "get" | "write" | "query";
}

/** The methods that can be pipelined, by their paths. */
export const PIPELINED = new Map<string, Fields>([
  [KvService.get.path, { request: "get", reply: "get" }],
  [KvService.put.path, { request: "put", reply: "write" }],
  [KvService.delete.path, { request: "delete", reply: "write" }],
  [KvService.apply.path, { request: "apply", reply: "write" }],
  [KvService.query.path, { request: "query", reply: "query" }],
]);

/** The streams to one node. */
export class Pipeline {
  readonly #address: string;
  readonly #begin: () => Call;
  readonly #isForced: boolean;
  readonly #openTimeoutMs: number;
  #current: Stream | undefined;
  #opening: Stream | undefined;
  #inFlight = 0;
  #overlaps = 0;
  #lastId = 0n;
  #largeRepliesUntil = 0;
  #isClosed = false;

  constructor(address: string, begin: () => Call, isForced: boolean, openTimeoutMs: number) {
    this.#address = address;
    this.#begin = begin;
    this.#isForced = isForced;
    this.#openTimeoutMs = openTimeoutMs;
  }

  /** Lets the requests in flight finish. */
  close(): void {
    this.#isClosed = true;
    this.#opening?.retire();
    this.#current?.retire();
  }

  /** Sends a request on a stream, or else with `unary`. The attempt's `traceparent` must be valid or absent. */
  async call<Reply>(fields: Fields, request: unknown, attempt: Attempt, unary: () => Promise<Reply>): Promise<Reply> {
    const isWanted = this.#inFlight++ > 0 || this.#isForced;
    try {
      const sending = this.#send(fields, request, attempt, isWanted);
      const answer = sending && (await sending);
      const reply = answer ? (unwrap(answer, fields) as Reply) : await unary();
      if (fields.reply !== "write" && sizeOf(reply as GetReply | QueryReply) > MESSAGE_BYTES_MAX) {
        this.#largeRepliesUntil = performance.now() + LARGE_REPLIES_MS;
      }
      return reply;
    } finally {
      this.#inFlight--;
    }
  }

  /** A request that does not want a stream uses one that is ready, but opens none. */
  #send(
    fields: Fields,
    request: unknown,
    attempt: Attempt,
    isWanted: boolean,
  ): Promise<PipelineReply | undefined> | undefined {
    const now = performance.now();
    if (this.#isClosed || now >= attempt.deadline || attempt.signal?.aborted) return undefined;
    if (fields.reply !== "write" && now < this.#largeRepliesUntil) return undefined;
    if (!this.#current && !this.#isForced && (!isWanted || ++this.#overlaps % OVERLAPS_TO_OPEN !== 0)) return undefined;

    const id = ++this.#lastId;
    const message = encode(id, fields, request, attempt.traceparent ?? "");
    if (!message || message.length > MESSAGE_BYTES_MAX) return undefined;
    const usage = this.#current?.usage(message.length) ?? 1;
    if (usage > 1) this.#current?.retire();
    if (usage > 0.5 && isWanted) {
      this.#opening ??= new Stream(this.#address, this.#begin(), this.#openTimeoutMs, (stream) => {
        this.#onChange(stream);
      });
    }
    if (this.#current) return this.#current.send(id, message, attempt);
    const mayWait = this.#isForced && this.#opening && this.#opening.usage(message.length) <= 1;
    return mayWait ? this.#opening?.send(id, message, attempt) : undefined;
  }

  #onChange(stream: Stream): void {
    if (stream === this.#current) this.#current = undefined;
    if (stream !== this.#opening) return;
    // The old stream also goes if the new one has failed, or else each request would open another.
    const old = this.#current;
    this.#opening = undefined;
    this.#current = stream.isRetired ? undefined : stream;
    old?.retire();
  }
}

/** Returns nothing for a request that cannot be encoded, whose unary call then reports why. */
function encode(id: bigint, fields: Fields, request: unknown, traceparent: string): Buffer | undefined {
  try {
    return KvService.pipeline.requestSerialize({ id, traceparent, [fields.request]: request });
  } catch {
    return undefined;
  }
}

function unwrap(answer: PipelineReply, fields: Fields): unknown {
  if (answer.problem) throw fromProblem(answer.problem);
  const reply = answer[fields.reply];
  if (!reply) throw new ServerError("a pipelined reply does not match its request");
  return reply;
}

function sizeOf(reply: GetReply | QueryReply): number {
  if ("result" in reply) return reply.result.length;
  let size = 0;
  for (const { value } of reply.siblings) size += value?.length ?? 0;
  return size;
}
