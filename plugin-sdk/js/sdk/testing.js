// Builds a plugin's arguments for tests that run in Node.js. Import it as "#sdk/testing".

import { encodeText } from "./text.js";

export { takeReport } from "./report.js";

/** @import { Base, Key, Sibling } from "./index.js" */

/** @type {(value: string | Uint8Array) => Uint8Array} */
const bytes = (value) => (typeof value === "string" ? encodeText(value) : value);

/**
 * Returns a key in a keyspace called `test`.
 * @param {string | Uint8Array} name
 * @param {string | Uint8Array} [config]
 * @returns {Key}
 */
export function key(name, config = "") {
  return { keyspace: "test", key: bytes(name), config: bytes(config) };
}

/**
 * Returns a common ancestor with this value. For null, there is none.
 * @param {string | Uint8Array | null} value
 * @returns {Base}
 */
export function base(value) {
  if (value === null) return { kind: "none", value, contentType: null };
  return { kind: "value", value: bytes(value), contentType: null };
}

/**
 * Returns one sibling for each value, and a tombstone for null. Actors and timestamps count up from 1.
 * @param {(string | Uint8Array | null)[]} values
 * @returns {Sibling[]}
 */
export function siblings(...values) {
  return values.map((value, index) => ({
    value: value === null ? null : bytes(value),
    contentType: null,
    at: { millis: BigInt(index + 1), logical: 0 },
    dots: [{ actor: BigInt(index + 1), counter: 1n }],
  }));
}
