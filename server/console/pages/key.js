// One key: its value or its conflict, its replicas, and its past resolutions.

import * as api from "../lib/api.js";
import { keyName, sizeOf, toHex } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { events, isProblem } from "../lib/http.js";
import { go, reload, sleep } from "../lib/router.js";
import { checkbox, dialog, field, input, valueEditor } from "../ui/forms.js";
import { ANSWERS, discards, downloadButton, mergeView, provenance, wholeContent } from "../ui/merge.js";
import {
  hasConflicts,
  isAtomic,
  isLattice,
  isReplicatedType,
  policyBadge,
  putOptions,
  takesConditions,
} from "../ui/policy.js";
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
  row,
  table,
  toast,
  toneOf,
} from "../ui/widgets.js";
import { logTable } from "./conflicts.js";
/** @import { Key } from "../lib/bytes.js" */
/** @import { Child } from "../lib/dom.js" */
/** @import { Page } from "../lib/router.js" */

/** @type {(key: Key) => (dot: Api["Dot"]) => Promise<Api["KeyVersion"][]>} */
const rereader = (key) => async (dot) => (await api.explain(key, dot)).versions;

/** @param {Api["ExplainReply"]} state */
const isConflict = ({ policy, versions }) => hasConflicts(policy) && versions.length > 1;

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

/** @type {(write: Promise<unknown>, done: string) => Promise<void>} */
async function finish(write, done) {
  await write.catch((error) => {
    if (!isProblem(error, "changed")) throw error;
    reload();
    throw new Error("Nothing was written, because the key has changed meanwhile. Cancel to see its new state.");
  });
  toast(done);
  reload();
}

/** Reports a put, and opens its log entry if its merge may have lost a change. @type {(key: Key, reply: Api["WriteReply"]) => void} */
function reportMerge({ keyspace }, { merge }) {
  const discarded = discards(merge?.report);
  if (discarded && !merge?.log_entry) toast(`Saved, but not logged. ${discarded}`, "bad");
  else if (merge?.report?.discarded.length) toast("Saved, but the merge discarded a change.", "warn");
  else toast(merge ? "Saved, and merged with other edits." : "Saved.");
  if (merge?.log_entry) go("resolution", { keyspace, id: merge.log_entry });
  else reload();
}

/** @type {(key: Key, state: Api["ExplainReply"], settings?: Api["KeyspaceSettings"]) => Promise<void>} */
async function edit(key, state, settings) {
  const [answer, version] = [state.answer?.content, state.versions.findLast((it) => it.content)];
  const content = answer && !isTruncated(answer) ? answer : version && (await wholeContent(version, rereader(key)));
  const [editor, type] = [
    valueEditor("Value", content),
    input({ value: content?.content_type, placeholder: "optional" }),
  ];
  const effect = isLattice(state.policy)
    ? "The plugin merges this with the stored state."
    : isConflict(state) && `This replaces all ${state.versions.length} versions.`;
  dialog("Edit the value", [effect && muted(effect), editor.view, field("Content type", type)], "Save", async () => {
    const body = await editor.bytes();
    const isMerged = settings?.merge === "write" || (settings?.ancestors && !takesConditions(state.policy));
    if (isMerged && version && !isConflict(state)) {
      return reportMerge(key, await api.putWithBase(key, state.context, { ...version, content }, body, type.value));
    }
    // Unlike a put, a resolution keeps the value's time of expiry, and leaves siblings alone that wait for other writes.
    const write =
      version && (takesConditions(state.policy) || settings?.merge === "write")
        ? api.resolve(key, { context: state.context, value_hex: toHex(body), content_type: type.value })
        : api.put(key, { body, ...putOptions(state.policy, type.value, version && state.context) });
    await finish(write, "Saved.");
  });
}

/** @param {Key} key */
function apply(key) {
  const editor = valueEditor("Operation");
  dialog("Apply an operation", editor.view, "Apply", async () =>
    finish(api.apply(key, await editor.bytes()), "Applied."),
  );
}

/** @type {(key: Key, state: Awaited<ReturnType<typeof stateOf>>, takesOperations: boolean) => Promise<Child>} */
async function contents(key, state, takesOperations) {
  const { versions, context, revision, failed } = state;
  if (failed) return card("Value", null, failure(failed));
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
  const pick = ({ dots }, number) =>
    dialog(
      `Keep version ${number}`,
      h("p", "", `This discards ${count(versions.length - 1, "other version")}.`),
      "Keep",
      () => finish(api.resolve(key, { context, pick: dots[0] }), `Kept version ${number}.`),
    );
  return mergeView({
    ...state,
    reread: rereader(key),
    action: (version, number) => isConflict(state) && button("Keep this", () => pick(version, number), "small"),
  });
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
  const draw = async () => {
    const state = await stateOf(key, keyspace.settings?.policy);
    const headers = { [takesConditions(state.policy) ? "if-match" : "merganser-context"]: state.context };
    const remove = () =>
      dialog("Delete this key", h("p", "key", keyName(key)), "Delete", () =>
        finish(api.remove(key, headers), "Deleted."),
      );
    const none = empty(
      "No resolutions",
      keyspace.settings?.conflict_log_ms
        ? state.log_note || "The log has no entry for this key."
        : "The conflict log is off in the keyspace’s settings.",
    );
    const history =
      hasConflicts(state.policy) && card("Past resolutions", null, logTable(key.keyspace, state.entries, none));
    fill(body, await contents(key, state, takesOperations), replicas(state), history);
    fill(about, policyBadge(keyspace), isConflict(state) && badge("open conflict", "warn"));
    fill(
      actions,
      state.versions.some((it) => it.content) && button("Delete", remove),
      takesOperations
        ? button("Apply an operation", () => apply(key), "primary")
        : !state.failed &&
            button(isConflict(state) ? "Merge by hand" : "Edit", () => edit(key, state, keyspace.settings), "primary"),
    );
  };
  await draw();
  const trail = [link("Keyspaces", "keyspaces"), link(key.keyspace, "keyspace", { keyspace: key.keyspace })];
  return [
    heading({ trail, title: keyName(key), about }, watchSwitch(key, signal, draw), button("Refresh", draw), actions),
    body,
  ];
}
