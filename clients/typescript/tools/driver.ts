// The driver of the conformance suite; see clients/conformance/README.md.

import { isUtf8 } from "node:buffer";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";
import type {
  Bytes,
  Client,
  Counter,
  Entry,
  Json,
  Key,
  KeyParts,
  Keyspace,
  Lease,
  Quorum,
  Result,
  WatchEvent,
  Written,
} from "../src/index.js";
import { connect, MerganserError, Uncertain } from "../src/index.js";
import { stringifyJson } from "../src/json.js";

type Data = string | { hex: string };

/** The fields of all commands. The suite sends those that each `op` needs. */
interface Command {
  op: string;
  addresses: string[];
  tls?: string;
  token?: string;
  timeout_ms?: number;
  attempt_timeout_ms?: number;
  attempts_max?: number;
  in_flight_max?: number;
  values: string[];
  pipelined?: boolean;
  follow_topology?: boolean;
  keyspace: string;
  key: Data;
  sort_key?: Data;
  local_datacenter?: string;
  copies?: { datacenter: string; n: number }[];
  read?: string;
  write?: string;
  session?: boolean;
  mode: "blind" | "if_absent" | "context" | "entry" | "saved" | "base" | "empty_context" | "if_unchanged";
  if_unchanged?: boolean;
  resolve?: boolean;
  request_id?: string;
  abandon_ms?: number;
  value: Data;
  ttl_ms?: number;
  renew_ttl?: boolean;
  extend_ttl?: boolean;
  require_read_quorum?: boolean;
  query?: string;
  content_type?: string;
  append: Data;
  operation: Data;
  path: Data;
  prefix?: Data;
  from?: Data;
  to?: Data;
  backwards?: boolean;
  page_limit?: number;
  keys: Data[];
  items: Command[];
  amount: number;
  member: string;
  field: string;
  json: Json;
  name: string;
  policy: string;
  siblings_max: number;
  file: string;
  count: number;
  concurrency: number;
  cursor?: Data;
  compaction: "leveled";
  conflict_log_ms: number;
  change_feed_ms: number;
  allow_reset?: boolean;
  from_now?: boolean;
  segment?: number;
  segments?: number;
  checkpoints?: number;
  id: string;
  pick?: number;
  force?: boolean;
  wait?: boolean;
}

let db: Client | undefined;
let entry: Entry | undefined;
let lease: Lease | undefined;
let uncertain: Uncertain | undefined;
let watch: AsyncGenerator<WatchEvent, never> | undefined;
const idle: Promise<unknown>[] = [];
const sessions = new Map<string, Keyspace>();

const decode = (data: Data): Bytes => (typeof data === "string" ? data : Buffer.from(data.hex, "hex"));
const encode = (bytes: Buffer): Data => (isUtf8(bytes) ? bytes.toString() : { hex: bytes.toString("hex") });
const codeOf = (error: unknown): string => (error instanceof MerganserError ? error.code : "untyped");
const valuesOf = ({ values }: Entry): object => ({ values: values.map(encode) });
const nothing = (): object => ({});

function written({ siblings, merge, revision }: Written): object {
  return {
    siblings,
    revision: revision ?? null,
    discarded: merge?.report?.discarded ?? [],
    log_entry: merge?.logEntry ?? "",
    duplicate: merge?.duplicate ?? false,
  };
}

function basisOf({ mode }: Command): { context: Buffer; base?: Buffer } | { blind: true } {
  if (mode === "empty_context") return { context: Buffer.alloc(0), base: kept(entry).base };
  if (mode === "saved") return { context: kept(entry).context, base: kept(entry).base };
  return mode === "context" ? { context: kept(entry).context } : { blind: true };
}

function requestIdOf({ request_id }: Command): Buffer | undefined {
  return request_id === undefined ? undefined : Buffer.from(request_id, "hex");
}

function kept<T>(value: T | undefined): T {
  if (value === undefined) throw new Error("an earlier command is missing");
  return value;
}

function keyOf({ key, sort_key }: Command): Key {
  return sort_key === undefined ? decode(key) : [decode(key), decode(sort_key)];
}

function keyspaceOf({ keyspace: name, session, read, write, abandon_ms }: Command): Keyspace {
  const keyspace = kept(db).keyspace(name);
  if (session && !sessions.has(name)) sessions.set(name, keyspace.session());
  const level = (given?: string) => given?.replace("_", "-") as Quorum | undefined;
  const signal = abandon_ms === undefined ? undefined : AbortSignal.timeout(abandon_ms);
  return (session ? kept(sessions.get(name)) : keyspace).with({ read: level(read), write: level(write), signal });
}

function itemsOf<T>(results: Result<T>[], show: (value: T) => object): object {
  return { items: results.map((result) => (result.ok ? show(result.value) : { error: result.error.code })) };
}

