// The module's exports, which follow the canonical ABI of the component model for the WIT worlds `three-way`
// and `resolver`. build.mjs gives them their canonical names. A string or a list is a pointer and a length.

// errors.ts comes first, because its variables must be declared before any code that can throw.
import { Catch, caught, startCatching } from "./errors";

import * as plugin from "../src/plugin";
import * as description from "../target/description";
import { stopUnwind } from "./imports";
import { Report } from "./report";
import { encodeText } from "./text";
import { Base, BaseKind, Dot, Key, Sibling, Stamp, Verdict, VerdictKind, unresolved } from "./types";

const DOT_BYTES = 16;
const SIBLING_BYTES = 48;
const STRING_BYTES = 8;
/** The host keeps no more paths of a list. */
const PATHS_MAX = 64;
/** Keeps a message within the host's limit of 4 KiB. */
const MESSAGE_LENGTH_MAX = 1024;

/** Large enough for the result of any export. */
const result = memory.data(32, 4);

export function cabi_realloc(old: usize, _oldSize: usize, _align: usize, size: usize): usize {
  return old === 0 ? heap.alloc(size) : heap.realloc(old, size);
}

export function describe(): usize {
  storeText(result, description.name);
  storeText(result + 8, description.version);
  storeText(result + 16, description.summary);
  store<u32>(result + 24, isDefined(plugin.budget) ? plugin.budget : 1);
  return result;
}

export function generate(seed: usize, seedLength: i32): usize {
  startCatching(Catch.Nothing);
  store<bool>(result, isDefined(plugin.generate));
  if (isDefined(plugin.generate)) storeBytes(result + 4, plugin.generate(bytes(seed, seedLength)));
  return result;
}

// Unwinding ends in the function that calls `stopUnwind`, so each of the following exports calls it directly.

export function validate(
  keyspace: usize,
  keyspaceLength: i32,
  name: usize,
  nameLength: i32,
  config: usize,
  configLength: i32,
  value: usize,
  valueLength: i32,
): usize {
  const key = new Key(text(keyspace, keyspaceLength), bytes(name, nameLength), bytes(config, configLength));
  startCatching(Catch.Everything);
  if (isDefined(plugin.validate)) plugin.validate(key, bytes(value, valueLength));
  stopUnwind();
  const rejection = caught();
  store<bool>(result, rejection !== null);
  if (rejection !== null) {
    store<u8>(result + 4, rejection.kind);
    storeText(result + 8, rejection.message.substring(0, MESSAGE_LENGTH_MAX));
  }
  return result;
}

export function resolve(
  keyspace: usize,
  keyspaceLength: i32,
  name: usize,
  nameLength: i32,
  config: usize,
  configLength: i32,
  list: usize,
  count: i32,
): usize {
  const key = new Key(text(keyspace, keyspaceLength), bytes(name, nameLength), bytes(config, configLength));
  const siblings: Sibling[] = [];
  for (let index = 0; index < count; index++) siblings.push(loadSibling(list + index * SIBLING_BYTES));
  startCatching(Catch.Rejections);
  const verdict: Verdict = isDefined(plugin.resolve) ? plugin.resolve(key, siblings) : unreachable();
  stopUnwind();
  return storeVerdict(verdict);
}

/** Its arguments are too many to be passed directly, so they are in memory. */
export function merge(at: usize): usize {
  const key = new Key(loadText(at), loadBytes(at + 8), loadBytes(at + 16));
  const base = loadBase(at + 24);
  const left = loadSibling(at + 48);
  const right = loadSibling(at + 48 + SIBLING_BYTES);
  startCatching(Catch.Rejections);
  const verdict: Verdict = isDefined(plugin.merge) ? plugin.merge(key, base, left, right) : unreachable();
  stopUnwind();
  return storeVerdict(verdict);
}

export function takeReport(): usize {
  startCatching(Catch.Nothing);
  const report = Report.submitted;
  store<bool>(result, report !== null);
  if (report !== null) {
    storePaths(result + 4, report.discarded);
    storePaths(result + 12, report.coincided);
  }
  return result;
}

function storePaths(at: usize, paths: string[]): void {
  const count = min(paths.length, PATHS_MAX);
  const list = heap.alloc(count * STRING_BYTES);
  for (let index = 0; index < count; index++) storeText(list + index * STRING_BYTES, paths[index]);
  store<usize>(at, list);
  store<i32>(at + 4, count);
}

function loadBase(at: usize): Base {
  const kind: BaseKind = load<u8>(at);
  if (kind !== BaseKind.Value) return new Base(kind, null, null);
  return new Base(kind, loadBytes(at + 4), loadOptionalText(at + 12));
}

function loadSibling(at: usize): Sibling {
  const dots: Dot[] = [];
  for (let index = 0; index < load<i32>(at + 4); index++) {
    const dot = load<usize>(at) + index * DOT_BYTES;
    dots.push(new Dot(load<u64>(dot), load<u64>(dot + 8)));
  }
  const stamp = new Stamp(load<u64>(at + 8), load<u32>(at + 16));
  const isTombstone = load<bool>(at + 24);
  return new Sibling(isTombstone ? null : loadBytes(at + 28), loadOptionalText(at + 36), stamp, dots);
}

/** After a rejection, the plugin has returned nothing and `returned` is not valid. */
function storeVerdict(returned: Verdict): usize {
  const rejection = caught();
  const verdict = rejection === null ? returned : unresolved(rejection.message);
  const text = verdict.text;
  store<u8>(result, verdict.kind);
  if (verdict.kind === VerdictKind.Keep) {
    storeBytes(result + 4, verdict.value as Uint8Array);
    store<bool>(result + 12, text !== null);
    if (text !== null) storeText(result + 16, text);
  } else if (text !== null) {
    storeText(result + 4, text.substring(0, MESSAGE_LENGTH_MAX));
  }
  return result;
}

function bytes(start: usize, length: i32): Uint8Array {
  const copy = new Uint8Array(length);
  memory.copy(copy.dataStart, start, length);
  return copy;
}

function text(start: usize, length: i32): string {
  return String.UTF8.decodeUnsafe(start, length);
}

function loadBytes(at: usize): Uint8Array {
  return bytes(load<usize>(at), load<i32>(at + 4));
}

function loadText(at: usize): string {
  return text(load<usize>(at), load<i32>(at + 4));
}

function loadOptionalText(at: usize): string | null {
  return load<bool>(at) ? loadText(at + 4) : null;
}

function storeBytes(at: usize, value: Uint8Array): void {
  store<usize>(at, value.dataStart);
  store<i32>(at + 4, value.length);
}

function storeText(at: usize, value: string): void {
  storeBytes(at, encodeText(value));
}
