// Serves an empty page, and a client of `pages/` for it to import.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { build } from "esbuild";

const PAGE = "<!doctype html>";
const WASM = readFileSync(new URL(import.meta.resolve("@automerge/automerge/automerge.wasm")));

export async function startSite(library) {
  const { outputFiles } = await build({
    stdin: {
      contents: `export * from "./${library}.js"; export * from "./token.js";`,
      resolveDir: join(import.meta.dirname, "pages"),
    },
    bundle: true,
    format: "esm",
    write: false,
  });
  const server = createServer((request, response) => {
    if (request.url === "/app.js") response.setHeader("content-type", "text/javascript").end(outputFiles[0].contents);
    else if (request.url === "/automerge.wasm") response.setHeader("content-type", "application/wasm").end(WASM);
    else response.setHeader("content-type", "text/html").end(PAGE);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { url: `http://127.0.0.1:${server.address().port}`, close: () => server.close().closeAllConnections() };
}
