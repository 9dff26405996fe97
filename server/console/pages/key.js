// One key: its value or its conflict, its replicas, and its past resolutions.

import { majority } from "../lib/alarms.js";
import * as api from "../lib/api.js";
import { keyName, sizeOf, toHex } from "../lib/bytes.js";
import { dev } from "../lib/dev.js";
import { fill, h } from "../lib/dom.js";
import { count, duration } from "../lib/format.js";
import { events, isProblem } from "../lib/http.js";
import { every, sleep } from "../lib/router.js";
import { checkbox, dialog, field, input, textField, valueEditor } from "../ui/forms.js";
import { ANSWERS, downloadButton, mergeView, provenance, wholeContent } from "../ui/merge.js";
import { hasConflicts, isAtomic, isLattice, isReplicatedType, policyBadge } from "../ui/policy.js";
import { isTruncated, valueView } from "../ui/value.js";
import {
  badge,
  button,
  card,
  empty,
  failure,
  heading,
  link,
  messageOf,
  muted,
  notice,
  row,
  table,
  toast,
  toneOf,
} from "../ui/widgets.js";
import { conditionOf, finish, oneSide } from "../ui/writes.js";
import { logTable } from "./conflicts.js";
/** @import { Key } from "../lib/bytes.js" */
/** @import { Child } from "../lib/dom.js" */
/** @import { Page } from "../lib/router.js" */

const WRITE_BACK_POLL_MS = 1000;

/** @type {(key: Key) => (dot: Api["Dot"]) => Promise<Api["KeyVersion"][]>} */
const rereader = (key) => async (dot) => (await api.explain(key, dot)).versions;

/** @param {Api["ExplainReply"]} state */
const isConflict = ({ policy, versions }) => hasConflicts(policy) && versions.length > 1;

/** Whether readers get the policy's answer to a conflict that the replicas still hold. @param {Api["ExplainReply"]} state */
const isAnswered = (state) => isConflict(state) && ["value", "deleted"].includes(state.answer?.kind ?? "");

/**
 * Returns a key's state. `explain` may show an atomic version that no majority has chosen, so that one comes from a get.
 * @type {(key: Key, policy?: string) => Promise<Api["ExplainReply"] & {revision?: string, failed?: unknown}>}
 */
async function stateOf(key, policy) {
  if (!isAtomic(policy)) return api.explain(key);
  /** @type {Partial<Api["GetReply"]> & {failed?: unknown}} */
  const got = await api.get(key).catch((failed) => (isProblem(failed, "key_not_found") ? {} : { failed }));
  const { siblings = [], context = "", revision, failed } = got;
  const versions = siblings.map((it) => ({
    ...it,
    content: { ...it, size_bytes: sizeOf(it) },
    expires_at_ms: it.expires_at_ms ?? 0,
    writers: [],
    submitted: false,
  }));
  return { ...(await api.explain(key)), versions, answer: undefined, context, revision, failed };
}

/** Returns the value with which an edit begins, and its name. @type {(key: Key, state: Api["ExplainReply"]) => Promise<[Api["Content"] | undefined, string]>} */
async function startOf(key, { answer, versions }) {
  if (answer?.content && !isTruncated(answer.content)) return [answer.content, "the answer"];
  const index = versions.findLastIndex((it) => it.content);
  return index < 0
    ? [undefined, "nothing"]
    : [await wholeContent(versions[index], rereader(key)), `version ${index + 1}`];
}

/** Returns when the last of a key's values expires: 0 for never, and undefined if it has none. @param {Api["ExplainReply"]} state */
function expiryOf({ versions }) {
  const times = versions.filter((it) => it.content).map((it) => it.expires_at_ms);
  return times.includes(0) ? 0 : times.length ? Math.max(...times) : undefined;
}

/** @param {Api["Content"]} [content] */
function valueFields(content) {
  const [editor, type] = [
    valueEditor("Value", content),
    input({ value: content?.content_type, placeholder: "optional" }),
  ];
  return {
    view: [editor.view, field("Content type", type)],
    focus: editor.focus,
    get: async () => ({ bytes: await editor.bytes(), type: type.value }),
  };
}

/** Says whether a resolution by hand can be undone. @param {Api["KeyspaceSettings"]} [settings] */
const undoNote = (settings) =>
  settings?.conflict_log_ms
    ? `You can undo that in the conflict log for up to ${duration(settings.conflict_log_ms)}.`
    : "The conflict log is off, so that cannot be undone.";

/** Warns of a resolution that is bound to fail. @param {Api["ExplainReply"]} state */
function majorityNote(state) {
  if (state.replicas.filter((it) => !it.error).length >= majority(state.replicas.length)) return false;
  const advice = dev?.partition ? " Heal the network, or choose another node under “Via node”." : "";
  return notice("warn", `This needs a majority of the replicas, but no answer came from ${silent(state)}.${advice}`);
}

