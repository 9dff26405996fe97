// Proves that a key has lost a document. Merges never drop an id, so a key that lacks one was deleted. But a replica
// that lags looks the same, and so may a backup.

import { Changed, InvalidContext, NotFound, Stale, Uncertain } from "./errors.js";
import { holds, holdsAny } from "./identity-record.js";
import type { QueryOptions } from "./options.js";
import { isTemporary } from "./retry.js";

/** How long a reader that can go on without all primaries waits for them. */
const OPTIONAL_READ_MS = 2000;

/** The key lacks a document. Any other `NotFound`, such as that of a keyspace, is no reason to discard a copy. */
export class Removed extends NotFound {
  constructor() {
    super(
      "the document was deleted or has expired; to store a copy whose document the key lacks, pass the option `create`",
    );
  }
}

/** The ids that a read found in the key. */
export interface Seen {
  ids: number[];
  context: Uint8Array | undefined;
}

export interface KeyState extends Seen {
  context: Uint8Array;
  unresolved: string | undefined;
  /** Whether the read counted a fallback replica, so that no primary may have these ids. */
  isSloppy?: boolean | undefined;
  /** Whether it may be a backup from before the document had an anchor. */
  predatesAnchor?: boolean;
}

/** A state that follows an earlier read. */
export interface LaterState extends KeyState {
  /** Those of its ids that a restore in between may have brought back. */
  restored: number[];
  /** Whether the document of the earlier read was provably deleted. */
  isGone: boolean;
}

type Read = (options?: QueryOptions) => Promise<KeyState>;

/** How to decide without a read that covers the earlier one, as after the tombstone is collected. */
interface Fallback {
  /** Whether a state has nothing of the document. Default: it has none of the ids. */
  lacksDocument?: (state: KeyState) => boolean;
  /** If false, the document counts as live while a primary is unreachable. Default: the read fails. */
  needsAll?: boolean;
}

/** Reads the key, and decides whether it has lost the document of an earlier read. */
export async function readSince(read: Read, { ids, context }: Seen, fallback: Fallback = {}): Promise<LaterState> {
  const { lacksDocument = (state) => !holdsAny(state.ids, ids), needsAll = true } = fallback;
  try {
    // A lagging replica cannot supply this state.
    const state = context?.length ? await read({ atLeast: context }) : undefined;
    if (state) return later(state, !holds(state.ids, ids));
  } catch (error) {
    if (error instanceof InvalidContext) return readReplaced(read, ids);
    if (!(error instanceof Stale)) throw error;
  }
  const state = await read();
  if (!lacksDocument(state)) return later(state, false);
  try {
    // Unreachable replicas look like a collected tombstone.
    const all = await read({ read: "all", strict: true, ...(!needsAll && { timeoutMs: OPTIONAL_READ_MS }) });
    return later(all, lacksDocument(all));
  } catch (error) {
    if (needsAll || !isTemporary(error)) throw error;
    return later(state, false);
  }
}

/** Decides for a keyspace that may have been truncated, created again or restored since it had these ids. */
async function readReplaced(read: Read, ids: number[]): Promise<LaterState> {
  // A backup may hold an older version, with only some of the ids.
  const isGone = (state: KeyState): boolean => ids.length > 0 && !holdsAny(state.ids, ids) && !state.predatesAnchor;
  let state = await read();
  // The reader's own quorum may miss a live document, and rotating the signing key also invalidates contexts.
  if (isGone(state)) state = await read({ read: "quorum", strict: true });
  return later(state, isGone(state), state.ids);
}

function later(state: KeyState, isGone: boolean, restored: number[] = []): LaterState {
  return { ...state, isGone: isGone && state.unresolved === undefined, restored };
}

/** Returns whether a write failed because no reachable replica has what was read. Only a new read can show why. */
export function isReadLost(error: unknown): boolean {
  // `Stale` makes the client try every node, so a silent one leaves each such write uncertain.
  const last = error instanceof Uncertain ? error.cause : error;
  return last instanceof Changed || last instanceof Stale || last instanceof InvalidContext;
}
