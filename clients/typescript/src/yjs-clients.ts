// Which clients have edited a Yjs document.

import { BinaryWriter } from "@bufbuild/protobuf/wire";
import * as Y from "yjs";
import { InvalidArgument } from "./errors.js";
import type { Key } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import type { QueryOptions } from "./options.js";
import type { KeyState } from "./removal.js";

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

/** Returns an update that adds a client without content: one collected struct, and its entry in the delete set. */
export function anchorUpdate(client: number): Uint8Array {
  const [one, clock, collected] = [1, 0, 0];
  const writer = new BinaryWriter();
  for (const number of [one, one, client, clock, collected, one]) writer.uint32(number);
  for (const number of [one, client, one, clock, one]) writer.uint32(number);
  return writer.finish();
}

export async function readClients(keyspace: Keyspace, key: Key, options: QueryOptions): Promise<KeyState> {
  const { result, context, unresolved, acks } = await keyspace.queryPartial(key, "?state-vector", options);
  return { ids: result ? clientsOf(result) : [], context, unresolved, isSloppy: acks?.sloppy };
}
