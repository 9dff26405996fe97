// Shows a stored value, or its differences from another, always as text and within limits.

import { sizeOf, visible } from "../lib/bytes.js";
import { diff } from "../lib/diff.js";
import { h } from "../lib/dom.js";
import { count, size } from "../lib/format.js";
import { muted } from "./widgets.js";
/** @import { Value } from "../lib/bytes.js" */
/** @import { Line } from "../lib/diff.js" */

const LINES_MAX = 300;
const LINE_CHARS_MAX = 1000;
/** The unchanged lines that are shown around a change. */
const CONTEXT_LINES = 6;
const TAGS = /** @type {const} */ ({ same: "div", added: "ins", removed: "del" });

/** @type {(text: string, max: number) => string} */
const clipped = (text, max) => visible(text.slice(0, max)) + (text.length > max ? "…" : "");

/** @param {Value & {size_bytes?: number}} content */
export const isTruncated = (content) => sizeOf(content) < (content.size_bytes ?? 0);

/** Shows the beginning of a value on one line. @param {Value} content */
export function preview({ value, value_hex }) {
  const text = value_hex ? `0x${value_hex}` : value?.slice(0, 1000).replace(/\s+/g, " ");
  return text ? h("code", "preview", clipped(text, 120)) : muted("empty");
}

/** @param {Line[]} lines */
export function linesView(lines) {
  const view = h("div", "lines");
  /** @param {Line} line */
  const isChange = (line) => line.kind !== "same";
  const hasChanges = lines.some(isChange);
  let [shown, skipped] = [0, 0];
  const gap = () => {
    if (skipped) view.append(h("div", "gap", `${count(skipped, "line")} not shown`));
    skipped = 0;
  };
  lines.forEach((line, index) => {
    const isNear = () => lines.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1).some(isChange);
    if (shown >= LINES_MAX || (hasChanges && !isNear())) {
      skipped++;
      return;
    }
    gap();
    view.append(h(TAGS[line.kind], "", clipped(line.text, LINE_CHARS_MAX)));
    shown++;
  });
  gap();
  return view;
}

/** @type {(content: Value & {size_bytes?: number}, base?: Value & {size_bytes?: number}) => HTMLElement} */
export function valueView(content, base) {
  // The missing end of a value would look like a change.
  const isComparable = base && !isTruncated(base) && !isTruncated(content);
  const view = linesView(diff(isComparable ? base : content, content));
  const notes = [
    content.value_hex && "Binary, as a hex dump",
    isTruncated(content) ? `The beginning of ${size(content.size_bytes ?? 0)}` : content.value === "" && "Empty value",
    base && !isComparable && "Too large to compare",
  ];
  view.prepend(...notes.flatMap((note) => (note ? [h("div", "gap", note)] : [])));
  return view;
}
