// What the gateways share. `../gateway.js` starts them.

import { WebSocketServer } from "ws";

export const HOST = "127.0.0.1";

process.on("disconnect", () => process.exit());

export const announce = (port) => process.send({ port });

/** Returns `readOnly` and `expiresAt` from a token of `../pages/token.js`. Enforcing them is left to the adapter. */
export const rightsOf = (cookie) => (cookie ? JSON.parse(new URLSearchParams(cookie).get("token")) : {});

export function listen(onConnection) {
  const server = new WebSocketServer({ host: HOST, port: 0 }, () => announce(server.address().port));
  server.on("connection", onConnection);
}
