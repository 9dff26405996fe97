// Draws recent samples as lines, with the newest at the right.

import { h, svg } from "../lib/dom.js";

/**
 * A value that is NaN leaves a gap, and one between two gaps is drawn as a dot.
 * @param {{name: string, tone: string, values: number[]}[]} series
 * @param {(value: number) => string} format
 */
export function chart(series, format) {
  const peak = Math.max(1, ...series.flatMap(({ values }) => values.filter(Number.isFinite)));
  const step = 10 ** Math.floor(Math.log10(peak));
  const top = Math.ceil(peak / step) * step;
  const lines = series.toReversed().flatMap(({ tone, values }) => {
    let [line, dots] = ["", ""];
    for (const [index, value] of values.entries()) {
      if (Number.isNaN(value)) continue;
      const point = `${(100 * index) / (values.length - 1 || 1)} ${100 - (100 * value) / top}`;
      if (Number.isFinite(values[index - 1])) line += `L${point}`;
      else if (Number.isFinite(values[index + 1])) line += `M${point}`;
      else dots += `M${point}h0`;
    }
    return [svg("path", { class: tone, d: line }), svg("path", { class: `${tone} dots`, d: dots })];
  });
  const legend = series.map(({ name, tone, values }) => {
    const last = values.at(-1) ?? NaN;
    return h("div", tone, h("dt", "", name), h("dd", "", Number.isNaN(last) ? "–" : format(last)));
  });
  const grid = svg("path", { class: "grid", d: [0, 50, 100].map((y) => `M0 ${y}H100`).join("") });
  const plot = svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" }, grid, lines);
  return h("div", "chart", h("dl", "", legend), h("small", "", format(top)), plot);
}
