// Makes Yjs documents from the keystrokes of two people in `tests/data`. A pasted text of the same size would be a
// single item, which costs next to nothing to merge.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import * as Y from "yjs";

const { txns } = JSON.parse(gunzipSync(readFileSync(join(import.meta.dirname, "../data/friendsforever.json.gz"))));
/** A keystroke adds fewer bytes than this on average. */
const KEYSTROKE_BYTES = 20;

/** Yields the update of each keystroke, by two new authors. Each has seen what the trace says. */
function* keystrokes() {
  const updates = [];
  const authors = [0, 1].map(() => ({ doc: new Y.Doc(), seen: 0 }));
  for (const { parents, agent, patches } of txns) {
    const author = authors[agent];
    const latest = Math.max(...parents.filter((parent) => txns[parent].agent !== agent));
    for (; author.seen <= latest; author.seen++) {
      if (txns[author.seen].agent !== agent) Y.applyUpdate(author.doc, updates[author.seen]);
    }
    const text = author.doc.getText("text");
    author.doc.once("update", (update) => updates.push(update));
    author.doc.transact(() => {
      for (const [position, deleted, inserted] of patches) {
        text.delete(position, deleted);
        text.insert(position, inserted);
      }
    });
    yield updates.at(-1);
  }
}

/** Returns a state of about this size. The trace is repeated as often as that takes. */
export function typedState(bytes) {
  const doc = new Y.Doc();
  let untilMeasured = 0;
  for (;;) {
    for (const update of keystrokes()) {
      Y.applyUpdate(doc, update);
      if (untilMeasured-- > 0) continue;
      const state = Y.encodeStateAsUpdate(doc);
      if (state.length >= bytes) return state;
      untilMeasured = (bytes - state.length) / KEYSTROKE_BYTES;
    }
  }
}