async function perform(command: Command): Promise<object> {
  switch (command.op) {
    case "connect": {
      const { tls, token, timeout_ms, attempt_timeout_ms, attempts_max } = command;
      db?.close();
      await Promise.all(idle.splice(0));
      sessions.clear();
      const limits = {
        timeoutMs: timeout_ms,
        attemptTimeoutMs: attempt_timeout_ms,
        attemptsMax: attempts_max,
        inFlightMax: command.in_flight_max,
      };
      const routing = { localDatacenter: command.local_datacenter, followTopology: command.follow_topology };
      db = await connect(command.addresses, { tls, token, pipelined: command.pipelined, ...routing, ...limits });
      return {};
    }
    case "value": {
      const { value } = kept(entry);
      return { value: value ? encode(value) : null };
    }
    case "overlapping_puts": {
      const method = command.mode === "if_unchanged" ? "putIfUnchanged" : "put";
      const puts = command.values.map((value) => kept(entry)[method](value));
      return { codes: await Promise.all(puts.map((put) => put.then(() => "ok", codeOf))) };
    }
    case "new_request_id":
      return { request_id: kept(db).newRequestId().toString("hex") };
    case "retry":
      return kept(uncertain).retry().then(nothing);
    case "outcome":
      return { applied: (await kept(uncertain).outcome()) !== "unknown" };
    case "create_keyspace": {
      const copies = command.copies && Object.fromEntries(command.copies.map(({ datacenter, n }) => [datacenter, n]));
      const { settings, prepared } = await kept(db).createKeyspace(command.name, { policy: command.policy, copies });
      return {
        copies: Object.entries(settings.copies ?? {}).map(([datacenter, n]) => ({ datacenter, n })),
        waiting: prepared?.waiting.length,
      };
    }
    case "ensure_keyspace": {
      const settings = { policy: command.policy, ttlMs: command.ttl_ms };
      return kept(db).createKeyspace(command.name, settings, { ifAbsent: true }).then(nothing);
    }
    case "configure_keyspace": {
      const { settings } = await kept(db).configureKeyspace(command.name, { siblingsMax: command.siblings_max });
      return { siblings_max: settings.siblingsMax };
    }
    case "upload_plugin": {
      const { plugin } = await kept(db).uploadPlugin(await readFile(command.file), { name: command.name });
      return { hash: plugin?.hash.toString("hex") };
    }
    case "attach": {
      const { name, policy, compaction, conflict_log_ms: conflictLogMs } = command;
      return kept(db).configureKeyspace(name, { policy, compaction, conflictLogMs }).then(nothing);
    }
    case "rollback_keyspace":
      return kept(db).rollbackKeyspace(command.name).then(nothing);
    case "events":
      return { events: await collect(nextEvents()) };
    case "changes":
      return { events: await collect(changes(keyspaceOf(command), command)) };
    case "set_change_feed": {
      const { settings } = await kept(db).configureKeyspace(command.name, { changeFeedMs: command.change_feed_ms });
      return { change_feed_ms: settings.changeFeedMs ?? 0 };
    }
    case "conflicts":
    case "explain":
    case "conflict_log":
    case "undo":
    case "resolve":
    case "dry_run":
      return onConflicts(keyspaceOf(command), command);
    case "scan":
      return scan(keyspaceOf(command), command);
    case "batch_get":
      return itemsOf(await keyspaceOf(command).batchGet(command.keys.map(decode)), valuesOf);
    case "batch_write": {
      const writes = command.items.map((item) =>
        Object.hasOwn(item, "operation")
          ? { apply: keyOf(item), operation: decode(item.operation), requestId: requestIdOf(item) }
          : { put: keyOf(item), value: decode(item.value), ...basisOf(item) },
      );
      return itemsOf(await keyspaceOf(command).batchWrite(writes), nothing);
    }
    default:
      return onOneKey(keyspaceOf(command), keyOf(command), command);
  }
}

