// An extension that stores the documents of a Hocuspocus server, and connects it to other servers.
//
// It wraps three methods of Hocuspocus (`send`, `handleConnection` and `createDocument`), so each major version of
// Hocuspocus needs a review. The version is checked at startup.

import type * as hocuspocus from "@hocuspocus/server";
import { isTransactionOrigin } from "@hocuspocus/server";
import { messageYjsSyncStep1 } from "y-protocols/sync";
import * as Y from "yjs";
import { wait } from "./abort.js";
import { type Disconnect, EXPIRED, refusal, REFUSED, remainingMs, REMOVED, UNAVAILABLE } from "./disconnects.js";
import { Closed, InvalidArgument, MerganserError } from "./errors.js";
import type { GatewayOptions, YjsGatewayOptions } from "./gateway.js";
import { HeldAcks } from "./hocuspocus-acks.js";
import { toKey } from "./input.js";
import { type Room, Rooms } from "./room.js";

export type { GatewayOptions, YjsGatewayOptions };

// As a range in package.json, this would keep npm from installing the client beside any other version.
const MAJOR_VERSION = 4;
const MINOR_VERSION_MIN = 8;
/** If other extensions keep a deleted document loaded for longer, a new client has to reconnect. */
const UNLOAD_MS = 1000;

/** What the extension reads from a connection's context, as `onAuthenticate` returns it. */
export interface MerganserContext {
  /** When the socket is closed, so that the provider authenticates again. A number is in milliseconds since 1970. */
  expiresAt?: number | Date;
}

interface Client {
  readonly acks: HeldAcks;
  expiresAt?: unknown;
  expiry?: NodeJS.Timeout;
}

/* eslint-disable @typescript-eslint/require-await -- Hocuspocus requires a promise of every hook. */

/** Acknowledges an edit only when the cluster has stored it. Any number of servers may open the same document. */
export class MerganserExtension implements hocuspocus.Extension {
  readonly extensionName: string = "Merganser";
  /** Above that of other extensions, so that their `onLoadDocument` sees the stored content. */
  readonly priority: number = 2000;
  readonly #rooms: Rooms;
  readonly #roomOf = new WeakMap<hocuspocus.Document, Room>();
  readonly #clients = new WeakMap<hocuspocus.Connection, Client>();

  constructor(options: YjsGatewayOptions) {
    this.#rooms = new Rooms(options);
  }

  /**
   * Hocuspocus reports a failed load as a denied permission, after which the provider does not try again. Closing the
   * socket makes it reconnect, but no hook gets the socket before the load.
   */
  async onConfigure({ instance, version }: hocuspocus.onConfigurePayload): Promise<void> {
    const [major, minor] = version.split(".").map(Number);
    if (major !== MAJOR_VERSION || minor < MINOR_VERSION_MIN) {
      throw new InvalidArgument(
        `the extension needs Hocuspocus ^${MAJOR_VERSION}.${MINOR_VERSION_MIN}, not ${version}`,
      );
    }
    const sockets = new WeakMap<Request, hocuspocus.WebSocketLike>();
    const handleConnection = instance.handleConnection.bind(instance);
    instance.handleConnection = (socket: hocuspocus.WebSocketLike, request, ...rest) => {
      sockets.set(request, socket);
      return handleConnection(socket, request, ...rest);
    };
    const createDocument = instance.createDocument.bind(instance);
    instance.createDocument = async (name, request, socketId, config, context?: MerganserContext) => {
      // A reconnect would not cure a bad name, and would interrupt the socket's other documents.
      toKey(name);
      const socket = sockets.get(request);
      // Hocuspocus sends everybody's presence before any hook sees the connection.
      if (socket && this.#remainingMs(context?.expiresAt, name) === 0) {
        socket.close(EXPIRED.code, EXPIRED.reason);
        throw rejection(EXPIRED);
      }
      try {
        const wasOpen = instance.documents.has(name) || instance.loadingDocuments.has(name);
        let document = await createDocument(name, request, socketId, config, context);
        if (wasOpen && (await this.#unloadIfRemoved(document))) {
          document = await createDocument(name, request, socketId, config, context);
        }
        if (this.#room(document).end) throw new Closed("the document is closing; open it again");
        return document;
      } catch (error) {
        if (error instanceof MerganserError) socket?.close(UNAVAILABLE.code, UNAVAILABLE.reason);
        throw error;
      }
    };
  }

  async onLoadDocument({ document, instance }: hocuspocus.onLoadDocumentPayload): Promise<void> {
    const room = this.#rooms.open(document.name, document.awareness, (why) => {
      // Direct connections must neither keep the document from being opened again, nor edit it in vain.
      if (document.directConnectionsCount > 0) {
        document.directConnectionsCount = 0;
        document.transact = () => {
          throw new Closed(`the document was closed (${why.reason}); open it again`);
        };
      }
      for (const connection of document.getConnections()) disconnect(connection, why);
      // If the room ends during a later extension's load, no connection will ever leave the document.
      const unload = async (): Promise<void> => {
        await instance.loadingDocuments.get(document.name);
        if (!document.isDestroyed) await instance.unloadDocument(document);
      };
      // Hocuspocus logs the errors of hooks.
      unload().catch(() => {});
    });
    this.#roomOf.set(document, room);
    await room.load();
  }

