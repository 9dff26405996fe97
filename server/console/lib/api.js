// The calls of the HTTP API. tests/console/check generates the `Api` types from its OpenAPI document.

import { bytesOf, toHex } from "./bytes.js";
import { dev } from "./dev.js";
import { call, isProblem, send } from "./http.js";
/** @import { Attempts } from "./attempts.js" */
/** @import { Key, Value } from "./bytes.js" */
/** @import { Options } from "./http.js" */

export const PAGE_ITEMS = 50;

/** The atomic keyspaces among those that were read. Every page reads its keyspace first. @type {Set<string>} */
const atomic = new Set();

/** @param {Api["Keyspace"]} keyspace */
function notePolicy(keyspace) {
  if (keyspace.settings?.policy === "atomic") atomic.add(keyspace.name);
  else atomic.delete(keyspace.name);
  return keyspace;
}

/** Under `merganser dev`, each side of a partition stays readable, unless the keyspace is atomic. @param {string} name */
const quorum = (name) => (dev?.partition && !atomic.has(name) ? "one" : undefined);

/** @param {string} name */
const space = (name) => `v1/keyspaces/${encodeURIComponent(name)}`;
/** @type {(keyspace: string, id: string) => string} */
const logged = (keyspace, id) => `${space(keyspace)}/conflicts/log/${encodeURIComponent(id)}`;
/** @param {Api["Dot"]} [dot] */
const whole = (dot) => ({ query: { whole: dot && `${dot.actor}:${dot.counter}` } });

/** @type {(key: Key, suffix: string, options?: Options) => [string, Options]} */
const at = ({ keyspace, key, sort }, suffix, options) => [
  `${space(keyspace)}/keys/${encodeURIComponent(key)}${suffix}`,
  { ...options, query: { key_hex: true, sort_key: { hex: sort }, ...options?.query } },
];

/** @type {(attempts: Attempts, method: string, path: string, options: Options) => Promise<Api["WriteReply"]>} */
const write = (attempts, method, path, { headers, query, ...rest }) =>
  attempts.send((id, msAgo) =>
    call(method, path, {
      ...rest,
      headers: { ...headers, "idempotency-key": id },
      query: { ...query, retry_of_ms_ago: msAgo },
    }),
  );
/** Resolving and undoing take no age: the node looks for their first attempt itself. @type {(attempts: Attempts, path: string, options: Options) => Promise<Api["WriteReply"]>} */
const settle = (attempts, path, options) =>
  attempts.send((id) => call("POST", path, { ...options, headers: { "idempotency-key": id } }));

/** @param {string} type */
function typeHeader(type) {
  if (/[^\t -~]/.test(type)) throw new Error("A content type can have only printable ASCII characters.");
  return type;
}

/** @type {(options?: Options) => Promise<Api["WhoAmIReply"]>} */
export const whoAmI = (options) => call("GET", "v1/whoami", options);
/** @type {() => Promise<Api["StatusReply"]>} */
export const status = () => call("GET", "v1/cluster");
/** @type {(node?: string) => Promise<Api["HintsReply"]>} */
export const hints = (node) => call("GET", "v1/cluster/hints", { node });
/** @type {() => Promise<Api["RepairReply"]>} */
export const repair = () => call("GET", "v1/cluster/repair");
/** @param {string} [node] */
export const metrics = async (node) => (await send("GET", "v1/metrics", { node })).text();

/** @type {() => Promise<Api["ListKeyspacesReply"]>} */
export async function keyspaces() {
  /** @type {Api["ListKeyspacesReply"]} */
  const reply = await call("GET", "v1/keyspaces");
  reply.keyspaces.forEach(notePolicy);
  return reply;
}
/** @type {(name: string) => Promise<Api["Keyspace"]>} */
export const keyspace = async (name) => notePolicy(await call("GET", space(name)));
/** @type {(name: string, json: object) => Promise<Api["Keyspace"]>} */
export function createKeyspace(name, json) {
  // The browser would drop such a name from the path. The node checks all others.
  if (/^\.*$/.test(name)) throw new Error("A name needs more than spaces and dots.");
  return call("PUT", space(name), { json });
}
/** @type {(keyspace: Api["Keyspace"], json: object) => Promise<Api["Keyspace"]>} */
export const updateKeyspace = ({ name, revision }, json) =>
  call("PATCH", space(name), { json: { ...json, if_revision: revision } });
