// The web console. It has no build step: server/src/transports/http/console.rs lists these files and serves them as they are.
//
// `lib` has no appearance, `ui` has the parts that pages share, and each module in `pages` draws one section.

import * as api from "./lib/api.js";
import { connect, dev, refresh } from "./lib/dev.js";
import { fill } from "./lib/dom.js";
import { Problem, isOutage } from "./lib/http.js";
import { current, every, reload } from "./lib/router.js";
import { cluster } from "./pages/cluster.js";
import { conflicts, resolution } from "./pages/conflicts.js";
import { key } from "./pages/key.js";
import { keyspace, keyspaces } from "./pages/keyspaces.js";
import { plugin, plugins } from "./pages/plugins.js";
import { signIn } from "./pages/sign-in.js";
import { tour } from "./pages/tour.js";
import { main, mount, showSection, showUser } from "./ui/shell.js";
import { empty, failure, loading } from "./ui/widgets.js";
/** @import { Child } from "./lib/dom.js" */

const RETRY_MS = 3000;
const PAGES = new Map(
  Object.entries({
    cluster,
    keyspaces,
    keyspace,
    key,
    conflicts,
    resolution,
    plugins,
    plugin,
    tour,
    "sign-in": signIn,
  }),
);

let shown = new AbortController();
let isConnected = false;

/** @param {AbortSignal} signal */
async function load(signal) {
  if (!isConnected || location.hash.startsWith("#ticket=")) await connect();
  isConnected = true;
  const { page, params } = current();
  showSection(page || "cluster");
  showUser(await api.whoAmI());
  // Pages that offer a choice of keyspaces begin with the one last seen.
  if (params.keyspace) sessionStorage.setItem("keyspace", params.keyspace);
  return (
    (await PAGES.get(page || "cluster")?.(params, signal)) ?? empty("No such page", "Choose a section from the menu.")
  );
}

/** @param {Child} view */
function present(view) {
  fill(main, view);
  document.title = [main.querySelector("h1")?.textContent, "Merganser"].filter(Boolean).join(" · ");
}

/** Loads the page again, and returns whether the outage goes on. @param {AbortSignal} signal */
async function retry(signal) {
  try {
    const view = await load(signal);
    if (!signal.aborted) present(view);
  } catch (error) {
    if (isOutage(error)) return true;
    if (!signal.aborted) reload();
  }
  return false;
}

/** Returns what to show in place of a page that has failed. @type {(error: unknown, signal: AbortSignal) => Promise<Child>} */
async function substitute(error, signal) {
  if (isOutage(error)) void every(RETRY_MS, signal, () => retry(signal));
  if (!(error instanceof Problem && error.status === 401)) return failure(error);
  sessionStorage.removeItem("token");
  showUser();
  return signIn({}, signal);
}

/** @param {Event} [event] */
async function show(event) {
  shown.abort();
  const { signal } = (shown = new AbortController());
  const hasMoved = event instanceof HashChangeEvent;
  if (hasMoved) document.querySelector("dialog")?.close();
  // The previous page stays for a moment, so that a quick answer causes no flicker.
  main.inert = true;
  const slow = setTimeout(() => signal.aborted || fill(main, loading("Loading…")), 400);
  const view = await load(signal).catch((error) => substitute(error, signal));
  clearTimeout(slow);
  if (signal.aborted) return;
  present(view);
  main.inert = false;
  if (hasMoved) scrollTo(0, 0);
  if (hasMoved || !document.activeElement?.closest("aside")) {
    /** @type {HTMLElement} */ (main.querySelector("[data-focus]") ?? main).focus({ preventScroll: true });
  }
}

mount();
addEventListener("hashchange", show);
void show();
// Commands in the terminal change the cluster too. If the gateway is gone, the pages say so.
void every(2000, undefined, async () => dev && refresh().catch(() => {}));
