// The connection to one node. A `Link` makes single attempts and raises typed errors; it never picks another node.

import { isIP } from "node:net";
import type { SecureContext } from "node:tls";
import { type ChannelOptions, Client, connectivityState, Metadata, type ServiceError } from "@grpc/grpc-js";
import { onAbort, wait } from "./abort.js";
import { channelCredentials } from "./credentials.js";
import { InvalidArgument, Late, ServerError, TooLarge, Unavailable } from "./errors.js";
import { fromStatus, isReplyTooLarge, TOO_OLD } from "./failures.js";
import { ClusterService, type TopologyReply } from "./generated/merganser/v1/cluster.js";
import { type GetFrame, type GetReply, type GetRequest, KvService, type Moment } from "./generated/merganser/v1/kv.js";
import { Health, type Monitor } from "./health.js";
import { Pipeline, PIPELINED } from "./pipeline.js";

/** How long a reading of the node's clock is used. Clocks drift apart by a few milliseconds in this time. */
const CLOCK_FRESH_MS = 30_000;
const BATCH_REPLY_BYTES_MAX = 64 << 20;
const STREAMED_BYTES_MAX = 256 << 20;
/** The most polls of watches on one connection. HTTP/2 recommends that servers allow at least this many calls. */
const POLLS_MAX = 100;
const TRACEPARENT = /^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$/;

const CHANNEL_OPTIONS: ChannelOptions = {
  "grpc.max_receive_message_length": 80 << 20,
  "grpc-node.flow_control_window": 8 << 20,
  "grpc.keepalive_time_ms": 10_000,
  "grpc.keepalive_timeout_ms": 5000,
  // Calls fail at once between two attempts to connect, so a restarted node must be found again soon.
  "grpc.initial_reconnect_backoff_ms": 100,
  "grpc.max_reconnect_backoff_ms": 1000,
  // By default, a node that moves to another address under its name would be lost for 30 seconds.
  "grpc.dns_min_time_between_resolutions_ms": 500,
  "grpc.use_local_subchannel_pool": 1,
  "grpc.enable_retries": 0,
  "grpc.enable_channelz": 0,
  "grpc.enable_http_proxy": 0,
  "grpc.service_config_disable_resolution": 1,
};

/** A method of a generated service definition. */
export interface Method<Request, Reply> {
  readonly path: string;
  readonly requestSerialize: (request: Request) => Buffer;
  readonly responseDeserialize: (bytes: Buffer) => Reply;
}

/** The limits of one attempt. */
export interface Attempt {
  /** When the client gives the attempt up, on the clock of `performance.now()`. */
  readonly deadline: number;
  readonly signal?: AbortSignal;
  readonly traceparent?: string;
  /** @internal See `CallOptions`. */
  readonly isSlow?: boolean;
  /** @internal See `CallOptions`. */
  readonly urgentAttemptMs?: number;
  /** @internal The program has set the timeout, so it includes the wait in a queue. */
  readonly isExplicit?: boolean;
  /** @internal Ends the attempt early if its node hangs. */
  readonly monitor?: Monitor;
}

export interface LinkSettings {
  readonly tls: SecureContext | undefined;
  readonly token: string | undefined;
  readonly attemptTimeoutMs: number;
  readonly pipelined: boolean | undefined;
}

/** A reading of the node's clock, and the local time at which it arrived. */
interface Clock {
  readonly moment: Moment;
  readonly at: number;
  readonly heedsStoreBy: boolean;
  readonly cancelsDuplicateOperations: boolean;
}

/** Returns the timeout to send to a node: a little less than the client's, so that its typed error arrives in time. */
export function nodeTimeoutMs({ deadline }: Attempt): number {
  const remaining = deadline - performance.now();
  return Math.max(1, Math.floor(remaining - Math.min(remaining / 10, 250)));
}

export class Link {
  readonly address: string;
  readonly health: Health;
  readonly #settings: LinkSettings;
  readonly #connect: () => Client;
  readonly #client: Client;
  /** Further connections for watches, whose polls would use up the concurrent calls that a node allows on the first. */
  readonly #pollers: { client: Client; calls: Set<{ cancel(): void }> }[] = [];
  readonly #headers = new Metadata();
  readonly #pipeline: Pipeline | undefined;
  #clock: Clock | undefined;
  /** The `Now` call in flight, which concurrent writes share. */
  #reading: Promise<Clock> | undefined;
  /** The `Topology` call in flight, which concurrent requests share. */
  #topology: Promise<TopologyReply> | undefined;

