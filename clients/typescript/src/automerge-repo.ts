// Serves automerge-repo's WebSocket clients from the cluster, in place of a `Repo` on the server.
//
// A `Repo` would advertise heads before they are stored, apply a change before anything can refuse it, and report a
// document as unavailable when loading it takes a minute.

import { randomUUID } from "node:crypto";
import {
  type AutomergeRepoAccess,
  type AutomergeRepoConnectOptions,
  Connection,
  GATEWAY_PREFIX,
} from "./automerge-repo-connection.js";
import { Room } from "./automerge-repo-room.js";
import { SHUTDOWN } from "./disconnects.js";
import { Overloaded } from "./errors.js";
import { Gateway, type GatewayOptions, ROOMS_MAX } from "./gateway.js";
import type { GatewaySocket } from "./sockets.js";

export type { AutomergeRepoAccess, AutomergeRepoConnectOptions, GatewayOptions };

/** Any number of servers may open the same document. The heads that they advertise are on a write quorum. */
export class AutomergeRepoAdapter {
  readonly #gateway: Gateway;
  readonly #peerId = GATEWAY_PREFIX + randomUUID();
  readonly #rooms = new Map<string, Room>();
  readonly #connections = new Set<Connection>();
  #isClosed = false;

  constructor(options: GatewayOptions) {
    this.#gateway = new Gateway(options);
  }

  /** The number of documents in memory. */
  get size(): number {
    return this.#rooms.size;
  }

  /** Serves a socket of the `ws` package until it closes. It does not throw, but closes the socket and reports why. */
  connect(socket: GatewaySocket, options: AutomergeRepoConnectOptions = {}): void {
    // An error without a listener would end the process. `ws` closes the socket by itself.
    socket.on("error", () => {});
    if (socket.readyState !== socket.OPEN) return;
    if (this.#isClosed) return socket.close(SHUTDOWN.code, SHUTDOWN.reason);
    const connection = new Connection(socket, options, this.#gateway, this.#peerId, (name) => this.#open(name));
    this.#connections.add(connection);
    socket.on("close", () => this.#connections.delete(connection));
  }

  /** Disconnects all clients, and saves. `onError` gets each document that could not be saved in 30 seconds. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const closed = [...this.#rooms.values()].map((room) => room.closed);
    for (const connection of this.#connections) connection.close(SHUTDOWN);
    await Promise.all(closed);
  }

  #open(name: string): Room {
    let room = this.#rooms.get(name);
    if (!room) {
      if (this.size >= ROOMS_MAX) throw new Overloaded(`the gateway has ${ROOMS_MAX} documents open`);
      room = new Room(this.#gateway, name, () => this.#rooms.delete(name));
      this.#rooms.set(name, room);
    }
    return room;
  }
}
