// The change feed of a keyspace, as an iterator of events.

import type { Entry } from "./entry.js";
import { InvalidArgument, type MerganserError, NotEnoughReplicas } from "./errors.js";
import { typed } from "./failures.js";
import * as wire from "./generated/merganser/v1/kv.js";
import { type KeyParts, orEmpty, wholeNumber } from "./input.js";
import type { FeedOptions } from "./options.js";
import { Poller } from "./polling.js";
import { optionalQuery } from "./requests.js";
import type { Store } from "./store.js";

/** A caller that applies all events holds a copy of the keyspace. */
export type FeedEvent =
  /**
   * A listing of all keys begins. Discard the saved cursor. Then either discard all keys, or mark them and discard
   * those that are still marked at `listingDone`. A feed without a cursor begins with this, and `reason` is then
   * empty. Otherwise it occurs only with `allowReset`.
   */
  | { type: "reset"; reason: string }
  /** A key has this value, or these siblings. */
  | { type: "changed"; entry: Entry }
  /** A key was deleted or has expired. The caller may never have seen it. */
  | ({ type: "removed" } & KeyParts)
  /** The listing is complete. Keys that it did not deliver are gone. */
  | { type: "listingDone" }
  /**
   * Store the effects of all earlier events, and with or after them `cursor`. `caughtUp` says that the listing is
   * complete and no further changes are waiting. `lagMs` is the age of the oldest one that is, or 0 if none is known.
   * Repeated once a minute if idle.
   */
  | { type: "checkpoint"; cursor: Buffer; caughtUp: boolean; lagMs: number }
  /** No node can serve the feed. It keeps trying, and misses nothing. */
  | { type: "interrupted"; error: MerganserError };

export async function* changes(store: Store, options: FeedOptions): AsyncGenerator<FeedEvent, never> {
  const { allowReset, pageLimit, segment } = options;
  const request = wire.ChangesRequest.create({
    keyspace: store.name,
    cursor: orEmpty("cursor", options.cursor),
    fromNow: options.fromNow,
    segments: segment && wholeNumber("segment.count", segment.count, 1, 64),
    segment: segment && wholeNumber("segment.index", segment.index, 0, segment.count - 1),
    limit: pageLimit === undefined ? 0 : wholeNumber("pageLimit", pageLimit, 1, 4096),
    query: optionalQuery(options.query),
  });
  const poller = new Poller(store, options);
  let wasReset = false;

  for (;;) {
    try {
      const reply = await poller.poll<wire.ChangesRequest, wire.ChangesReply>(wire.KvService.changes, request);
      if (reply.reset) {
        if (request.cursor.length > 0 && !allowReset) {
          throw new InvalidArgument(
            `the feed cannot continue from the cursor (${reply.resetReason}); discard it and all keys that it ` +
              "delivered, or handle resets and pass `allowReset: true`",
          );
        }
        // The caller may now discard its keys, so no later poll may continue from the old cursor.
        request.cursor = Buffer.alloc(0);
        wasReset = true;
        yield { type: "reset", reason: reply.resetReason };
      }
      for (const item of reply.items) {
        const entry = store.checkedEntry(item, await poller.read(item));
        yield entry.exists ? { type: "changed", entry } : { type: "removed", key: item.key, sortKey: item.sortKey };
      }
      if (reply.listingDone) yield { type: "listingDone" };
      // A copy, because the caller may change the one that it gets.
      request.cursor = Buffer.from(reply.cursor);
      yield { type: "checkpoint", cursor: reply.cursor, caughtUp: !reply.more, lagMs: Number(reply.lagMs) };
    } catch (error) {
      // The next poll repeats the unfinished reply. Without a cursor, that is a reset.
      const canRepeat = allowReset === true || request.cursor.length > 0 || !wasReset;
      // A node has accepted the request. A listing needs all nodes, so one that is down must not be fatal.
      if (error instanceof NotEnoughReplicas) poller.hasStarted = true;
      if (!poller.survives(error) || !canRepeat) throw error;
      yield { type: "interrupted", error: typed(error) };
    }
  }
}