async function onOneKey(keyspace: Keyspace, key: Key, command: Command): Promise<object> {
  const { mode, member, field, json } = command;
  const requestId = requestIdOf(command);
  const options = { ttlMs: command.ttl_ms, contentType: command.content_type, requestId };
  const basis = basisOf(command);
  switch (command.op) {
    case "get":
      entry = await keyspace.get(key);
      return { ...valuesOf(entry), revision: entry.revision ?? null };
    case "put": {
      const value = decode(command.value);
      if (mode === "entry") return kept(entry).put(value).then(written);
      if (mode === "if_unchanged") return kept(entry).putIfUnchanged(value).then(written);
      if (mode === "base") return keyspace.put(key, value, { base: kept(kept(entry).base), ...options }).then(written);
      return keyspace
        .put(key, value, { ...(mode === "if_absent" ? { ifAbsent: true } : basis), ...options })
        .then(written);
    }
    case "delete":
      if (mode === "entry") return kept(entry).delete().then(written);
      if (mode === "if_unchanged") return kept(entry).deleteIfUnchanged().then(written);
      return keyspace.delete(key, { ...basis, requestId }).then(written);
    case "patch":
    case "merge_patch": {
      const patchOptions = { ...(mode === "saved" ? basis : {}), requestId };
      if (command.op === "patch") return keyspace.patch(key, json as object[], patchOptions).then(written);
      return keyspace.mergePatch(key, json as object, patchOptions).then(written);
    }
    case "document_edit":
      return editDocument(keyspace, key, command);
    case "update": {
      const append = (values: Buffer[]): Buffer => {
        const sorted = values.sort((one, other) => one.compare(other));
        const parts = sorted.flatMap((value) => [value, Buffer.from(",")]);
        return Buffer.concat([...parts, Buffer.from(decode(command.append))]);
      };
      return keyspace.update(key, append, { ...options, renewTtl: command.renew_ttl }).then(nothing);
    }
    case "apply": {
      const given = {
        requestId,
        ttlMs: command.ttl_ms,
        extendTtl: command.extend_ttl,
        query: command.query,
        requireReadQuorum: command.require_read_quorum,
      };
      const { answer, missedReadQuorum } = await keyspace.apply(key, decode(command.operation), given);
      return answer
        ? { result: encode(answer.result), expires_at_ms: answer.expiresAtMs }
        : { missed_read_quorum: missedReadQuorum };
    }
    case "query":
      return { result: encode((await keyspace.query(key, decode(command.path))).result ?? Buffer.alloc(0)) };
    case "counter_add":
      return keyspace.counter(key).add(command.amount, { requestId }).then(nothing);
    case "counter_add_and_get":
      return { value: await keyspace.counter(key).addAndGet(command.amount, { ttlMs: command.ttl_ms }) };
    case "counter_get":
      return { value: await keyspace.counter(key).get() };
    case "set_add":
      return keyspace.stringSet(key).add(member).then(nothing);
    case "set_remove":
      return keyspace.stringSet(key).remove(member).then(nothing);
    case "set_members":
      return { members: await keyspace.stringSet(key).members() };
    case "map_set": {
      const fields = { [field]: json };
      return keyspace.map(key).set(fields).then(nothing);
    }
    case "map_remove":
      return keyspace.map(key).remove(field).then(nothing);
    case "map_get":
      return { json: await keyspace.map(key).get() };
    case "document_set": {
      const document = keyspace.document<object>(key);
      return document.update((old) => ({ ...old, [field]: json })).then(nothing);
    }
    case "document_get":
      return { json: (await keyspace.document(key).get()) ?? null };
    case "watch":
    case "watch_partition": {
      const [prefix, from, to, cursor] = [command.prefix, command.from, command.to, command.cursor].map((data) =>
        Buffer.from(decode(data ?? "")),
      );
      watch =
        command.op === "watch"
          ? keyspace.watch(key, { cursor })
          : keyspace.watchPartition(decode(command.key), { prefix, from, to, cursor, query: command.query });
      return {};
    }
    case "acquire_lease": {
      const times = { ttlMs: kept(command.ttl_ms), waitMs: command.wait ? undefined : 0 };
      lease = await keyspace.acquireLease(key, decode(command.value), times);
      return { token: lease.token };
    }
    case "lease_held":
      if (command.wait && !kept(lease).signal.aborted) await once(kept(lease).signal, "abort");
      return { held: kept(lease).held };
    case "release_lease":
      return kept(lease).release().then(nothing);
    case "idle_watches":
      idle.push(...Array.from({ length: command.count }, () => collect(keyspace.watch(key)).catch(nothing)));
      return {};
    case "increments":
      return increments(keyspace.counter(key), command);
    default:
      throw new Error(`unknown op ${command.op}`);
  }
}

async function editDocument(keyspace: Keyspace, key: Key, command: Command): Promise<object> {
  const { field, json } = command;
  const edit = (old: Record<string, Json> = {}): Record<string, Json> => ({
    ...old,
    [field]: Object.hasOwn(command, "json") ? [...((old[field] ?? []) as Json[]), json] : Number(old[field] ?? 0) + 1,
  });
  const discarded: string[] = [];
  await keyspace.document<Record<string, Json>>(key).update(edit, {
    ifUnchanged: command.if_unchanged,
    onConflict: command.resolve ? (siblings) => ({ siblings: siblings.length }) : undefined,
    onMerge: ({ report }) => discarded.push(...(report?.discarded ?? [])),
  });
  return { discarded };
}