  constructor(address: string, settings: LinkSettings) {
    const host = hostOf(address);
    // TLS forbids an IP address as the server name. The certificate is still verified against the address.
    const names = settings.tls && isIP(host) ? { "grpc.ssl_target_name_override": "merganser.invalid" } : {};
    const options = { ...CHANNEL_OPTIONS, ...names, "grpc.default_authority": address };
    this.address = address;
    this.#settings = settings;
    this.health = new Health(address, (deadline) => this.call(KvService.now, {}, { deadline }));
    this.#connect = () => new Client(`dns:${address}`, channelCredentials(settings.tls, host), options);
    this.#client = this.#connect();
    this.#headers.set("merganser-failover", "1");
    if (settings.token !== undefined) this.#headers.set("authorization", `Bearer ${settings.token}`);
    // OpenTelemetry wraps this method to give each call a span, which requests on a stream would lack.
    const isInstrumented = "__wrapped" in Reflect.get(Client.prototype, "makeUnaryRequest");
    if (settings.pipelined ?? !isInstrumented) {
      const { path, responseDeserialize: decode } = KvService.pipeline;
      const begin = () => this.#client.makeBidiStreamRequest(path, (bytes: Buffer) => bytes, decode, this.#headers);
      this.#pipeline = new Pipeline(address, begin, settings.pipelined === true, settings.attemptTimeoutMs);
    }
  }

  close(): void {
    this.#pipeline?.close();
    this.#client.close();
    for (const { client, calls } of this.#pollers) {
      for (const call of calls) call.cancel();
      client.close();
    }
  }

