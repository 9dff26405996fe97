// Gives QuickJS a `console`, text encoding, and the environment that npm packages expect.

import { TextDecoder, TextEncoder } from "./encoding.js";
import { environment, now, random } from "./environment.js";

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

Date.now = now;
Math.random = random;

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
  ...environment,
  global: globalThis,
  self: globalThis,
});
