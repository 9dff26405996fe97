// Builds target/plugin.wasm: a QuickJS component in which the module "#plugin" is already loaded.

import { readFileSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";

import { componentize } from "componentize-qjs";

import { BUNDLE, bundle } from "./bundle.js";

const ENTRY = "target/entry.mjs";
const BUDGET_MAX = 200;

/** @type {(exported: string[]) => string} */
function worldOf(exported) {
  const merges = exported.includes("merge");
  if (merges === exported.includes("resolve")) {
    throw new Error("the plugin must export one function `merge` or `resolve`, and not both");
  }
  return merges ? "merganser:report/reporting-three-way@1.0.0" : "merganser:plugin/resolver@1.0.0";
}

/** @returns {string} */
function entry() {
  const manifest = JSON.parse(readFileSync("package.json", "utf8").replace(/^\ufeff/, ""));
  const { name = "", version = "", description: summary = "" } = manifest;
  return `import log from "merganser:plugin/log@1.0.0";
import { adapt, connectLog, functions, warmUp } from "../${BUNDLE}";

const { budget = 1 } = functions;
if (!Number.isInteger(budget) || budget < 1 || budget > ${BUDGET_MAX}) {
  throw new Error("the plugin's budget must be an integer from 1 to ${BUDGET_MAX}");
}
warmUp();
connectLog(log.write);
const description = { ...${JSON.stringify({ name, version, summary })}, budget };
export const { plugin, merge, reporting, resolve } = adapt(functions, description);
`;
}

/** @returns {Promise<void>} */
async function build() {
  const world = worldOf(await bundle());
  const jsSource = entry();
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

await build().catch((error) => {
  // esbuild has printed its errors, each with its source line.
  if (!error.errors) console.error(`error: ${error.message.replace(/^: /, "")}`);
  if (/\bis not defined\b/.test(error.message)) {
    console.error(
      `A plugin lacks most globals of Node.js and browsers. ${BUNDLE} names the package above that line. ` +
        "Replace the package, or set the global on `globalThis` in a module that you import before it.",
    );
  }
  process.exitCode = 1;
});