/** Shows a version as a text that can be copied. @type {(key: Key, version: Api["KeyVersion"], index: number) => HTMLElement} */
function sourceField(key, version, index) {
  const { content } = version;
  const notes = [
    !content && "This write deleted the key",
    content?.value_hex && "Hexadecimal",
    content && isTruncated(content) && "Only the beginning",
    provenance(version),
  ];
  const hint = notes.filter(Boolean).join(" · ");
  const { view, area } = textField(`Version ${index + 1}`, content?.value_hex || content?.value || "", 5, hint);
  area.readOnly = true;
  return h("div", "", view, content && isTruncated(content) && downloadButton(version, rereader(key)));
}

/** Unlike a put, a resolution is logged. It keeps the expiry by itself. @type {(key: Key, state: Api["ExplainReply"], settings?: Api["KeyspaceSettings"]) => Promise<void>} */
async function mergeByHand(key, state, settings) {
  const [content, start] = await startOf(key, state);
  const fields = valueFields(content);
  const sources = h(
    "div",
    "sides",
    state.versions.map((version, index) => sourceField(key, version, index)),
  );
  const effect = muted(
    `This starts from ${start}, and replaces all ${state.versions.length} versions. ${undoNote(settings)}`,
  );
  dialog("Merge by hand", [majorityNote(state), sources, effect, fields.view], "Save", async (attempts) => {
    const { bytes, type } = await fields.get();
    await finish(
      key,
      api.resolve(key, attempts, { context: state.context, value_hex: toHex(bytes), content_type: type }),
      "Saved.",
    );
  });
  fields.focus();
}

/** @type {(key: Key, state: Api["ExplainReply"], settings?: Api["KeyspaceSettings"]) => Promise<void>} */
async function edit(key, state, settings) {
  const [{ policy }, [content]] = [state, await startOf(key, state)];
  const [fields, side] = [valueFields(content), oneSide(policy)];
  const effect = isLattice(policy) && muted("The plugin merges this with the stored state.");
  dialog("Edit the value", [effect, fields.view, side.view], "Save", async (attempts) => {
    // A deleted key's context matters only to a write that does not check.
    const context = !isLattice(policy) && (content || side.isChosen()) ? state.context : "";
    const isMerged = content && settings?.merge === "write";
    const base = settings?.ancestors && (isMerged || side.isChosen()) ? content : undefined;
    const options =
      isMerged && !side.isChosen()
        ? { headers: { "merganser-context": context } }
        : conditionOf(policy, context, side.isChosen());
    await finish(
      key,
      api.put(key, attempts, { ...(await fields.get()), expires_at_ms: expiryOf(state), base }, options),
      "Saved.",
    );
  });
}

/** @type {(key: Key, state: Api["ExplainReply"]) => void} */
function apply(key, { policy, context }) {
  const [editor, side] = [valueEditor("Operation"), oneSide(policy)];
  dialog("Apply an operation", [editor.view, side.view], "Apply", async (attempts) =>
    finish(key, api.apply(key, attempts, await editor.bytes(), side.isChosen(), context), "Applied."),
  );
}

/** @type {(key: Key, state: Api["ExplainReply"]) => void} */
function remove(key, { policy, context, entries }) {
  const effect = entries.length > 0 && muted("This also deletes its entries in the conflict log.");
  const side = oneSide(policy);
  dialog("Delete this key", [h("p", "key", keyName(key)), effect, side.view], "Delete", (attempts) =>
    finish(key, api.remove(key, attempts, conditionOf(policy, context, side.isChosen())), "Deleted.", true),
  );
}

/** Returns the names of the replicas that gave no answer. @param {Api["ExplainReply"]} state */
const silent = ({ replicas }) =>
  replicas
    .flatMap((it) => (it.error ? [it.node] : []))
    .sort()
    .join(", ");

/** @type {(key: Key, state: Awaited<ReturnType<typeof stateOf>>, takesOperations: boolean, settings?: Api["KeyspaceSettings"]) => Promise<Child>} */
async function contents(key, state, takesOperations, settings) {
  const { versions, context, revision, failed } = state;
  if (failed) return card("Value", null, failure(failed));
  if (!versions.length && !isAtomic(state.policy) && silent(state))
    return card("Value", null, empty("No reachable replica has this key", `It may exist on ${silent(state)}.`));
  if (!versions.some((it) => it.content))
    return card("Value", null, empty(versions.length ? ANSWERS.deleted : ANSWERS.not_found, "Readers get no value."));
  if (takesOperations) return card("Value", "as the plugin presents it", await api.query(key).then(valueView, failure));
  const [only] = versions;
  if (versions.length === 1 && only.content) {
    const footer = h(
      "footer",
      "muted",
      only.content.content_type || "No content type",
      revision && h("span", { title: "The fencing token of this write" }, "Revision ", h("code", "", revision)),
      downloadButton(only, rereader(key)),
    );
    return card("Value", provenance(only), valueView(only.content), footer);
  }
  /** @type {(version: Api["KeyVersion"], number: number) => void} */
  const pick = ({ dots, content }, number) =>
    dialog(
      `Keep version ${number}`,
      [
        h("p", "", `This discards ${count(versions.length - 1, "other version")}. ${undoNote(settings)}`),
        majorityNote(state),
      ],
      "Keep",
      (attempts) =>
        finish(key, api.resolve(key, attempts, { context, pick: dots[0] }), `Kept version ${number}.`, !content),
    );
  const answer = state.answer?.content
    ? valueView(state.answer.content)
    : empty(ANSWERS.deleted, "Readers get no value.");
  const merge = mergeView({
    ...state,
    reread: rereader(key),
    action: (version, number) => isConflict(state) && button("Keep this", () => pick(version, number), "small"),
  });
  return [isAnswered(state) && card("Value", "the policy’s answer, which is not stored yet", answer), merge];
}

