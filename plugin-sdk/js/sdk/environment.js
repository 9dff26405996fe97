// The clock, timers and random numbers that npm packages expect. They give the same answers in every call.

/** What every clock shows: 2000-01-01, as for a plugin in Go. */
const NOW = 946_684_800_000;

/** Every call starts from the memory that the build left, and so from one state. */
let state = 0;
let timers = 0;

/**
 * Returns the next 32 bits of a Mulberry32 generator.
 * @returns {number}
 */
function next() {
  state = (state + 0x6d2b79f5) | 0;
  let z = Math.imul(state ^ (state >>> 15), state | 1);
  z ^= z + Math.imul(z ^ (z >>> 7), z | 61);
  return (z ^ (z >>> 14)) >>> 0;
}

/** @returns {number} */
export function random() {
  return next() / 2 ** 32;
}

/** @type {<T extends ArrayBufferView>(array: T) => T} */
export function getRandomValues(array) {
  const bytes = new Uint8Array(array.buffer, array.byteOffset, array.byteLength);
  for (let at = 0; at < bytes.length; at++) bytes[at] = next();
  return array;
}

/** @returns {string} */
export function randomUUID() {
  const digit = (/** @type {string} */ kind) => (kind === "x" ? next() % 16 : 8 + (next() % 4)).toString(16);
  return "xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx".replace(/[xy]/g, digit);
}

export const crypto = { getRandomValues, randomUUID };

export const now = () => NOW;

/** A call ends when its function returns, so no timer ever fires. */
const startTimer = () => ++timers;
const stopTimer = () => {};

/** The globals, apart from `Date.now` and `Math.random`. */
export const environment = {
  crypto,
  performance: { now: () => 0, timeOrigin: NOW },
  Date: new Proxy(Date, {
    apply: (date) => new date(NOW).toString(),
    construct: (date, parts, target) => Reflect.construct(date, parts.length > 0 ? parts : [NOW], target),
  }),
  setTimeout: startTimer,
  setInterval: startTimer,
  setImmediate: startTimer,
  clearTimeout: stopTimer,
  clearInterval: stopTimer,
  clearImmediate: stopTimer,
};
