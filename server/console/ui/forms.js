// Fields, forms and dialogs. A form that fails keeps what the user typed.

import { fromHex } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { busy, button, messageOf, notice, toast } from "./widgets.js";
/** @import { Value } from "../lib/bytes.js" */
/** @import { Attributes, Child } from "../lib/dom.js" */

const VALUE_BYTES_MAX = 1 << 20;
let lastId = 0;

/** @type {(label: string, control: HTMLElement, hint?: Child) => HTMLElement} */
export function field(label, control, hint) {
  const id = (control.id = `field-${++lastId}`);
  if (hint) control.setAttribute("aria-describedby", `${id}-hint`);
  return h("div", "field", h("label", { for: id }, label), control, hint && h("small", { id: `${id}-hint` }, hint));
}

/** @param {Attributes} [attributes] */
export const input = (attributes) => h("input", { autocomplete: "off", spellcheck: "false", ...attributes });

/** @type {(text: string | undefined, rows: number) => HTMLTextAreaElement} */
export const textarea = (text, rows) => h("textarea", { rows, spellcheck: "false" }, text);

/**
 * Each choice is a value and, if it differs, a label.
 * @type {(choices: string[][], chosen?: string, changed?: (value: string) => unknown) => HTMLSelectElement}
 */
export function select(choices, chosen, changed) {
  const element = h(
    "select",
    "",
    choices.map(([value, label]) => h("option", { value, selected: value === chosen }, label ?? value)),
  );
  element.onchange = () => changed?.(element.value);
  return element;
}

/** @param {string} label */
export function checkbox(label) {
  const box = input({ type: "checkbox" });
  return { box, view: h("label", "check", box, label) };
}

/** @type {(body: Child, label: string, submit: () => unknown, ...others: Child[]) => HTMLFormElement} */
export function form(body, label, submit, ...others) {
  const [error, send] = [h("div", { role: "alert" }), h("button", "primary", label)];
  const element = h("form", "stack", body, error, h("div", "row", send, ...others));
  element.onsubmit = (event) => {
    event.preventDefault();
    fill(error);
    busy(send, submit).catch((why) => {
      if (element.isConnected) fill(error, notice("bad", messageOf(why)));
      else toast(messageOf(why), "bad");
    });
  };
  element.onkeydown = (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) element.requestSubmit();
  };
  return element;
}

/** Shows a form until it succeeds or is canceled. @type {(title: string, body: Child, label: string, submit: () => unknown) => void} */
export function dialog(title, body, label, submit) {
  const element = h("dialog", { "aria-label": title }, h("h2", "", title));
  const done = async () => {
    await submit();
    element.close();
  };
  element.append(
    form(
      body,
      label,
      done,
      button("Cancel", () => element.close()),
    ),
  );
  element.onclose = () => element.remove();
  document.body.append(element);
  element.showModal();
}

/** Edits a value as text or hexadecimal digits, or takes it from a file. @type {(label: string, content?: Value) => {view: Child, bytes: () => Promise<Uint8Array<ArrayBuffer>>}} */
export function valueEditor(label, { value = "", value_hex } = {}) {
  const text = textarea(value_hex ?? value, 9);
  const format = select(
    [
      ["text", "Text"],
      ["hex", "Hexadecimal"],
    ],
    value_hex ? "hex" : "text",
  );
  const [file, unedited] = [input({ type: "file" }), text.value];
  const bytes = async () => {
    const chosen = file.files?.[0];
    if (chosen && chosen.size > VALUE_BYTES_MAX) throw new Error("A value has at most 1 MiB.");
    if (chosen) return new Uint8Array(await chosen.arrayBuffer());
    if (format.value === "hex") return fromHex(text.value);
    // A text area turns every line ending into a line feed.
    const edited = text.value.replaceAll("\n", value.match(/\r\n?|\n/)?.[0] ?? "\n");
    return new TextEncoder().encode(text.value === unedited && !value_hex ? value : edited);
  };
  return {
    view: [field(label, text), h("div", "columns", field("Read as", format), field("Or use a file", file))],
    bytes,
  };
}
