// The anchor of a Yjs document is a client with one collected struct. The struct's length marks it as an anchor of its
// key, so a state vector shows it.

import { BinaryWriter } from "@bufbuild/protobuf/wire";
import { type Comparison, keyDigest } from "./anchors.js";
import type { Key } from "./input.js";

/** No user's client makes so many edits. */
const LENGTH_MIN = 2 ** 30;

/** For each client, the number of its edits. */
export type StateVector = ReadonlyMap<number, number>;

export class YjsAnchors {
  /** An anchor is one longer if its document was created from a template. */
  readonly #length: number;

  constructor(keyspace: string, key: Key) {
    this.#length = LENGTH_MIN + 2 * keyDigest(keyspace, key);
  }

  /** Returns the update that makes this client an anchor: its struct, and the struct's entry in the delete set. */
  update(client: number, isFromTemplate: boolean): Uint8Array {
    const [one, clock, collected, length] = [1, 0, 0, this.#length + Number(isFromTemplate)];
    const writer = new BinaryWriter();
    for (const number of [one, one, client, clock, collected, length]) writer.uint32(number);
    for (const number of [one, client, one, clock, length]) writer.uint32(number);
    return writer.finish();
  }

  /** Returns the clients that are anchors. */
  in(vector: StateVector): number[] {
    return [...vector].filter(([, length]) => [0, 1].includes(length - this.#length)).map(([client]) => client);
  }

  compare(copy: StateVector, key: StateVector): Comparison {
    const isStored = (client: number): boolean => key.has(client);
    return {
      anchors: this.in(copy).map(isStored),
      hasAny: [...copy.keys()].some(isStored),
      hasAllCopied: [...copy.keys()].every(isStored),
      hasMore: [...key.keys()].some((client) => !copy.has(client)),
      isFromTemplate: [...copy.values(), ...key.values()].includes(this.#length + 1),
    };
  }
}
