// A plugin that shows what the SDK passes to it, and does what its key says.

import { Base, Key, RejectionKind, Sibling, Verdict } from "../sdk";
import {
  decodeText,
  encodeText,
  keep,
  log,
  parseJson,
  reject,
  remove,
  stringifyJson,
  unresolved,
} from "../sdk";

export const budget: u32 = 7;

export function merge(key: Key, base: Base, left: Sibling, right: Sibling): Verdict {
  const command = decodeText(key.key);
  if (command === "json") return keep(stringifyJson(parseJson(left.value as Uint8Array)));
  if (command === "remove") return remove();
  if (command === "unresolved") return unresolved("ask a person");
  fail(command);
  const head = `${key.keyspace} ${decodeText(key.config)} ${base.kind} ${show(base.value, base.contentType)}`;
  return keep(encodeText(`${head} | ${showSibling(left)} | ${showSibling(right)}`), "text/plain");
}

export function validate(key: Key, value: Uint8Array): void {
  // The callback makes the stack unwind through the standard library and an indirect call.
  [decodeText(key.key)].forEach((command: string): void => fail(command));
  log.info(`valid: ${decodeText(value)}`);
}

function fail(command: string): void {
  if (command === "throw") throw new Error("thrown");
  if (command === "reject") reject(RejectionKind.Forbidden, "rejected");
}

function show(value: Uint8Array | null, contentType: string | null): string {
  return `${value === null ? "-" : decodeText(value)} ${contentType === null ? "-" : contentType}`;
}

function showSibling(sibling: Sibling): string {
  let text = `${show(sibling.value, sibling.contentType)} ${sibling.at.millis}.${sibling.at.logical}`;
  for (let index = 0; index < sibling.dots.length; index++) {
    text += ` ${sibling.dots[index].actor}:${sibling.dots[index].counter}`;
  }
  return text;
}
