// Converts between text and UTF-8. Built-in functions do the work, because a loop over bytes would cost
// several times the fuel. A "binary string" has one character for each byte.

import { Rejection } from "./rejection.js";

/** Stays below the number of arguments that a function call may have. */
const CHUNK_BYTES = 8192;

/**
 * Decodes UTF-8, or throws a `Rejection`. A byte order mark stays in the text.
 * @param {Uint8Array} bytes
 * @returns {string}
 */
export function decodeText(bytes) {
  let binary = "";
  let isAscii = true;
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) {
    const chunk = bytes.length > CHUNK_BYTES ? bytes.subarray(at, at + CHUNK_BYTES) : bytes;
    binary += Reflect.apply(String.fromCharCode, null, chunk);
    isAscii &&= Reflect.apply(Math.max, null, chunk) < 0x80;
  }
  try {
    return isAscii ? binary : decodeURIComponent(escape(binary));
  } catch {
    throw new Rejection("malformed", "not UTF-8");
  }
}

/**
 * Encodes text as UTF-8. An unpaired surrogate becomes U+FFFD.
 * @param {string} text
 * @returns {Uint8Array}
 */
export function encodeText(text) {
  return Uint8Array.fromBase64(btoa(toBinary(text)));
}

/**
 * Returns the UTF-8 encoding of `text` as a binary string.
 * @param {string} text
 * @returns {string}
 */
export function toBinary(text) {
  return unescape(encodeURIComponent(text.toWellFormed()));
}
