import { Rejection } from "./rejection.js";
import { decodeText, toBinary } from "./text.js";

/** QuickJS parses by recursion, and a stack overflow cannot be caught. */
const DEPTH_MAX = 128;
/** The closing quote is optional, so that an unterminated string is scanned only once. */
const ALL_BUT_BRACKETS = /"[^"\\]*(?:\\[^][^"\\]*)*"?|[^"[\]{}]+/g;
const SURROGATE = /[\ud800-\udfff]/;

/**
 * Parses UTF-8 as `JSON.parse` does, so it rounds integers above 2^53. Throws a `Rejection` if it is not
 * JSON, or has more than 128 levels.
 * @param {Uint8Array} bytes
 * @returns {unknown}
 */
export function parseJson(bytes) {
  const text = decodeText(bytes);
  if (text.length > DEPTH_MAX && isTooDeep(text)) {
    throw new Rejection("malformed", `JSON is nested deeper than ${DEPTH_MAX} levels`);
  }
  try {
    return JSON.parse(text);
  } catch (error) {
    throw new Rejection("malformed", `not JSON: ${/** @type {Error} */ (error).message}`);
  }
}

/** @type {(text: string) => boolean} */
function isTooDeep(text) {
  // Counting is much cheaper than scanning, and most documents have few brackets.
  if (text.split("[", DEPTH_MAX).length + text.split("{", DEPTH_MAX).length <= DEPTH_MAX) return false;
  let depth = 0;
  for (const bracket of text.replace(ALL_BUT_BRACKETS, "")) {
    depth += bracket === "[" || bracket === "{" ? 1 : -1;
    if (depth > DEPTH_MAX) return true;
  }
  return false;
}

/**
 * Returns compact JSON with names sorted by their UTF-8 bytes, so that equal data gives equal text.
 * Otherwise it works like `JSON.stringify`: for example, it leaves out members that are undefined.
 * @param {unknown} data
 * @returns {string}
 */
export function stringifyJson(data) {
  return stringify(data) ?? "null";
}

/** @type {(data: unknown) => string | undefined} */
function stringify(data) {
  if (typeof data === "number") return data - data === 0 ? `${data}` : "null";
  if (typeof data !== "object" || data === null) return JSON.stringify(data);
  if (Array.isArray(data)) return `[${Array.from(data, stringifyJson).join(",")}]`;
  const object = /** @type {Record<string, unknown>} */ (data);
  if (typeof object.toJSON === "function") return stringify(object.toJSON());
  const members = [];
  for (const name of sortByUtf8(Object.keys(object))) {
    const value = stringify(object[name]);
    if (value !== undefined) members.push(`${JSON.stringify(name)}:${value}`);
  }
  return `{${members.join(",")}}`;
}

/** @type {(names: string[]) => string[]} */
function sortByUtf8(names) {
  // The built-in order, by UTF-16 code units, differs only where there are surrogates.
  names.sort();
  if (!SURROGATE.test(names.join(""))) return names;
  const encoded = names.map((name) => ({ name, bytes: toBinary(name) }));
  return encoded.sort((a, b) => (a.bytes < b.bytes ? -1 : Number(a.bytes > b.bytes))).map(({ name }) => name);
}
