// The parts from which pages are built.

import { keyName } from "../lib/bytes.js";
import { fill, h, update } from "../lib/dom.js";
import { time } from "../lib/format.js";
import { isProblem } from "../lib/http.js";
import { current, every, href, reload } from "../lib/router.js";
/** @import { Key } from "../lib/bytes.js" */
/** @import { Child } from "../lib/dom.js" */

/** How long a periodic redraw may take before its region is marked as out of date. */
const PATIENCE_MS = 5000;

export const toasts = h("div", { class: "toasts", role: "status" });

/** Sets what a message has between backticks as code. @param {Child} text */
const prose = (text) =>
  typeof text === "string"
    ? text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", "", part) : part))
    : text;

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** @type {(text: string, tone?: "good" | "warn" | "bad") => void} */
export function toast(text, tone = "good") {
  const element = h("div", `toast ${tone}`, text);
  toasts.replaceChildren(element);
  setTimeout(() => element.remove(), tone === "good" ? 4000 : 15_000);
}

/**
 * Marks a control as busy during `work`, and ignores it meanwhile. Disabling it would lose the keyboard's position.
 * @type {(control: Element, work: () => unknown) => Promise<void>}
 */
export async function busy(control, work) {
  if (control.ariaBusy) return;
  control.ariaBusy = "true";
  try {
    await work();
  } finally {
    control.ariaBusy = null;
  }
}

/** @type {(label: string, action: () => unknown, style?: string) => HTMLButtonElement} */
export function button(label, action, style = "") {
  const element = h("button", { type: "button", class: style }, label);
  element.onclick = () => busy(element, action).catch((error) => toast(messageOf(error), "bad"));
  return element;
}

/** @type {(label: Child, page: string, params?: Record<string, string | undefined>, style?: string) => HTMLElement} */
export const link = (label, page, params, style) => h("a", { href: href(page, params), class: style }, label);

/** @param {Key} key */
export const keyLink = (key) => link(keyName(key), "key", key, "key");

/** @type {(text: string, tone?: string) => HTMLElement} */
export const badge = (text, tone = "") => h("span", `badge ${tone}`, text);

/** @type {(...children: Child[]) => HTMLElement} */
export const muted = (...children) => h("span", "muted", ...children);

/** @type {(...children: Child[]) => HTMLElement} */
export const row = (...children) => h("div", "row", ...children);

/** @type {(tone: string, text: Child, ...actions: Child[]) => HTMLElement} */
export const notice = (tone, text, ...actions) => h("div", `notice ${tone}`, h("p", "", prose(text)), ...actions);

/** @type {(parts: {trail?: Node[], title: string, about?: Child}, ...actions: Child[]) => HTMLElement} */
export const heading = ({ trail, title, about }, ...actions) =>
  h(
    "header",
    "heading",
    h(
      "div",
      "",
      trail && h("nav", { class: "trail", "aria-label": "Breadcrumbs" }, trail),
      h("h1", "", title),
      about && h("p", "row muted", about),
    ),
    row(...actions),
  );

/** @type {(title: string, aside: Child, ...body: Child[]) => HTMLElement} */
export const card = (title, aside, ...body) =>
  h(
    "section",
    { class: "card", "aria-label": title },
    h("header", "", h("h2", "", title), h("div", "row muted", aside)),
    ...body,
  );

/** @type {(title: string, text: Child, ...actions: Child[]) => HTMLElement} */
export const empty = (title, text, ...actions) =>
  h("div", "empty", h("strong", "", title), h("p", "muted", prose(text)), row(...actions));

/** @param {string} text */
export const loading = (text) => h("div", { class: "loading muted", role: "status" }, text);

/** @param {unknown} error */
export function failure(error) {
  const view = isProblem(error, "missing_right")
    ? empty(
        "You do not have access to this",
        messageOf(error),
        link("Sign in with another token", "sign-in", {}, "button"),
      )
    : empty("This could not be loaded", messageOf(error), button("Try again", reload));
  return h("div", { class: "failure", role: "alert" }, view);
}

/** @type {(columns: string[], rows: Child[][], otherwise?: Child) => Child} */
export function table(columns, rows, otherwise) {
  if (!rows.length) return otherwise;
  const head = h(
    "tr",
    "",
    columns.map((name) => h("th", { scope: "col" }, name)),
  );
  const body = rows.map((cells) =>
    h(
      "tr",
      "",
      columns.map((_, index) => h("td", "", cells[index])),
    ),
  );
  return h("div", "scroll", h("table", "", h("thead", "", head), h("tbody", "", body)));
}

/** @param {Record<string, Child>} values */
export const figures = (values) =>
  h(
    "dl",
    "figures",
    Object.entries(values).map(([name, value]) => h("div", "", h("dt", "", name), h("dd", "", value))),
  );

/** Links to other pages of a list, whose position is the parameter `name`. @type {(name: string, next: string) => Child} */
export function pager(name, next) {
  const { page, params } = current();
  /** @type {(label: string, token: string) => Node} */
  const to = (label, token) => link(label, page, { ...params, [name]: token }, "button small");
  return (next || params[name]) && h("footer", "", params[name] && to("First page", ""), next && to("Next page", next));
}

/**
 * Returns a region that is redrawn periodically, and that shows its own failures and delays.
 * @type {(ms: number, signal: AbortSignal, draw: () => Promise<Child>) => Promise<HTMLElement>}
 */
export async function live(ms, signal, draw) {
  const region = h("div", "region");
  const redraw = async () => {
    const text = `The node has not answered since ${time(Date.now())}, so this may be out of date.`;
    const late = setTimeout(() => region.prepend(notice("warn stale", text)), PATIENCE_MS);
    try {
      update(region, await draw());
      return true;
    } catch (error) {
      update(region, failure(error));
      // Each refusal adds a line to the audit log.
      return !isProblem(error, "missing_right");
    } finally {
      clearTimeout(late);
    }
  };
  if (await redraw()) void every(ms, signal, redraw);
  return region;
}

/**
 * Returns a function that makes a table cell, and fills it once `load` has finished. Cells load one after
 * another, so that a long list does not flood the node.
 * @type {(signal: AbortSignal) => (load: () => Promise<Child>) => HTMLElement}
 */
export function lazyCells(signal) {
  let last = Promise.resolve();
  return (load) => {
    const cell = h("span", "", muted("…"));
    /** @param {unknown} error */
    const unknown = (error) => h("span", { class: "muted", title: messageOf(error) }, "unknown");
    last = last.then(async () => {
      if (!signal.aborted) fill(cell, await load().catch(unknown));
    });
    return cell;
  };
}

/** Returns the color class of a node or version. @param {number} index */
export const toneOf = (index) => `tone-${(index % 5) + 1}`;
