// One call of `Kv.Pipeline`, and the requests on it.

import type { ClientDuplexStream, StatusObject } from "@grpc/grpc-js";
import { onAbort } from "./abort.js";
import { Unavailable } from "./errors.js";
import type { PipelineReply } from "./generated/merganser/v1/kv.js";
import type { Attempt } from "./link.js";

// The limits of a stream. It is replaced once it has reached half of any of them.
const AGE_MS_MAX = 10_000;
/** By default, nginx ends a call whose messages together exceed 1 MiB. */
const BYTES_MAX = 1_000_000;
/** By default, a node stops reading a stream that has this many unanswered requests. */
const PENDING_MAX = 512;

/** A stream without requests is retired after this time, because it keeps the process alive. */
const IDLE_MS = 200;
const PREFIX_BYTES = 5;
/** An empty request, which every node answers with an error and without any effect. */
const PROBE = Buffer.alloc(0);

/** A call that takes encoded requests. */
export type Call = ClientDuplexStream<Buffer, PipelineReply>;

interface Pending {
  /** The encoded request, until it is sent. */
  unsent: Buffer | undefined;
  finish(result: PipelineReply | Unavailable | undefined): void;
}

/** Sends requests only once the node has answered a probe, so a refused stream leaves none uncertain. */
export class Stream {
  readonly #address: string;
  readonly #call: Call;
  readonly #onChange: (stream: Stream) => void;
  readonly #pending = new Map<bigint, Pending>();
  #timer: NodeJS.Timeout;
  #readyAt: number | undefined;
  #bytes = 0;
  #isRetired = false;

  /** `onChange` is called when it becomes ready, and when it is retired. */
  constructor(address: string, call: Call, openTimeoutMs: number, onChange: (stream: Stream) => void) {
    this.#address = address;
    this.#call = call;
    this.#onChange = onChange;
    this.#timer = setTimeout(() => this.retire(), openTimeoutMs);
    call.on("data", (reply: PipelineReply) => this.#onReply(reply));
    call.on("error", () => undefined); // The status follows.
    call.on("status", ({ details }: StatusObject) => {
      this.retire();
      // Replies that have arrived may still be in the call's buffer.
      if (this.#pending.size > 0) setImmediate(() => this.#fail(details));
    });
    call.write(PROBE);
  }

  /** Whether it takes no more requests. It ends with the last reply. */
  get isRetired(): boolean {
    return this.#isRetired;
  }

  /** Returns the highest fraction of a limit that it would use with another request. */
  usage(size: number): number {
    const age = this.#readyAt === undefined ? 0 : performance.now() - this.#readyAt;
    const bytes = this.#bytes + PREFIX_BYTES + size;
    return Math.max(age / AGE_MS_MAX, bytes / BYTES_MAX, (this.#pending.size + 1) / PENDING_MAX);
  }

  /** Resolves with the reply, or with nothing if the request was not sent and needs a unary call. */
  send(id: bigint, message: Buffer, attempt: Attempt): Promise<PipelineReply | undefined> {
    const { deadline, signal, monitor } = attempt;
    return new Promise((resolve, reject) => {
      const abandon = (): void => {
        const isSent = !pending.unsent;
        pending.finish(new Unavailable(`${this.#address}: no response in time`, isSent));
        // The request still counts toward the node's limit, and only the end of the stream can cancel it.
        if (isSent) this.retire();
      };
      const timer = setTimeout(abandon, Math.ceil(deadline - performance.now()));
      const stopListening = onAbort(signal, abandon);
      if (monitor) monitor.cancel = abandon;
      const pending: Pending = {
        unsent: message,
        finish: (result) => {
          clearTimeout(timer);
          stopListening?.();
          this.#pending.delete(id);
          if (result instanceof Unavailable) reject(result);
          else resolve(result);
          this.#endIfDone();
        },
      };
      this.#pending.set(id, pending);
      this.#bytes += PREFIX_BYTES + message.length;
      if (this.#readyAt !== undefined) this.#write(pending);
    });
  }

  retire(): void {
    if (this.#isRetired) return;
    this.#isRetired = true;
    clearTimeout(this.#timer);
    this.#onChange(this);
    for (const pending of this.#pending.values()) if (pending.unsent) pending.finish(undefined);
    this.#endIfDone();
  }

  #onReply(reply: PipelineReply): void {
    if (this.#readyAt !== undefined || this.#isRetired) {
      this.#pending.get(reply.id)?.finish(reply);
      return;
    }
    this.#readyAt = performance.now();
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      if (this.#pending.size === 0) this.retire();
    }, IDLE_MS);
    this.#onChange(this);
    for (const pending of this.#pending.values()) this.#write(pending);
  }

  #write(pending: Pending): void {
    if (pending.unsent) this.#call.write(pending.unsent);
    pending.unsent = undefined;
  }

  /** Whatever ended the stream says nothing about the effect of a request on it. */
  #fail(reason: string): void {
    for (const pending of this.#pending.values()) {
      pending.finish(new Unavailable(`${this.#address}: the stream ended: ${reason}`, true));
    }
  }

  #endIfDone(): void {
    if (this.#pending.size > 0) return;
    if (this.#isRetired) this.#call.cancel();
    else if (this.#readyAt !== undefined) this.#timer.refresh();
  }
}
