// What the editors of both Yjs providers share. `../tab.js` describes an editor.

import { fetchUpdates, IndexeddbPersistence } from "y-indexeddb";
import * as Y from "yjs";

export class YjsEditor {
  doc = new Y.Doc();
  provider;
  firstText;
  wasRefused = false;
  connections = 0;
  closes = [];
  #storage;

  constructor({ name = crypto.randomUUID(), usesIndexedDb }) {
    this.name = name;
    if (usesIndexedDb) this.#storage = new IndexeddbPersistence(name, this.doc);
  }

  noteClose({ code, reason }) {
    this.closes.push({ code, at: Date.now() });
    if (reason === "too-large") this.wasRefused = true;
  }

  text() {
    return this.doc.getText("text").toString();
  }

  append(word) {
    const text = this.doc.getText("text");
    text.insert(text.length, word);
  }

  paste(image) {
    this.doc.getMap("images").set("pasted", image);
  }

  hasImage() {
    return this.doc.getMap("images").has("pasted");
  }

  setCursor(cursor) {
    this.provider.awareness.setLocalStateField("cursor", cursor);
  }

  cursors() {
    return [...this.provider.awareness.getStates().values()].map((state) => state.cursor);
  }

  async saveLocally() {
    await this.#storage.whenSynced;
    // IndexedDB runs this read after the earlier writes.
    await fetchUpdates(this.#storage);
  }

  close() {
    this.provider.destroy();
    this.doc.destroy();
  }
}
