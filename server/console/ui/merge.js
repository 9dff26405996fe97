// Shows a conflict, open or logged: its versions side by side with their ancestor, the answer, and the causal graph.

import * as api from "../lib/api.js";
import { bytesOf, visible } from "../lib/bytes.js";
import { download, fill, h } from "../lib/dom.js";
import { count, size, time } from "../lib/format.js";
import { field, select } from "./forms.js";
import { causalGraph } from "./graph.js";
import { isTruncated, valueView } from "./value.js";
import { button, card, empty, muted, notice, toneOf } from "./widgets.js";
/** @import { Child } from "../lib/dom.js" */
/** @import { Point } from "./graph.js" */

/**
 * @typedef {object} Conflict
 * @property {Api["KeyVersion"][]} versions
 * @property {Api["CommonAncestor"][]} ancestors
 * @property {Api["PolicyAnswer"]} [answer]
 * @property {Api["HistoryNode"][]} [history]
 * @property {(dot: Api["Dot"]) => Promise<Api["KeyVersion"][]>} reread Reads the versions again, one of them whole.
 * @property {(version: Api["KeyVersion"], number: number) => Child} action
 */

/** @type {Record<Api["PolicyAnswer"]["kind"], string>} */
export const ANSWERS = {
  unspecified: "No answer",
  value: "A value",
  deleted: "Deleted",
  siblings: "All versions are kept",
  failed: "The plugin failed",
  not_found: "This key does not exist",
};

/** @type {(id: string | undefined, node?: string) => Child} */
export const inputButton = (id, node) =>
  id && button("Download input", async () => download("plugin-input.json", await api.pluginInput(id, node)), "small");

/** Says what a merge has discarded, if anything. @param {Api["MergeReport"]} [report] */
export function discards(report) {
  if (report?.unknown) return "It is not known whether the merge discarded a change.";
  const places = report?.discarded.map((path) => visible(path) || "the whole value") ?? [];
  return places.length ? `Discarded a change to ${places.join(", ")}` : "";
}

/** @param {Api["KeyVersion"]} version */
export function provenance({ writers, stamp, expires_at_ms, receipt, submitted }) {
  const writer = writers.length && `${receipt ? "merged on" : "via"} ${writers.join(", ")}`;
  return [
    submitted && "merged at write",
    writer,
    time(stamp?.millis),
    expires_at_ms && `expires ${time(expires_at_ms)}`,
  ]
    .filter(Boolean)
    .join(" · ");
}

/** @type {(version: Api["KeyVersion"], reread: Conflict["reread"]) => Promise<Api["Content"] | undefined>} */
export async function wholeContent({ content, dots: [dot] }, reread) {
  if (!content || !isTruncated(content)) return content;
  const again = (await reread(dot)).find(({ dots }) =>
    dots.some((it) => it.actor === dot.actor && it.counter === dot.counter),
  );
  if (!again?.content || isTruncated(again.content)) throw new Error("This version is too large or has been replaced.");
  return again.content;
}

/** @type {(version: Api["KeyVersion"], reread: Conflict["reread"]) => Child} */
export function downloadButton(version, reread) {
  const save = async () => download("value", bytesOf((await wholeContent(version, reread)) ?? {}));
  return version.content && button(`Download ${size(version.content.size_bytes)}`, save, "small quiet");
}

/** @type {(tone: string, element: HTMLElement) => HTMLElement} */
function toned(tone, element) {
  element.classList.add("toned", tone);
  return element;
}

/** Returns the distinct ancestors, each with the number of the first versions that descend from it. @param {Conflict} conflict */
function distinctAncestors({ ancestors }) {
  const all = ancestors.flatMap(({ kind, contents }, index) =>
    // It is not known which version a replayed step belongs to.
    contents.map((content) => ({ content, covers: kind === "replayed" ? 0 : index + 2 })),
  );
  const distinct = [...new Map(all.map((it) => [JSON.stringify(it.content), it])).values()];
  return distinct.map((it, index) => ({ ...it, name: distinct.length > 1 ? `Ancestor ${index + 1}` : "Ancestor" }));
}

