// Waiting that an `AbortSignal` cuts short.

import { AbortError } from "./errors.js";

/** One listener for each signal, because Node.js warns about a leak once more than ten calls listen to one. */
const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/** Calls `listener` when `signal` aborts, unless the returned function was called first. */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): (() => void) | undefined {
  if (!signal) return undefined;
  const waiting = listeners.get(signal) ?? new Set();
  if (!listeners.has(signal)) {
    listeners.set(signal, waiting);
    signal.addEventListener("abort", () => {
      for (const notify of waiting) notify();
    });
  }
  waiting.add(listener);
  return () => waiting.delete(listener);
}

export function abortError(signal: AbortSignal): AbortError {
  return new AbortError("the call was aborted", { cause: signal.reason });
}

/** Resolves after `ms`, or earlier if `signal` aborts or `event` settles. */
export function wait(ms: number, signal: AbortSignal | undefined, event?: Promise<unknown>): Promise<void> {
  if (signal?.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const done = (): void => {
      clearTimeout(timer);
      stopListening?.();
      resolve();
    };
    const timer = setTimeout(done, ms);
    const stopListening = onAbort(signal, done);
    event?.then(done, done);
  });
}