  call<Request, Reply>(method: Method<Request, Reply>, request: Request, attempt: Attempt): Promise<Reply> {
    const fields = PIPELINED.get(method.path);
    if (!fields || !this.#pipeline) return this.#unary(method, request, attempt);
    const isValid = attempt.traceparent === undefined || TRACEPARENT.test(attempt.traceparent);
    const checked = isValid ? attempt : { ...attempt, traceparent: undefined };
    return this.#pipeline.call(fields, request, checked, () => this.#unary(method, request, attempt));
  }

  #unary<Request, Reply>(method: Method<Request, Reply>, request: Request, attempt: Attempt): Promise<Reply> {
    return this.#start(method, attempt, (headers, options, done) => {
      const { path, requestSerialize, responseDeserialize } = method;
      return this.#client.makeUnaryRequest(
        path,
        requestSerialize,
        responseDeserialize,
        request,
        headers,
        options,
        done,
      );
    });
  }

  /** Makes one poll of a watch or of the change feed. */
  poll<Request, Reply>(method: Method<Request, Reply>, request: Request, attempt: Attempt): Promise<Reply> {
    const { path, requestSerialize: encode, responseDeserialize: decode } = method;
    return this.#start(method, attempt, (headers, options, done) => {
      let poller = this.#pollers.find(({ calls }) => calls.size < POLLS_MAX);
      if (!poller) this.#pollers.push((poller = { client: this.#connect(), calls: new Set() }));
      const { client, calls } = poller;
      const call = client.makeUnaryRequest(path, encode, decode, request, headers, options, (error, reply) => {
        calls.delete(call);
        done(error, reply);
      });
      calls.add(call);
      return call;
    });
  }

  /** Sends a stream of messages, and returns the one reply. */
  upload<Request, Reply>(method: Method<Request, Reply>, parts: Request[], attempt: Attempt): Promise<Reply> {
    return this.#start(method, attempt, (headers, options, done) => {
      const { path, requestSerialize, responseDeserialize } = method;
      const call = this.#client.makeClientStreamRequest(
        path,
        requestSerialize,
        responseDeserialize,
        headers,
        options,
        done,
      );
      for (const part of parts) call.write(part);
      return call.end();
    });
  }

  /** Performs a get, and streams the reply if it is too large for one message. */
  async get(request: GetRequest, attempt: Attempt): Promise<GetReply> {
    try {
      return await this.call(KvService.get, { ...request, timeoutMs: nodeTimeoutMs(attempt) }, attempt);
    } catch (error) {
      if (!isReplyTooLarge(error)) throw error;
      return this.getStream(request, attempt);
    }
  }

  async getStream(request: GetRequest, attempt: Attempt): Promise<GetReply> {
    const { path, requestSerialize, responseDeserialize } = KvService.getStream;
    const timed = { ...request, timeoutMs: nodeTimeoutMs(attempt) };
    const frames: GetFrame[] = [];
    let size = 0;
    await this.#start<undefined>(KvService.getStream, attempt, (headers, options, done) => {
      const call = this.#client.makeServerStreamRequest(
        path,
        requestSerialize,
        responseDeserialize,
        timed,
        headers,
        options,
      );
      call.on("data", (frame: GetFrame) => {
        size += frame.chunk?.bytes.length ?? 0;
        if (size > STREAMED_BYTES_MAX) call.cancel();
        else frames.push(frame);
      });
      return call.on("error", done).on("end", () => {
        done(null);
      });
    }).catch((error: unknown) => {
      if (size <= STREAMED_BYTES_MAX) throw error;
    });
    if (size > STREAMED_BYTES_MAX) throw new TooLarge(`the siblings exceed the limit of ${STREAMED_BYTES_MAX} bytes`);
    return assemble(frames);
  }

  /**
   * Sends writes with a deadline on the node's own clock, so that one that was delayed on its way is not applied
   * after the client has given up on it.
   */
  async write<Reply>(
    attempt: Attempt,
    kind: "operation" | "other",
    send: (until: Moment, timeoutMs: number) => Promise<Reply>,
  ): Promise<Reply> {
    for (let isRenewed = false; ; isRenewed = true) {
      const { moment, at, heedsStoreBy, cancelsDuplicateOperations } =
        this.#freshClock() ?? (await this.readClock(attempt));
      if (!heedsStoreBy) {
        this.forgetClock();
        throw new Unavailable(`${this.address}: ${TOO_OLD}`, false);
      }
      const timeoutMs = nodeTimeoutMs(attempt);
      const runningMs = moment.runningMs + BigInt(Math.floor(performance.now() - at) + timeoutMs);
      const mayFailOver = !isRenewed && (kind !== "operation" || cancelsDuplicateOperations);
      const storeBy = attempt.monitor?.storeBy(mayFailOver);
      const storeByMs = storeBy === undefined ? 0n : moment.runningMs + BigInt(Math.floor(storeBy - at));
      try {
        return await send({ session: moment.session, runningMs, storeByMs }, timeoutMs);
      } catch (error) {
        if (!(error instanceof Late)) throw error;
        // The node has restarted since it reported its clock, or needs longer to store the write.
        this.forgetClock();
        if (isRenewed) throw error;
      }
    }
  }

  /** Returns whether the node has said that attempts of such a write at several nodes count once. */
  cancelsDuplicates(isOperation: boolean): boolean {
    return this.#clock !== undefined && (!isOperation || this.#clock.cancelsDuplicateOperations);
  }

  forgetClock(): void {
    this.#clock = undefined;
  }

  /**
   * grpc-js does not say whether a failed call was sent. Without a connection, a write therefore asks for the clock
   * first, and if that fails, the write certainly had no effect.
   */
  #freshClock(): Clock | undefined {
    const isConnected = this.#client.getChannel().getConnectivityState(false) === connectivityState.READY;
    return isConnected && this.#clock && performance.now() - this.#clock.at < CLOCK_FRESH_MS ? this.#clock : undefined;
  }

  /** Asks the node for its clock. A failure says that the request which waits for it was not sent. */
  async readClock(attempt: Attempt): Promise<Clock> {
    const reading = (this.#reading ??= this.#askClock().finally(() => (this.#reading = undefined)));
    const clock = await within(attempt, reading);
    if (!clock) throw new Unavailable(`${this.address}: no response in time`, false);
    return clock;
  }

  async #askClock(): Promise<Clock> {
    try {
      const deadline = performance.now() + this.#settings.attemptTimeoutMs;
      const { moment, heedsStoreBy, cancelsDuplicateOperations } = await this.call(KvService.now, {}, { deadline });
      if (!moment) throw new ServerError(`${this.address}: the reply to \`Now\` has no time`);
      return (this.#clock = { moment, heedsStoreBy, cancelsDuplicateOperations, at: performance.now() });
    } catch (error) {
      this.forgetClock();
      throw notSent(error);
    }
  }

  /** Asks the node for its topology. A failure says that the request which waits for it was not sent. */
  async topology(attempt: Attempt): Promise<TopologyReply> {
    const asking = (this.#topology ??= this.#askTopology().finally(() => (this.#topology = undefined)));
    const reply = await within(attempt, asking);
    if (!reply) throw new Unavailable(`${this.address}: no response in time`, false);
    return reply;
  }

  async #askTopology(): Promise<TopologyReply> {
    const { path, requestSerialize: encode, responseDeserialize: decode } = ClusterService.topology;
    const attempt = { deadline: performance.now() + this.#settings.attemptTimeoutMs };
    try {
      const reply = await this.#start<TopologyReply | undefined>({ path }, attempt, (headers, options, done) => {
        const call = this.#client.makeServerStreamRequest(path, encode, decode, {}, headers, options);
        call.once("data", (first: TopologyReply) => {
          done(null, first);
          call.cancel();
        });
        return call.on("error", done).on("end", () => {
          done(null);
        });
      });
      if (!reply) throw new ServerError(`${this.address}: it sent no topology`);
      return reply;
    } catch (error) {
      throw notSent(error);
    }
  }

  #start<Reply>(
    { path }: { path: string },
    { deadline, signal, traceparent, monitor }: Attempt,
    begin: (
      headers: Metadata,
      options: { deadline: number },
      done: (error: ServiceError | null, reply?: Reply) => void,
    ) => { cancel(): void },
  ): Promise<Reply> {
    return new Promise((resolve, reject) => {
      const remaining = Math.ceil(deadline - performance.now());
      const isClosed = this.#client.getChannel().getConnectivityState(false) === connectivityState.SHUTDOWN;
      if (remaining <= 0 || signal?.aborted || isClosed) {
        throw new Unavailable(`${this.address}: the request ended before it was sent`, false);
      }
      const call = begin(this.#headersFor(path, traceparent), { deadline: Date.now() + remaining }, (error, reply) => {
        stopListening?.();
        if (error) reject(this.#explain(fromStatus(this.address, error, path)));
        else resolve(reply as Reply);
      });
      const cancel = (): void => {
        call.cancel();
      };
      const stopListening = onAbort(signal, cancel);
      if (monitor) monitor.cancel = cancel;
    });
  }

  #headersFor(path: string, traceparent: string | undefined): Metadata {
    const isBatch = path === KvService.batchGet.path || path === KvService.batchWrite.path;
    const isTraced = traceparent !== undefined && TRACEPARENT.test(traceparent);
    if (!isBatch && !isTraced) return this.#headers;
    const headers = this.#headers.clone();
    if (isBatch) headers.set("merganser-max-reply-bytes", String(BATCH_REPLY_BYTES_MAX));
    if (isTraced) headers.set("traceparent", traceparent);
    return headers;
  }

  /** Adds advice to a failure to connect that looks like a mismatch in the use of TLS. */
  #explain(error: Error): Error {
    const isUnexplained =
      /No connection established/.test(error.message) && !/ECONNREFUSED|UNREACH/.test(error.message);
    if (!(error instanceof Unavailable) || !isUnexplained) return error;
    const advice = this.#settings.tls
      ? "check that the node uses TLS, and that `tls` holds the certificates of its cluster"
      : "if the node uses TLS, set the `tls` option";
    return new Unavailable(`${error.message.trim()}; ${advice}`, error.sent);
  }
}

