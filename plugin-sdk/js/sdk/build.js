// Builds target/plugin.wasm: a QuickJS component in which the module "#plugin" is already loaded.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";

import { componentize } from "componentize-qjs";

const ENTRY = "target/entry.mjs";
const BUDGET_MAX = 200;

/** @type {(plugin: Record<string, unknown>) => string} */
function worldOf(plugin) {
  const merges = typeof plugin.merge === "function";
  if (merges === (typeof plugin.resolve === "function")) {
    throw new Error("the plugin must export one function `merge` or `resolve`, and not both");
  }
  return merges ? "merganser:report/reporting-three-way@1.0.0" : "merganser:plugin/resolver@1.0.0";
}

/** @type {(plugin: Record<string, unknown>) => string} */
function entryOf({ budget = 1 }) {
  if (typeof budget !== "number" || !Number.isInteger(budget) || budget < 1 || budget > BUDGET_MAX) {
    throw new Error(`the plugin's \`budget\` must be an integer from 1 to ${BUDGET_MAX}`);
  }
  const manifest = JSON.parse(readFileSync("package.json", "utf8").replace(/^\ufeff/, ""));
  const { name = "", version = "", description: summary = "" } = manifest;
  const description = JSON.stringify({ name, version, summary, budget });
  return `import log from "merganser:plugin/log@1.0.0";
import { connectLog } from "../sdk/globals.js";
import { adapt, warmUp } from "../sdk/adapter.js";
import * as functions from "#plugin";

warmUp();
connectLog(log.write);
export const { plugin, merge, reporting, resolve } = adapt(functions, ${description});
`;
}

/** @type {(plugin: Record<string, unknown>) => Promise<void>} */
async function build(plugin) {
  const world = worldOf(plugin);
  const jsSource = entryOf(plugin);
  mkdirSync("target", { recursive: true });
  writeFileSync(ENTRY, jsSource);
  const { component } = await componentize({
    witPath: "sdk/wit",
    world,
    jsSource,
    jsPath: resolve(ENTRY),
    moduleRoot: resolve("."),
    stubWasi: true,
    sync: true,
    // Reference counting still frees all but cycles, and an instance lives for one call.
    disableGc: true,
  });
  writeFileSync("target/plugin.wasm", component);
}

// Node.js reports an error in the plugin's source with its line, so that one is not caught.
const plugin = await import(import.meta.resolve("#plugin"));
await build(plugin).catch((error) => {
  console.error(`error: ${error.message.replace(/^: /, "")}`);
  process.exitCode = 1;
});
