// Joins the plugin, the SDK and the npm packages into one ES module, because QuickJS loads neither CommonJS nor JSON.

import { isBuiltin } from "node:module";
import { fileURLToPath } from "node:url";

import { build } from "esbuild";

/** The file that stack traces refer to. */
export const BUNDLE = "target/bundle.mjs";

/**
 * Supplies the random numbers of "crypto", and explains the other modules of Node.js.
 * @type {import("esbuild").Plugin}
 */
const nodeModules = {
  name: "merganser",
  setup(bundler) {
    bundler.onResolve({ filter: /^(node:)?[a-z_0-9/]+$/ }, async ({ path, kind, importer, resolveDir, pluginData }) => {
      if (pluginData || !isBuiltin(path)) return undefined;
      const name = path.replace(/^node:/, "");
      const options = { kind, importer, resolveDir, pluginData: true };
      // A package of that name may be installed, or the importer's package.json may replace it for browsers.
      const found = await bundler.resolve(name, options);
      if (found.errors.length === 0) return path === name ? undefined : { path: found.path };
      if (name === "crypto") return { path: fileURLToPath(new URL("node-crypto.js", import.meta.url)) };
      // A package may require a module only where it exists, so that fails when the code runs.
      if (kind === "require-call") return { path: name, namespace: "missing", pluginData: importer };
      return { errors: [{ text: missing(name) }] };
    });
    bundler.onLoad({ filter: /./, namespace: "missing" }, ({ path, pluginData: importer }) => {
      const file = importer.replace(/^.*[\\/]node_modules[\\/]/, "").replace(process.cwd(), ".");
      const message = JSON.stringify(`${file}: ${missing(path)}`);
      return { contents: `module.exports = {}; throw new Error(${message});` };
    });
  },
};

/** @type {(name: string) => string} */
function missing(name) {
  return (
    `"${name}" is a module of Node.js, which a plugin does not have. Use a package that also runs in browsers, ` +
    `or install a replacement under that name, as with \`npm install buffer\``
  );
}

/**
 * Writes the bundle of the project in the current directory, and returns the names that its plugin exports.
 * @returns {Promise<string[]>}
 */
export async function bundle() {
  /** @type {import("esbuild").BuildOptions} */
  const options = {
    absWorkingDir: process.cwd(),
    bundle: true,
    format: "esm",
    // A package's code for browsers needs less of its environment than that for Node.js.
    platform: "browser",
    target: "es2024",
    define: { "process.env": "{}", "process.env.NODE_ENV": '"production"' },
    plugins: [nodeModules],
    logLevel: "error",
  };
  const entry = (/** @type {string} */ contents) => ({ contents, resolveDir: process.cwd() });
  const plugin = await build({ ...options, stdin: entry('export * from "#plugin";'), write: false, metafile: true });
  // The globals come first, because packages use them while they load.
  const contents = `export { connectLog } from "./sdk/globals.js";
export { adapt, warmUp } from "./sdk/adapter.js";
export * as functions from "#plugin";`;
  await build({ ...options, stdin: entry(contents), outfile: BUNDLE });
  return Object.values(plugin.metafile.outputs).flatMap((output) => output.exports);
}
