// The y-websocket protocol, between one room and its clients.
//
// A message is a type, for sync messages also a step, and a byte string. Its numbers are the varints of Protocol Buffers.

import { BinaryReader, BinaryWriter } from "@bufbuild/protobuf/wire";
import * as presence from "y-protocols/awareness";
import { messageYjsSyncStep1, messageYjsSyncStep2, messageYjsUpdate } from "y-protocols/sync";
import * as Y from "yjs";
import { type Disconnect, refusal, REMOVED, SHUTDOWN, UNAVAILABLE } from "./disconnects.js";
import { checkSize } from "./input.js";
import type { AwarenessChanges } from "./room-relay.js";
import type { Room, Rooms } from "./room.js";
import { type GatewaySocket, send } from "./sockets.js";

const SYNC = 0;
const AWARENESS = 1;
const QUERY_AWARENESS = 3;
/** A provider echoes the presence of all clients in one message, so this is a limit for the whole room. */
const PRESENCE_BYTES_MAX = 1 << 20;

interface Client {
  readonly readOnly: boolean;
  /** The state vector of a step 1 that came before the greeting. */
  stateVector?: Uint8Array;
  isGreeted: boolean;
  hasDocument: boolean;
}

/** @internal */
export class ServedDocument {
  readonly #doc = new Y.Doc();
  readonly #awareness = new presence.Awareness(this.#doc);
  readonly #room: Room;
  readonly #report: (error: unknown) => void;
  readonly #clients = new Map<GatewaySocket, Client>();
  /** For each id in the awareness, the origin of its latest state. */
  readonly #origins = new Map<number, unknown>();
  readonly #loading: Promise<void>;
  #isNew = true;
  #isLoaded = false;
  #isUnloading = false;

