// The note: Tiptap with the stock Hocuspocus provider, and a copy in IndexedDB.

import { HocuspocusProvider, HocuspocusProviderWebsocket } from "@hocuspocus/provider";
import { Editor } from "@tiptap/core";
import Collaboration from "@tiptap/extension-collaboration";
import CollaborationCaret from "@tiptap/extension-collaboration-caret";
import StarterKit from "@tiptap/starter-kit";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { IndexeddbPersistence } from "y-indexeddb";
import { FAILURES_MAX, GaveUp, KEPT_UNTIL_DROPPED } from "./gave-up";
import { Status } from "./status";
import type { User } from "./user";

const RECONNECT_MS_MAX = 3000;
/** The reasons with which the server closes a document that it will not take from this tab. */
const REFUSALS = new Map([
  ["too-large", "This tab’s note is too large to save."],
  ["invalid", "The server cannot read this tab’s note."],
  ["refused", "The board’s database refused this tab’s note."],
  ["removed", "The note was deleted."],
]);

const socket = new HocuspocusProviderWebsocket({
  url: `ws://${location.host}`,
  autoConnect: false,
  maxDelay: RECONNECT_MS_MAX,
});
const provider = new HocuspocusProvider({ name: "launch", websocketProvider: socket });
provider.attach();

export function Note({ user, isOnline }: { user: User; isOnline: boolean }) {
  const element = useRef<HTMLDivElement>(null);
  const [copy] = useState(() => new IndexeddbPersistence(`board-note/${user.name}`, provider.document));
  const [refusal, setRefusal] = useState<string>();
  const [failures, setFailures] = useState(0);
  const [, setRenders] = useState(0);
  const update = () => setRenders((count) => count + 1);

  useLayoutEffect(() => {
    for (const event of ["synced", "unsyncedChanges", "close"]) provider.on(event, update);
    provider.on("close", ({ event }: { event: CloseEvent }) => {
      if (REFUSALS.has(event.reason)) setRefusal(REFUSALS.get(event.reason));
    });
    // The provider's `maxAttempts` starts anew at any message, even if the note then fails to load.
    socket.on("close", () => setFailures((count) => count + 1));
    provider.on("synced", () => setFailures(0));
    void copy.whenSynced.then(() => {
      new Editor({
        element: element.current,
        editorProps: { attributes: { role: "textbox", "aria-label": "Note text", "aria-multiline": "true" } },
        extensions: [
          StarterKit.configure({ undoRedo: false, trailingNode: false }),
          Collaboration.configure({ document: provider.document }),
          CollaborationCaret.configure({ provider, user }),
        ],
      });
      update();
    });
  }, []);

  useLayoutEffect(() => setFailures(0), [isOnline]);
  const hasGivenUp = failures >= FAILURES_MAX;
  const shouldConnect = isOnline && copy.synced && !refusal && !hasGivenUp;
  useLayoutEffect(() => {
    // `connect` alone does nothing while the previous socket is still closing.
    socket.shouldConnect = shouldConnect;
    if (shouldConnect) void socket.connect();
    else socket.disconnect();
  }, [shouldConnect]);

  async function reset() {
    await copy.clearData();
    location.reload();
  }

  return (
    <section aria-label="Note">
      <header>
        <h2>Note</h2>
        {/* With Merganser's extension, the server acknowledges an edit only once the cluster has stored it. */}
        <Status isOnline={isOnline} isConnected={provider.synced} hasUnsavedEdits={provider.hasUnsyncedChanges} />
      </header>
      <div ref={element} />
      <p class="hint">Type # for a heading, - for a list, or **bold**.</p>
      {hasGivenUp && <GaveUp onRetry={() => setFailures(0)} />}
      {refusal && (
        <div role="alert">
          <p>
            {refusal} {KEPT_UNTIL_DROPPED}
          </p>
          <button onClick={reset}>Drop this tab’s copy</button>
        </div>
      )}
    </section>
  );
}
