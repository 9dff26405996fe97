// An offline editor of a shared shopping list. README.md describes its commands.

import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import { connect, type Keyspace } from "merganser";

const USAGE = "usage: editor FILE show | add NAME [QUANTITY] | remove NAME | sync";
const KEY = "shopping";

type List = Map<string, number>;

/** The contents of the local file. */
interface Copy {
  items: List;
  /** The list before the local edits. */
  synced: List;
  /** The causal context of `synced`, in hexadecimal. */
  context: string;
  /** The exact bytes that were read with that context, in hexadecimal. */
  base?: string | null;
}

function toList(value: unknown): List {
  const isObject = value instanceof Object && !Array.isArray(value);
  if (isObject && Object.values(value).every(Number.isSafeInteger)) return new Map(Object.entries(value));
  throw new Error("a shopping list must be an object of whole numbers");
}

function toJson(value: List | Copy): string {
  return JSON.stringify(value, (_, inner: unknown) => (inner instanceof Map ? Object.fromEntries(inner) : inner));
}

function load(file: string): Copy {
  if (!existsSync(file)) return { items: new Map(), synced: new Map(), context: "" };
  const text = new TextDecoder().decode(readFileSync(file));
  try {
    const { items, synced, context, base } = JSON.parse(text) as Copy;
    return { items: toList(items), synced: toList(synced), context, base };
  } catch (cause) {
    throw new Error(`${file} is not a file of this editor`, { cause });
  }
}

function save(file: string, copy: Copy): void {
  writeFileSync(`${file}.partial`, toJson(copy));
  renameSync(`${file}.partial`, file);
}

async function sync(file: string, copy: Copy, lists: Keyspace): Promise<Copy> {
  if (!isDeepStrictEqual(copy.items, copy.synced)) {
    const base = copy.base ? Buffer.from(copy.base, "hex") : undefined;
    const written = await lists.put(KEY, toJson(copy.items), { context: Buffer.from(copy.context, "hex"), base });
    // If the read below fails, the next sync must not send these edits again.
    save(file, { items: copy.items, synced: copy.items, context: written.context.toString("hex") });
  }

  const entry = await lists.get(KEY);
  const items: List = new Map();
  for (const value of entry.values) {
    for (const [name, quantity] of toList(JSON.parse(new TextDecoder().decode(value)))) {
      items.set(name, Math.max(quantity, items.get(name) ?? quantity));
    }
  }
  // There are several values only if the cluster no longer has their common ancestor.
  if (entry.values.length > 1) await entry.put(toJson(items));
  const base = entry.acceptsBase ? entry.value?.toString("hex") : undefined;
  return { items, synced: items, context: entry.context.toString("hex"), base };
}

async function run(file: string, [command, ...operands]: string[]): Promise<number> {
  let copy = load(file);
  const [name, number = "1"] = operands;
  if (command === "add" && name && operands.length <= 2 && /^[1-9]\d{0,14}$/.test(number)) {
    copy.items.set(name, Number(number));
  } else if (command === "remove" && operands.length === 1) {
    copy.items.delete(name);
  } else if (command === "sync" && operands.length === 0) {
    const { MERGANSER_NODE: nodes = "localhost:7401", MERGANSER_TLS: tls = "merganser-data/client" } = process.env;
    const db = await connect(nodes, { tls: tls === "none" ? undefined : tls });
    const lists = db.keyspace("lists", { contentType: "application/json" }).session();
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
