// Which clients have edited a Yjs document, according to its state vector.

import * as Y from "yjs";
import type { KeyState } from "./identity.js";
import type { Key } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import type { QueryOptions } from "./options.js";

export function clientsOf(stateVector: Uint8Array): number[] {
  return [...Y.decodeStateVector(stateVector).keys()];
}

export async function readClients(keyspace: Keyspace, key: Key, options: QueryOptions): Promise<KeyState> {
  const { result, context, unresolved } = await keyspace.query(key, "?state-vector", options);
  return { ids: result ? clientsOf(result) : [], context, unresolved };
}
