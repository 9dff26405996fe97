// What the gateways of one Automerge document tell each other: unsaved changes, acknowledged heads, ephemeral messages.

import { cbor } from "@automerge/automerge-repo/slim";
import { type Change, pack, readChanges } from "./automerge-chunks.js";
import type { Replica } from "./automerge-repo-replica.js";
import { InvalidValue, TooLarge } from "./errors.js";
import type { Gateway } from "./gateway.js";
import { Relay } from "./relay.js";

/** The relay may skip states, so each one repeats the messages of this period, as far as they fit. */
const REPEAT_MS = 2000;
const MESSAGES_BYTES_MAX = 64 << 10;

/** An encoded ephemeral message, without its document and its target. */
export type Ephemeral = Uint8Array;

interface State {
  acknowledged: string[];
  unsaved: Uint8Array;
  /** The latest messages, and how many there have been in all. */
  messages: Ephemeral[];
  messageCount: number;
}

/** Another gateway's heads and changes wait here until the document has what they refer to. */
interface Peer {
  acknowledged: string[];
  unsaved: Change[];
  messageCount: number;
}

export function toEphemeral({ senderId, sessionId, count, data }: Record<string, unknown>): Ephemeral {
  if (
    typeof sessionId !== "string" ||
    typeof count !== "number" ||
    !(data instanceof Uint8Array) ||
    data.length === 0
  ) {
    throw new InvalidValue("an ephemeral message is malformed");
  }
  const encoded = cbor.encode({ type: "ephemeral", senderId, sessionId, count, data });
  if (encoded.length <= MESSAGES_BYTES_MAX) return encoded;
  throw new TooLarge(`an ephemeral message may have at most ${MESSAGES_BYTES_MAX} bytes`);
}

export class ReplicaRelay {
  readonly #replica: Replica;
  readonly #relay: Relay;
  readonly #peers = new Map<string, Peer>();
  readonly #recent: { message: Ephemeral; at: number }[] = [];
  #recentBytes = 0;
  #messageCount = 0;

  constructor(gateway: Gateway, name: string, replica: Replica, onMessage: (message: Ephemeral) => void) {
    this.#replica = replica;
    this.#relay = new Relay(gateway, name, {
      state: () => cbor.encode(this.#state()),
      onState: (peer, bytes) => {
        const { acknowledged, unsaved, messages, messageCount } = cbor.decode<State>(bytes);
        const newCount = messageCount - (this.#peers.get(peer)?.messageCount ?? 0);
        this.#peers.set(peer, { acknowledged, unsaved: readChanges(unsaved), messageCount });
        // Changes go first, because a cursor may point into them.
        this.applyWaiting();
        if (newCount > 0) for (const message of messages.slice(-newCount)) onMessage(message);
      },
      onLeave: (peer) => this.#peers.delete(peer),
      onError: (error) => gateway.report(error, name),
    });
  }

  /** Publishes the replica's unsaved changes and acknowledged heads. */
  changed(): void {
    this.#relay.changed();
  }

  send(message: Ephemeral): void {
    this.#recent.push({ message, at: performance.now() });
    this.#recentBytes += message.length;
    this.#messageCount++;
    this.#trim();
    this.#relay.changed();
  }

  applyWaiting(): void {
    // One gateway's changes may depend on another's.
    for (let hasAdvanced = true; hasAdvanced;) {
      hasAdvanced = false;
      for (const peer of this.#peers.values()) {
        const waiting = this.#replica.applyRelayed(peer.unsaved);
        hasAdvanced ||= waiting.length < peer.unsaved.length;
        peer.unsaved = waiting;
        if (!peer.acknowledged.every((hash) => this.#replica.has(hash))) continue;
        this.#replica.acknowledge(peer.acknowledged);
        peer.acknowledged = [];
      }
    }
  }

  close(): Promise<void> {
    return this.#relay.close();
  }

  #state(): State {
    this.#trim();
    return {
      acknowledged: this.#replica.acknowledged,
      unsaved: pack(this.#replica.unsaved),
      messages: this.#recent.map(({ message }) => message),
      messageCount: this.#messageCount,
    };
  }

  #trim(): void {
    const oldest = performance.now() - REPEAT_MS;
    while (this.#recent.length > 0 && (this.#recent[0].at < oldest || this.#recentBytes > MESSAGES_BYTES_MAX)) {
      this.#recentBytes -= this.#recent[0].message.length;
      this.#recent.shift();
    }
  }
}