/** @type {(conflict: Conflict) => Point[]} */
function points(conflict) {
  const { versions, history, answer, ancestors } = conflict;
  /** @type {(index: number, parents: number[]) => Point} */
  const version = (index, parents) => {
    const { writers, submitted } = versions[index];
    const label = writers.length ? `via ${writers[0]}` : submitted ? "new put" : "version";
    return { parents, mark: `${index + 1}`, label, tone: toneOf(index) };
  };
  /** @type {(label: string, parents: number[]) => Point} */
  const earlier = (label, parents) => ({ parents, mark: "", label, tone: "tone-past" });
  const roots = distinctAncestors(conflict);
  // A plugin is usually not given the deletes, and then their ancestors are unknown.
  const given = versions.filter((it) => it.content || ancestors.length === versions.length - 1);
  /** @param {Api["KeyVersion"]} it */
  const rootsOf = (it) => roots.flatMap(({ covers }, root) => (given.slice(0, covers).includes(it) ? [root] : []));
  const all = history?.length
    ? history.map((it) =>
        it.version === undefined
          ? earlier(it.writer ? `via ${it.writer}` : "earlier", it.parents)
          : version(it.version, it.parents),
      )
    : [
        ...roots.map(({ name }) => earlier(name.toLowerCase(), [])),
        ...versions.map((it, index) => version(index, rootsOf(it))),
      ];
  if (answer?.kind !== "value" && answer?.kind !== "deleted") return all;
  const parents = all.flatMap((point, index) => (point.mark ? [index] : []));
  return [...all, { parents, mark: "✓", label: "answer", tone: "tone-answer" }];
}

/** @param {Conflict} conflict */
export function mergeView(conflict) {
  const { versions, answer, action, reread } = conflict;
  const ancestors = distinctAncestors(conflict);
  const bases = [
    ...ancestors,
    ...versions.map(({ content }, index) => ({ content, name: `Version ${index + 1}` })),
  ].filter((it) => it.content);
  const [sides, result] = [h("div", "sides"), h("div", "region")];

  /** @param {string | undefined} chosen */
  const draw = (chosen) => {
    const base = bases.find(({ name }) => name === chosen)?.content;
    const earlier = ancestors.map(({ name, content }) =>
      toned(
        "tone-past",
        card(name, size(content.size_bytes), valueView(content), h("footer", "muted", "What the writers started from")),
      ),
    );
    const concurrent = versions.map((version, index) => {
      const body = version.content ? valueView(version.content, base) : empty("Deleted", "This write deleted the key.");
      const footer = h("footer", "", action(version, index + 1), downloadButton(version, reread));
      const warning = version.apart && notice("warn", `Quarantined: ${version.apart}`);
      return toned(toneOf(index), card(`Version ${index + 1}`, provenance(version), warning, body, footer));
    });
    fill(sides, earlier, concurrent);
    if (answer?.content)
      fill(
        result,
        valueView(answer.content, base),
        answer.reason && h("footer", "muted", h("p", "sentence", answer.reason)),
      );
    else fill(result, empty(ANSWERS[answer?.kind ?? "unspecified"], answer?.reason, inputButton(answer?.input_id)));
  };
  draw(bases[0]?.name);

  const isLost = conflict.ancestors.some(({ kind }) => kind === "lost");
  const compare = field("Compare with", select([...bases.map(({ name }) => [name]), ["Nothing"]], undefined, draw));
  const discarded = discards(answer?.report);
  return [
    discarded && notice("warn", discarded),
    h(
      "div",
      "row spread",
      h("h2", "", count(versions.length, "concurrent version")),
      isLost && muted("A common ancestor is no longer kept."),
      compare,
    ),
    sides,
    h(
      "div",
      "split",
      card("Causal graph", null, causalGraph(points(conflict))),
      toned(
        answer?.kind === "failed" ? "bad" : "tone-answer",
        card("Answer", answer?.content && size(answer.content.size_bytes), result),
      ),
    ),
  ];
}
