// Shows and changes a keyspace's policy and settings.

import { majority } from "../lib/alarms.js";
import * as api from "../lib/api.js";
import { copiesText, datacentersOf, parseCopies } from "../lib/datacenters.js";
import { fill, h } from "../lib/dom.js";
import { duration, shortHash } from "../lib/format.js";
import { isProblem } from "../lib/http.js";
import { go, reload } from "../lib/router.js";
import { checkbox, dialog, field, input, select, textField } from "./forms.js";
import { badge, button, link, notice, toast } from "./widgets.js";

const DAY_MS = 86_400_000;
const LOG_MS_DEFAULT = 7 * DAY_MS;
/** @type {Record<Api["Plugin"]["world"], string>} */
export const KINDS = {
  unspecified: "plugin",
  resolver: "resolver",
  three_way: "three-way merge",
  lattice: "lattice",
  replicated_type: "replicated type",
};
const NATIVE = [
  { policy: "siblings", label: "siblings", about: "Keeps all concurrent versions until a client merges them." },
  { policy: "lww", label: "lww (last writer wins)", about: "Keeps the latest write, and no record of the others." },
  {
    policy: "atomic",
    label: "atomic (no conflicts)",
    about: "A majority agrees on each write, so conditions are exact. Without a majority, requests fail.",
  },
];

/** @param {Api["Plugin"]} plugin */
export const policyFor = ({ world, hash }) =>
  `${world === "resolver" || world === "three_way" ? "resolver" : "lattice"}:${hash}`;

/** Whether concurrent writes are kept as siblings. */
export const hasConflicts = (policy = "") => /^(siblings|resolver:)/.test(policy);

export const isLattice = (policy = "") => policy.startsWith("lattice:");

export const isAtomic = (policy = "") => policy === "atomic";

/** Returns the kind of state that a policy stores. A keyspace cannot change it. */
export const kindOf = (policy = "") => (hasConflicts(policy) ? "siblings" : policy.split(":")[0]);

/** Whether a keyspace is written by operations and read by queries. @param {Api["Keyspace"]} keyspace */
export const isReplicatedType = async ({ settings, plugin_hash }) =>
  isLattice(settings?.policy) && (await api.plugin(plugin_hash)).world === "replicated_type";

/** @param {Api["Keyspace"]} keyspace */
export function policyBadge({ settings, plugin_hash }) {
  const policy = (settings?.policy ?? "").replace(/[0-9a-f]{64}/, shortHash);
  return plugin_hash ? link(policy, "plugin", { hash: plugin_hash }, "badge tone-answer") : badge(policy);
}

/** @param {Api["Keyspace"]} keyspace */
export function rollbackButton(keyspace) {
  const former = keyspace.previous_policy.replace(/[0-9a-f]{64}/, shortHash);
  const confirm = () => {
    const logged = keyspace.settings?.conflict_log_ms ? " You can undo them in the conflict log." : "";
    const text = `${keyspace.name} returns to ${former} and the configuration that it had. Stored resolutions stay.${logged}`;
    dialog("Roll back the policy", h("p", "", text), "Roll back", async () => {
      await api.rollBack(keyspace).catch((error) => {
        if (!isProblem(error, "conflict")) throw error;
        reload();
        throw new Error("Nothing was rolled back, because the keyspace has changed meanwhile. Cancel to see it.");
      });
      toast(`Rolled ${keyspace.name} back.`);
      reload();
    });
  };
  return former && button("Roll back", confirm);
}

/** Returns the field for a keyspace's copies, which is hidden if there is nothing to show or choose. @param {Api["Keyspace"]} [keyspace] */
async function copiesField(keyspace) {
  // A user without the right to see the status may still know the datacenters.
  const names = keyspace ? [] : await api.status().then(datacentersOf, () => undefined);
  const control = input({
    value: copiesText(keyspace?.settings?.copies),
    placeholder: copiesText(names?.map((datacenter) => ({ datacenter, n: 3 }))),
  });
  control.disabled = Boolean(keyspace);
  const hint = keyspace
    ? ["Change them with ", h("code", "", "merganser cluster preview --copies"), "."]
    : "Optional. If empty, every datacenter gets the number of replicas below; for an atomic keyspace, only this one.";
  const view = field("Copies by datacenter", control, hint);
  view.hidden = keyspace ? !control.value : names?.length === 1;
  return { view, chosen: () => (keyspace || !control.value.trim() ? undefined : parseCopies(control.value)) };
}

/**
 * Creates a keyspace, or changes one.
 * @param {Api["Keyspace"]} [shown] The keyspace as the page shows it, which may be out of date.
 * @param {{plugin: Api["Plugin"], config?: string}} [attach] What to propose instead of the current policy.
 * @param {string} [warning]
 */
