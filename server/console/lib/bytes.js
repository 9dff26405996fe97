// Keys and values are any bytes. The API gives them as text, or else in hexadecimal.

/** A key, with both parts in hexadecimal. @typedef {{keyspace: string, key: string, sort: string}} Key */
/** @typedef {{value?: string, value_hex?: string}} Value */
/** @typedef {{key?: string, key_hex?: string, sort_key?: string, sort_key_hex?: string}} Keyed */

/** @param {Uint8Array} bytes */
export const toHex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");

/** @param {string} text */
export const textToHex = (text) => toHex(new TextEncoder().encode(text));

/** @param {string} text */
export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) throw new Error("Expected pairs of hexadecimal digits.");
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** Returns the text that these bytes encode, if they are valid UTF-8. @param {Uint8Array} bytes */
export function textOf(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return undefined;
  }
}

/**
 * Prepares a text for a text area, which turns every line ending into a line feed. A text with one kind of ending gets
 * that back on all lines. In any other, `mark`, which the text does not contain, stands for each carriage return.
 * @type {(text: string) => {shown: string, mark?: string, restore: (edited: string) => string}}
 */
export function editable(text) {
  const [ending = "\n", other] = new Set(text.match(/\r\n?|\n/g));
  if (!other) return { shown: text.replaceAll(ending, "\n"), restore: (edited) => edited.replaceAll("\n", ending) };
  const used = new Set(text);
  let mark = "␍";
  for (let code = 0xe000; used.has(mark); code++) mark = String.fromCodePoint(code);
  return { shown: text.replaceAll("\r", mark), mark, restore: (edited) => edited.replaceAll(mark, "\r") };
}

const DUMP_LINE_BYTES = 16;

/** Returns the lines of a hex dump: an offset, the bytes, and those that are printable as text. @param {string} hex */
export function hexDump(hex) {
  const lines = [];
  for (let offset = 0; offset * 2 < hex.length; offset += DUMP_LINE_BYTES) {
    const pairs = hex.slice(offset * 2, (offset + DUMP_LINE_BYTES) * 2).match(/../g) ?? [];
    const text = String.fromCharCode(...pairs.map((pair) => parseInt(pair, 16))).replace(/[^ -~]/g, ".");
    lines.push(`${offset.toString(16).padStart(6, "0")}  ${pairs.join(" ").padEnd(DUMP_LINE_BYTES * 3)} ${text}`);
  }
  return lines;
}

/** @param {Value} content */
export const bytesOf = ({ value, value_hex }) => (value_hex ? fromHex(value_hex) : new TextEncoder().encode(value));

/** @param {Value} content */
export const sizeOf = (content) => (content.value_hex ? content.value_hex.length / 2 : bytesOf(content).length);

/** @type {(keyspace: string, item: Keyed) => Key} */
export const keyOf = (keyspace, item) => ({
  keyspace,
  key: item.key_hex ?? textToHex(item.key ?? ""),
  sort: item.sort_key_hex ?? textToHex(item.sort_key ?? ""),
});

/** Spells out the characters that are invisible or that reorder the text around them. @param {string} text */
export const visible = (text) =>
  text.replace(/(?!\t)[\p{Cc}\p{Bidi_Control}\u200b\ufeff]/gu, (character) =>
    character === "\r" ? "␍" : `\\u{${character.charCodeAt(0).toString(16)}}`,
  );

/** @param {Key} key */
export function keyName({ key, sort }) {
  const names = [key, sort].filter(Boolean).map((hex) => {
    const text = textOf(fromHex(hex));
    return text === undefined ? `0x${hex}` : visible(text);
  });
  return names.join(" › ");
}

/** Returns the bytes, in hexadecimal, of a key that `keyName` shows as `name`. @param {string} name */
export function hexOfName(name) {
  if (/^0x([0-9a-f]{2})+$/i.test(name) && textOf(fromHex(name.slice(2))) === undefined)
    return name.slice(2).toLowerCase();
  const text = name.replace(/\\u\{([0-9a-f]{1,4})\}/g, (_, code) => String.fromCharCode(parseInt(code, 16)));
  return textToHex(text.replaceAll("␍", "\r"));
}
