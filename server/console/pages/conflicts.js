// A keyspace's open conflicts and its log of resolutions, and one entry of that log.

import * as api from "../lib/api.js";
import { keyName, keyOf } from "../lib/bytes.js";
import { dev } from "../lib/dev.js";
import { h } from "../lib/dom.js";
import { count, duration, shortHash, size, time } from "../lib/format.js";
import { isProblem } from "../lib/http.js";
import { go } from "../lib/router.js";
import { checkbox, dialog, field, select } from "../ui/forms.js";
import { ANSWERS, discards, mergeView } from "../ui/merge.js";
import { hasConflicts, isAtomic, policyBadge, settingsDialog } from "../ui/policy.js";
import { preview } from "../ui/value.js";
import {
  badge,
  button,
  card,
  empty,
  heading,
  keyLink,
  link,
  live,
  messageOf,
  muted,
  notice,
  pager,
  table,
} from "../ui/widgets.js";
import { finish } from "../ui/writes.js";
/** @import { Child } from "../lib/dom.js" */
/** @import { Page } from "../lib/router.js" */

const PERIOD_MS = 4000;

/** @type {(keyspace: string, entries: Api["ConflictEntry"][], otherwise: Child) => Child} */
export function logTable(keyspace, entries, otherwise) {
  const rows = entries.map((it) => [
    link(keyName(keyOf(keyspace, it)), "resolution", { keyspace, id: it.id }, "key"),
    count(it.inputs.length, "version"),
    it.answer?.content ? preview(it.answer.content) : muted(ANSWERS[it.answer?.kind ?? "unspecified"]),
    it.answer?.report?.discarded.length ? discards(it.answer.report) : muted("–"),
    muted(time(it.at_ms)),
  ]);
  return table(["Key", "Inputs", "Answer", "Report", "Written"], rows, otherwise);
}

/** @type {Page} */
export async function conflicts(params, signal) {
  const all = (await api.keyspaces()).keyspaces.filter((it) => hasConflicts(it.settings?.policy));
  const keyspace = params.keyspace
    ? await api.keyspace(params.keyspace)
    : (all.find((it) => it.name === sessionStorage.getItem("keyspace")) ?? all[0]);
  const tour = () => dev && link("Try a conflict", "tour", {}, "button");
  if (!keyspace) {
    const none = empty(
      "No keyspace keeps conflicts",
      "Concurrent versions are kept under the siblings policy and under resolvers.",
      tour(),
    );
    return [heading({ title: "Conflicts" }), h("div", "card", none)];
  }
  const [name, retention] = [keyspace.name, keyspace.settings?.conflict_log_ms];
  const about = [link(name, "keyspace", { keyspace: name }), policyBadge(keyspace)];
  if (!hasConflicts(keyspace.settings?.policy)) {
    const why = isAtomic(keyspace.settings?.policy)
      ? "A majority orders the writes of each key, so none are concurrent."
      : "Its policy settles concurrent writes as they are stored.";
    return [heading({ title: "Conflicts", about }), h("div", "card", empty(`${name} keeps no conflicts`, why))];
  }
  const drawOpen = async () => {
    const { items, next } = await api.collect(
      params.open,
      (page) => api.conflicts(name, page),
      (reply) => reply.conflicts,
    );
    const rows = items.map((it) => [
      keyLink(keyOf(name, it)),
      badge(count(it.versions, "version"), "warn"),
      size(it.value_bytes),
      muted(time(it.since_ms)),
    ]);
    const none =
      next || params.open
        ? empty("None on this page", "")
        : empty("No open conflicts", "Keys with concurrent versions appear here.", tour());
    return [table(["Key", "Versions", "Size", "Since"], rows, none), pager("open", next)];
  };
  const logged =
    keyspace.settings?.merge === "write"
      ? "Merges that may discard a change appear here, and so do resolutions by hand."
      : "Conflicts appear here once the policy or a user has settled them.";
  const drawLog = async () => {
    if (!retention)
      return empty(
        "The conflict log is off",
        "Turn it on to review resolutions, and to undo them.",
        button("Settings", () => settingsDialog(keyspace)),
      );
    const { items, next } = await api.collect(
      params.log,
      (page) => api.log(name, page),
      (reply) => reply.entries,
    );
    return [logTable(name, items, empty("No resolutions", logged)), pager("log", next)];
  };
  const [open, log] = await Promise.all([drawOpen, drawLog].map((draw) => live(PERIOD_MS, signal, draw)));
  const choose = select(
    all.map((it) => [it.name]),
    name,
    (keyspace) => go("conflicts", { keyspace }),
  );
  return [
    heading({ title: "Conflicts", about }, field("Keyspace", choose)),
    card("Open", null, open),
    card("Resolved", retention ? `kept for ${duration(retention)}` : null, log),
  ];
}

/** @type {(keyspace: string, entry: Api["ConflictEntry"], version: Api["KeyVersion"], number: number) => void} */
function undo(keyspace, entry, version, number) {
  const force = checkbox("Also replace what was written since");
  const keepLater = checkbox("Merge with what was written since");
  force.view.hidden = keepLater.view.hidden = true;
  force.box.onchange = () => (keepLater.box.checked = false);
  keepLater.box.onchange = () => (force.box.checked = false);
  const hasExpired = version.expires_at_ms > 0 && version.expires_at_ms <= Date.now();
  const text = `Version ${number} replaces the answer on every replica.${hasExpired ? " It has expired, and comes back without an expiry." : ""}`;
  dialog("Undo this resolution", [h("p", "", text), keepLater.view, force.view], "Undo", async (attempts) => {
    const request = {
      input: version.dots[0],
      force: force.box.checked,
      keep_later: keepLater.box.checked,
      ttl_ms: hasExpired ? 0 : undefined,
    };
    const write = api.undo(keyspace, entry.id, attempts, request).catch((error) => {
      if (!isProblem(error, "changed")) throw error;
      force.view.hidden = false;
      keepLater.view.hidden = !entry.answer?.report;
      throw new Error(
        request.keep_later ? messageOf(error) : "The key was written after this resolution, so nothing was undone.",
      );
    });
    const done = request.keep_later
      ? `Merged version ${number} with what was written since.`
      : `Version ${number} is back.`;
    await finish(keyOf(keyspace, entry), write, done, !version.content);
  });
}

/** @type {Page} */
export async function resolution({ keyspace, id, from }) {
  const [entry, { plugins }] = await Promise.all([api.entry(keyspace, id), api.plugins()]);
  const [key, hash] = [keyOf(keyspace, entry), entry.answer?.plugin_hash];
  const plugin = plugins.find((it) => it.hash === hash);
  const by = plugin
    ? link(plugin.name, "plugin", { hash })
    : hash
      ? `plugin ${shortHash(hash)}`
      : entry.policy_epoch
        ? "the policy"
        : "hand";
  const trail = [link("Conflicts", "conflicts", { keyspace }), link(keyspace, "keyspace", { keyspace })];
  return [
    heading(
      { trail, title: keyName(key), about: [badge("resolved", "good"), muted("by ", by)] },
      link("Current value", "key", key, "button"),
    ),
    from === "tour" &&
      notice(
        "good",
        "The network has healed. The plugin compared each cart with their ancestor and merged the changes. You can undo that.",
      ),
    mergeView({
      ...entry,
      versions: entry.inputs,
      reread: async (dot) => (await api.entry(keyspace, id, dot)).inputs,
      action: (version, number) => button("Undo to this", () => undo(keyspace, entry, version, number), "small"),
    }),
  ];
}
