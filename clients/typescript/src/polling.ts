// Long polls, for watches and the change feed. A `Poller` finds a node with a poll that returns at once, and which is
// retried like any read. It then makes long polls at that node until one fails. A poll also fails if its node hangs.

import { abortError, wait } from "./abort.js";
import { Base } from "./delta.js";
import { ServerError } from "./errors.js";
import { typed } from "./failures.js";
import {
  type GetReply,
  KvService,
  type ScanItem,
  type WatchReply,
  type WatchRequest,
} from "./generated/merganser/v1/kv.js";
import { type Attempt, type Link, type Method, nodeTimeoutMs } from "./link.js";
import type { ReadOptions } from "./options.js";
import { isRetryable } from "./retry.js";
import type { Store } from "./store.js";

/** How long a node may hold a poll while nothing changes. */
const WAIT_MS = 60_000;

/** Sends the polls of one watch or feed. */
export class Poller {
  readonly #store: Store;
  readonly #options: ReadOptions;
  readonly #base = new Base();
  #node: Link | undefined;
  /** Whether the poller outlasts failures. The first reply sets it. */
  hasStarted = false;

  constructor(store: Store, options: ReadOptions) {
    this.#store = store;
    this.#options = options;
  }

  /** Returns the next reply. The node of the previous one may wait for a change. */
  async poll<Request, Reply>(method: Method<Request, Reply>, request: Request): Promise<Reply> {
    const { cluster } = this.#store;
    const { signal, traceparent } = this.#options;
    const send = async (link: Link, attempt: Attempt, waitMs: number): Promise<Reply> => {
      const timed = { ...request, waitMs, timeoutMs: nodeTimeoutMs(attempt) };
      const reply = await link.poll(method, timed, { ...attempt, deadline: attempt.deadline + waitMs });
      this.#node = link;
      this.hasStarted = true;
      return reply;
    };
    const node = this.#node;
    if (node) {
      const attempt = cluster.attempt({ deadline: Infinity, signal, traceparent });
      try {
        return await cluster.monitor(node, attempt, { isLongPoll: true, mayLeave: true }, (monitored) =>
          send(node, monitored, WAIT_MS),
        );
      } catch (error) {
        // The reply to a long poll is not due while nothing changes.
        cluster.report(node, typed(error), attempt, 0);
      }
    }
    // The pollers of a failed node should not all move at once.
    if (this.hasStarted) await wait(100 + 400 * Math.random(), signal);
    return cluster.run({
      kind: "read",
      limits: cluster.begin(this.#options),
      send: (link, attempt) => send(link, attempt, 0),
    });
  }

  /** Returns a watch's next reply with its item restored. After an unusable delta, it asks again without a base. */
  async watch(request: WatchRequest): Promise<WatchReply> {
    for (let attempt = 0; attempt < 2; attempt++) {
      const deltaBase = request.sortKey === undefined ? undefined : this.#base.token;
      const reply = await this.poll<WatchRequest, WatchReply>(KvService.watch, { ...request, deltaBase });
      if (!reply.itemDelta) return reply;
      const item = this.#base.restore(reply.itemDelta);
      if (item) return { ...reply, items: [item], itemDelta: undefined };
    }
    throw new ServerError("the item of a watch cannot be decoded");
  }

  /** Leaves the current node, and returns whether to go on: a permanent error or a failure to start is final. */
  survives(error: unknown): boolean {
    this.#node = undefined;
    return this.hasStarted && isRetryable(typed(error));
  }

  /** Returns the state of an item, with a get if it did not fit into the reply. */
  async read(item: ScanItem): Promise<GetReply> {
    const [store, options] = [this.#store, this.#options];
    if (options.signal?.aborted) throw abortError(options.signal);
    if (item.reply) return item.reply;
    // Without the item's context, the get could miss a write that only the polled node has yet.
    const get = { ...store.getRequest(item, { ...options, atLeast: item.context }), session: undefined };
    return { ...(await store.getReply(get, store.cluster.begin(options))), acks: undefined };
  }
}