  async connected({ connection, context }: hocuspocus.connectedPayload): Promise<void> {
    this.#admit(connection, context as MerganserContext);
  }

  async beforeHandleMessage({ connection, context }: hocuspocus.beforeHandleMessagePayload): Promise<void> {
    const why = this.#admit(connection, context as MerganserContext);
    if (why) throw rejection(why);
  }

  async beforeSync({ connection, document, type, payload }: hocuspocus.beforeSyncPayload): Promise<void> {
    const room = this.#room(document);
    try {
      if (type !== messageYjsSyncStep1 && !connection.readOnly) room.check(payload);
      this.#client(connection).acks.expect(type, payload);
    } catch (error) {
      this.#rooms.report(error, document.name);
      throw rejection(refusal(error));
    }
    if (type !== messageYjsSyncStep1 && connection.readOnly) return;
    // A browser may load its offline copy at any time.
    const stateVector = type === messageYjsSyncStep1 ? payload : Y.encodeStateVectorFromUpdate(payload);
    if (room.isRemovedCopy(stateVector)) throw rejection(REMOVED);
  }

  /** A direct connection has no acknowledgements. Instead, its `disconnect` waits for this hook. */
  async onStoreDocument(payload: hocuspocus.onStoreDocumentPayload): Promise<void> {
    const { document, instance, lastTransactionOrigin: origin } = payload;
    if (!isTransactionOrigin(origin) || origin.source !== "local") return;
    const room = this.#room(document);
    await room.flush(() => isStopping(instance));
    if (room.end) {
      const error = new Closed(`a direct connection's edits may not be stored (${room.end.reason})`);
      this.#rooms.report(error, document.name);
    }
  }

  async beforeUnloadDocument({ document, instance }: hocuspocus.beforeUnloadDocumentPayload): Promise<void> {
    // Hocuspocus unloads by name, so a late second unload would drop the document that has been opened since.
    if (document.isDestroyed) throw rejection(UNAVAILABLE);
    await this.#room(document).flush(() => isStopping(instance));
  }

  /** `Server.destroy` calls this. A program that embeds `Hocuspocus` without a `Server` calls it before it exits. */
  async onDestroy(): Promise<void> {
    await this.#rooms.close();
  }

  /** Returns whether an open document was deleted, after it has waited for Hocuspocus to unload it. */
  async #unloadIfRemoved(document: hocuspocus.Document): Promise<boolean> {
    const room = this.#room(document);
    // A live document must stay open if its last user leaves meanwhile.
    if (!room.end) {
      document.addDirectConnection();
      await room.beforeJoin();
      document.removeDirectConnection();
    }
    if (room.end !== REMOVED) return false;
    if (!document.isDestroyed) await wait(UNLOAD_MS, undefined, new Promise((done) => document.once("destroy", done)));
    return true;
  }

  #room(document: hocuspocus.Document): Room {
    const room = this.#roomOf.get(document);
    if (!room) throw new Closed("the document was loaded without the Merganser extension");
    return room;
  }

  /** Hocuspocus starts to handle a connection's messages before it calls `connected`, so any hook may be the first. */
  #client(connection: hocuspocus.Connection): Client {
    const known = this.#clients.get(connection);
    if (known) return known;
    const client: Client = { acks: new HeldAcks(connection, this.#room(connection.document)) };
    this.#clients.set(connection, client);
    connection.onClose(() => clearTimeout(client.expiry));
    return client;
  }

  /** An invalid time counts as one that has passed. */
  #remainingMs(expiresAt: unknown, name: string): number | undefined {
    try {
      return remainingMs(expiresAt);
    } catch (error) {
      this.#rooms.report(error, name);
      return 0;
    }
  }

  /** Schedules the connection's expiry. If it may not go on, disconnects it and returns why. */
  #admit(connection: hocuspocus.Connection, { expiresAt }: MerganserContext): Disconnect | undefined {
    const client = this.#client(connection);
    const ms = this.#remainingMs(expiresAt, connection.document.name);
    if (expiresAt !== client.expiresAt && connection.document.hasConnection(connection)) {
      client.expiresAt = expiresAt;
      clearTimeout(client.expiry);
      if (ms) client.expiry = setTimeout(() => disconnect(connection, EXPIRED), ms);
    }
    const why = ms === 0 ? EXPIRED : this.#room(connection.document).end;
    if (why) disconnect(connection, why);
    return why;
  }
}

function disconnect(connection: hocuspocus.Connection, why: Disconnect): void {
  // A provider reconnects only when its socket closes. In these cases, it would only bring the same copy again.
  if (why !== REMOVED && why !== REFUSED) connection.webSocket.close(why.code, why.reason);
  connection.close(why);
}

/** Returns an error with which a hook stops Hocuspocus. For a message, that closes the document's connection. */
function rejection(why: Disconnect): Error {
  // Hocuspocus logs an error twice if it has a message.
  return Object.assign(new Error(), why);
}

/** `Server.destroy` stops listening, and then waits for all documents to unload before it calls any hook. */
function isStopping(instance: hocuspocus.Hocuspocus): boolean {
  return instance.server?.httpServer.listening === false;
}
