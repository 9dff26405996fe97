// Builds elements. A string always becomes a text node, so stored data is never parsed as HTML.

/** @typedef {Node | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | Children} Child */
/** @typedef {ReadonlyArray<Leaf | ReadonlyArray<Leaf | ReadonlyArray<unknown>>>} Children */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: Event) => unknown)>} Attributes */

/** Replaces an element's children. @type {(element: Element, ...children: Child[]) => void} */
export function fill(element, ...children) {
  const leaves = /** @type {unknown[]} */ (children).flat(Infinity).filter((child) => child || child === 0);
  element.replaceChildren(...leaves.map((child) => (child instanceof Node ? child : String(child))));
}

/** @type {<E extends Element>(element: E, attributes: Attributes | string, children: Child[]) => E} */
function build(element, attributes, children) {
  const all = typeof attributes === "string" ? { class: attributes || undefined } : attributes;
  for (const [name, value] of Object.entries(all)) {
    if (typeof value === "function") element.addEventListener(name.slice("on".length), value);
    else if (value !== undefined && value !== false) element.setAttribute(name, value === true ? "" : String(value));
  }
  fill(element, ...children);
  return element;
}

/**
 * Creates an HTML element. A string in place of the attributes is its class.
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes | string} attributes
 * @param {Child[]} children
 */
export function h(tag, attributes, ...children) {
  return build(document.createElement(tag), attributes, children);
}

/** @type {(tag: string, attributes: Attributes | string, ...children: Child[]) => SVGElement} */
export function svg(tag, attributes, ...children) {
  return build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * Like `fill`, but leaves equal content alone, and keeps the keyboard's position.
 * @type {(element: Element, ...children: Child[]) => void}
 */
export function update(element, ...children) {
  const next = /** @type {Element} */ (element.cloneNode());
  fill(next, ...children);
  if (next.isEqualNode(element)) return;
  const controls = () => /** @type {HTMLElement[]} */ ([...element.querySelectorAll("a, button, select")]);
  const focused = controls().findIndex((control) => control === document.activeElement);
  element.replaceChildren(...next.childNodes);
  controls()[focused]?.focus({ preventScroll: true });
}

/** Saves bytes as a file, with a type that no browser displays. @type {(name: string, bytes: BlobPart) => void} */
export function download(name, bytes) {
  const href = URL.createObjectURL(new Blob([bytes], { type: "application/octet-stream" }));
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 10_000);
}
