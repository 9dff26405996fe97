// The libraries under test. Each also has a server in `gateways/` and a client in `pages/`.

import * as Automerge from "@automerge/automerge";
import * as Y from "yjs";

export function yjsText(state) {
  const doc = new Y.Doc();
  Y.applyUpdate(doc, state);
  return doc.getText("text").toString();
}

function automergeText(state) {
  const doc = Automerge.load(state);
  const { text } = doc;
  Automerge.free(doc);
  return text;
}

export const LIBRARIES = [
  { name: "hocuspocus", policy: "yjs", textOf: yjsText, acknowledges: true },
  { name: "y-websocket", policy: "yjs", textOf: yjsText, acknowledges: false },
  { name: "automerge-repo", policy: "automerge", textOf: automergeText, acknowledges: true },
];
