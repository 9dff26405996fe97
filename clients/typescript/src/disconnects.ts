// Why and when a gateway disconnects a client.

import { InvalidArgument, TooLarge } from "./errors.js";

const TIMER_MS_MAX = 2 ** 31 - 1;

/** A WebSocket close code and its reason. After a code from 4400 to 4499, y-websocket does not reconnect. */
export interface Disconnect {
  readonly code: number;
  readonly reason: string;
}

export const SHUTDOWN: Disconnect = { code: 1001, reason: "shutdown" };
export const UNAVAILABLE: Disconnect = { code: 1013, reason: "unavailable" };
export const EXPIRED: Disconnect = { code: 4000, reason: "expired" };
export const RESYNC: Disconnect = { code: 4001, reason: "resync" };
export const INVALID: Disconnect = { code: 4400, reason: "invalid" };
export const REMOVED: Disconnect = { code: 4404, reason: "removed" };
export const TOO_LARGE: Disconnect = { code: 4413, reason: "too-large" };
export const REFUSED: Disconnect = { code: 4422, reason: "refused" };

/** Returns what to tell a client whose message caused `error`. */
export function refusal(error: unknown): Disconnect {
  return error instanceof TooLarge ? TOO_LARGE : INVALID;
}

/** Returns the time until `expiresAt`, or the longest time that a timer can wait. Undefined means no expiry. */
export function remainingMs(expiresAt: unknown): number | undefined {
  if (expiresAt === undefined || expiresAt === null) return undefined;
  const time = expiresAt instanceof Date ? expiresAt.getTime() : expiresAt;
  if (typeof time !== "number" || Number.isNaN(time)) {
    throw new InvalidArgument("`expiresAt` must be a Date, or milliseconds since 1970");
  }
  return Math.max(0, Math.min(time - Date.now(), TIMER_MS_MAX));
}