/** @param {Api["ExplainReply"]} state */
function replicas({ replicas }) {
  const rows = replicas
    .toSorted((a, b) => a.node.localeCompare(b.node))
    .map((it) => [
      h("strong", "", it.node),
      it.error ? badge("no answer", "bad") : it.current ? badge("current", "good") : badge("behind", "warn"),
      row(
        it.versions.map((index) => badge(`version ${index + 1}`, toneOf(index))),
        it.outdated > 0 && badge(`${it.outdated} outdated`),
        muted(it.error),
      ),
    ]);
  return card("Replicas", null, table(["Node", "State", "Holds"], rows));
}

/**
 * Watching is a choice, because its reads repair the replicas whose differences the page shows.
 * @type {(key: Key, signal: AbortSignal, draw: () => Promise<void>) => Node}
 */
function watchSwitch(key, signal, draw) {
  const { box, view } = checkbox("Watch");
  let watching = new AbortController();
  box.onchange = async () => {
    watching.abort();
    if (!box.checked) return;
    watching = new AbortController();
    const ended = AbortSignal.any([signal, watching.signal]);
    let isStale = false;
    // A busy key causes one redraw at a time, not one for each event.
    const redraw = async () => {
      for (; !ended.aborted; await sleep(250)) {
        if (!isStale) continue;
        isStale = false;
        await draw();
      }
    };
    const listen = async () => {
      for await (const reply of events(await api.watch(key, ended))) isStale ||= reply.reset || reply.items.length > 0;
    };
    const why = await Promise.race([listen(), redraw()]).then(() => "the node ended it", messageOf);
    if (ended.aborted) return;
    watching.abort();
    box.checked = false;
    toast(`The watch stopped: ${why}`, "bad");
  };
  return view;
}

/** @type {Page} */
export async function key(params, signal) {
  const key = { keyspace: params.keyspace, key: params.key ?? "", sort: params.sort ?? "" };
  const keyspace = await api.keyspace(key.keyspace);
  const takesOperations = await isReplicatedType(keyspace);
  const [about, actions, body] = [h("span", "region"), h("div", "region"), h("div", "region")];
  let awaitsWriteBack = false;
  const draw = async () => {
    const state = await stateOf(key, keyspace.settings?.policy);
    awaitsWriteBack = isAnswered(state) && !keyspace.settings?.write_back_never;
    const none = !keyspace.settings?.conflict_log_ms
      ? empty("The conflict log is off", "Turn it on in the keyspace’s settings.")
      : state.log_note
        ? empty(
            "Not known",
            silent(state) ? `The log could not be read. No answer came from ${silent(state)}.` : state.log_note,
          )
        : empty("No resolutions", "The log has no entry for this key.");
    const history =
      hasConflicts(state.policy) && card("Past resolutions", null, logTable(key.keyspace, state.entries, none));
    fill(body, await contents(key, state, takesOperations, keyspace.settings), replicas(state), history);
    fill(
      about,
      policyBadge(keyspace),
      isAnswered(state) ? badge("resolved", "good") : isConflict(state) && badge("open conflict", "warn"),
    );
    fill(
      actions,
      state.versions.some((it) => it.content) && button("Delete", () => remove(key, state)),
      takesOperations
        ? button("Apply an operation", () => apply(key, state), "primary")
        : !state.failed &&
            (isConflict(state)
              ? button("Merge by hand", () => mergeByHand(key, state, keyspace.settings), "primary")
              : button("Edit", () => edit(key, state, keyspace.settings), "primary")),
    );
  };
  await draw();
  const followWriteBack = async () => {
    if (awaitsWriteBack && !isAnswered(await api.explain(key))) await draw();
  };
  // After a failure, the next round tries again.
  void every(WRITE_BACK_POLL_MS, signal, () => followWriteBack().catch(() => {}));
  const trail = [link("Keyspaces", "keyspaces"), link(key.keyspace, "keyspace", { keyspace: key.keyspace })];
  return [
    heading({ trail, title: keyName(key), about }, watchSwitch(key, signal, draw), button("Refresh", draw), actions),
    body,
  ];
}
