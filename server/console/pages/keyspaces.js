// The list of keyspaces, and the keys of one.

import * as api from "../lib/api.js";
import { hexOfName, keyOf, sizeOf, textToHex } from "../lib/bytes.js";
import { copiesText } from "../lib/datacenters.js";
import { h } from "../lib/dom.js";
import { count, duration, number, size, time } from "../lib/format.js";
import { isProblem } from "../lib/http.js";
import { go } from "../lib/router.js";
import { dialog, field, input, select, valueEditor } from "../ui/forms.js";
import {
  hasConflicts,
  isAtomic,
  isReplicatedType,
  policyBadge,
  isLattice,
  rollbackButton,
  settingsDialog,
} from "../ui/policy.js";
import { search } from "../ui/search.js";
import { preview } from "../ui/value.js";
import {
  badge,
  button,
  card,
  empty,
  failure,
  heading,
  keyLink,
  lazyCells,
  link,
  muted,
  notice,
  pager,
  row,
  table,
} from "../ui/widgets.js";
import { conditionOf, finish, oneSide } from "../ui/writes.js";
/** @import { Key } from "../lib/bytes.js" */
/** @import { Child } from "../lib/dom.js" */
/** @import { Page } from "../lib/router.js" */

/** @param {Api["Keyspace"]} keyspace */
function replication({ settings }) {
  const copies = settings?.copies.length ? `${copiesText(settings.copies)} ·` : `N=${settings?.n}`;
  if (isAtomic(settings?.policy)) return `${copies} majority`;
  return `${copies} R=${settings?.r} W=${settings?.w}, ${settings?.quorums}`;
}

/** Adds up the counters that the replicas keep, which needs no scan of the keys. @param {string} name */
async function countsOf(name) {
  const total = { keys: 0, value_bytes: 0, conflicts: 0 };
  let page = "";
  do {
    const { counts, next } = await api.scan(name, { show: "kept_counts", page });
    total.keys += counts?.keys ?? 0;
    total.value_bytes += counts?.value_bytes ?? 0;
    total.conflicts += counts?.conflicts ?? 0;
    page = next;
  } while (page);
  return total;
}

/** Returns the cells for a keyspace's keys, size and conflicts. @type {(keyspace: Api["Keyspace"], lazy: ReturnType<typeof lazyCells>) => Child[]} */
function countCells({ name, settings }, lazy) {
  /** @type {ReturnType<typeof countsOf> | undefined} */
  let counts;
  const read = () => (counts ??= countsOf(name));
  const conflicts = async () => {
    const { conflicts } = await read();
    return conflicts ? link(number(conflicts), "conflicts", { keyspace: name }, "badge warn") : "0";
  };
  return [
    lazy(async () => number((await read()).keys)),
    lazy(async () => size((await read()).value_bytes)),
    hasConflicts(settings?.policy) ? lazy(conflicts) : "–",
  ];
}

/** @type {Page} */
export async function keyspaces(_, signal) {
  const lazy = lazyCells(signal);
  const rows = (await api.keyspaces()).keyspaces.map((it) => [
    link(it.name, "keyspace", { keyspace: it.name }),
    policyBadge(it),
    ...countCells(it, lazy),
    row(replication(it), it.thin && badge("under-replicated", "warn")),
    it.settings?.conflict_log_ms
      ? duration(it.settings.conflict_log_ms)
      : muted(hasConflicts(it.settings?.policy) ? "off" : "–"),
    it.settings?.ttl_ms ? duration(it.settings.ttl_ms) : muted("never"),
  ]);
  const columns = ["Name", "Policy", "Keys", "Size", "Conflicts", "Replication", "Conflict log", "Values expire"];
  const none = empty("No keyspaces yet", "Create one to store your first key.");
  return [
    heading(
      { title: "Keyspaces", about: "Each keyspace has its own replication and its own policy for conflicts." },
      button("New keyspace", settingsDialog, "primary"),
    ),
    h("div", "card", table(columns, rows, none)),
  ];
}

/** @param {Api["Keyspace"]} keyspace */
async function newKey(keyspace) {
  const takesOperations = await isReplicatedType(keyspace);
  const [name, sort, type] = [
    input({ required: true }),
    input({ placeholder: "optional" }),
    input({ placeholder: "optional" }),
  ];
  const editor = valueEditor(takesOperations ? "Operation" : "Value");
  const policy = keyspace.settings?.policy;
  const side = oneSide(policy);
  const fields = [
    h("div", "columns", field("Key", name), field("Sort key", sort)),
    editor.view,
    !takesOperations && field("Content type", type),
    side.view,
  ];
  dialog("New key", fields, "Create", async (attempts) => {
    const [key, bytes] = [keyOf(keyspace.name, { key: name.value, sort_key: sort.value }), await editor.bytes()];
    const exists = new Error("This key already exists.");
    // A lattice takes no condition. A retry may find its own first attempt.
    if (isLattice(policy) && !side.isChosen() && !attempts.isUncertain && (await api.exists(key))) throw exists;
    const write = takesOperations
      ? api.apply(key, attempts, bytes, side.isChosen())
      : api.put(key, attempts, { bytes, type: type.value }, conditionOf(policy, "", side.isChosen()));
    await finish(
      key,
      write.catch((error) => Promise.reject(isProblem(error, "changed") ? exists : error)),
      "Created.",
    );
  });
}

