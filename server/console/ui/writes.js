// What the forms that write a key share: the condition of a write, and the report of its result.

import * as api from "../lib/api.js";
import { dev } from "../lib/dev.js";
import { count } from "../lib/format.js";
import { isProblem } from "../lib/http.js";
import { go, reload } from "../lib/router.js";
import { checkbox } from "./forms.js";
import { discards } from "./merge.js";
import { hasConflicts, isAtomic, isLattice } from "./policy.js";
import { toast } from "./widgets.js";
/** @import { Key } from "../lib/bytes.js" */
/** @import { Options } from "../lib/http.js" */

/** Under `merganser dev`, lets the user write on either side of a partition. @param {string | undefined} policy */
export function oneSide(policy) {
  const { box, view } = checkbox("Write to one replica, without checking for other writes");
  return { view: Boolean(dev?.partition) && !isAtomic(policy) && view, isChosen: () => box.checked };
}

/**
 * Returns the options of a put or delete that fails if the key has changed since `context`, or without one, if the key
 * has a value. Lattices take no conditions, and replace only what the context covers.
 * @type {(policy: string | undefined, context: string, isOneSided: boolean) => Options}
 */
export function conditionOf(policy, context, isOneSided) {
  if (!isOneSided && !isLattice(policy))
    return { headers: context ? { "if-match": context } : { "if-none-match": "*" } };
  const query = { write: isOneSided ? "one" : undefined };
  return context ? { headers: { "merganser-context": context }, query } : { query: { ...query, blind: true } };
}

/** Says how a key differs from what its writer expects. @type {(state: Api["ExplainReply"], isDelete: boolean) => string} */
function surprise({ policy, versions, answer }, isDelete) {
  const hasValue = versions.some((it) => it.content);
  if (isDelete) return hasValue ? "The key still has a value, because it was written meanwhile." : "";
  if (!hasValue) return "Written, but the key has expired or was deleted meanwhile.";
  const apart = versions.find((it) => it.apart)?.apart;
  if (apart) return `Written, but a write of this key is not part of its value: ${apart}`;
  return hasConflicts(policy) && versions.length > 1 && answer?.kind !== "value"
    ? `Written, but the key has an open conflict of ${count(versions.length, "version")}.`
    : "";
}

/**
 * Awaits a write and reports what became of it. Then shows the key, or the log entry of a merge that may have lost a
 * change.
 * @type {(key: Key, write: Promise<Api["WriteReply"]>, done: string, isDelete?: boolean) => Promise<void>}
 */
export async function finish(key, write, done, isDelete = false) {
  const page = location.hash;
  const { merge, unvalidated, missed_read_quorum } = await write.catch((error) => {
    if (!isProblem(error, "changed")) throw error;
    reload();
    throw new Error("Nothing was written, because the key has changed meanwhile. Cancel to see its new state.");
  });
  const found = await api.explain(key).then(
    (state) => surprise(state, isDelete),
    () => "Written, but the key could not be read again.",
  );
  const discarded = discards(merge?.report);
  const warning =
    found ||
    (discarded && `${merge?.log_entry ? "Written" : "Written, but not logged"}. ${discarded}`) ||
    (unvalidated && `Written, but not validated: ${unvalidated}`) ||
    (missed_read_quorum && "Applied without reading a quorum, so it may not have seen earlier writes.");
  if (warning) toast(warning, "warn");
  else toast(merge?.report ? "Saved, and merged with other edits." : done);
  // The user may have moved on, and be typing elsewhere.
  if (location.hash !== page) return;
  if (merge?.log_entry) go("resolution", { keyspace: key.keyspace, id: merge.log_entry });
  else go("key", key);
}
