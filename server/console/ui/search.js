// Finds keys by a part of their name. No index has those, so this scans the keyspace, in bounded steps.

import * as api from "../lib/api.js";
import { keyName, keyOf, textToHex } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, number } from "../lib/format.js";
import { button, empty, keyLink, messageOf, row, table } from "./widgets.js";
/** @import { Key } from "../lib/bytes.js" */
/** @import { Child } from "../lib/dom.js" */

/** The keyspace is scanned in this many segments, whose count is the progress. */
const SEGMENTS = 32;
const PAGE_KEYS = 1000;
/** A search pauses after this many more keys, or once it has found a screenful. */
const STEP_KEYS = 100_000;
/** A search ends at about this many matches. */
const MATCHES_MAX = 1000;

/**
 * Returns a list that fills as the search goes on. `valueOf` adds a column.
 * @type {(keyspace: string, params: Record<string, string>, signal: AbortSignal, valueOf?: (key: Key) => Child) => Node}
 */
export function search(keyspace, { find = "", prefix = "", read }, signal, valueOf) {
  const [list, footer] = [h("div", "region"), h("footer", { class: "muted", role: "status" })];
  const [part, sortPrefix] = [find.toLowerCase(), textToHex(prefix)];
  /** @type {Child[][]} */
  const rows = [];
  let [segment, page, scanned, isStopped] = [0, "", 0, false];

  const progress = h("progress", { max: SEGMENTS, value: 0, "aria-label": "Keyspace searched" });
  const summary = h("span", "");
  /** @type {(note: string) => void} */
  const report = (note) => {
    progress.value = segment;
    fill(summary, `${number(rows.length)} found in ${count(scanned, "key")}. ${note}`);
  };

  async function scanPage() {
    const query = { show: "keys", limit: PAGE_KEYS, segments: SEGMENTS, segment, page, read };
    const { items, next } = await api.scan(keyspace, query);
    const keys = items.map((item) => keyOf(keyspace, item));
    const found = keys.filter((key) => key.sort.startsWith(sortPrefix) && keyName(key).toLowerCase().includes(part));
    rows.push(...found.map((key) => [keyLink(key), valueOf?.(key)]));
    if (found.length) fill(list, table(valueOf ? ["Key", "Value"] : ["Key"], rows));
    scanned += keys.length;
    page = next;
    if (!next) segment++;
  }

  async function step() {
    const [rowsMax, scannedMax] = [Math.min(rows.length + api.PAGE_ITEMS, MATCHES_MAX), scanned + STEP_KEYS];
    const stop = button("Stop", () => (isStopped = true), "small");
    fill(footer, row(progress, summary), stop);
    isStopped = false;
    let note = "The search is paused.";
    try {
      while (segment < SEGMENTS && rows.length < rowsMax && scanned < scannedMax && !isStopped && !signal.aborted) {
        report("Searching…");
        await scanPage();
      }
    } catch (error) {
      note = messageOf(error);
    }
    if (segment === SEGMENTS) {
      report("The search is complete.");
      if (!rows.length) fill(list, empty("No such key", "No key of this keyspace matches."));
      stop.remove();
    } else if (rows.length >= MATCHES_MAX) {
      report("Search for a longer part to find the others.");
      stop.remove();
    } else {
      report(note);
      stop.replaceWith(button("Continue", step, "small"));
    }
  }

  void step();
  return h("div", "region", list, footer);
}
