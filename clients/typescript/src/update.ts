// Read-modify-write, for values and for documents.

import { wait } from "./abort.js";
import type { Entry } from "./entry.js";
import { Changed, Uncertain, Unresolved } from "./errors.js";
import { type Bytes, type Key, refuseRequestId } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import type { PutOptions, UpdateOptions } from "./options.js";
import type { Sending } from "./store.js";

const ROUNDS_MAX = 100;
/** The longest pause doubles this often, starting from the duration of a round. */
const DOUBLINGS_MAX = 5;
const PAUSE_MAX_MS = 2000;

/** What one round writes: an edit (null to delete), or a replacement for siblings, which the next round edits. */
export type Round = { edit: Bytes | null } | { resolution: Bytes };

/**
 * Reads a key and writes what `decide` returns, starting over if the node refuses that for a concurrent write. If the
 * last edit may not be the one that was applied, `onResult` gets the entry that is returned.
 */
export async function update(
  keyspace: Keyspace,
  key: Key,
  decide: (entry: Entry) => Promise<Round>,
  given: (PutOptions & UpdateOptions) | undefined,
  defaultContentType = "",
  onResult?: (entry: Entry) => void,
): Promise<Entry> {
  refuseRequestId("an update", given);
  // The put that a rerun has yet to replace, as another attempt of its request.
  let earlier: { error: Uncertain; entry: Entry; options: PutOptions } | undefined;
  let firstSent: number | undefined;
  const runRounds = async (): Promise<Entry> => {
    for (let number = 1; number <= ROUNDS_MAX; number++) {
      const began = performance.now();
      const entry = await keyspace.get(key, given);
      const round = await decide(entry);
      const options = keepMetadata(entry, keyspace.options(given), defaultContentType);
      if ("edit" in round) {
        if (earlier && round.edit === null) throw new Changed("a delete cannot be an attempt of a put");
        const sent = performance.now();
        try {
          await writeEdit(entry, round.edit, given?.ifUnchanged, options, { earlier: earlier?.error, firstSent });
          return entry;
        } catch (error) {
          if (error instanceof Uncertain) {
            const isRerun = earlier !== undefined;
            const mayRerun = error.cause instanceof Changed && (isRerun || entry.mergesAtWrite) && round.edit !== null;
            earlier = mayRerun ? { error, entry, options } : undefined;
            if (!earlier) throw error;
            firstSent ??= sent;
          } else if (!(error instanceof Changed) || number === ROUNDS_MAX) {
            throw error;
          }
        }
      } else {
        try {
          await entry.putIfUnchanged(round.resolution, options);
          continue;
        } catch (error) {
          // The caller would take `Uncertain` for the outcome of the edit. The next read settles it.
          if (!(error instanceof Changed || error instanceof Uncertain)) throw error;
        }
      }
      // Rounds collide when they overlap in time, so the pause is a random multiple of their duration.
      const longestMs = (performance.now() - began) * 2 ** Math.min(number, DOUBLINGS_MAX);
      await wait(Math.random() * Math.min(longestMs, PAUSE_MAX_MS), options.signal);
    }
    throw new Unresolved(`the key still had siblings after ${ROUNDS_MAX} rounds`);
  };
  let result: Entry;
  try {
    result = await runRounds();
  } catch (cause) {
    if (!earlier) throw cause;
    // The error would say that the update has had no effect, but this put cannot be taken back.
    try {
      await earlier.error.retry(earlier.options);
    } catch (error) {
      if (error instanceof Uncertain) error.cause = cause;
      throw error;
    }
    result = earlier.entry;
  }
  if (!earlier) return result;
  try {
    if (result.merge?.duplicate) result = await keyspace.get(key, { ...given, atLeast: result.context });
    onResult?.(result);
    return result;
  } catch (cause) {
    // It is unknown which value was applied, and any other error would say that none was.
    earlier.error.cause = cause;
    throw earlier.error;
  }
}

/** Overlaps are defined only against a base, so a missing key or one with siblings gets a condition instead. */
async function writeEdit(
  entry: Entry,
  value: Bytes | null,
  ifUnchanged: boolean | undefined,
  options: PutOptions,
  sending: Sending,
): Promise<void> {
  if (value === null) {
    if (entry.exists) await (ifUnchanged === false ? entry.delete(options) : entry.deleteIfUnchanged(options));
  } else if (ifUnchanged === false) {
    await entry.put(value, options);
  } else {
    const refuseOverlap = ifUnchanged === undefined && entry.mergesAtWrite && entry.acceptsBase;
    await entry.putChecked(value, refuseOverlap, options, sending);
  }
}

/** Adds the entry's expiry and content type where `options` has none. Siblings combine as in a plugin's resolution. */
function keepMetadata(entry: Entry, options: PutOptions, defaultContentType: string): PutOptions {
  const versions = entry.siblings.filter(({ value, apart }) => value !== undefined && apart === "");
  const types = [...new Set(versions.map(({ contentType }) => contentType))];
  const commonType = types.length === 1 ? types[0] : "";
  const kept = { ...options, contentType: options.contentType ?? (commonType || defaultContentType) };
  if (options.ttlMs !== undefined || options.renewTtl || versions.length === 0) return kept;

  let latest = 0n;
  for (const { expiresAtMs = 0n } of versions) {
    if (expiresAtMs === 0n) return { ...kept, ttlMs: 0 };
    if (expiresAtMs > latest) latest = expiresAtMs;
  }
  return { ...kept, expiresAtMs: latest };
}
