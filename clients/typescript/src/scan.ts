// Scans of one partition in sort key order, or of a whole keyspace.

import { batchGet } from "./batch.js";
import type { Entry } from "./entry.js";
import { InvalidArgument, ServerError, TooLarge } from "./errors.js";
import { fromProblem } from "./failures.js";
import * as wire from "./generated/merganser/v1/kv.js";
import { type Bytes, type KeyParts, orEmpty, wholeNumber } from "./input.js";
import type { ScanOptions } from "./options.js";
import { optionalQuery, quorum } from "./requests.js";
import { type Result, settle } from "./results.js";
import { idOf } from "./session.js";
import type { Store } from "./store.js";

export interface Page {
  /** An item fails if a get of its key would fail now. A page may be short or empty even if more follow. */
  items: (KeyParts & Result<Entry>)[];
  /** The `page` option that continues the scan, in any process. Undefined after the last page. */
  next: Buffer | undefined;
}

export async function* pages(store: Store, partition: Bytes | undefined, options: ScanOptions): AsyncGenerator<Page> {
  const request = requestOf(store, partition, options, wire.ScanRequest_Show.SHOW_VALUES);
  for await (const reply of replies(store, request, options)) {
    // A get would return the state, not the answer to a query.
    const mayGet = request.query === undefined;
    const outdated = mayGet ? outdatedKeys(store, request.key, reply) : new Map<string, KeyParts>();
    const items = new Map<string, Page["items"][number]>();
    for (const item of reply.items) {
      const { key, sortKey } = item;
      if (outdated.has(idOf(item))) continue;
      const result = settle(() => entryOf(store, item));
      // Siblings that do not fit into a page can still be read with a get.
      if (mayGet && !result.ok && result.error instanceof TooLarge) outdated.set(idOf(item), item);
      items.set(idOf(item), { key, sortKey, ...result });
    }

    const again = [...outdated.values()];
    const results = await batchGet(
      store,
      again.map(({ key, sortKey }) => [key, sortKey] as const),
      options,
    );
    for (const [index, result] of results.entries()) {
      const { key, sortKey } = again[index];
      if (result.ok && !result.value.exists) items.delete(idOf(again[index]));
      else items.set(idOf(again[index]), { key, sortKey, ...result });
    }
    const ordered = [...items.values()];
    if (again.length > 0 && partition !== undefined) {
      ordered.sort((one, other) => one.sortKey.compare(other.sortKey) * (request.backwards ? -1 : 1));
    }
    yield { items: ordered, next: reply.next.length > 0 ? reply.next : undefined };
  }
}

export async function* keys(
  store: Store,
  partition: Bytes | undefined,
  options: ScanOptions,
): AsyncGenerator<KeyParts> {
  const request = requestOf(store, partition, options, wire.ScanRequest_Show.SHOW_KEYS);
  for await (const { items } of replies(store, request, options)) {
    for (const { key, sortKey } of items) yield { key, sortKey };
  }
}

function requestOf(
  store: Store,
  partition: Bytes | undefined,
  options: ScanOptions,
  show: wire.ScanRequest_Show,
): wire.ScanRequest {
  const key = orEmpty("the key", partition);
  // The node would scan the whole keyspace.
  if (partition !== undefined && key.length === 0) throw new InvalidArgument("the key is empty");
  const { pageLimit, segment } = options;
  return wire.ScanRequest.create({
    keyspace: store.name,
    key,
    show,
    query: show === wire.ScanRequest_Show.SHOW_VALUES ? optionalQuery(options.query) : undefined,
    sortFrom: orEmpty("from", options.from),
    sortTo: orEmpty("to", options.to),
    sortPrefix: orEmpty("prefix", options.prefix),
    backwards: options.backwards,
    limit: pageLimit === undefined ? 0 : wholeNumber("pageLimit", pageLimit, 1, 4096),
    page: orEmpty("page", options.page),
    read: quorum(options.read, options.strict),
    segments: segment && wholeNumber("segment.count", segment.count, 1, 65536),
    segment: segment && wholeNumber("segment.index", segment.index, 0, segment.count - 1),
  });
}

function replies(store: Store, request: wire.ScanRequest, options: ScanOptions): AsyncGenerator<wire.ScanReply> {
  return paged(request.page, async (page) => {
    const reply = await store.read<wire.ScanRequest, wire.ScanReply>(
      wire.KvService.scan,
      { ...request, page },
      options,
    );
    const parts = [request.sortFrom, request.sortTo, request.sortPrefix, page, reply.items, reply.next];
    const isEmptyPartition = parts.every(({ length }) => length === 0);
    if (isEmptyPartition && request.key.toString().endsWith("/")) warnOfPrefix();
    return reply;
  });
}

let hasWarnedOfPrefix = false;

/** Warns only once, because such a partition may really be empty. */
function warnOfPrefix(): void {
  if (hasWarnedOfPrefix) return;
  hasWarnedOfPrefix = true;
  process.emitWarning(
    "a scan of a partition that ends in a slash found nothing; a partition is a whole key, not a prefix, " +
      "so store paths as a partition and a sort key",
    "MerganserWarning",
  );
}

/** Yields the replies of a paged call, from the token `page` on. */
export async function* paged<Reply extends { next: Buffer }>(
  page: Buffer,
  fetch: (page: Buffer) => Promise<Reply>,
): AsyncGenerator<Reply> {
  do {
    const reply = await fetch(page);
    if (page.length > 0 && reply.next.equals(page)) throw new ServerError("the next page token equals the current one");
    page = reply.next;
    yield reply;
  } while (page.length > 0);
}

function entryOf(store: Store, { key, sortKey, reply, problem }: wire.ScanItem): Entry {
  if (!reply) throw problem ? fromProblem(problem) : new ServerError("a scanned key has no value");
  return store.entry({ key, sortKey, atLeast: [], session: undefined }, reply);
}

/** Returns the keys in a page's range for which the session has seen something other than what the page shows. */
function outdatedKeys({ name, session }: Store, partition: Buffer, page: wire.ScanReply): Map<string, KeyParts> {
  if (!session.includesReads) return new Map();
  const shown = new Map(page.items.map((item) => [idOf(item), item.reply?.context]));
  const outdated = session.keysOf(name, partition).filter((parts) => {
    const { sortKey } = parts;
    if (sortKey.compare(page.sortFrom) < 0 || (page.sortTo.length > 0 && sortKey.compare(page.sortTo) >= 0))
      return false;
    const context = shown.get(idOf(parts));
    return !context || session.known(name, parts)?.contexts.some((known) => !known.equals(context));
  });
  return new Map(outdated.map((parts) => [idOf(parts), parts]));
}
