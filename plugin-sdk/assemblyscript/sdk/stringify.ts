import { Json, JsonKind, Member } from "./json";
import { encodeText } from "./text";

/**
 * Returns compact JSON with names sorted by their UTF-8 bytes, so that equal data gives equal bytes. Of
 * members with the same name, it writes the last.
 */
export function stringifyJson(json: Json): Uint8Array {
  const parts: string[] = [];
  write(json, parts);
  return encodeText(parts.join(""));
}

function write(json: Json, parts: string[]): void {
  if (json.kind === JsonKind.Object) writeObject(json.asObject(), parts);
  else if (json.kind === JsonKind.Array) writeArray(json.asArray(), parts);
  else if (json.kind === JsonKind.String) writeString(json.text, parts);
  else parts.push(json.text);
}

function writeObject(members: Member[], parts: string[]): void {
  const sorted = members.slice().sort((a: Member, b: Member): i32 => compareUtf8(a.name, b.name));
  parts.push("{");
  for (let index = 0; index < sorted.length; index++) {
    const isLast = index === sorted.length - 1;
    const member = sorted[index];
    if (!isLast && sorted[index + 1].name === member.name) continue;
    writeString(member.name, parts);
    parts.push(":");
    write(member.value, parts);
    if (!isLast) parts.push(",");
  }
  parts.push("}");
}

function writeArray(items: Json[], parts: string[]): void {
  parts.push("[");
  for (let index = 0; index < items.length; index++) {
    if (index > 0) parts.push(",");
    write(items[index], parts);
  }
  parts.push("]");
}

function writeString(text: string, parts: string[]): void {
  let start = 0;
  parts.push('"');
  for (let at = 0; at < text.length; at++) {
    const char = text.charCodeAt(at);
    if (char >= 0x20 && char !== 0x22 && char !== 0x5c) continue;
    const short = '"\\\b\f\n\r\t'.indexOf(text.charAt(at));
    parts.push(text.substring(start, at));
    parts.push(short < 0 ? `\\u${char.toString(16).padStart(4, "0")}` : `\\${'"\\bfnrt'.charAt(short)}`);
    start = at + 1;
  }
  parts.push(text.substring(start));
  parts.push('"');
}

function compareUtf8(a: string, b: string): i32 {
  const length = min(a.length, b.length);
  for (let at = 0; at < length; at++) {
    const x = a.charCodeAt(at);
    const y = b.charCodeAt(at);
    if (x !== y) return rank(x) - rank(y);
  }
  return a.length - b.length;
}

/** Surrogates encode the highest code points, so they sort after all other code units. */
function rank(unit: i32): i32 {
  return (unit & 0xf800) === 0xd800 ? unit + 0x10000 : unit;
}
