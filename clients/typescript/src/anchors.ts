// Tells the documents of one key apart, even if they begin with the same template.
//
// An *anchor* is a random edit without content. The first save to a document that has none adds one, and every copy
// gets it like any other edit. It names its key, so it means nothing once the document is a template for another.

import { createHash } from "node:crypto";
import { type Key, toKey } from "./input.js";

/** How a copy and its key relate. */
export interface Comparison {
  /** For each of the copy's anchors, whether the key has it. */
  anchors: boolean[];
  /** Whether the key has any edit of the copy. */
  hasAny: boolean;
  /** Whether it has all edits that the copy got from elsewhere. */
  hasAllCopied: boolean;
  /** Whether the key has an edit that the copy lacks. */
  hasMore: boolean;
  /** Whether an anchor of either says that its document was created from a template. */
  isFromTemplate: boolean;
}

/** Returns whether the copy belongs to the document that the key has now. */
export function isSameDocument({ anchors, hasAny, hasAllCopied, isFromTemplate }: Comparison): boolean {
  if (anchors.length > 0) return anchors.includes(true);
  // All real copies of such a document have its anchor, so only the template itself may come without one.
  return hasAny && (hasAllCopied || !isFromTemplate);
}

/** Returns whether the key may hold an older version of a document that got its anchor only after its creation. */
export function predatesAnchor({ hasAny, hasMore, isFromTemplate }: Comparison): boolean {
  return hasAny && !hasMore && !isFromTemplate;
}

/** Returns the 28 bits by which an anchor names its key. They are part of stored documents. */
export function keyDigest(keyspace: string, key: Key): number {
  const parts = toKey(key);
  const name = [keyspace, parts.key.toString("hex"), parts.sortKey.toString("hex")].join("/");
  return createHash("sha256").update(name).digest().readUInt32BE() >>> 4;
}
