// Holds back the acknowledgements of one Hocuspocus connection until its edits are stored.
//
// An acknowledgement names no edit. The provider counts its updates, and reports no unsynced changes when as many have
// been acknowledged. With sync step 1, it resets that count to one, which stands for its step 2. So the updates that
// it made before step 1 must not be acknowledged, although it sends those from its offline queue afterwards.

import { type Connection, OutgoingMessage } from "@hocuspocus/server";
import { messageYjsSyncStep1, messageYjsSyncStep2 } from "y-protocols/sync";
import * as Y from "yjs";
import type { Room } from "./room.js";

export class HeldAcks {
  readonly #room: Room;
  readonly #sendAck: () => void;
  /** How many acknowledgements wait for each save. */
  readonly #held = new Map<number, number>();
  /** How many belong to updates that the provider may not have counted. They wait for all others. */
  #doubtful = 0;
  /** The provider's state vector, from its step 1 until its step 2. */
  #clocks: Map<number, number> | undefined;
  /** Whether the provider has counted the message that Hocuspocus is handling. */
  #isCounted: boolean | "unknown" = true;

  constructor(connection: Connection, room: Room) {
    const ack = new OutgoingMessage(connection.messageAddress).writeSyncStatus(true).toUint8Array();
    const send = connection.send.bind(connection);
    this.#room = room;
    this.#sendAck = () => send(ack);
    // No hook runs between an update and its acknowledgement, and one that waited would block the next message.
    connection.send = (message) => {
      if (message.length === ack.length && Buffer.compare(message, ack) === 0) this.#hold();
      else send(message);
    };
    if (connection.document.hasConnection(connection)) room.saveListeners.add(this.#release);
    connection.onClose(() => room.saveListeners.delete(this.#release));
  }

  /** Gets each sync message before Hocuspocus handles it. */
  expect(type: number, payload: Uint8Array): void {
    if (type === messageYjsSyncStep1) {
      this.#clocks = Y.decodeStateVector(payload);
      this.#held.clear();
      this.#doubtful = 0;
      return;
    }
    if (type === messageYjsSyncStep2) this.#clocks = undefined;
    this.#isCounted = this.#clocks ? isLater(payload, this.#clocks) : true;
  }

  #hold(): void {
    const save = this.#room.requestSave();
    if (this.#isCounted === "unknown") this.#doubtful++;
    else if (this.#isCounted) this.#held.set(save, (this.#held.get(save) ?? 0) + 1);
  }

  readonly #release = (completed: number): void => {
    let due = 0;
    for (const [save, count] of this.#held) {
      if (save > completed) break;
      due += count;
      this.#held.delete(save);
    }
    if (this.#held.size === 0 && !this.#clocks) {
      due += this.#doubtful;
      this.#doubtful = 0;
    }
    for (; due > 0; due--) this.#sendAck();
  };
}

/** Returns whether an update was made after a state vector. One that only deletes has no clock to tell by. */
function isLater(update: Uint8Array, clocks: Map<number, number>): boolean | "unknown" {
  const { to } = Y.parseUpdateMeta(update);
  if (to.size === 0) return "unknown";
  for (const [client, clock] of to) {
    if (clock > (clocks.get(client) ?? 0)) return true;
  }
  return false;
}
