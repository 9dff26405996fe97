// Stops the server on Ctrl-C. Hocuspocus's own handler would wait in silence for a cluster that has no quorum.

import { setTimeout } from "node:timers/promises";
import type { Server } from "@hocuspocus/server";

/** Giving up loses nothing, because a browser keeps every edit that was not acknowledged. */
const SAVE_MS = 5000;

export function stopOnSignals(server: Server): void {
  async function stop(): Promise<never> {
    console.error("Saving the note and stopping…");
    const isDone = await Promise.race([server.destroy().then(() => true), setTimeout(SAVE_MS, false)]);
    if (isDone) process.exit(0);
    console.error("The cluster did not answer in time. The browsers keep unsaved edits until the board runs again.");
    process.exit(1);
  }
  // The second Ctrl-C finds no handler, and so ends the process at once.
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, stop);
}
