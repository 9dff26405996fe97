// Tries a plugin on a keyspace's real conflicts, and attaches it.

import * as api from "../lib/api.js";
import { keyName, keyOf } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, duration, number, size } from "../lib/format.js";
import { field, select, textField } from "./forms.js";
import { discards, inputButton } from "./merge.js";
import { hasConflicts, kindOf, policyFor, settingsDialog } from "./policy.js";
import { linesView } from "./value.js";
import { badge, button, card, empty, figures, keyLink, link, messageOf, muted, notice, row } from "./widgets.js";

/** The number of changes that are shown, and of failures. All are counted. */
const FINDINGS_MAX = 25;

/** @type {(keyspace: string, finding: Api["DryRunFinding"]) => HTMLElement} */
function findingView(keyspace, finding) {
  const [key, { entry_id: id, after, diff }] = [keyOf(keyspace, finding), finding];
  const name = id ? link(keyName(key), "resolution", { keyspace, id }, "key") : keyLink(key);
  const fails = after?.kind === "failed";
  const title = row(
    fails ? badge("fails", "bad") : badge("changes", "warn"),
    name,
    muted(id ? "logged" : "open"),
    muted(discards(after?.report)),
    inputButton(after?.input_id),
  );
  const changes = linesView(
    diff.map((line) => ({
      kind: line[0] === "+" ? "added" : line[0] === "-" ? "removed" : "same",
      // For terminals, the node puts backticks around the value that ends a line.
      text: line.replace(/^[-+ ] ?/, "").replace(/`(.*)`( \(\d+ bytes\))?$/, "$1$2"),
    })),
  );
  return h("div", "finding", title, fails ? h("pre", "", after.reason) : changes);
}

/** @type {(keyspace: string, request: object, report: HTMLElement, signal: AbortSignal) => Promise<void>} */
async function run(keyspace, request, report, signal) {
  const totals = { tried: 0, changed: 0, failed: 0, withoutBase: 0, micros: 0, fuel: 0, memory: 0 };
  const [summary, failed, changed] = [h("div", "stack"), h("div", "region"), h("div", "region")];
  fill(report, summary, failed, changed);
  let page = "";
  do {
    const { open, logged, findings, cost, next, without_base } = await api.dryRun(keyspace, request, page);
    page = next;
    totals.withoutBase += without_base;
    totals.tried += open + logged;
    totals.micros = Math.max(totals.micros, cost?.micros_max ?? 0);
    totals.fuel = Math.max(totals.fuel, cost?.fuel_max ?? 0);
    totals.memory = Math.max(totals.memory, cost?.memory_bytes_max ?? 0);
    for (const finding of findings) {
      const kind = finding.after?.kind === "failed" ? "failed" : "changed";
      if (++totals[kind] <= FINDINGS_MAX) ({ failed, changed })[kind].append(findingView(keyspace, finding));
    }
    const verdict = `Of ${count(totals.tried, "conflict")}${page ? " so far" : ""}, ${number(totals.changed)} would change and ${number(totals.failed)} would fail.`;
    const limit =
      Math.max(totals.changed, totals.failed) > FINDINGS_MAX && ` The first ${FINDINGS_MAX} of each are shown.`;
    const bases = totals.withoutBase > 0 && ` ${count(totals.withoutBase, "open conflict")} had no common ancestor.`;
    const costs = figures({
      "Longest call": duration(totals.micros / 1000),
      "Most fuel": number(totals.fuel),
      "Most memory": size(totals.memory),
    });
    fill(summary, notice(totals.failed ? "bad" : totals.changed ? "warn" : "good", [verdict, limit, bases]), costs);
  } while (page && !signal.aborted && summary.isConnected);
  if (!totals.tried)
    fill(summary, notice("warn", `${keyspace} has no open or logged conflicts, so the plugin was not tried.`));
}

/** @type {(plugin: Api["Plugin"], keyspaces: Api["Keyspace"][], signal: AbortSignal) => HTMLElement} */
export function trial(plugin, keyspaces, signal) {
  const isResolver = hasConflicts(policyFor(plugin));
  const fitting = keyspaces.filter(({ settings }) => kindOf(settings?.policy) === kindOf(policyFor(plugin)));
  const title = isResolver ? "Dry run and attach" : "Attach";
  if (!fitting.length)
    return card(
      title,
      null,
      empty(
        "No keyspace can use this plugin",
        "",
        button("New keyspace", () => settingsDialog(undefined, { plugin })),
      ),
    );

  const [report, config] = [h("div", "stack"), textField("Plugin configuration", "", 1)];
  const choose = select(
    fitting.map((it) => [it.name]),
    sessionStorage.getItem("keyspace") ?? "",
    reset,
  );
  const chosen = () => fitting[choose.selectedIndex];
  const configNow = () => chosen().settings?.plugin_config ?? "";
  const edited = () => (config.get() === configNow() ? undefined : config.get());
  function reset() {
    sessionStorage.setItem("keyspace", choose.value);
    config.set(configNow());
    fill(report);
  }
  reset();
  config.area.oninput = () => fill(report);
  const start = () =>
    run(choose.value, { plugin: plugin.hash, plugin_config: edited() }, report, signal).catch((error) =>
      fill(report, notice("bad", messageOf(error))),
    );
  const actions = row(
    isResolver && button("Dry run", start, "primary"),
    button("Attach", () => settingsDialog(chosen(), { plugin, config: edited() })),
  );
  const controls = h("div", "columns", field("Keyspace", choose), config.view, actions);
  return card(
    title,
    isResolver && "A dry run uses real conflicts and changes nothing.",
    h("div", "stack padded", controls, report),
  );
}
