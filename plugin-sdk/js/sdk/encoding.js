// TextEncoder and TextDecoder for UTF-8, which QuickJS lacks and many npm packages expect.

import { decodeText, encodeText } from "./text.js";

const TAIL = "[\\x80-\\xbf]";
/** A character of several bytes, or the longest start of one. The standard replaces each such start once. */
const SEQUENCE = new RegExp(
  [
    `[\\xc2-\\xdf]${TAIL}`,
    `(?:\\xe0[\\xa0-\\xbf]|[\\xe1-\\xec\\xee\\xef]${TAIL}|\\xed[\\x80-\\x9f])${TAIL}?`,
    `(?:\\xf0[\\x90-\\xbf]|[\\xf1-\\xf3]${TAIL}|\\xf4[\\x80-\\x8f])${TAIL}{0,2}`,
    "[\\x80-\\xff]",
  ].join("|"),
  "g",
);

export class TextEncoder {
  encoding = "utf-8";

  /** @type {(text?: string) => Uint8Array} */
  encode(text = "") {
    return encodeText(String(text));
  }
}

export class TextDecoder {
  encoding = "utf-8";

  constructor(label = "utf-8", { fatal = false, ignoreBOM = false } = {}) {
    if (!/^utf-?8$/i.test(label)) throw new RangeError("a plugin's TextDecoder supports only UTF-8");
    this.fatal = fatal;
    this.ignoreBOM = ignoreBOM;
  }

  /** @type {(input?: ArrayBuffer | ArrayBufferView, options?: { stream?: boolean }) => string} */
  decode(input = new Uint8Array(), { stream = false } = {}) {
    if (stream) throw new TypeError("a plugin's TextDecoder does not support `stream`");
    const bytes = bytesOf(input);
    let text;
    try {
      text = decodeText(bytes);
    } catch {
      if (this.fatal) throw new TypeError("not UTF-8");
      text = Array.from(bytes, (byte) => String.fromCharCode(byte))
        .join("")
        .replace(SEQUENCE, decodeOrReplace);
    }
    return !this.ignoreBOM && text.startsWith("\ufeff") ? text.slice(1) : text;
  }
}

/** @type {(input: unknown) => Uint8Array} */
function bytesOf(input) {
  if (ArrayBuffer.isView(input)) return new Uint8Array(input.buffer, input.byteOffset, input.byteLength);
  if (input instanceof ArrayBuffer) return new Uint8Array(input);
  throw new TypeError("only an ArrayBuffer or a view of one can be decoded");
}

/** @type {(sequence: string) => string} */
function decodeOrReplace(sequence) {
  try {
    return decodeURIComponent(escape(sequence));
  } catch {
    return "\ufffd";
  }
}