/** @type {(keyspace: Api["Keyspace"]) => Promise<Api["Keyspace"]>} */
export const rollBack = ({ name, revision }) =>
  call("POST", `${space(name)}/rollback`, { query: { if_revision: revision } });

/** @type {(keyspace: string, query: Options["query"]) => Promise<Api["ScanReply"]>} */
export const scan = (keyspace, query) =>
  call("GET", `${space(keyspace)}/scan`, { query: { ...query, read: query?.read ?? quorum(keyspace) } });
/** @type {(key: Key, read?: string) => Promise<Api["GetReply"]>} */
export const get = (key, read) => call("GET", ...at(key, "", { query: { json: true, read } }));
/** @param {Key} key */
export const exists = (key) =>
  send("GET", ...at(key, "", { query: { siblings: true } })).then(
    () => true,
    (error) => (isProblem(error, "key_not_found") ? false : Promise.reject(error)),
  );
/**
 * A value to put. Without `expires_at_ms`, it gets the keyspace's time to live. `base` is the value that was edited.
 * @typedef {{bytes: Uint8Array<ArrayBuffer>, type: string, expires_at_ms?: number, base?: Value}} Put
 */
/** @type {(key: Key, attempts: Attempts, value: Put, options: Options) => Promise<Api["WriteReply"]>} */
export function put(key, attempts, { bytes, type, expires_at_ms, base }, options) {
  const [body, bodyType] = base ? withBase(bytes, typeHeader(type), base) : [bytes, typeHeader(type)];
  const headers = { ...options.headers, "content-type": bodyType };
  const query = { ...options.query, expires_at_ms, with_base: base && true };
  return write(attempts, "PUT", ...at(key, "", { ...options, body, headers, query }));
}
/** Returns a body and its content type. @type {(value: BlobPart, type: string, base: Value) => [Blob, string]} */
function withBase(value, type, base) {
  // `FormData` would give a content type to a value that has none.
  const boundary = toHex(crypto.getRandomValues(new Uint8Array(16)));
  const part = `--${boundary}\r\nContent-Disposition: form-data; name=`;
  const body = new Blob([
    `${part}"value"\r\nContent-Type: ${type}\r\n\r\n`,
    value,
    `\r\n${part}"base"\r\n\r\n`,
    bytesOf(base),
    `\r\n--${boundary}--\r\n`,
  ]);
  return [body, `multipart/form-data; boundary=${boundary}`];
}
/** @type {(key: Key, attempts: Attempts, options: Options) => Promise<Api["WriteReply"]>} */
export const remove = (key, attempts, options) => write(attempts, "DELETE", ...at(key, "", options));
/**
 * On one side of a partition, a removal needs the `context` of what it removes.
 * @type {(key: Key, attempts: Attempts, body: BodyInit, isOneSided: boolean, context?: string) => Promise<Api["WriteReply"]>}
 */
export function apply(key, attempts, body, isOneSided, context) {
  const oneSided = { query: { write: "one" }, headers: context ? { "merganser-context": context } : undefined };
  return write(attempts, "POST", ...at(key, "/apply", { body, ...(isOneSided && oneSided) }));
}
/**
 * Returns a key's value as its plugin presents it. A plugin whose whole value is binary may offer the query `?json`.
 * @type {(key: Key, read?: string) => Promise<Value>}
 */
