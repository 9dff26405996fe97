// AssemblyScript has no exceptions: `throw` calls `abort` and then traps. To return a rejection instead,
// `abort` starts to unwind the stack with Asyncify, and the export in abi.ts that called the plugin stops it.

import { startUnwind } from "./imports";
import { log } from "./log";

/** Asyncify saves the locals of each unwound function here. A deeper stack traps. */
const UNWIND_BYTES: usize = 256 << 10;

/** In the order of the WIT cases. */
export enum RejectionKind {
  Malformed,
  UnsupportedVersion,
  TooLarge,
  Forbidden,
}

export class Rejection {
  constructor(
    readonly kind: RejectionKind,
    readonly message: string,
  ) {}
}

/** What the running export catches. */
export enum Catch {
  Nothing,
  Rejections,
  Everything,
}

let catching: Catch = Catch.Nothing;
let rejection: Rejection | null = null;

/**
 * Ends the call. In `validate` it rejects the value, and in `merge` and `resolve` it leaves the siblings
 * unresolved. A thrown error means `Malformed` in `validate`; elsewhere it is logged and fails the call.
 */
export function reject(kind: RejectionKind, message: string): void {
  rejection = new Rejection(kind, message);
  throw new Error(message);
}

export function startCatching(what: Catch): void {
  catching = what;
  rejection = null;
}

/** Returns the rejection for which the stack is unwinding, if it is. */
export function caught(): Rejection | null {
  return rejection;
}

/** The compiler calls this for `throw`, `assert` and the standard library's errors. */
export function onAbort(message: string | null, file: string | null, line: u32, column: u32): void {
  const text = message === null ? "assertion failed" : message;
  if (catching === Catch.Everything && rejection === null) {
    rejection = new Rejection(RejectionKind.Malformed, text);
  }
  if (catching === Catch.Nothing || rejection === null) {
    log.error(file === null ? text : `${text} at ${file}:${line}:${column}`);
    unreachable();
  }
  // The buffer begins with the start and the end of its free space.
  const stack = heap.alloc(UNWIND_BYTES);
  store<usize>(stack, stack + 8);
  store<usize>(stack, stack + UNWIND_BYTES, 4);
  startUnwind(stack);
}
