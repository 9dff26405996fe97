// A node that is cut off from all primaries of a key answers a sloppy read from fallback replicas, which normally hold
// nothing. The client may still reach a primary, or a node that does.

import { type Acks, type Quorum, Quorum_Level, Quorum_Strictness, State } from "./generated/merganser/v1/kv.js";

export const ONE_PRIMARY: Quorum = {
  level: Quorum_Level.LEVEL_LOCAL_ONE,
  strictness: Quorum_Strictness.STRICTNESS_STRICT,
};

/** The reply to a get or a query. */
export interface ReadReply {
  state: State;
  acks?: Acks | undefined;
}

/** Returns whether a reply says that its key is missing, although no primary was read. */
export function isDoubtful({ state, acks }: ReadReply): boolean {
  return (
    state === State.STATE_NOT_FOUND &&
    acks?.sloppy === true &&
    acks.replicas.every((name) => acks.standIns.includes(name))
  );
}
