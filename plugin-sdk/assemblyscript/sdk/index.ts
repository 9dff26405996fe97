// The SDK for Merganser's merge plugins in AssemblyScript. src/plugin.ts exports one of these functions:
//
//   merge(key: Key, base: Base, left: Sibling, right: Sibling): Verdict
//   resolve(key: Key, siblings: Sibling[]): Verdict
//
// It may also export these:
//
//   validate(key: Key, value: Uint8Array): void    throws or calls `reject` to keep a value out
//   generate(seed: Uint8Array): Uint8Array         makes a valid value for `merganser plugin check`
//   budget: u32                                    multiplies the fuel and memory of a call, from 1 to 200
//
// Each call has a fresh instance, which frees no memory. There is no `console`, `Date.now` or `Math.random`.

export { RejectionKind, reject } from "./errors";
export { Json, JsonKind, Member } from "./json";
export { log } from "./log";
export { parseJson } from "./parse";
export { report } from "./report";
export { stringifyJson } from "./stringify";
export { decodeText, encodeText } from "./text";
export { Base, BaseKind, Dot, Key, Sibling, Stamp, Verdict, keep, remove, unresolved } from "./types";
