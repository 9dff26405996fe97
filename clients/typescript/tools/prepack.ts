// Adds the files of the package that the compiler does not write.

import { copyFileSync, readdirSync, readFileSync, writeFileSync } from "node:fs";

// npm does not pack symbolic links.
copyFileSync("../../LICENSE", "LICENSE");
// This copy of the client is for Jest and for other tools that cannot load an ES module with `require`.
writeFileSync("dist/commonjs/package.json", JSON.stringify({ type: "commonjs" }));

// Where Node.js can require an ES module, `require("merganser")` gets those, but `require("yjs")` still gets a CommonJS
// build whose classes are not those of its ES module. So there, the modules that use Yjs must be CommonJS themselves,
// and share the rest of this package, such as the error classes, with the ES modules.
const USES_YJS = /^(yjs|room|hocuspocus|y-websocket)[\w-]*\.js$/;
const variantOf = (file: string): string => file.replace(/\.js$/, ".module-sync.js");
for (const file of readdirSync("dist/commonjs")) {
  if (!USES_YJS.test(file)) continue;
  const code = readFileSync(`dist/commonjs/${file}`, "utf8").replace(/require\("\.\/(.*?)"\)/g, (_, path: string) =>
    USES_YJS.test(path) ? `require("./${variantOf(path)}")` : `require("../src/${path}")`,
  );
  writeFileSync(`dist/commonjs/${variantOf(file)}`, code);
}
