// An offline editor of a shared shopping list. README.md describes its commands.

import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import { connect, type Keyspace } from "merganser";

const USAGE = "usage: editor FILE show | add NAME [QUANTITY] | remove NAME | sync | resolve";
const KEY = "shopping";

type List = Map<string, number>;

/** A list as it is stored. */
interface Document {
  items: { name: string; quantity: number }[];
}

/** The contents of the local file. */
interface Copy {
  items: List;
  /** The list before the local edits. */
  synced: List;
  /** The causal context of `synced`, in hexadecimal. */
  context: string;
  /** The exact bytes that were read or put with that context, in hexadecimal. */
  base?: string;
  /** A list that was sent with that context, but not acknowledged. */
  sending?: List;
}

function toList(document: unknown): List {
  const items = (document as Partial<Document> | null)?.items;
  if (
    Array.isArray(items) &&
    items.every(({ name, quantity }) => typeof name === "string" && Number.isSafeInteger(quantity))
  ) {
    return new Map(items.map(({ name, quantity }) => [name, quantity]));
  }
  throw new Error("a shopping list must have `items` with a name and a quantity");
}

function toDocument(list: List): Document {
  return { items: [...list].map(([name, quantity]) => ({ name, quantity })) };
}

function toJson(value: List | Copy): string {
  return JSON.stringify(value, (_, inner: unknown) => (inner instanceof Map ? toDocument(inner as List) : inner));
}

function unite(siblings: Document[]): Document {
  const items: List = new Map();
  for (const sibling of siblings) {
    for (const [name, quantity] of toList(sibling)) items.set(name, Math.max(quantity, items.get(name) ?? quantity));
  }
  return toDocument(items);
}

function load(file: string): Copy {
  if (!existsSync(file)) return { items: new Map(), synced: new Map(), context: "" };
  const text = new TextDecoder().decode(readFileSync(file));
  try {
    const { items, synced, context, base, sending } = JSON.parse(text) as Copy;
    return { items: toList(items), synced: toList(synced), context, base, sending: sending && toList(sending) };
  } catch (cause) {
    throw new Error(`${file} is not a file of this editor`, { cause });
  }
}

function save(file: string, copy: Copy): void {
  writeFileSync(`${file}.partial`, toJson(copy));
  renameSync(`${file}.partial`, file);
}

async function send(file: string, copy: Copy, items: List, lists: Keyspace): Promise<Copy> {
  save(file, { ...copy, sending: items });
  const value = Buffer.from(toJson(items));
  const base = copy.base ? Buffer.from(copy.base, "hex") : undefined;
  const written = await lists.put(KEY, value, { context: Buffer.from(copy.context, "hex"), base });
  for (const path of written.merge?.report?.discarded ?? [])
    console.error(`one of two changes to ${JSON.stringify(path)} was discarded`);
  const sent = {
    items: copy.items,
    synced: items,
    context: written.context.toString("hex"),
    base: written.acceptsBase ? value.toString("hex") : undefined,
  };
  save(file, sent);
  return sent;
}

async function fetchList(copy: Copy, lists: Keyspace): Promise<Copy> {
  const entry = await lists.get(KEY, { atLeast: Buffer.from(copy.context, "hex") });
  if (!entry.exists) await entry.put(toJson(new Map()));
  const items = toList(entry.json());
  return { items, synced: items, context: entry.context.toString("hex"), base: entry.base?.toString("hex") };
}

async function sync(file: string, copy: Copy, lists: Keyspace): Promise<Copy> {
  if (copy.context === "") {
    // A new editor adds its items to the shared list.
    const shared = await fetchList(copy, lists);
    copy = { ...shared, items: new Map([...shared.items, ...copy.items]) };
  }
  // The cluster recognizes a resend only if it is unchanged.
  if (copy.sending) copy = await send(file, copy, copy.sending, lists);
  if (!isDeepStrictEqual(copy.items, copy.synced)) copy = await send(file, copy, copy.items, lists);
  return fetchList(copy, lists);
}

async function run(file: string, [command, ...operands]: string[]): Promise<number> {
  let copy = load(file);
  const [name, number = "1"] = operands;
  if (command === "add" && name && operands.length <= 2 && /^[1-9]\d{0,14}$/.test(number)) {
    copy.items.set(name, Number(number));
  } else if (command === "remove" && operands.length === 1) {
    copy.items.delete(name);
  } else if ((command === "sync" || command === "resolve") && operands.length === 0) {
    const { MERGANSER_NODE: nodes = "localhost:7401", MERGANSER_TLS: tls = "merganser-data/client" } = process.env;
    const db = await connect(nodes, { tls: tls === "none" ? undefined : tls });
    const lists = db.keyspace("lists", { contentType: "application/json" });
    if (command === "resolve")
      await lists.document<Document>(KEY).update((old) => old ?? { items: [] }, { onConflict: unite });
    copy = await sync(file, copy, lists).finally(() => db.close());
  } else if (command !== "show" || operands.length > 0) {
    console.error(USAGE);
    return 2;
  }
  save(file, copy);
  const sorted = [...copy.items].sort(([one], [other]) => Buffer.from(one).compare(Buffer.from(other)));
  for (const [item, quantity] of sorted) console.log(`${printable(item)} ${quantity}`);
  return 0;
}

/** Quotes a name with control characters, so that another editor's text cannot act on this terminal. */
function printable(name: string): string {
  if (!/\p{C}/u.test(name)) return name;
  const escape = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return JSON.stringify(name).replace(/[^ -~]/g, escape);
}

try {
  const [file = "", ...command] = process.argv.slice(2);
  process.exitCode = await run(file, command);
} catch (error) {
  console.error(`error: ${error instanceof Error ? error.message : String(error)}`);
  process.exitCode = 1;
}
