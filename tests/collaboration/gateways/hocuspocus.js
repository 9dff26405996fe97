import { Server } from "@hocuspocus/server";
import { connect } from "merganser";
import { MerganserExtension } from "merganser/hocuspocus";
import { announce, HOST, rightsOf } from "./common.js";

const db = await connect(process.argv[2]);
const server = new Server({
  address: HOST,
  port: 0,
  extensions: [new MerganserExtension({ documents: db.keyspace("yjs"), relay: db.keyspace("relay"), templates: [] })],
  async onAuthenticate({ token, connectionConfig }) {
    const { readOnly = false, expiresAt } = rightsOf(token);
    connectionConfig.readOnly = readOnly;
    return { expiresAt };
  },
});
await server.listen();
announce(server.address.port);
