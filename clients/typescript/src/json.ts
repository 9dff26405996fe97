// JSON with exact integers. A reviver or a replacer would make it five to ten times as slow, so it uses neither.

import { randomBytes } from "node:crypto";
import { InvalidArgument, InvalidValue } from "./errors.js";

/** A JSON value. An integer beyond 2^53 is a `bigint`. */
export type Json = null | boolean | number | bigint | string | Json[] | { [name: string]: Json };

type Container = Record<string, unknown> | unknown[];

interface Convertible {
  toJSON(name: string): unknown;
}

/** A parsed value, and what is known about it until someone changes it. */
interface Parsed {
  readonly value: unknown;
  /** All its objects, and also its arrays if it is one itself. */
  readonly parts: readonly object[];
  /** Whether it has a `number` beyond 2^53, which may be a rounded integer or an infinity. */
  readonly hasHugeFloats: boolean;
}

/** TypeScript does not declare this function. */
const { rawJSON } = JSON as unknown as { rawJSON: (text: string) => object };

/** Marks the strings that carry integers through `JSON.parse`. It never leaves this module. */
const MARK = randomBytes(12).toString("base64url");
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, "g");
/** Matches the text up to the next integer of at least 16 digits outside a string, and then that integer. */
const LONG_INTEGER = /((?:"[^"\\]*(?:\\.[^"\\]*)*"|[^"])*?)(?<![\d.eE+-])(-?[1-9]\d{15,})(?![\d.eE]|\s*:)/gy;
const SAMPLE_LENGTH = 1024;
const SAFE_LENGTH_MAX = String(Number.MIN_SAFE_INTEGER).length;
const DEPTH_MAX = 1000;

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function decodeText(bytes: Uint8Array): string {
  try {
    return utf8.decode(bytes);
  } catch (cause) {
    throw new InvalidValue("the value is not UTF-8", { cause });
  }
}

export function isContainer(value: unknown): value is Container {
  return typeof value === "object" && value !== null;
}

export function parseJson(bytes: Uint8Array): unknown {
  return parse(bytes, () => undefined).value;
}

/** Parses a value, and also returns what `stringifyJson` makes of it. */
export function parseAndEncode(bytes: Uint8Array): Parsed & { encoded: string; hasInfinity: boolean } {
  let encoded: string | undefined;
  // Marked strings are printed much faster than the `bigint`s that replace them.
  const parsed = parse(bytes, (marked) => (encoded = JSON.stringify(marked).replace(MARKED, "$1")));
  let hasInfinity = false;
  if (parsed.hasHugeFloats) encoded = stringifyJson(parsed.value, () => (hasInfinity = true));
  try {
    return { ...parsed, encoded: encoded ?? JSON.stringify(parsed.value), hasInfinity };
  } catch (cause) {
    throw new InvalidValue("the value is nested too deeply", { cause });
  }
}

function parse(bytes: Uint8Array, onMarked: (marked: unknown) => void): Parsed {
  const text = decodeText(bytes).replace(/^\uFEFF/, "");
  try {
    // A search of all the text would take half as long as parsing it, but most documents show long integers early.
    if (text.slice(0, SAMPLE_LENGTH).search(LONG_INTEGER) < 0) {
      const parsed = survey(JSON.parse(text), false);
      if (!parsed.hasHugeFloats) return parsed;
    }
    const marked: unknown = JSON.parse(text.replace(LONG_INTEGER, `$1"${MARK}$2"`));
    onMarked(marked);
    return survey(marked, true);
  } catch (cause) {
    throw new InvalidValue("the value is not JSON", { cause });
  }
}

/** Inspects what `JSON.parse` has returned, and turns its marked strings into integers. */
function survey(value: unknown, isMarked: boolean): Parsed {
  const root = { value };
  const unvisited: Container[] = [root];
  const parts: Container[] = [];
  let hasHugeFloats = false;
  for (let part; (part = unvisited.pop());) {
    if (Array.isArray(part)) {
      if (Array.isArray(value)) parts.push(part);
      for (let index = 0; index < part.length; index++) {
        // Brackets would make V8 convert arrays of floats to a slower form.
        const inner = part.at(index);
        if (typeof inner === "number") hasHugeFloats ||= Math.abs(inner) > Number.MAX_SAFE_INTEGER;
        else if (typeof inner === "object" && inner !== null) unvisited.push(inner as Container);
        else if (isMarked) part[index] = unmarked(inner);
      }
    } else {
      parts.push(part);
      for (const name in part) {
        if (!Object.prototype.hasOwnProperty.call(part, name)) continue;
        const inner = part[name];
        if (typeof inner === "number") hasHugeFloats ||= Math.abs(inner) > Number.MAX_SAFE_INTEGER;
        else if (typeof inner === "object" && inner !== null) unvisited.push(inner as Container);
        else if (isMarked) part[name] = unmarked(inner);
      }
    }
  }
  return { value: root.value, parts, hasHugeFloats };
}

function unmarked(value: unknown): unknown {
  if (typeof value !== "string" || !value.startsWith(MARK)) return value;
  const digits = value.slice(MARK.length);
  return digits.length <= SAFE_LENGTH_MAX && Number.isSafeInteger(Number(digits)) ? Number(digits) : BigInt(digits);
}

/**
 * Like `JSON.stringify`, but writes a `bigint`, and rejects what that would silently turn into `null` or `{}`.
 * `onInfinity` returns whether an infinity may be written, as a number that parses to it.
 */
export function stringifyJson(value: unknown, onInfinity = (): boolean => false): string {
  try {
    const text = JSON.stringify(printable(value, onInfinity, 0)) as string | undefined;
    if (text === undefined) throw new TypeError(`it is ${typeof value}`);
    return text;
  } catch (cause) {
    throw new InvalidArgument(`the value cannot be written as JSON (${String(cause)})`, { cause });
  }
}

/** Returns `value`, or a copy in which raw JSON stands for the numbers that `JSON.stringify` cannot write. */
function printable(value: unknown, onInfinity: () => boolean, depth: number, heedsToJson = true): unknown {
  if (typeof value === "number") {
    if (Number.isFinite(value)) return value;
    if (Number.isNaN(value) || !onInfinity()) throw new TypeError(`it contains ${value}`);
    return rawJSON(value > 0 ? "1e999" : "-1e999");
  }
  if (typeof value === "bigint") return rawJSON(String(value));
  if (!isContainer(value)) return value;
  if (depth > DEPTH_MAX) throw new TypeError("it contains itself, or is nested too deeply");
  if (heedsToJson && hasToJson(value)) return convertedLater(value, onInfinity, depth);
  if (Array.isArray(value)) {
    let copy: unknown[] | undefined;
    for (let index = 0; index < value.length; index++) {
      const inner = value.at(index);
      if (typeof inner === "string" || (typeof inner === "number" && Number.isFinite(inner))) continue;
      const printed = printable(inner, onInfinity, depth + 1);
      if (printed !== inner) (copy ??= [...value])[index] = printed;
    }
    return copy ?? value;
  }
  if (value instanceof Map || value instanceof Set) throw new TypeError("it contains a Map or a Set");
  let copy: Record<string, unknown> | undefined;
  for (const name in value) {
    if (!Object.prototype.hasOwnProperty.call(value, name)) continue;
    const inner = value[name];
    if (typeof inner === "string") continue;
    const printed = printable(inner, onInfinity, depth + 1);
    if (printed !== inner) (copy ??= { ...value })[name] = printed;
  }
  return copy ?? value;
}

function hasToJson(value: object): value is Convertible {
  return typeof (value as Partial<Convertible>).toJSON === "function";
}

/** Leaves it to `JSON.stringify` to call `toJSON`, and checks the result. */
function convertedLater(value: Convertible, onInfinity: () => boolean, depth: number): Convertible {
  return { toJSON: (name) => printable(value.toJSON(name), onInfinity, depth + 1, false) };
}
