// Decodes stored documents for an update's function, and turns its result into the text to put.

import type { RewriteRequest_Source as Source } from "./generated/merganser/v1/kv.js";
import { isContainer, parseAndEncode, stringifyJson } from "./json.js";

/**
 * Decoding and encoding rounds numbers, reorders members, and drops white space and escapes. So a draft encodes each
 * document before the function can change it, and a node applies only the difference to the stored text.
 */
export class Draft {
  /** One for each stored value. */
  readonly documents: unknown[] = [];
  readonly #sources: Source[] = [];
  readonly #formerParts: (readonly object[])[] = [];
  /** A number such as 1e400 is decoded as an infinity, which then need not be the function's mistake. */
  #hasInfinity = false;

  constructor(values: readonly Buffer[]) {
    for (const stored of values) {
      const { value, parts, encoded, hasInfinity } = parseAndEncode(stored);
      this.#hasInfinity ||= hasInfinity;
      this.documents.push(value);
      this.#sources.push({ stored, encoded: Buffer.from(encoded) });
      this.#formerParts.push(parts);
    }
  }

  /** Returns whether `result` is an object or array that is in one of the documents, or was there at first. */
  hasPart(result: unknown): boolean {
    if (!isContainer(result)) return false;
    if (this.#formerParts.some((parts) => parts.includes(result))) return true;
    // The result cannot be inside its own members, which rules out most of a document that was copied.
    const seen = new Set<unknown>(Object.values(result).filter(isContainer));
    const unvisited = this.documents.filter(isContainer);
    for (let part; (part = unvisited.pop());) {
      if (part === result) return true;
      if (seen.has(part)) continue;
      const count = unvisited.length;
      for (const inner of Array.isArray(part) ? part : Object.values(part)) {
        if (isContainer(inner)) unvisited.push(inner);
      }
      // Only a part that has parts can be in a cycle.
      if (unvisited.length > count) seen.add(part);
    }
    return false;
  }

  /** Returns the text of `result`, in which all that the function has not touched keeps its stored bytes. */
  async textOf(result: unknown, rewrite: (sources: Source[], edited: Buffer) => Promise<Buffer>): Promise<Buffer> {
    const edited = Buffer.from(stringifyJson(result, () => this.#hasInfinity));
    return this.#sources.every(({ stored, encoded }) => stored.equals(encoded))
      ? edited
      : rewrite(this.#sources, edited);
  }
}
