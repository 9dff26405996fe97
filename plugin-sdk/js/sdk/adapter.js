// Converts between a plugin's functions and the WIT interfaces, as componentize-qjs represents them.

import { parseJson, stringifyJson } from "./json.js";
import { Rejection } from "./rejection.js";
import { takeReport } from "./report.js";
import { encodeText } from "./text.js";

/** @import { Base, Generate, Key, Merge, Resolve, Sibling, Validate, Verdict } from "./index.js" */

/**
 * @typedef {{ merge: Merge, resolve: Resolve, validate?: Validate, generate?: Generate }} Plugin
 * @typedef {{ name: string, version: string, summary: string, budget: number }} Description
 * @typedef {{ value: Uint8Array, contentType: string | null }} WitKept
 * @typedef {{ tag: "value", val: WitKept } | { tag: "none" | "lost" }} WitBase
 * @typedef {Omit<Sibling, "value"> & { content: { tag: string, val?: Uint8Array } }} WitSibling
 * @typedef {{ tag: Verdict["kind"], val?: WitKept | string }} WitVerdict
 */

/** Keeps a message within the host's limit of 4 KiB. */
const MESSAGE_LENGTH_MAX = 1024;

/**
 * Returns the exported interfaces of both worlds. A plugin's own world uses only some of them.
 * @param {Plugin} plugin
 * @param {Description} description
 */
export function adapt(plugin, description) {
  return {
    plugin: {
      describe: () => description,
      /** @type {Validate} */
      validate: (key, value) => validate(plugin, key, value),
      /** @type {(seed: Uint8Array) => Uint8Array | null} */
      generate: (seed) => generate(plugin, seed),
    },
    merge: {
      /** @type {(key: Key, base: WitBase, left: WitSibling, right: WitSibling) => WitVerdict} */
      merge: (key, base, left, right) =>
        decide(() => plugin.merge(key, liftBase(base), liftSibling(left), liftSibling(right))),
    },
    reporting: { takeReport },
    resolve: {
      /** @type {(key: Key, siblings: WitSibling[]) => WitVerdict} */
      resolve: (key, siblings) => decide(() => plugin.resolve(key, siblings.map(liftSibling))),
    },
  };
}

/**
 * QuickJS sets up a built-in function at its first use. Doing so in the build saves every call that work.
 * @returns {void}
 */
export function warmUp() {
  encodeText(stringifyJson(parseJson(encodeText('{"a":1,"b":["é"]}'))));
}

/** @type {(plugin: Plugin, key: Key, value: Uint8Array) => void} */
function validate(plugin, key, value) {
  try {
    /** @type {unknown} */
    const result = plugin.validate?.(key, value);
    // These two mistakes would otherwise let every value in.
    if (result === false) throw new Error("validate returned false");
    if (result instanceof Promise) throw new Error("validate must not be async");
  } catch (error) {
    const kind = error instanceof Rejection ? error.kind : "malformed";
    const message = lowerMessage(error instanceof Error ? error.message : error);
    throw Object.assign(new Error(message), { payload: { kind, message } });
  }
}

/** @type {(call: () => Verdict) => WitVerdict} */
function decide(call) {
  try {
    return lowerVerdict(call());
  } catch (error) {
    if (error instanceof Rejection) return { tag: "unresolved", val: lowerMessage(error.message) };
    throw logged(error);
  }
}

/** @type {(plugin: Plugin, seed: Uint8Array) => Uint8Array | null} */
function generate(plugin, seed) {
  try {
    return plugin.generate ? lowerValue(plugin.generate(seed)) : null;
  } catch (error) {
    throw logged(error);
  }
}

/**
 * Logs an error that is about to trap. The host reports the last logged error with the trap.
 * @type {(error: unknown) => unknown}
 */
function logged(error) {
  console.error(error);
  return error;
}

/** @type {(base: WitBase) => Base} */
function liftBase(base) {
  if (base.tag === "value")
    return { kind: "value", value: base.val.value, contentType: base.val.contentType };
  return { kind: base.tag, value: null, contentType: null };
}

/** @type {(sibling: WitSibling) => Sibling} */
function liftSibling({ content, contentType, at, dots }) {
  return { value: content.val ?? null, contentType, at, dots };
}

/** @type {(verdict: Verdict | undefined) => WitVerdict} */
function lowerVerdict(verdict) {
  switch (verdict?.kind) {
    case "keep":
      return { tag: "keep", val: { value: lowerValue(verdict.value), contentType: verdict.contentType } };
    case "delete":
      return { tag: "delete" };
    case "unresolved":
      return { tag: "unresolved", val: lowerMessage(verdict.reason) };
    default:
      throw new TypeError("the result must come from keep(), remove() or unresolved(), and not in a promise");
  }
}

/** @type {(value: unknown) => Uint8Array} */
function lowerValue(value) {
  if (typeof value === "string") return encodeText(value);
  if (value instanceof Uint8Array) return value;
  throw new TypeError("a value must be a string or a Uint8Array; use stringifyJson() for other data");
}

/** @type {(message: unknown) => string} */
function lowerMessage(message) {
  return String(message).slice(0, MESSAGE_LENGTH_MAX).toWellFormed();
}
