// Addresses of the form `#/page?name=value`, and work that lasts as long as a page is shown.

/** @import { Child } from "./dom.js" */
/** The signal aborts when the user leaves. @typedef {(params: Record<string, string>, signal: AbortSignal) => Promise<Child>} Page */

/** @type {(page: string, params?: Record<string, string | undefined>) => string} */
export function href(page, params = {}) {
  const query = new URLSearchParams(Object.entries(params).flatMap(([name, value]) => (value ? [[name, value]] : [])));
  return `#/${page}${query.size ? `?${query}` : ""}`;
}

export function current() {
  const [page, query] = location.hash.slice("#/".length).split("?");
  return { page, params: Object.fromEntries(new URLSearchParams(query)) };
}

export function reload() {
  dispatchEvent(new Event("hashchange"));
}

/** @type {(page: string, params?: Record<string, string | undefined>) => void} */
export function go(page, params) {
  if (location.hash === href(page, params)) reload();
  else location.hash = href(page, params);
}

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * Repeats `work` after each pause while the tab is visible, until it returns false or the signal aborts.
 * @type {(ms: number, signal: AbortSignal | undefined, work: () => Promise<unknown>) => Promise<void>}
 */
export async function every(ms, signal, work) {
  do await sleep(ms);
  while (!signal?.aborted && (document.hidden || (await work()) !== false));
}
