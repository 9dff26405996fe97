// The list of plugins, and one plugin with its law report, calls and log.

import * as api from "../lib/api.js";
import { keyName, keyOf } from "../lib/bytes.js";
import { askAll, scope } from "../lib/dev.js";
import { h } from "../lib/dom.js";
import { duration, number, shortHash, size, time } from "../lib/format.js";
import { go } from "../lib/router.js";
import { trial } from "../ui/dry-run.js";
import { dialog, field, input } from "../ui/forms.js";
import { inputButton } from "../ui/merge.js";
import { KINDS, rollbackButton } from "../ui/policy.js";
import { badge, button, card, empty, heading, link, live, muted, row, table } from "../ui/widgets.js";
/** @import { Page } from "../lib/router.js" */

const PERIOD_MS = 3000;
const LOG_ENTRIES_MAX = 100;
/** @type {Record<string, string>} */
const TONES = {
  passed: "good",
  ok: "good",
  BROKEN: "bad",
  incomplete: "warn",
  warn: "warn",
  failed: "bad",
  failure: "bad",
  error: "bad",
};

/** @param {Api["Plugin"]} plugin */
const laws = ({ law_check, built_in }) =>
  law_check ? badge(law_check.outcome, TONES[law_check.outcome]) : badge(built_in ? "built in" : "not checked");

/** Colors the verdict that begins the line of each law. @param {string} report */
function lawReport(report) {
  const parts = report.split(/(?<=^ {2})(\w+)(?= +[A-Z]\d+ )/m);
  return h(
    "pre",
    "padded",
    parts.map((part, index) => (index % 2 ? h("strong", TONES[part] ?? "warn", part) : part)),
  );
}

const allStats = async () => (await askAll(api.pluginStats)).flatMap((reply) => reply.stats);

/** @type {(stats: Api["PluginStats"][], name: "calls" | "failures" | "fuel" | "micros") => number} */
const total = (stats, name) => stats.reduce((sum, it) => sum + it[name], 0);

/** @param {Api["PluginStats"][]} stats */
function callsAndFailures(stats) {
  const failures = total(stats, "failures");
  return [
    number(total(stats, "calls")),
    row(failures ? badge(number(failures), "bad") : "0", stats.some((it) => it.suspended) && badge("suspended", "bad")),
  ];
}

function upload() {
  const [file, name] = [
    input({ type: "file", accept: ".wasm", required: true }),
    input({ placeholder: "The name that the module declares" }),
  ];
  const hint = "WebAssembly, at most 8 MiB. The cluster compiles it and checks the merge laws. No keyspace changes.";
  dialog("Upload a plugin", [field("Module", file, hint), field("Name", name)], "Upload", async () => {
    const module = file.files?.[0];
    if (!module?.size) throw new Error("This file is empty.");
    const { plugin } = await api.upload(name.value.trim(), module);
    go("plugin", { hash: plugin?.hash });
  });
}

/** @type {Page} */
export async function plugins() {
  const [{ plugins }, stats] = await Promise.all([api.plugins(), allStats()]);
  const rows = plugins
    .toSorted((a, b) => Number(a.built_in) - Number(b.built_in))
    .map((it) => [
      [
        row(link(it.name, "plugin", { hash: it.hash }), h("code", "muted", shortHash(it.hash))),
        it.version && h("small", "", it.summary),
      ],
      KINDS[it.world],
      laws(it),
      row(it.keyspaces.map((keyspace) => link(keyspace, "keyspace", { keyspace }))),
      ...callsAndFailures(stats.filter(({ plugin_hash }) => plugin_hash === it.hash)),
    ]);
  return [
    heading(
      { title: "Plugins", about: `WebAssembly modules that settle conflicts. Calls are counted on ${scope()}.` },
      button("Upload a plugin", upload, "primary"),
    ),
    h("div", "card", table(["Plugin", "Kind", "Law check", "Used by", "Calls", "Failures"], rows)),
  ];
}

/** @type {(hash: string, keyspaces: Api["Keyspace"][]) => Promise<import("../lib/dom.js").Child>} */
async function usage(hash, keyspaces) {
  const all = await allStats();
  const rows = keyspaces
    .filter((it) => it.plugin_hash === hash)
    .map((keyspace) => {
      const stats = all.filter((it) => it.plugin_hash === hash && it.keyspace === keyspace.name);
      const calls = total(stats, "calls");
      const means = calls
        ? [duration(total(stats, "micros") / calls / 1000), number(total(stats, "fuel") / calls)]
        : ["–", "–"];
      return [
        link(keyspace.name, "keyspace", { keyspace: keyspace.name }),
        ...callsAndFailures(stats),
        ...means,
        rollbackButton(keyspace),
      ];
    });
  return table(
    ["Keyspace", "Calls", "Failures", "Mean time", "Mean fuel", "Previous policy"],
    rows,
    empty("Not attached", "No keyspace uses this plugin."),
  );
}

/** @param {string} hash */
async function log(hash) {
  const entries = await askAll(async (node) =>
    (await api.pluginLogs(hash, node)).entries.map((it) => ({ ...it, node })),
  );
  const rows = entries
    .flat()
    .sort((a, b) => b.at_ms - a.at_ms)
    .slice(0, LOG_ENTRIES_MAX)
    .map((it) => [
      muted(time(it.at_ms)),
      badge(it.level, TONES[it.level]),
      [muted(`${it.keyspace} / `), h("code", "key", keyName(keyOf(it.keyspace, it)))],
      [
        h("pre", "", [`${it.function}: ${it.message}`, ...it.backtrace].join("\n  at ")),
        inputButton(it.input_id, it.node),
      ],
    ]);
  return table(
    ["Time", "Level", "Key", "Message"],
    rows,
    empty("Nothing logged", "The plugin’s log lines and failed calls appear here."),
  );
}

/** @type {Page} */
export async function plugin(params, signal) {
  const [plugin, { keyspaces }] = await Promise.all([api.plugin(params.hash), api.keyspaces()]);
  const { hash, law_check } = plugin;
  const [used, logged] = await Promise.all(
    [() => usage(hash, keyspaces), () => log(hash)].map((draw) => live(PERIOD_MS, signal, draw)),
  );
  const facts = [plugin.summary, plugin.version, size(plugin.size_bytes), shortHash(hash)].filter(Boolean).join(" · ");
  return [
    heading({ trail: [link("Plugins", "plugins")], title: plugin.name, about: [badge(KINDS[plugin.world]), facts] }),
    law_check && card("Law report", laws(plugin), lawReport(law_check.report)),
    trial(plugin, keyspaces, signal),
    card("Calls", scope(), used),
    card("Log", scope(), logged),
  ];
}
