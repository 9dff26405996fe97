// Fields, forms and dialogs. A form that fails keeps what the user typed.

import { Attempts } from "../lib/attempts.js";
import { editable, fromHex, textOf, toHex } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { Problem } from "../lib/http.js";
import { reload } from "../lib/router.js";
import { busy, button, messageOf, muted, notice, toast, toasts } from "./widgets.js";
/** @import { Value } from "../lib/bytes.js" */
/** @import { Attributes, Child } from "../lib/dom.js" */

/** @typedef {(attempts: Attempts) => unknown} Submit */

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

/** Returns a field for a text of several lines, which keeps its line endings. @type {(label: string, text: string, rows: number, hint?: Child) => {view: HTMLElement, area: HTMLTextAreaElement, get: () => string, set: (text: string) => void}} */
export function textField(label, text, rows, hint) {
  const [area, legend] = [h("textarea", { rows, spellcheck: "false" }), h("small", "")];
  let restore = editable(text).restore;
  /** @param {string} text */
  const set = (text) => {
    const prepared = editable(text);
    [area.value, restore, legend.hidden] = [prepared.shown, prepared.restore, !prepared.mark];
    fill(legend, prepared.mark && `${prepared.mark} stands for a carriage return.`);
  };
  set(text);
  const view = field(label, area, hint);
  view.append(legend);
  return { view, area, get: () => restore(area.value), set };
}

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

/**
 * While the outcome of a form's write is unknown, its fields are locked, so that submitting it again is a retry.
 * @type {(body: Child, label: string, submit: Submit, ...others: Child[]) => HTMLFormElement}
 */
export function form(body, label, submit, ...others) {
  const [fields, error, send] = [
    h("fieldset", "stack", body),
    h("div", { class: "stack", role: "alert" }),
    h("button", "primary", label),
  ];
  const element = h("form", "stack", fields, error, h("div", "row", send, ...others));
  const attempts = new Attempts();
  const run = async () => {
    const focused = document.activeElement;
    fill(error);
    // The success of an earlier write must not pass for that of this one.
    fill(toasts);
    // A change during an attempt would make its retry a different write.
    fields.disabled = true;
    try {
      await submit(attempts);
    } catch (why) {
      if (!element.isConnected) return toast(messageOf(why), "bad");
      const advice =
        attempts.isUncertain &&
        why instanceof Problem &&
        muted(`Choosing ${label} again repeats this write without a second effect.`);
      fill(error, notice("bad", messageOf(why)), advice);
    } finally {
      fields.disabled = attempts.isUncertain;
    }
    if (element.isConnected) (focused instanceof HTMLElement && !fields.disabled ? focused : send).focus();
  };
  element.onsubmit = (event) => {
    event.preventDefault();
    void busy(send, run);
  };
  element.onkeydown = (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) element.requestSubmit();
  };
  return element;
}

/** Shows a form until it succeeds or is canceled. @type {(title: string, body: Child, label: string, submit: Submit) => void} */
export function dialog(title, body, label, submit) {
  const element = h("dialog", { "aria-label": title }, h("h2", "", title));
  /** @type {Attempts | undefined} */
  let made;
  /** @param {Attempts} attempts */
  const done = async (attempts) => {
    await submit((made = attempts));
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
  element.onclose = () => {
    element.remove();
    // The page may not show what the abandoned write did.
    if (made?.isUncertain) reload();
  };
  document.body.append(element);
  element.showModal();
}

/** Edits a value as text or hexadecimal digits, or takes it from a file. @type {(label: string, content?: Value) => {view: Child, focus: () => void, bytes: () => Promise<Uint8Array<ArrayBuffer>>}} */
export function valueEditor(label, { value = "", value_hex } = {}) {
  const [text, file, refusal] = [
    textField(label, value_hex || value, 9),
    input({ type: "file" }),
    h("div", { role: "alert" }),
  ];
  let shownAs = value_hex ? "hex" : "text";
  const typed = () => (shownAs === "hex" ? fromHex(text.get()) : new TextEncoder().encode(text.get()));
  /** Shows the same bytes in another notation. @param {string} wanted */
  const convert = (wanted) => {
    try {
      const converted = wanted === "hex" ? toHex(typed()) : textOf(typed());
      if (converted === undefined) throw new Error("These bytes are not UTF-8, so they cannot be edited as text.");
      text.set(converted);
      shownAs = wanted;
      fill(refusal);
    } catch (why) {
      format.value = shownAs;
      fill(refusal, notice("warn", messageOf(why)));
    }
  };
  const format = select(
    [
      ["text", "Text"],
      ["hex", "Hexadecimal"],
    ],
    shownAs,
    convert,
  );
  const bytes = async () => {
    const chosen = file.files?.[0];
    if (chosen && chosen.size > VALUE_BYTES_MAX) throw new Error("A value has at most 1 MiB.");
    return chosen ? new Uint8Array(await chosen.arrayBuffer()) : typed();
  };
  return {
    view: [text.view, h("div", "columns", field("Edit as", format), field("Or use a file", file)), refusal],
    focus: () => text.area.focus(),
    bytes,
  };
}
