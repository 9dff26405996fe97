// What surrounds every page: the navigation, the user, the theme and the controls of `merganser dev`.

import { isUnreachable } from "../lib/alarms.js";
import * as api from "../lib/api.js";
import { command, dev, running } from "../lib/dev.js";
import { h, svg, update } from "../lib/dom.js";
import { gateway } from "../lib/http.js";
import { href, reload, sleep } from "../lib/router.js";
import { signOut } from "../pages/sign-in.js";
import { field, select } from "./forms.js";
import { button, link, muted, notice, row, toasts } from "./widgets.js";
/** @import { DevNode } from "../lib/dev.js" */

const RECONNECT_MS_MAX = 10_000;
/** The first of a section's pages is its link. The icon is an SVG path. */
const SECTIONS = [
  {
    name: "Cluster",
    pages: ["cluster"],
    icon: "M6 1.5h4v4H6zM1 10.5h4v4H1zM11 10.5h4v4h-4zM6.5 5.5l-3 5M9.5 5.5l3 5M5 12.5h6",
  },
  {
    name: "Keyspaces",
    pages: ["keyspaces", "keyspace", "key"],
    icon: "M2 4c0-3 12-3 12 0S2 7 2 4v8c0 3 12 3 12 0V4M2 8c0 3 12 3 12 0",
  },
  { name: "Conflicts", pages: ["conflicts", "resolution"], icon: "M1 3c6 0 3 5 9 5h5M1 13c6 0 3-5 9-5M12 5l3 3-3 3" },
  { name: "Plugins", pages: ["plugins", "plugin"], icon: "M5.5 1v4M10.5 1v4M3 5h10v2a5 5 0 0 1-10 0zM8 12v3" },
  { name: "Try a conflict", pages: ["tour"], icon: "M4 2l10 6-10 6z", needsDev: true },
];

export const main = h("main", { tabindex: -1 });
const [nav, user, node, banner] = [
  h("nav", { "aria-label": "Sections" }),
  h("div", "row spread"),
  h("div", ""),
  h("div", "banner"),
];

/** @param {string} theme */
function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  localStorage.setItem("theme", theme);
}

/** Ends the partition, and draws the page again once the nodes have reconnected. */
async function heal() {
  const page = location.hash;
  await command("heal");
  /** @param {Api["StatusReply"]} status */
  const isApart = ({ nodes }) =>
    nodes.some((it) => running()?.includes(it.name) && (isUnreachable(it) || it.health === "suspect"));
  const deadline = performance.now() + RECONNECT_MS_MAX;
  while (performance.now() < deadline && (await api.status().then(isApart, () => false))) await sleep(250);
  if (location.hash === page) reload();
}

/** The Cluster page, which has the other controls, needs a running node. @param {DevNode} node */
function startButton({ name, condition }) {
  const [label, word] = condition === "paused" ? ["Resume", "resume"] : ["Start", "restart"];
  return button(`${label} ${name}`, () => command(`${word} ${name}`).then(reload), "small");
}

function showDev() {
  const choices = running()?.map((name) => [name]) ?? [];
  const choose = select(choices, gateway.node, (name) => {
    gateway.node = name;
    reload();
  });
  update(node, h("label", "field", "Via node", choose));
  update(
    banner,
    dev && !choices.length && notice("bad", "No node is running.", row(dev.nodes.map(startButton))),
    dev?.partition &&
      notice(
        "warn",
        [
          "The network is partitioned: ",
          h("strong", "", dev.partition),
          ". Keys are read from one replica, unless they are atomic. Settling a conflict and reading the log need a majority.",
        ],
        button("Heal", heal, "small"),
      ),
  );
}

/** @param {string} page */
export function showSection(page) {
  const links = SECTIONS.filter(({ needsDev }) => dev || !needsDev).map(({ name, pages, icon }) =>
    h(
      "a",
      { href: href(pages[0]), "aria-current": pages.includes(page) && "page" },
      svg("svg", { viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: icon })),
      name,
    ),
  );
  update(nav, links);
}

/** @param {Api["WhoAmIReply"]} [who] */
export function showUser(who) {
  if (!who || who.open) return update(user, who && muted("Access control is off"));
  const name = h(
    "strong",
    { title: who.principal?.rights.join(", ") },
    who.principal?.name ?? (who.certificate_of || "anyone"),
  );
  update(
    user,
    name,
    sessionStorage.getItem("token") ? button("Sign out", signOut, "small") : link("Use a token", "sign-in"),
  );
}

export function mount() {
  const theme = localStorage.getItem("theme") ?? "System";
  setTheme(theme);
  const brand = h("div", "brand", h("img", { src: "icon.svg", alt: "" }), "Merganser");
  const settings = h(
    "footer",
    "",
    node,
    field("Theme", select([["System"], ["Light"], ["Dark"]], theme, setTheme)),
    user,
  );
  document.body.append(h("aside", "", brand, nav, settings), h("div", "content", banner, main), toasts);
  addEventListener("devchange", showDev);
}
