// Generates the type `Api` from a node's OpenAPI document, so that tsc holds the console against the real API.

import { writeFileSync } from "node:fs";
import generate, { astToString } from "openapi-typescript";
import { startCluster } from "./cluster.js";

const cluster = await startCluster("--nodes", "1", "--insecure");
try {
  const document = await (await fetch(`http://${cluster.node}/v1/openapi.json`)).json();
  const types = astToString(await generate(document));
  writeFileSync(
    new URL("api.d.ts", import.meta.url),
    `${types}\ndeclare global { type Api = components["schemas"]; }\n`,
  );
} finally {
  await cluster.stop();
}
