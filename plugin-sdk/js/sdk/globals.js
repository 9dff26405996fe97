// Gives QuickJS a `console`, text encoding, and clocks that explain why they cannot tell the time.

import { TextDecoder, TextEncoder } from "./encoding.js";

/** @typedef {(level: string, message: string) => void} Write */

/**
 * The plugin's top-level code runs during the build, when there is no host to log to.
 * @type {Write | undefined}
 */
let write;

/**
 * Sends what is logged from now on to the host.
 * @param {Write} host
 */
export function connectLog(host) {
  write = host;
}

/** @type {(part: unknown) => string} */
function format(part) {
  if (part instanceof Error) return `${part} ${part.stack ?? ""}`.replace(/\s+/g, " ").trim();
  if (typeof part !== "object") return String(part);
  try {
    return JSON.stringify(part, (_, value) => (typeof value === "bigint" ? String(value) : value));
  } catch {
    return "[circular object]";
  }
}

/** @type {(level: string) => (...parts: unknown[]) => void} */
function logger(level) {
  return (...parts) => write?.(level, parts.map(format).join(" ").toWellFormed());
}

/** @returns {never} */
function noClock() {
  throw new Error("a plugin has no clock; use a sibling's timestamp, `at`");
}

Date.now = noClock;

Object.assign(globalThis, {
  console: {
    debug: logger("debug"),
    log: logger("info"),
    info: logger("info"),
    warn: logger("warn"),
    error: logger("error"),
  },
  TextDecoder,
  TextEncoder,
  performance: { now: noClock },
  Date: new Proxy(Date, {
    apply: noClock,
    construct: (date, parts, target) =>
      parts.length > 0 ? Reflect.construct(date, parts, target) : noClock(),
  }),
});
