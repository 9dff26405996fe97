// Adds the files of the package that the compiler does not write.

import { copyFileSync, readFileSync, writeFileSync } from "node:fs";

// npm does not pack symbolic links.
copyFileSync("../../LICENSE", "LICENSE");
// This copy of the client is for Jest and for other tools that cannot load an ES module with `require`.
writeFileSync("dist/commonjs/package.json", JSON.stringify({ type: "commonjs" }));

// Where Node.js can require an ES module, `require("merganser")` gets those, but `require("yjs")` still gets a CommonJS
// build whose classes are not those of its ES module. So there, the Yjs client must be CommonJS itself, and share the
// rest of this package, such as the error classes, with the ES modules.
for (const name of ["yjs", "yjs-updates"]) {
  const code = readFileSync(`dist/commonjs/${name}.js`, "utf8")
    .replaceAll('require("./', 'require("../src/')
    .replace("../src/yjs-updates.js", "./yjs-updates.module-sync.js");
  writeFileSync(`dist/commonjs/${name}.module-sync.js`, code);
}
