import { WebsocketProvider } from "y-websocket";
import { YjsEditor } from "./yjs.js";

export class Editor extends YjsEditor {
  constructor(options) {
    super(options);
    this.provider = new WebsocketProvider(options.url, this.name, this.doc);
    this.provider.on("status", ({ status }) => {
      if (status === "connected") this.connections++;
    });
    this.provider.on("connection-close", (event) => this.noteClose(event ?? {}));
    this.provider.on("sync", (isSynced) => {
      if (isSynced) this.firstText ??= this.text();
    });
  }
}