export async function settingsDialog(shown, attach, warning) {
  const keyspace = shown && (await api.keyspace(shown.name));
  const [{ plugins }, copies, pluginNow] = await Promise.all([
    api.plugins(),
    copiesField(keyspace),
    keyspace?.plugin_hash ? api.plugin(keyspace.plugin_hash) : undefined,
  ]);
  const now = keyspace?.settings;
  const policyNow = keyspace?.plugin_hash ? `${now?.policy.split(":")[0]}:${keyspace.plugin_hash}` : now?.policy;
  const all = plugins.map((it) => ({
    policy: policyFor(it),
    label: `${it.name} (${KINDS[it.world]}${it.built_in ? "" : `, ${shortHash(it.hash)}`})`,
    about: it.summary,
  }));
  const choices = [...NATIVE, ...all].filter((it) => !keyspace || kindOf(it.policy) === kindOf(policyNow));
  if (policyNow && !choices.some((it) => it.policy === policyNow))
    choices.push({ policy: policyNow, label: now?.policy ?? "", about: "" });

  const name = input({ required: true, maxlength: 64, placeholder: "carts" });
  const policy = select(
    choices.map((it) => [it.policy, it.label]),
    attach ? policyFor(attach.plugin) : policyNow,
    adapt,
  );
  const configNow = now?.plugin_config ?? "";
  const config = textField(
    "Plugin configuration",
    attach?.config ?? configNow,
    3,
    now?.plugin_config_hex ? "It is binary. Leave this empty to keep it." : "Optional.",
  );
  const logNow = now?.conflict_log_ms ?? 0;
  const periods = [...new Set([0, DAY_MS, LOG_MS_DEFAULT, 30 * DAY_MS, logNow])];
  const log = select(
    periods.map((ms) => [`${ms}`, ms ? `Keep for ${duration(ms)}` : "Off"]),
    `${logNow}`,
  );
  const [n, r, w] = [now?.n, now?.r, now?.w].map((value) =>
    input({ type: "number", min: 1, value, placeholder: "default" }),
  );
  n.disabled = Boolean(keyspace);
  const [readField, writeField] = [field("Read quorum", r), field("Write quorum", w)];
  const [about, unlawful] = [h("span", ""), checkbox("Attach this plugin although it failed its law check")];
  const logField = field(
    "Conflict log",
    log,
    "Keeps the inputs of each resolution for undo, unless the key is deleted. Turning it off deletes the log.",
  );

  const mergeDefault = pluginNow?.world === "three_way" || now?.write_back_never ? now?.merge : "write";
  const merge = select(
    [
      ["write", "At write"],
      ["read", "At read"],
    ],
    mergeDefault,
    adapt,
  );
  const mergeField = field(
    "Merge concurrent puts",
    merge,
    "At write, each put is merged before it is stored. At read, they are stored as siblings.",
  );
  const startsMerging = () => !mergeField.hidden && merge.value === "write" && now?.merge !== "write";
  const startsResolving = () => policyNow === "siblings" && policy.value !== "siblings";
  const logDefault = () => logNow || (!keyspace || startsResolving() || startsMerging() ? LOG_MS_DEFAULT : 0);
  let isLogChosen = false;
  log.onchange = () => (isLogChosen = true);

  function adapt() {
    fill(about, choices.find((it) => it.policy === policy.value)?.about);
    config.view.hidden = !policy.value.includes(":");
    logField.hidden = !hasConflicts(policy.value);
    // A disabled field is not validated, so a number that was typed before cannot block the form.
    readField.hidden = writeField.hidden = r.disabled = w.disabled = isAtomic(policy.value);
    const plugin = plugins.find((it) => policyFor(it) === policy.value);
    mergeField.hidden = plugin?.world !== "three_way";
    if (!isLogChosen) log.value = `${logDefault()}`;
    unlawful.view.hidden = policy.value === policyNow || plugin?.law_check?.outcome !== "failed";
  }
  adapt();

  const quorums = h("div", "columns", field("Replicas", n), readField, writeField);
  const body = [
    warning && notice("warn", warning),
    !keyspace && field("Name", name),
    field("Policy", policy, about),
    unlawful.view,
    config.view,
    mergeField,
    logField,
    copies.view,
    quorums,
  ];
  /** Only changes are sent, so that other settings stay exactly as they are. @type {<T>(value: T, former: T) => T | undefined} */
  const changed = (value, former) => (value === former ? undefined : value);
  /** An empty field means the default, to which a node cannot reset a quorum. @param {HTMLInputElement} control */
  const quorumOf = (control) => Number(control.value) || (now ? majority(now.n) : 0);
  dialog(
    keyspace ? `Settings of ${keyspace.name}` : "New keyspace",
    body,
    attach ? "Attach" : keyspace ? "Save" : "Create",
    async () => {
      const logMs = Number(log.value);
      const settings = {
        policy: changed(policy.value, policyNow),
        plugin_config: changed(config.view.hidden ? "" : config.get(), configNow),
        merge: mergeField.hidden ? undefined : changed(merge.value, mergeDefault),
        // A cluster that is not finalized starts no log unless it is asked to.
        conflict_log_ms: logField.hidden || (logMs === logNow && logMs === logDefault()) ? undefined : logMs,
        copies: copies.chosen(),
        n: changed(Number(n.value), now?.n ?? 0),
        r: r.disabled ? undefined : changed(quorumOf(r), now?.r ?? 0),
        w: w.disabled ? undefined : changed(quorumOf(w), now?.w ?? 0),
        allow_unlawful_plugin: changed(!unlawful.view.hidden && unlawful.box.checked, false),
      };
      if (Object.values(settings).every((value) => value === undefined)) return;
      if (!keyspace) {
        const created = await api.createKeyspace(name.value.trim(), settings);
        toast(`Created ${created.name}.`);
        return go("keyspace", { keyspace: created.name });
      }
      try {
        await api.updateKeyspace(keyspace, settings);
        toast(`Saved ${keyspace.name}.`);
      } catch (error) {
        if (!isProblem(error, "conflict")) throw error;
        const why =
          "Nothing was saved, because the keyspace has changed meanwhile. This form starts from its new settings.";
        await settingsDialog(keyspace, attach, why);
      }
      reload();
    },
  );
}
