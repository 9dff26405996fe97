// The gateway of `merganser dev` (cli/src/dev/gateway), which reaches every node and can partition the network.

import { call, gateway, isProblem } from "./http.js";

/** @typedef {{name: string, condition: "running" | "paused" | "stopped"}} DevNode */

/** Undefined if a node serves the console. @type {{nodes: DevNode[], partition: string | null} | undefined} */
export let dev;

export const running = () => dev?.nodes.filter((node) => node.condition === "running").map((node) => node.name);

/** Starts a session with the gateway, if there is one. */
export async function connect() {
  /** @type {{dev: boolean}} */
  const mode = await call("GET", "console/mode.json");
  if (!mode.dev) return;
  const ticket = location.hash.match(/^#ticket=(\w+)/)?.[1];
  if (ticket) {
    history.replaceState(null, "", "#/");
    try {
      /** @type {{key: string}} */
      const session = await call("POST", "dev/session", { headers: { "merganser-dev-key": ticket } });
      localStorage.setItem("dev-key", session.key);
    } catch (error) {
      // This browser may be the one that used the ticket.
      if (!isProblem(error, "dev_session")) throw error;
    }
  }
  gateway.key = localStorage.getItem("dev-key") ?? "";
  await refresh();
}

export async function refresh() {
  dev = await call("GET", "dev/cluster");
  if (!running()?.includes(gateway.node)) gateway.node = running()?.[0] ?? dev?.nodes[0].name ?? "";
  dispatchEvent(new Event("devchange"));
}

/** Runs a command of `merganser dev`, such as `heal`. @param {string} body */
export async function command(body) {
  await call("POST", "dev/command", { body });
  await refresh();
}

/** Asks every node that the console can reach. @type {<T>(ask: (node?: string) => Promise<T>) => Promise<T[]>} */
export const askAll = (ask) => Promise.all((running() ?? [undefined]).map((node) => ask(node)));

/** Says which nodes `askAll` covers. */
export const scope = () => (dev ? "all nodes" : "this node");
