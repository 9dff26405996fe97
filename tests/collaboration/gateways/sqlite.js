// What the benchmark compares with: Hocuspocus and its SQLite extension, with their defaults.

import { SQLite } from "@hocuspocus/extension-sqlite";
import { Server } from "@hocuspocus/server";
import { announce, HOST } from "./common.js";

const server = new Server({ address: HOST, port: 0, extensions: [new SQLite({ database: process.argv[2] })] });
await server.listen();
announce(server.address.port);
