// Adds the files of the package that the compiler does not write.

import { copyFileSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { buildSync } from "esbuild";

// npm does not pack symbolic links.
copyFileSync("../../LICENSE", "LICENSE");
// This copy of the client is for Jest and for other tools that cannot load an ES module with `require`.
writeFileSync("dist/commonjs/package.json", JSON.stringify({ type: "commonjs" }));

// @noble/hashes has only ES modules, so that copy needs its own build of the hash function.
const BLAKE3 = "@noble/hashes/blake3.js";
buildSync({
  entryPoints: [BLAKE3],
  bundle: true,
  format: "cjs",
  banner: { js: `/*! @noble/hashes\n\n${readFileSync("node_modules/@noble/hashes/LICENSE", "utf8")}*/\n"use strict";` },
  outfile: "dist/commonjs/blake3.js",
});
const ring = "dist/commonjs/ring.js";
writeFileSync(ring, readFileSync(ring, "utf8").replace(BLAKE3, "./blake3.js"));

// In Node.js itself, `require("merganser")` gets the ES modules, but `require("yjs")` gets a CommonJS build whose
// classes are not those of its ES module. So there, the modules that use Yjs must be CommonJS themselves, and share the
// rest of this package, such as the error classes, with the ES modules.
const USES_YJS = /^(yjs|room|hocuspocus|y-websocket)[\w-]*\.js$/;
const variantOf = (file: string): string => file.replace(/\.js$/, ".module-sync.js");
for (const file of readdirSync("dist/commonjs")) {
  if (!USES_YJS.test(file)) continue;
  const code = readFileSync(`dist/commonjs/${file}`, "utf8").replace(/require\("\.\/(.*?)"\)/g, (_, path: string) =>
    USES_YJS.test(path) ? `require("./${variantOf(path)}")` : `require("../src/${path}")`,
  );
  writeFileSync(`dist/commonjs/${variantOf(file)}`, code);
}
