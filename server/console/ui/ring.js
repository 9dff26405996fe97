// Draws each node's share of the ring, and the links from the node that reports them.

import { svg } from "../lib/dom.js";
import { percent } from "../lib/format.js";
import { toneOf } from "./widgets.js";

const RADIUS = 82;

/** @param {Api["NodeStatus"][]} nodes */
export function ring(nodes) {
  let end = -(nodes[0]?.share ?? 0) / 2;
  const placed = nodes.map((node, index) => {
    const start = end;
    end += node.share;
    const angle = Math.PI * (start + end);
    return {
      node,
      start,
      x: RADIUS * Math.sin(angle),
      y: -RADIUS * Math.cos(angle),
      tone: node.link === "down" ? "tone-past" : toneOf(index),
    };
  });
  const own = placed.find(({ node }) => node.link === "self");
  const holders = placed.filter(({ node }) => node.share > 0);
  const links = holders.map(
    ({ node, x, y }) => own && svg("path", { class: node.link, d: `M${own.x} ${own.y}Q0 0 ${x} ${y}` }),
  );
  const arcs = holders.map(({ node, start, x, y, tone }) =>
    svg(
      "g",
      tone,
      svg("title", "", `${node.name}: ${percent(node.share)}`),
      svg("circle", {
        class: "arc",
        r: RADIUS,
        pathLength: 1,
        "stroke-dasharray": `${node.share * 0.98} 1`,
        transform: `rotate(${(start + node.share * 0.01) * 360 - 90})`,
      }),
      node.share > 0.06 && [
        svg("circle", { cx: x, cy: y, r: 16 }),
        svg("text", { class: "mark", x, y }, node.name.match(/[a-z0-9]{1,3}$/)?.[0]),
      ],
    ),
  );
  const description = holders.map(({ node }) => `${node.name} ${percent(node.share)}`).join(", ");
  return svg(
    "svg",
    { class: "ring", viewBox: "-104 -104 208 208", role: "img", "aria-label": description },
    links,
    arcs,
  );
}