export async function query(key, read = quorum(key.keyspace)) {
  const whole = await answer(key, read, "");
  // Binary data can be valid UTF-8.
  if (whole.value !== undefined && !whole.value.includes("\0")) return whole;
  return answer(key, read, "?json").catch(() => whole);
}
/** @type {(key: Key, read: string | undefined, path: string) => Promise<Value>} */
async function answer(key, read, path) {
  const response = await send("GET", ...at(key, "/query", { query: { read, path } }));
  const isText = response.headers.get("content-type")?.startsWith("text/");
  return isText ? { value: await response.text() } : { value_hex: toHex(new Uint8Array(await response.arrayBuffer())) };
}
/** @type {(key: Key, signal: AbortSignal) => Promise<Response>} */
export const watch = (key, signal) =>
  send("GET", ...at(key, "/watch", { signal, query: { read: quorum(key.keyspace) } }));

/** @type {(keyspace: string, page: string) => Promise<Api["ListConflictsReply"]>} */
export const conflicts = (keyspace, page) =>
  call("GET", `${space(keyspace)}/conflicts`, { query: { read: quorum(keyspace), page, limit: PAGE_ITEMS } });
/** @type {(key: Key, dot?: Api["Dot"]) => Promise<Api["ExplainReply"]>} */
export const explain = (key, dot) => call("GET", ...at(key, "/explain", whole(dot)));
/** @type {(key: Key, attempts: Attempts, json: object) => Promise<Api["WriteReply"]>} */
export const resolve = (key, attempts, json) => settle(attempts, ...at(key, "/resolve", { json }));
/** @type {(keyspace: string, page: string) => Promise<Api["ConflictLogReply"]>} */
export const log = (keyspace, page) =>
  call("GET", `${space(keyspace)}/conflicts/log`, { query: { page, limit: PAGE_ITEMS } });
/** @type {(keyspace: string, id: string, dot?: Api["Dot"]) => Promise<Api["ConflictEntry"]>} */
export const entry = (keyspace, id, dot) => call("GET", logged(keyspace, id), whole(dot));
/** @type {(keyspace: string, id: string, attempts: Attempts, json: object) => Promise<Api["WriteReply"]>} */
export const undo = (keyspace, id, attempts, json) => settle(attempts, `${logged(keyspace, id)}/undo`, { json });
/** @type {(keyspace: string, json: object, page: string) => Promise<Api["DryRunReply"]>} */
export const dryRun = (keyspace, json, page) =>
  call("POST", `${space(keyspace)}/conflicts/dry-run`, { json: { ...json, page } });

/** @type {() => Promise<Api["ListPluginsReply"]>} */
export const plugins = () => call("GET", "v1/plugins");
/** @type {(hash: string) => Promise<Api["Plugin"]>} */
export const plugin = (hash) => call("GET", `v1/plugins/${encodeURIComponent(hash)}`);
/** Compiling and checking a module can take minutes. @type {(name: string, body: Blob) => Promise<Api["UploadReply"]>} */
export const upload = (name, body) =>
  call("POST", "v1/plugins", { query: { name }, body, signal: AbortSignal.timeout(600_000) });
/** @type {(hash: string, node?: string) => Promise<Api["PluginLogsReply"]>} */
export const pluginLogs = (hash, node) => call("GET", `v1/plugins/${hash}/logs`, { node });
/** @type {(node?: string) => Promise<Api["PluginStatsReply"]>} */
export const pluginStats = (node) => call("GET", "v1/plugin-stats", { node });
/** @type {(id: string, node?: string) => Promise<Blob>} */
export const pluginInput = async (id, node) =>
  (await send("GET", `v1/plugin-inputs/${encodeURIComponent(id)}`, { node })).blob();

/**
 * Reads pages, which may be short or empty, until they fill a screen or have taken a few seconds.
 * @template {{next: string}} Reply
 * @template Item
 * @param {string | undefined} first
 * @param {(page: string) => Promise<Reply>} read
 * @param {(reply: Reply) => Item[]} itemsOf
 */
export async function collect(first, read, itemsOf) {
  const deadline = performance.now() + 3000;
  const items = [];
  let next = first ?? "";
  do {
    const reply = await read(next);
    items.push(...itemsOf(reply));
    next = reply.next;
  } while (next && items.length < PAGE_ITEMS && performance.now() < deadline);
  return { items, next };
}
