// Formats numbers, sizes and times for people.

/** @typedef {[size: number, name: string][]} Units */

/** @type {Units} */
const TIME = [
  [86_400_000, "d"],
  [3_600_000, "h"],
  [60_000, "min"],
  [1000, "s"],
  [1, "ms"],
];
/** @type {Units} */
const SIZE = ["TiB", "GiB", "MiB", "KiB", "B"].map((name, index) => [1024 ** (4 - index), name]);

/** @param {number} value */
export const number = (value) =>
  value.toLocaleString("en", { maximumFractionDigits: value < 1 ? 2 : value < 10 ? 1 : 0 });

/** @type {(value: number, units: Units) => string} */
function scaled(value, units) {
  const [unit, name] = units.find(([unit]) => value >= unit) ?? units[units.length - 1];
  return `${number(value / unit)} ${name}`;
}

/** @param {number} bytes */
export const size = (bytes) => scaled(bytes, SIZE);

/** @param {number} ms */
export const duration = (ms) => scaled(ms, TIME);

/** @param {number} share */
export const percent = (share) => `${Math.round(share * 100)}%`;

/** @type {(amount: number, noun: string) => string} */
export const count = (amount, noun) => `${number(amount)} ${noun}${amount === 1 ? "" : "s"}`;

/** Formats a Unix time, without the date if it is today. @param {number | undefined} ms */
export function time(ms) {
  if (!ms) return "–";
  const date = new Date(ms);
  const dateStyle = date.toDateString() === new Date().toDateString() ? undefined : "medium";
  return date.toLocaleString(undefined, { dateStyle, timeStyle: "medium", hourCycle: "h23" });
}

/** @param {string} hash */
export const shortHash = (hash) => hash.slice(0, 8);
