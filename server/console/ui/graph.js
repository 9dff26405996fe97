// Draws a causal graph from left to right.

import { h, svg } from "../lib/dom.js";

/** Parents are indexes of earlier points. @typedef {{parents: number[], mark: string, label: string, tone: string}} Point */

const [COLUMN, ROW, RADIUS] = [104, 72, 14];

/** @param {Point[]} points */
export function causalGraph(points) {
  /** @type {number[]} */
  const depths = [];
  for (const point of points) depths.push(Math.max(-1, ...point.parents.map((parent) => depths[parent])) + 1);
  /** @type {(depth: number, end?: number) => number} */
  const countAt = (depth, end) => depths.slice(0, end).filter((other) => other === depth).length;
  const width = COLUMN * (Math.max(0, ...depths) + 1);
  const height = ROW * Math.max(1, ...depths.map((depth) => countAt(depth)));
  const places = depths.map((depth, index) => ({
    x: COLUMN * (depth + 0.5),
    y: height / 2 + ROW * (countAt(depth, index) - (countAt(depth) - 1) / 2) - 8,
  }));
  const edges = points.flatMap((point, index) =>
    point.parents.map((parent) => {
      const [from, to] = [places[parent], places[index]];
      const bend = to.x - COLUMN / 2;
      return svg("path", {
        d: `M${from.x} ${from.y}H${to.x - COLUMN + RADIUS}C${bend} ${from.y} ${bend} ${to.y} ${to.x - RADIUS} ${to.y}`,
      });
    }),
  );
  const nodes = points.map(({ mark, label, tone }, index) =>
    svg(
      "g",
      { class: tone, transform: `translate(${places[index].x} ${places[index].y})` },
      svg("circle", { r: RADIUS }),
      svg("text", "mark", mark),
      svg("text", { y: RADIUS + 13 }, label),
    ),
  );
  const steps = points.flatMap((point) =>
    point.parents.map((parent) => `${points[parent].label} precedes ${point.label}`),
  );
  const description = steps.join("; ") || "No version precedes another";
  return h("div", "graph", svg("svg", { width, height, role: "img", "aria-label": description }, edges, nodes));
}
