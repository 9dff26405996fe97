// Serves y-websocket's providers from the cluster, in place of `setupWSConnection`.
//
// The stock server syncs before a document has loaded, has no hook to refuse an update, and keeps its documents and its
// storage in globals. Its releases also differ in their module format and their major version of Yjs. A wrapper would
// have to intercept every message, and the protocol has only five, so this adapter serves them itself.

import { EXPIRED, INVALID, remainingMs, UNAVAILABLE } from "./disconnects.js";
import { InvalidArgument, TooLarge } from "./errors.js";
import type { GatewayOptions, YjsGatewayOptions } from "./gateway.js";
import { Rooms } from "./room.js";
import { type GatewaySocket, keepAlive } from "./sockets.js";
import { ServedDocument } from "./y-websocket-document.js";

export type { GatewayOptions, GatewaySocket, YjsGatewayOptions };

export interface YWebsocketConnectOptions {
  /** The document's key. Default: the request's path without its first slash, as in the stock server. */
  name?: string;
  /** Ignores the client's edits. It still receives those of others, and shares its presence. */
  readOnly?: boolean;
  /** When the socket is closed, so that the provider authenticates again. A number is in milliseconds since 1970. */
  expiresAt?: number | Date;
}

/** Any number of servers may open the same document. */
export class YWebsocketAdapter {
  readonly #rooms: Rooms;
  readonly #documents = new Map<string, ServedDocument>();

  constructor(options: YjsGatewayOptions) {
    this.#rooms = new Rooms(options);
  }

  /** Serves a socket of the `ws` package until it closes. It does not throw, but closes the socket and reports why. */
  connect(socket: GatewaySocket, request: { url?: string }, options: YWebsocketConnectOptions = {}): void {
    // An error without a listener would end the process. `ws` closes the socket by itself.
    socket.on("error", () => {});
    if (socket.readyState !== socket.OPEN) return;
    const name = options.name ?? (request.url ?? "").slice(1).split("?")[0];
    try {
      const ms = remainingMs(options.expiresAt);
      if (ms === 0) return socket.close(EXPIRED.code, EXPIRED.reason);
      const document = this.#open(name);
      document.add(socket, options.readOnly ?? false);
      keepAlive(socket);
      if (ms === undefined) return;
      const expiry = setTimeout(() => document.disconnect(socket, EXPIRED), ms);
      socket.on("close", () => clearTimeout(expiry));
    } catch (error) {
      this.#rooms.report(error, name);
      const why = error instanceof InvalidArgument || error instanceof TooLarge ? INVALID : UNAVAILABLE;
      socket.close(why.code, why.reason);
    }
  }

  /** Disconnects all clients, and saves. `onError` gets each document that could not be saved in 10 seconds. */
  close(): Promise<void> {
    return this.#rooms.close();
  }

  #open(name: string): ServedDocument {
    let document = this.#documents.get(name);
    if (!document) {
      document = new ServedDocument(this.#rooms, name, () => this.#documents.delete(name));
      this.#documents.set(name, document);
    }
    return document;
  }
}