/** @param {Api["ScanItem"]} item */
function summary({ reply, problem }) {
  if (!reply?.siblings.length) return [muted(problem?.too_large ? "too large to preview" : problem?.message)];
  const { siblings } = reply;
  return [
    siblings.length > 1 ? badge(count(siblings.length, "version"), "warn") : preview(siblings[0]),
    size(siblings.reduce((sum, it) => sum + sizeOf(it), 0)),
    muted(time(Math.max(...siblings.map((it) => it.stamp?.millis ?? 0)))),
  ];
}

/**
 * Returns the key that a user means: the one that lists show by this name, or else the one with this very text.
 * @type {(keyspace: string, name: string, read?: string) => Promise<{hex: string}>}
 */
async function keyNamed(keyspace, name, read) {
  const [shown, literal] = [{ hex: hexOfName(name) }, { hex: textToHex(name) }];
  if (shown.hex === literal.hex) return literal;
  const { items, next } = await api.scan(keyspace, { key: shown, read, show: "keys" });
  return items.length || next ? shown : literal;
}

/** @type {(keyspace: Api["Keyspace"], params: Record<string, string>, signal: AbortSignal) => Promise<Child>} */
async function keys(keyspace, params, signal) {
  const [{ name }, { find, prefix, page, read, match }] = [keyspace, params];
  const lazy = lazyCells(signal);
  // The stored state of a counter or set means nothing to a reader, so its plugin is asked for each key.
  const queried = (await isReplicatedType(keyspace))
    ? (/** @type {Key} */ key) => lazy(async () => preview(await api.query(key, read)))
    : undefined;
  const isExact = find && match === "exact";
  if (!isExact && (find || prefix)) return search(name, params, signal, queried);

  const key = find && (await keyNamed(name, find, read));
  const query = { key, prefix, read, show: queried ? "keys" : "values", limit: api.PAGE_ITEMS };
  const { items, next } = await api.collect(
    page,
    (page) => api.scan(name, { ...query, page }),
    (reply) => reply.items,
  );
  const rows = items.map((item) => {
    const key = keyOf(name, item);
    return [keyLink(key), ...(queried ? [queried(key)] : summary(item))];
  });
  const none = find
    ? empty("No such key", "Choose “contains” to search for a part of a key.")
    : empty("No keys here", next ? "There may be some on the next page." : "Add one with “New key”.");
  return [table(queried ? ["Key", "Value"] : ["Key", "Value", "Size", "Written"], rows, none), pager("page", next)];
}

/** @param {Record<string, string>} params */
function searchForm({ keyspace, find, prefix, match, read }) {
  const matches = select(
    [
      ["", "contains"],
      ["exact", "is exactly"],
    ],
    match,
  );
  matches.ariaLabel = "Match";
  const key = input({ type: "search", "aria-label": "Key to find", placeholder: "Key", value: find });
  const sort = input({
    type: "search",
    "aria-label": "Sort key prefix",
    placeholder: "Sort key prefix",
    value: prefix,
  });
  const form = h("form", { class: "row", role: "search" }, matches, key, sort, h("button", "", "Find"));
  form.onsubmit = (event) => {
    event.preventDefault();
    go("keyspace", { keyspace, find: key.value, prefix: sort.value, match: matches.value, read });
  };
  return form;
}

/** @type {Page} */
export async function keyspace(params, signal) {
  const keyspace = await api.keyspace(params.keyspace);
  /** @param {unknown} error */
  const failed = (error) => [
    failure(error),
    isProblem(error, "not_enough_replicas") &&
      !params.read &&
      !isAtomic(keyspace.settings?.policy) &&
      h("footer", "", link("Read from one replica", "keyspace", { ...params, read: "one" }, "button small")),
  ];
  const [list, counts] = await Promise.all([
    keys(keyspace, params, signal).catch(failed),
    // The list shows why a scan fails.
    countsOf(keyspace.name).catch(() => undefined),
  ]);
  const about = [
    policyBadge(keyspace),
    replication(keyspace),
    counts && counts.keys > api.PAGE_ITEMS && ` · about ${number(counts.keys)} keys, ${size(counts.value_bytes)}`,
  ];
  return [
    heading(
      { trail: [link("Keyspaces", "keyspaces")], title: keyspace.name, about },
      hasConflicts(keyspace.settings?.policy) && link("Conflicts", "conflicts", { keyspace: keyspace.name }, "button"),
      rollbackButton(keyspace),
      button("Settings", () => settingsDialog(keyspace)),
      button("New key", () => newKey(keyspace), "primary"),
    ),
    keyspace.warnings.map((warning) => notice("warn", warning)),
    params.read &&
      notice(
        "warn",
        "These keys come from one replica, which may have missed writes.",
        link("Read a quorum", "keyspace", { ...params, read: undefined }, "button small"),
      ),
    card("Keys", searchForm(params), list),
  ];
}
