// The list of keyspaces, and the keys of one.

import * as api from "../lib/api.js";
import { keyOf, sizeOf } from "../lib/bytes.js";
import { copiesText } from "../lib/datacenters.js";
import { h } from "../lib/dom.js";
import { count, duration, number, size, time } from "../lib/format.js";
import { isProblem } from "../lib/http.js";
import { go } from "../lib/router.js";
import { dialog, field, input, valueEditor } from "../ui/forms.js";
import {
  hasConflicts,
  isReplicatedType,
  policyBadge,
  putOptions,
  rollbackButton,
  settingsDialog,
} from "../ui/policy.js";
import { preview } from "../ui/value.js";
import {
  badge,
  button,
  card,
  empty,
  failure,
  heading,
  keyLink,
  link,
  muted,
  notice,
  pager,
  row,
  table,
} from "../ui/widgets.js";
/** @import { Page } from "../lib/router.js" */

/** @param {Api["Keyspace"]} keyspace */
function replication({ settings }) {
  const copies = settings?.copies.length ? `${copiesText(settings.copies)} ·` : `N=${settings?.n}`;
  return `${copies} R=${settings?.r} W=${settings?.w}, ${settings?.quorums}`;
}

/** @type {Page} */
export async function keyspaces() {
  const rows = (await api.keyspaces()).keyspaces.map((it) => [
    link(it.name, "keyspace", { keyspace: it.name }),
    policyBadge(it),
    row(replication(it), it.thin && badge("under-replicated", "warn")),
    it.settings?.conflict_log_ms ? duration(it.settings.conflict_log_ms) : muted("off"),
    it.settings?.ttl_ms ? duration(it.settings.ttl_ms) : muted("never"),
  ]);
  const none = empty("No keyspaces yet", "Create one to store your first key.");
  return [
    heading(
      { title: "Keyspaces", about: "Each keyspace has its own replication and its own policy for conflicts." },
      button("New keyspace", settingsDialog, "primary"),
    ),
    h("div", "card", table(["Name", "Policy", "Replication", "Conflict log", "Values expire"], rows, none)),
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
  const fields = [
    h("div", "columns", field("Key", name), field("Sort key", sort)),
    editor.view,
    !takesOperations && field("Content type", type),
  ];
  dialog("New key", fields, "Create", async () => {
    const [key, body] = [keyOf(keyspace.name, { key: name.value, sort_key: sort.value }), await editor.bytes()];
    const options = { body, ...putOptions(keyspace.settings?.policy, type.value) };
    await (takesOperations ? api.apply(key, body) : api.put(key, options)).catch((error) => {
      throw isProblem(error, "changed") ? new Error("This key already exists.") : error;
    });
    go("key", key);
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

/** @type {(keyspace: Api["Keyspace"], params: Record<string, string>) => Promise<import("../lib/dom.js").Child>} */
async function keys(keyspace, { find, prefix, page }) {
  const { name } = keyspace;
  const show = (await isReplicatedType(keyspace)) ? "keys" : "values";
  const query = { key: find, prefix, show, limit: api.PAGE_ITEMS };
  const { items, next } = await api.collect(
    page,
    (page) => api.scan(name, { ...query, page }),
    (reply) => reply.items,
  );
  const rows = items.map((item) => [keyLink(keyOf(name, item)), ...summary(item)]);
  const none = find
    ? empty("No such key", "The search takes a whole key, not a part of one.")
    : empty("No keys here", next ? "There may be some on the next page." : "Add one with “New key”.");
  return [table(show === "keys" ? ["Key"] : ["Key", "Value", "Size", "Written"], rows, none), pager("page", next)];
}

/** @type {Page} */
export async function keyspace(params) {
  const keyspace = await api.keyspace(params.keyspace);
  const [list, counts] = await Promise.all([
    keys(keyspace, params).catch(failure),
    // The list shows why a scan fails.
    api.scan(keyspace.name, { show: "kept_counts" }).then(
      (reply) => reply.counts,
      () => undefined,
    ),
  ]);
  const find = input({ type: "search", "aria-label": "Exact key", placeholder: "Exact key", value: params.find });
  const prefix = input({
    type: "search",
    "aria-label": "Sort key prefix",
    placeholder: "Sort key prefix",
    value: params.prefix,
  });
  const search = h("form", { class: "row", role: "search" }, find, prefix, h("button", "", "Find"));
  search.onsubmit = (event) => {
    event.preventDefault();
    go("keyspace", { keyspace: keyspace.name, find: find.value, prefix: prefix.value });
  };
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
    card("Keys", search, list),
  ];
}
