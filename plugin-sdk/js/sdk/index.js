// The SDK for Merganser's merge plugins in JavaScript and TypeScript. Import it as "#sdk".
//
// A plugin is a module that exports `merge` or `resolve`, and optionally `validate`, `generate` and `budget`.
// Nodes run it in QuickJS, in a fresh instance for each call. It has the standard library of the language,
// `console`, `TextEncoder` and `TextDecoder`. For npm packages there is also a clock that stands still, timers that
// never fire, and `crypto` and `Math.random`, which give every call the same numbers.

export { parseJson, stringifyJson } from "./json.js";
export { Rejection } from "./rejection.js";
export { report } from "./report.js";
export { decodeText, encodeText } from "./text.js";

/**
 * Merges two siblings, given their common ancestor. The result must not depend on which one is `left`.
 * A thrown `Rejection` leaves the siblings unresolved. Any other error is logged and fails the call.
 * @typedef {(key: Key, base: Base, left: Sibling, right: Sibling) => Verdict} Merge
 */

/**
 * Resolves two or more siblings, which are ordered by dot. Errors are treated as in `Merge`.
 * @typedef {(key: Key, siblings: Sibling[]) => Verdict} Resolve
 */

/**
 * Checks a value before it is stored, and throws to reject it. Errors other than a `Rejection` mean
 * "malformed".
 * @typedef {(key: Key, value: Uint8Array) => void} Validate
 */

/**
 * Makes a valid value from a seed, for `merganser plugin check`.
 * @typedef {(seed: Uint8Array) => string | Uint8Array} Generate
 */

/**
 * @typedef {object} Key
 * @property {string} keyspace
 * @property {Uint8Array} key
 * @property {Uint8Array} config The keyspace's `--plugin-config`.
 */

/**
 * One of the concurrent versions of a key.
 * @typedef {object} Sibling
 * @property {Uint8Array | null} value Null for a tombstone, which is a concurrent delete.
 * @property {string | null} contentType
 * @property {{ millis: bigint, logical: number }} at The timestamp of the write.
 * @property {{ actor: bigint, counter: bigint }[]} dots Every write that put this value.
 */

/**
 * The version that two siblings started from. With "none" they started from nothing, so everything in them is
 * an addition. With "lost" it is not known, so an addition cannot be told from a removal.
 * @typedef {{ kind: "value", value: Uint8Array, contentType: string | null }
 *   | { kind: "none" | "lost", value: null, contentType: null }} Base
 */

/**
 * @typedef {{ kind: "keep", value: string | Uint8Array, contentType: string | null }
 *   | { kind: "delete" }
 *   | { kind: "unresolved", reason: string }} Verdict
 */

/**
 * Replaces the siblings with this value. Text is stored as UTF-8.
 * @param {string | Uint8Array} value
 * @param {string | null} [contentType] By default, the one on which the siblings agree.
 * @returns {Verdict}
 */
export function keep(value, contentType = null) {
  if (contentType !== null && typeof contentType !== "string")
    throw new TypeError("a content type is a string");
  return { kind: "keep", value, contentType };
}

/**
 * Deletes the key.
 * @returns {Verdict}
 */
export function remove() {
  return { kind: "delete" };
}

/**
 * Leaves the siblings for a client to resolve.
 * @param {string} reason
 * @returns {Verdict}
 */
export function unresolved(reason) {
  return { kind: "unresolved", reason };
}
