// Holds back the acknowledgements of one Hocuspocus connection until its edits are stored.
//
// An acknowledgement names no edit. The provider counts its updates, and reports no unsynced changes when as many have
// been acknowledged. With sync step 1, it resets that count to one, which stands for its step 2. So the updates that
// it made before step 1 must not be acknowledged, although it sends those from its offline queue afterwards.
//
// An update that only deletes has no clock that tells when it was made. A surplus acknowledgement would count for a later
// edit, and a missing one would leave the count above zero. So such an update gets none, and the provider is made to
// reconnect once its user pauses, which resets the count.

import { type Connection, OutgoingMessage } from "@hocuspocus/server";
import { messageYjsSyncStep1, messageYjsSyncStep2 } from "y-protocols/sync";
import * as Y from "yjs";
import { RESYNC } from "./disconnects.js";
import type { Room } from "./room.js";

/** A reconnect while the user types would queue further deletions. */
const PAUSE_MS = 2000;

export class HeldAcks {
  readonly #connection: Connection;
  readonly #room: Room;
  readonly #sendAck: () => void;
  /** How many acknowledgements wait for each save. */
  readonly #held = new Map<number, number>();
  /** The provider's state vector, from its step 1 until its step 2. */
  #clocks: Map<number, number> | undefined;
  /** Whether the provider has surely counted the message that Hocuspocus is handling. */
  #isCounted = false;
  /** Whether it may have counted an update that gets no acknowledgement. */
  #needsResync = false;
  #resync: NodeJS.Timeout | undefined;

  constructor(connection: Connection, room: Room) {
    const ack = new OutgoingMessage(connection.messageAddress).writeSyncStatus(true).toUint8Array();
    const send = connection.send.bind(connection);
    this.#connection = connection;
    this.#room = room;
    this.#sendAck = () => send(ack);
    // No hook runs between an update and its acknowledgement, and one that waited would block the next message.
    connection.send = (message) => {
      if (message.length === ack.length && Buffer.compare(message, ack) === 0) this.#hold();
      else send(message);
    };
    if (connection.document.hasConnection(connection)) room.saveListeners.add(this.#release);
    connection.onClose(() => {
      room.saveListeners.delete(this.#release);
      clearTimeout(this.#resync);
    });
  }

  /** Gets each sync message before Hocuspocus handles it. */
  expect(type: number, payload: Uint8Array): void {
    clearTimeout(this.#resync);
    this.#resync = undefined;
    const clocks = this.#clocks;
    if (type === messageYjsSyncStep1) {
      // A step 1 that overlaps another may come from the offline queue, and then has not reset the count.
      if (clocks) {
        this.#needsResync = true;
      } else {
        this.#clocks = Y.decodeStateVector(payload);
        this.#held.clear();
      }
    } else if (type === messageYjsSyncStep2) {
      this.#isCounted = clocks !== undefined;
      this.#clocks = undefined;
    } else if (clocks) {
      const starts = [...Y.parseUpdateMeta(payload).from];
      this.#isCounted = starts.length > 0 && starts.every(([client, clock]) => clock >= (clocks.get(client) ?? 0));
      if (starts.length === 0) this.#needsResync = true;
    } else {
      this.#isCounted = true;
    }
  }

  #hold(): void {
    const save = this.#room.requestSave();
    if (this.#isCounted) this.#held.set(save, (this.#held.get(save) ?? 0) + 1);
  }

  readonly #release = (completed: number): void => {
    for (const [save, count] of this.#held) {
      if (save > completed) return;
      this.#held.delete(save);
      for (let sent = 0; sent < count; sent++) this.#sendAck();
    }
    if (!this.#needsResync || this.#clocks) return;
    this.#resync ??= setTimeout(() => this.#connection.webSocket.close(RESYNC.code, RESYNC.reason), PAUSE_MS);
  };
}
