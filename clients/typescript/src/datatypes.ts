// Typed handles on one key of a keyspace with a built-in plugin.

import { Draft } from "./draft.js";
import type { Entry } from "./entry.js";
import { InvalidArgument, InvalidValue, ServerError, Unresolved } from "./errors.js";
import { type Dot, type RewriteRequest_Source as Source, State } from "./generated/merganser/v1/kv.js";
import { type Key, toKey } from "./input.js";
import { type Json, parseJson, stringifyJson } from "./json.js";
import type { Keyspace } from "./keyspace.js";
import { latest } from "./observed.js";
import type { ApplyOptions, DocumentUpdateOptions, PutOptions, QueryOptions } from "./options.js";
import type { Written } from "./results.js";
import { type Round, update } from "./update.js";

const isInteger = (answer: unknown): boolean => typeof answer === "bigint" || Number.isInteger(answer);

abstract class Handle {
  /** The dots of this handle's operations. The client remembers them too, but only for its most recent keys. */
  #dots: Dot[] = [];

  constructor(
    protected readonly keyspace: Keyspace,
    protected readonly key: Key,
  ) {}

  protected async applyJson(operation: object, options: ApplyOptions | undefined): Promise<Written> {
    return this.applyText(stringifyJson(operation), options);
  }

  protected async applyText(operation: string, options: ApplyOptions | undefined): Promise<Written> {
    const observed = [...this.#dots, ...(options?.observed ?? [])];
    const written = await this.keyspace.apply(this.key, operation, { ...options, observed });
    if (written.dot) this.#dots = latest([...this.#dots, written.dot]);
    return written;
  }

  /** Returns the answer to a query, or `empty` for a missing key. `is` tells whether it has the right type. */
  protected async queryJson<T>(
    path: string,
    empty: T,
    is: (answer: unknown) => boolean,
    options?: QueryOptions,
  ): Promise<T> {
    return this.parse((await this.keyspace.query(this.key, path, options)).result, empty, is);
  }

  protected parse<T>(result: Buffer | undefined, empty: T, is: (answer: unknown) => boolean): T {
    const answer = result ? parseJson(result) : empty;
    if (!is(answer)) throw new InvalidValue(`the keyspace ${this.keyspace.name} does not hold this type of value`);
    return answer as T;
  }
}

/** A counter in a `pn-counter` keyspace. Concurrent additions add up, and a retried one counts once. */
export class Counter extends Handle {
  /** Adds a whole number of at most 64 bits, which may be negative. */
  async add(amount: number | bigint = 1, options?: ApplyOptions): Promise<Written> {
    const isValid = typeof amount === "bigint" ? BigInt.asIntN(64, amount) === amount : Number.isSafeInteger(amount);
    if (!isValid) throw new InvalidArgument("the amount must be a safe integer, or a bigint of at most 64 bits");
    return this.applyText(amount < 0 ? String(amount) : `+${amount}`, options);
  }

  /** Like `add`, and returns the total right after it. A retry's total may include later changes. */
  async addAndGet(amount: number | bigint = 1, options?: Omit<ApplyOptions, "query">): Promise<bigint> {
    const { answer } = await this.add(amount, { ...options, query: "" });
    if (!answer) throw new ServerError("the amount was added, but the reply has no total");
    // Only a retry can find that the counter has expired since.
    const result = answer.state === State.STATE_FOUND ? answer.result : undefined;
    return BigInt(this.parse<number | bigint>(result, 0, isInteger));
  }

  /** Returns the exact total, which is 0 for a missing key. */
  async get(options?: QueryOptions): Promise<bigint> {
    return BigInt(await this.queryJson<number | bigint>("", 0, isInteger, options));
  }

  /** Subtracts what has been counted. Concurrent additions survive. */
  reset(options?: ApplyOptions): Promise<Written> {
    return this.applyText("reset", options);
  }
}

/** A set of strings in an `or-set` keyspace. An addition survives a concurrent removal. */
export class StringSet extends Handle {
  add(members: string | readonly string[], options?: ApplyOptions): Promise<Written> {
    return this.applyJson({ add: members }, options);
  }

  remove(members: string | readonly string[], options?: ApplyOptions): Promise<Written> {
    return this.applyJson({ remove: members }, options);
  }

  clear(options?: ApplyOptions): Promise<Written> {
    return this.applyJson({ clear: true }, options);
  }

