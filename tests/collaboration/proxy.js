// The network and load balancer of one tab. Its address stays the same when the tab's gateway changes or restarts.

import { once } from "node:events";
import { connect, createServer } from "node:net";
import { pipeline } from "node:stream";

export async function startProxy(gateway) {
  const sockets = new Set();
  const server = createServer({ noDelay: true }, (socket) => {
    if (!gateway?.port) {
      socket.destroy();
      return;
    }
    sockets.add(socket);
    const upstream = connect({ host: "127.0.0.1", port: gateway.port, noDelay: true });
    pipeline(socket, upstream, socket, () => sockets.delete(socket));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");

  return {
    url: `ws://127.0.0.1:${server.address().port}`,
    /** Breaks the connections, and refuses new ones. */
    cut() {
      gateway = undefined;
      for (const socket of sockets) socket.destroy();
    },
    /** Sends new connections to this gateway. */
    routeTo(next) {
      gateway = next;
    },
    close() {
      this.cut();
      server.close();
    },
  };
}
