// What calls return, apart from `Entry`.

import type { MerganserError } from "./errors.js";
import { typed } from "./failures.js";
import type * as wire from "./generated/merganser/v1/kv.js";

/**
 * The fencing token of a write to an atomic keyspace, as 32 hexadecimal digits. A later write of the key has a greater
 * one, even after a delete, so compare them with `<`.
 */
export type Revision = string;

/** The node's reply, with the revision as a string: `<` would compare two buffers as UTF-8, in the wrong order. */
interface WriteReply extends Omit<wire.WriteReply, "revision" | "missedReadQuorum"> {
  /** True if an operation was applied after reading fewer than R primaries; see `requireReadQuorum`. */
  missedReadQuorum?: boolean;
  /** Undefined unless the keyspace is atomic. */
  revision?: Revision;
}

/** An acknowledged write. `context` is for the next write of the key, and `siblings` counts its versions. */
export type Written = WriteReply;

/** Whether a write is a current version, was applied and replaced since, or is known to no replica that answered. */
export type Outcome = "live" | "replaced" | "unknown";

export interface QueryResult extends Pick<wire.QueryReply, "context" | "acks"> {
  /** The answer in the plugin's format, or undefined if the key has no value. */
  result: Buffer | undefined;
}

/** The answer to a query that may leave out operands. */
export interface PartialAnswer extends QueryResult {
  /** Why some operands of the key are not part of the answer, if any are not. */
  unresolved: string | undefined;
  /** True if some of those operands only wait to be validated, so that a later query may include them. */
  isPending?: boolean;
}

/** The result of one item of a batch or a page, which fails independently of the others. */
export type Result<T> = { ok: true; value: T } | { ok: false; error: MerganserError };

export function toRevision(bytes: Buffer): Revision | undefined {
  return bytes.length > 0 ? bytes.toString("hex") : undefined;
}

export function toWritten(reply: wire.WriteReply): Written {
  return { ...reply, revision: toRevision(reply.revision) };
}

export function settle<T>(compute: () => T): Result<T> {
  try {
    return { ok: true, value: compute() };
  } catch (error) {
    return { ok: false, error: typed(error) };
  }
}

export function settled<T>(promise: Promise<T>): Promise<Result<T>> {
  return promise.then(
    (value) => ({ ok: true, value }),
    (error: unknown) => ({ ok: false, error: typed(error) }),
  );
}