  /** Returns the members, in the order of their UTF-8 bytes. */
  members(options?: QueryOptions): Promise<string[]> {
    return this.queryJson<string[]>("", [], Array.isArray, options);
  }

  has(member: string, options?: QueryOptions): Promise<boolean> {
    return this.queryJson(`has/${member}`, false, (answer) => typeof answer === "boolean", options);
  }

  size(options?: QueryOptions): Promise<number> {
    return this.queryJson("count", 0, Number.isInteger, options);
  }
}

/** A map of JSON values in an `lww-map` keyspace. Of concurrent writes to one field, the latest wins. */
export class JsonMap<T extends object = Record<string, Json>> extends Handle {
  /** Sets these fields, and leaves the others. */
  set(fields: Partial<T>, options?: ApplyOptions): Promise<Written> {
    return this.applyJson({ set: fields }, options);
  }

  remove(fields: (keyof T & string) | readonly (keyof T & string)[], options?: ApplyOptions): Promise<Written> {
    return this.applyJson({ remove: fields }, options);
  }

  clear(options?: ApplyOptions): Promise<Written> {
    return this.applyJson({ clear: true }, options);
  }

  /** Returns all fields. Nothing checks that they match `T`. */
  get(options?: QueryOptions): Promise<Partial<T>> {
    const isObject = (answer: unknown): boolean => answer instanceof Object && !Array.isArray(answer);
    return this.queryJson<Partial<T>>("", {}, isObject, options);
  }
}

/** A JSON document in a `json-merge` keyspace, which merges concurrent edits field by field. */
export class JsonDocument<T = Json> extends Handle {
  /**
   * Returns the document, or undefined for a missing key. Nothing checks that it matches `T`. Fails with
   * `Unresolved` if the plugin could not merge a conflict; `update` with `onConflict` can settle that.
   */
  async get(options?: QueryOptions): Promise<T | undefined> {
    return (await this.keyspace.get(this.key, options)).json() as T | undefined;
  }

  /**
   * Writes and returns what `edit` makes of the document. The result does not include concurrent writes that it was
   * merged with. What `edit` does not touch keeps its bytes. See `Keyspace.update` for when `edit` runs again, and for
   * the expiry and the content type. Without `onConflict`, siblings fail with `Unresolved`.
   *
   * A result that looks like the byproduct of an edit in place fails with `InvalidArgument`: a part of the document
   * (return a copy if you mean that), anything but an object for an object, or a primitive value for an array.
   */
  async update(
    edit: (document: T | undefined) => T | Promise<T>,
    options?: QueryOptions & PutOptions & DocumentUpdateOptions<T>,
  ): Promise<T> {
    let document: T | undefined;
    const { store } = this.keyspace;
    const rewrite = (sources: Source[], edited: Buffer): Promise<Buffer> =>
      store.rewrite(toKey(this.key), sources, edited, store.options(options));
    const decide = async (entry: Entry): Promise<Round> => {
      if (options?.onConflict && entry.exists && entry.siblings.length > 1) {
        const draft = new Draft(entry.values);
        return { resolution: await draft.textOf(await options.onConflict(draft.documents as T[]), rewrite) };
      }
      const draft = new Draft(entry.value ? [entry.value] : []);
      const given = draft.documents.at(0);
      document = await edit(given as T | undefined);
      // `(board) => board.todo.push(card)` would otherwise replace the board with a number.
      if (document === undefined || nesting(document) < nesting(given)) {
        throw new InvalidArgument("`edit` must return the edited document");
      }
      // `(board) => board.todo.pop()` would replace it with one card.
      if (document !== given && draft.hasPart(document)) {
        throw new InvalidArgument("`edit` returned a part of the document; return all of it, or a copy of the part");
      }
      return { edit: await draft.textOf(document, rewrite) };
    };
    const { merge } = await update(this.keyspace, this.key, decide, options, "application/json", (entry) => {
      if (!entry.exists) throw new Unresolved("the document has been deleted");
      document = entry.json() as T;
    });
    if (merge) options?.onMerge?.(merge);
    return document as T;
  }
}

/** Ranks an object above an array, and that above any other value. */
function nesting(value: unknown): number {
  if (typeof value !== "object" || value === null) return 0;
  return Array.isArray(value) ? 1 : 2;
}
