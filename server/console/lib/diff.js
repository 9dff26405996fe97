// Splits values into lines and compares them, in bounded time.

import { hexDump } from "./bytes.js";
/** @import { Value } from "./bytes.js" */
/** @typedef {{kind: "same" | "added" | "removed", text: string}} Line */

/** Beyond this many pairs of lines, lines are compared by position. */
const PAIRS_MAX = 1_000_000;
const INDENT_MAX = 24;

/** Indents JSON. Parsing and printing it would round large numbers and reorder members. @param {string} text */
function indented(text) {
  const lines = [""];
  let depth = 0;
  const newLine = () => lines.push("  ".repeat(Math.min(depth, INDENT_MAX)));
  for (const [token] of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\}|\[\]|[{}[\],:]|[^\s{}[\],:]+/gs)) {
    const step = Number(token === "{" || token === "[") - Number(token === "}" || token === "]");
    depth += step;
    if (step < 0) newLine();
    lines[lines.length - 1] += token === ":" ? ": " : token;
    if (step > 0 || token === ",") newLine();
  }
  return lines;
}

/** @type {(content: Value) => {lines: string[], isJson?: boolean}} */
function split({ value = "", value_hex }) {
  if (value_hex) return { lines: hexDump(value_hex) };
  try {
    JSON.parse(value);
    return { lines: indented(value), isJson: true };
  } catch {
    return { lines: value ? value.split("\n") : [] };
  }
}

/** Compares two values by the longest common subsequence of their lines. @type {(before: Value, after: Value) => Line[]} */
export function diff(before, after) {
  const old = split(before);
  const now = after === before ? old : split(after);
  // Adding a member to JSON also adds a comma to the line before it.
  const [a, b] = [old, now].map(({ lines }) =>
    old.isJson && now.isJson ? lines.map((line) => line.replace(/,$/, "")) : lines,
  );
  let [start, endA, endB] = [0, a.length, b.length];
  while (start < endA && start < endB && a[start] === b[start]) start++;
  while (start < endA && start < endB && a[endA - 1] === b[endB - 1]) [endA, endB] = [endA - 1, endB - 1];

  const width = endB - start + 1;
  const cells = (endA - start + 1) * width;
  const common = new Uint16Array(cells <= PAIRS_MAX ? cells : 0);
  /** @type {(i: number, j: number) => number} */
  const at = (i, j) => (i - start) * width + j - start;
  for (let i = endA - 1; common.length && i >= start; i--) {
    for (let j = endB - 1; j >= start; j--) {
      common[at(i, j)] =
        a[i] === b[j] ? common[at(i + 1, j + 1)] + 1 : Math.max(common[at(i + 1, j)], common[at(i, j + 1)]);
    }
  }

  /** @type {(text: string) => Line} */
  const same = (text) => ({ kind: "same", text });
  const lines = now.lines.slice(0, start).map(same);
  for (let i = start, j = start; i < endA || j < endB;) {
    if (i < endA && j < endB && a[i] === b[j]) {
      lines.push(same(now.lines[j++]));
      i++;
    } else if (i < endA && (j === endB || (common.length ? common[at(i + 1, j)] >= common[at(i, j + 1)] : i <= j))) {
      lines.push({ kind: "removed", text: old.lines[i++] });
    } else {
      lines.push({ kind: "added", text: now.lines[j++] });
    }
  }
  return lines.concat(now.lines.slice(endB).map(same));
}
