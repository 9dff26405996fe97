// JSON that keeps large integers exact. Otherwise, changing one field of a document would round all the others.

import { randomUUID } from "node:crypto";
import { InvalidArgument, InvalidValue } from "./errors.js";

/** A JSON value. An integer beyond 2^53 is a `bigint`. */
export type Json = null | boolean | number | bigint | string | Json[] | { [name: string]: Json };

/** Marks the strings that carry integers through `JSON.parse` and `JSON.stringify`. It never leaves this module. */
const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, "g");
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function decodeText(bytes: Uint8Array): string {
  try {
    return utf8.decode(bytes);
  } catch (cause) {
    throw new InvalidValue("the value is not UTF-8", { cause });
  }
}

export function parseJson(bytes: Uint8Array): unknown {
  const text = decodeText(bytes).replace(/^\uFEFF/, "");
  try {
    const value: unknown = JSON.parse(text);
    if (!/\d{16}/.test(text)) return value;
    const marked = text.replace(STRING_OR_NUMBER, (token) =>
      /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)) ? `"${MARK}${token}"` : token,
    );
    return JSON.parse(marked, (_, inner: unknown) =>
      typeof inner === "string" && inner.startsWith(MARK) ? BigInt(inner.slice(MARK.length)) : inner,
    );
  } catch (cause) {
    throw new InvalidValue("the value is not JSON", { cause });
  }
}

/** Like `JSON.stringify`, but writes a `bigint`, and rejects what that would silently turn into `null` or `{}`. */
export function stringifyJson(value: unknown): string {
  try {
    const text = JSON.stringify(value, (_, inner: unknown) => {
      if (typeof inner === "number" && !Number.isFinite(inner)) throw new TypeError(`it contains ${inner}`);
      if (inner instanceof Map || inner instanceof Set) throw new TypeError("it contains a Map or a Set");
      return typeof inner === "bigint" ? `${MARK}${inner}` : inner;
    }) as string | undefined;
    if (text === undefined) throw new TypeError(`it is ${typeof value}`);
    return text.replace(MARKED, "$1");
  } catch (cause) {
    throw new InvalidArgument(`the value cannot be written as JSON (${String(cause)})`, { cause });
  }
}
