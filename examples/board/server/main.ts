// Serves the page, the cards and the note on one port of the loopback address.

import type { IncomingMessage } from "node:http";
import { join } from "node:path";
import { Server } from "@hocuspocus/server";
import express from "express";
import { connect, type Keyspace } from "merganser";
import { MerganserExtension } from "merganser/hocuspocus";
import { cardRoutes } from "./cards";
import { logFailure } from "./log";
import { stopOnSignals } from "./stop";

const ADDRESS = "127.0.0.1";
const DEV_NODES = "localhost:7401,localhost:7402,localhost:7403";
/** The nodes compile a plugin when it is first used. */
const CREATE_TIMEOUT_MS = 120_000;
const { MERGANSER_NODE = DEV_NODES, MERGANSER_TLS = "merganser-data/client", PORT = "3000" } = process.env;

function fail(message: string): never {
  console.error(message);
  process.exit(1);
}

function cannotConnect(error: Error): never {
  fail(
    `Cannot connect to a cluster at ${MERGANSER_NODE}: ${error.message}\n` +
      "Start `merganser dev` in this directory, or set MERGANSER_NODE and MERGANSER_TLS.",
  );
}

const tls = MERGANSER_TLS === "none" ? undefined : MERGANSER_TLS;
const db = await connect(MERGANSER_NODE, { tls }).catch(cannotConnect);
// Only a request shows whether a cluster runs.
await db.listKeyspaces().catch(cannotConnect);

async function keyspace(name: string, policy: string): Promise<Keyspace> {
  await db
    .createKeyspace(name, { policy }, { ifAbsent: true, timeoutMs: CREATE_TIMEOUT_MS })
    .catch((error: Error) => fail(`Cannot create the keyspace ${name}: ${error.message}`));
  return db.keyspace(name);
}

console.error("Preparing the keyspaces…");
const cards = await keyspace("board-cards", "json-merge");
const documents = await keyspace("board-notes", "yjs");
const relay = await keyspace("board-relay", "lww");

/** The board has no login, so it must refuse other websites that are open in the same browser. */
function isOwnPage({ host = "", origin }: IncomingMessage["headers"]): boolean {
  return [ADDRESS, "localhost"].includes(host.split(":")[0]) && (origin === undefined || origin === `http://${host}`);
}

const server = new Server({
  address: ADDRESS,
  port: Number(PORT),
  quiet: true,
  stopOnSignals: false,
  extensions: [
    new MerganserExtension({ documents, relay, templates: [], onError: (error) => logFailure("Note", error) }),
  ],
  websocketOptions: { verifyClient: ({ req }: { req: IncomingMessage }) => isOwnPage(req.headers) },
});

const app = express();
app.use((request, response, next) => (isOwnPage(request.headers) ? next() : response.sendStatus(403)));
app.use("/cards", cardRoutes(cards));
app.use(express.static(join(import.meta.dirname, "page")));
server.httpServer.off("request", server.requestHandler).on("request", app);

const cannotListen = (error: Error) => fail(`Cannot listen: ${error.message}\nSet PORT to a free port.`);
server.httpServer.on("error", cannotListen);
await server.listen().catch(cannotListen);
stopOnSignals(server);
console.log(`Open ${server.httpURL} in two tabs.`);
