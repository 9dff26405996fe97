// Compiles src/plugin.ts to target/unprepared.wasm, a core module whose exports have their canonical names.
// `merganser plugin build` runs this script, and then pre-initializes the module and adds its WIT metadata.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";

import asc from "assemblyscript/asc";
import binaryen from "assemblyscript/binaryen";

/** The interface of each function that abi.ts exports. */
const INTERFACES = {
  describe: "merganser:plugin/plugin@1.0.0",
  validate: "merganser:plugin/plugin@1.0.0",
  generate: "merganser:plugin/plugin@1.0.0",
  resolve: "merganser:plugin/resolve@1.0.0",
  merge: "merganser:three-way/merge@1.0.0",
};

/** The function of the world that the plugin does not implement. */
let unused = "";

/** @type {Partial<asc.Transform>} */
const transform = {
  afterInitialize(program) {
    const plugin = program.filesByName.get("src/plugin");
    const absent = ["merge", "resolve"].filter((name) => !plugin?.lookupExport(name));
    if (absent.length !== 1) {
      throw new Error("src/plugin.ts must export one function `merge` or `resolve`, and not both");
    }
    unused = absent[0];
  },

  // This runs before the optimizer, which would inline the functions that start and stop unwinding.
  afterCompile(module) {
    for (const [name, prefix] of Object.entries(INTERFACES)) {
      module.removeExport(name);
      if (name !== unused) module.addFunctionExport(`sdk/abi/${name}`, `${prefix}#${name}`);
    }
    module.removeExport("takeReport");
    if (unused !== "merge") {
      module.addFunctionExport("sdk/abi/takeReport", "merganser:report/reporting@1.0.0#take-report");
    }
    // See errors.ts. Leaving out the allocator, whose failure is a trap anyway, saves fuel.
    binaryen.setPassArgument("asyncify-removelist", "~lib/rt/*");
    module.runPasses(["asyncify"]);
  },
};

const manifest = JSON.parse(readFileSync("package.json", "utf8").replace(/^\ufeff/, ""));
const { name = "", version = "", description: summary = "" } = manifest;
const constants = Object.entries({ name, version, summary });
mkdirSync("target", { recursive: true });
writeFileSync(
  "target/description.ts",
  constants.map(([constant, text]) => `export const ${constant} = ${JSON.stringify(text)};\n`).join(""),
);

const options = ["--runtime", "stub", "--use", "abort=sdk/errors/onAbort", "--exportStart", "_initialize"];
const { error } = await asc.main(["sdk/abi.ts", "--outFile", "target/unprepared.wasm", ...options], {
  stderr: process.stderr,
  transforms: [/** @type {asc.Transform} */ (transform)],
});
if (error) {
  process.stderr.write(`error: ${error.message}\n`);
  process.exitCode = 1;
}