  constructor(rooms: Rooms, name: string, onEnd: () => void) {
    this.#report = (error) => rooms.report(error, name);
    this.#awareness.setLocalState(null);
    this.#awareness.on("update", this.#onPresence);
    try {
      this.#room = rooms.open(name, this.#awareness, (why) => {
        onEnd();
        // A client that has got nothing of this document reconnects to the next room.
        for (const [socket, { isGreeted }] of this.#clients) {
          this.disconnect(socket, isGreeted || why === SHUTDOWN ? why : UNAVAILABLE);
        }
        void this.#room.close().then(() => this.#doc.destroy());
      });
    } catch (error) {
      this.#doc.destroy();
      throw error;
    }
    // The room reports a failure, and ends.
    this.#loading = this.#room.load().then(this.#onLoaded, () => {});
  }

  add(socket: GatewaySocket, readOnly: boolean): void {
    const client = { readOnly, isGreeted: false, hasDocument: false };
    this.#clients.set(socket, client);
    socket.binaryType = "nodebuffer";
    socket.on("message", (data) => this.#serve(socket, () => this.#receive(socket, client, data as Buffer)));
    socket.on("close", () => this.#remove(socket));
    // Only for the first client is the load certain to show all earlier deletes.
    const ready = this.#isNew ? this.#loading : this.#loading.then(() => this.#room.beforeJoin());
    this.#isNew = false;
    void ready.then(() => this.#serve(socket, () => this.#greet(socket, client)));
  }

  disconnect(socket: GatewaySocket, why: Disconnect): void {
    socket.close(why.code, why.reason);
    this.#remove(socket);
  }

  readonly #onLoaded = (): void => {
    this.#isLoaded = true;
    this.#doc.on("update", (update: Uint8Array) => {
      const message = syncMessage(messageYjsUpdate, update);
      for (const [socket, { isGreeted }] of this.#clients) if (isGreeted) send(socket, message);
    });
  };

  /** The sender gets its own presence back, because a provider leaves a server that is silent. */
  readonly #onPresence = ({ added, updated, removed }: AwarenessChanges, origin: unknown): void => {
    for (const id of [...added, ...updated]) this.#origins.set(id, origin);
    for (const id of removed) this.#origins.delete(id);
    const message = this.#presenceMessage([...added, ...updated, ...removed]);
    for (const socket of this.#clients.keys()) send(socket, message);
  };

  /** Does work for a client that is still connected. A failure disconnects only that client. */
  #serve(socket: GatewaySocket, work: () => void): void {
    if (!this.#clients.has(socket)) return;
    try {
      work();
    } catch (error) {
      this.#report(error);
      this.disconnect(socket, refusal(error));
    }
  }

  #greet(socket: GatewaySocket, client: Client): void {
    client.isGreeted = true;
    // The client's presence is lost if the application awaited something before `connect`.
    send(socket, Uint8Array.of(QUERY_AWARENESS));
    send(socket, syncMessage(messageYjsSyncStep1, Y.encodeStateVector(this.#doc)));
    if (client.stateVector) this.#sendDocument(socket, client);
    send(socket, this.#presenceMessage());
  }

  #sendDocument(socket: GatewaySocket, client: Client): void {
    if (client.stateVector && this.#room.isRemovedCopy(client.stateVector)) return this.disconnect(socket, REMOVED);
    send(socket, syncMessage(messageYjsSyncStep2, Y.encodeStateAsUpdate(this.#doc, client.stateVector)));
    client.stateVector = undefined;
    client.hasDocument = true;
  }

  #receive(socket: GatewaySocket, client: Client, message: Uint8Array): void {
    const reader = new BinaryReader(message);
    const type = reader.uint32();
    if (type === SYNC) {
      this.#sync(socket, client, reader.uint32(), reader.bytes());
    } else if (type === AWARENESS) {
      checkSize("the presence", message.length, PRESENCE_BYTES_MAX);
      // Encoding it again refuses a malformed update before a part of it is applied.
      const update = presence.modifyAwarenessUpdate(reader.bytes(), (state: unknown) => state);
      presence.applyAwarenessUpdate(this.#awareness, update, socket);
    } else if (type === QUERY_AWARENESS) {
      send(socket, this.#presenceMessage());
    }
  }

  #sync(socket: GatewaySocket, client: Client, step: number, payload: Uint8Array): void {
    if (step === messageYjsSyncStep1) {
      client.stateVector = payload;
      if (client.isGreeted) this.#sendDocument(socket, client);
      return;
    }
    // Earlier edits need no queue: the client's answer to the greeting has them.
    if (!client.isGreeted) return;
    // A browser may load its offline copy at any time.
    if (this.#room.isRemovedCopy(Y.encodeStateVectorFromUpdate(payload))) return this.disconnect(socket, REMOVED);
    // The client's step 1 is lost if the application awaited something before it called `connect`.
    if (step === messageYjsSyncStep2 && !client.hasDocument) this.#sendDocument(socket, client);
    if (client.readOnly) return;
    this.#room.check(payload);
    Y.applyUpdate(this.#doc, payload, socket);
  }

  #presenceMessage(ids = [...this.#awareness.getStates().keys()]): Uint8Array {
    return new BinaryWriter().uint32(AWARENESS).bytes(presence.encodeAwarenessUpdate(this.#awareness, ids)).finish();
  }

  #remove(socket: GatewaySocket): void {
    if (!this.#clients.delete(socket)) return;
    const ids = [...this.#origins.keys()].filter((id) => this.#origins.get(id) === socket);
    presence.removeAwarenessStates(this.#awareness, ids, socket);
    if (this.#clients.size === 0 && !this.#isUnloading) void this.#unload();
  }

  /** The document stays open until it is saved, so a client that returns in the meantime finds its edits. */
  async #unload(): Promise<void> {
    this.#isUnloading = true;
    if (this.#isLoaded) await this.#room.flush();
    this.#isUnloading = false;
    if (this.#clients.size === 0) await this.#room.close();
  }
}

function syncMessage(step: number, payload: Uint8Array): Uint8Array {
  return new BinaryWriter().uint32(SYNC).uint32(step).bytes(payload).finish();
}
