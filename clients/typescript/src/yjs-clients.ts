// Which clients have edited a Yjs document.

import * as Y from "yjs";
import { InvalidArgument } from "./errors.js";
import type { Key } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import type { QueryOptions } from "./options.js";
import type { KeyState } from "./removal.js";
import type { StateVector } from "./yjs-anchors.js";

export function clientsOf(stateVector: Uint8Array): number[] {
  return [...Y.decodeStateVector(stateVector).keys()];
}

export function clientsOfTemplates(templates: readonly Uint8Array[]): Set<number> {
  try {
    return new Set(templates.flatMap((update) => Y.decodeUpdate(update).structs.map(({ id }) => id.client)));
  } catch {
    throw new InvalidArgument(
      "the option `templates` must list the updates from which new documents may start, as `Y.encodeStateAsUpdate` " +
        "returns them; pass `templates: []` if they start empty",
    );
  }
}

export async function readClients(
  keyspace: Keyspace,
  key: Key,
  options: QueryOptions,
): Promise<KeyState & { vector: StateVector }> {
  const { result, context, unresolved, acks } = await keyspace.queryPartial(key, "?state-vector", options);
  const vector = result ? Y.decodeStateVector(result) : new Map<number, number>();
  return { ids: [...vector.keys()], vector, context, unresolved, isSloppy: acks?.sloppy };
}
