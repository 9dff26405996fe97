import { HocuspocusProvider } from "@hocuspocus/provider";
import { YjsEditor } from "./yjs.js";

export class Editor extends YjsEditor {
  #acknowledged = "";

  constructor(options) {
    super(options);
    this.provider = new HocuspocusProvider({
      url: options.url,
      name: this.name,
      document: this.doc,
      token: () => document.cookie,
      onOpen: () => this.connections++,
      onClose: ({ event }) => this.noteClose(event),
      onSynced: () => {
        this.firstText ??= this.text();
      },
      // At zero, an application says that everything is saved.
      onUnsyncedChanges: ({ number }) => {
        if (number === 0) this.#acknowledged = this.text();
      },
    });
  }

  acknowledgedText() {
    return this.#acknowledged;
  }
}