/** Returns the result of a call that several attempts share, or nothing if this attempt ends first. */
function within<T>({ deadline, signal, monitor }: Attempt, call: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const giveUp = (): void => {
      resolve(undefined);
    };
    call.then(resolve, reject);
    void wait(deadline - performance.now(), signal, call).then(giveUp);
    if (monitor) monitor.cancel = giveUp;
  });
}

/** Converts the failure of a call that precedes a request. */
function notSent(error: unknown): unknown {
  return error instanceof Unavailable || error instanceof ServerError ? new Unavailable(error.message, false) : error;
}

function hostOf(address: string): string {
  const [, host = "", port = ""] = /^(\[[0-9a-f:.]+\]|[\w.-]+):(\d{1,5})$/i.exec(address) ?? [];
  if (Number(port) >= 1 && Number(port) <= 65535) return host.replace(/^\[|\]$/g, "");
  throw new InvalidArgument(`the address ${JSON.stringify(address)} is not HOST:PORT`);
}

/** Joins the frames of a streamed get: a header, and then the chunks of each value. */
function assemble([first, ...frames]: (GetFrame | undefined)[]): GetReply {
  const reply = first?.header;
  if (!reply) throw new ServerError("a streamed get has no header");
  const open = new Map<number, Buffer[]>();
  reply.siblings.forEach((sibling, index) => {
    if (sibling.tombstone === undefined) open.set(index, []);
  });
  for (const frame of frames) {
    const chunk = frame?.chunk;
    const parts = chunk && open.get(chunk.index);
    if (!parts) throw new ServerError("the frames of a streamed get are out of order");
    parts.push(chunk.bytes);
    if (chunk.last) {
      reply.siblings[chunk.index].value = Buffer.concat(parts);
      open.delete(chunk.index);
    }
  }
  if (open.size > 0) throw new ServerError("a streamed get ended in the middle of a value");
  return reply;
}