async function scan(keyspace: Keyspace, command: Command): Promise<object> {
  const bounds = [command.key as Data | undefined, command.prefix, command.from, command.to];
  const [key, prefix, from, to] = bounds.map((data) => data && decode(data));
  const options = {
    prefix,
    from,
    to,
    backwards: command.backwards,
    pageLimit: command.page_limit,
    query: command.query,
  };
  const items = [];
  for await (const item of keyspace.scan(key, options)) {
    items.push({ key: encode(item.key), sort_key: encode(item.sortKey), ...valuesOf(item) });
  }
  return { items };
}

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

async function* nextEvents(): AsyncGenerator<object> {
  for (;;) {
    const { value: event } = await kept(watch).next();
    const { type } = event;
    if (type === "reset") yield { type };
    else if (type === "changed") yield { type, sort_key: encode(event.entry.sortKey), ...valuesOf(event.entry) };
    else if (type === "removed") yield { type, sort_key: encode(event.sortKey) };
    else {
      yield type === "synced" ? { type, cursor: encode(event.cursor) } : { type, error: event.error.code };
      return;
    }
  }
}

async function* changes(keyspace: Keyspace, command: Command): AsyncGenerator<object> {
  const feed = keyspace.changes({
    cursor: Buffer.from(decode(command.cursor ?? "")),
    fromNow: command.from_now,
    allowReset: command.allow_reset,
    segment: { index: command.segment ?? 0, count: command.segments ?? 1 },
    pageLimit: command.page_limit,
    query: command.query,
  });
  const keyFields = ({ key, sortKey }: KeyParts): object => ({ key: encode(key), sort_key: encode(sortKey) });
  let checkpoints = 0;
  for await (const event of feed) {
    const { type } = event;
    if (type === "reset") yield event;
    else if (type === "changed") yield { type, ...keyFields(event.entry), ...valuesOf(event.entry) };
    else if (type === "removed") yield { type, ...keyFields(event) };
    else if (type === "listingDone") yield { type: "listing_done" };
    else if (type === "interrupted") yield { type, error: event.error.code };
    else {
      yield { type, cursor: encode(event.cursor), caught_up: event.caughtUp, lag_ms: event.lagMs };
      checkpoints++;
      if (command.checkpoints ? checkpoints === command.checkpoints : event.caughtUp) return;
    }
  }
}

async function onConflicts({ conflicts }: Keyspace, command: Command): Promise<object> {
  const { id, pick, force } = command;
  const contentsOf = (versions: ({ content?: { value: Buffer } } | undefined)[]): object => ({
    values: versions.map((version) => encode(version?.content?.value ?? Buffer.alloc(0))),
  });
  switch (command.op) {
    case "conflicts":
      return { sort_keys: (await collect(conflicts.list())).map(({ sortKey }) => encode(sortKey)) };
    case "explain":
      return contentsOf((await conflicts.explain(keyOf(command))).versions);
    case "conflict_log":
      return { ids: (await collect(conflicts.log(keyOf(command)))).map((logged) => logged.id) };
    case "undo": {
      const { inputs } = await conflicts.entry(id);
      await conflicts.undo(id, { pick: pick === undefined ? undefined : inputs[pick].dots[0], force });
      return contentsOf(inputs);
    }
    case "resolve": {
      const { versions, context } = await conflicts.explain(keyOf(command));
      const given = Object.hasOwn(command, "value") ? { value: decode(command.value) } : ({ delete: true } as const);
      const choice = pick === undefined ? given : { pick: versions[pick].dots[0] };
      return conflicts.resolve(keyOf(command), context, choice).then(nothing);
    }
    default: {
      const pages = await collect(conflicts.dryRun(command.file ? await readFile(command.file) : command.name));
      return contentsOf(pages.flatMap(({ findings }) => findings.map(({ after }) => after)));
    }
  }
}

async function increments(counter: Counter, { count, concurrency }: Command): Promise<object> {
  const errors: Record<string, number> = {};
  let acknowledged = 0;
  let left = count;
  const work = async (): Promise<void> => {
    while (left-- > 0) {
      try {
        await counter.add(1);
        acknowledged++;
      } catch (error) {
        errors[codeOf(error)] = (errors[codeOf(error)] ?? 0) + 1;
      }
    }
  };
  await Promise.all(Array.from({ length: concurrency }, work));
  return { acknowledged, errors };
}

for await (const line of createInterface({ input: process.stdin })) {
  try {
    console.log(stringifyJson({ ok: await perform(JSON.parse(line) as Command) }));
  } catch (error) {
    if (error instanceof Uncertain) uncertain = error;
    const dot = error instanceof Uncertain ? error.dot?.counter : undefined;
    const forgotten = error instanceof Uncertain && error.isForgotten;
    console.log(stringifyJson({ error: codeOf(error), message: String(error), dot, forgotten }));
  }
}
db?.close();
