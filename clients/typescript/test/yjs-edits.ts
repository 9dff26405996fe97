// Random edits of every kind that Yjs has, and a view of a document by which to compare it with another.

import * as Y from "yjs";

/** Returns a number below `bound`. */
export type Random = (bound: number) => number;

export function seeded(seed: number): Random {
  let state = Math.imul(seed + 1, 0x9e3779b1);
  return (bound) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return Math.floor((state / 2 ** 32) * bound);
  };
}

export function shuffled<T>(items: T[], random: Random): T[] {
  const result = [...items];
  for (let index = result.length - 1; index > 0; index--) {
    const other = random(index + 1);
    [result[index], result[other]] = [result[other], result[index]];
  }
  return result;
}

const WORDS = ["hello ", "é", "😀x", "a", "🦆🦆"];
const VALUES = [1, -70_000, 2.5, 0.1, "s", null, true, { x: 1, y: [null, "z"] }, new Uint8Array([1, 2])];

export function rootsOf(doc: Y.Doc) {
  return {
    text: doc.getText("text"),
    map: doc.getMap("map"),
    array: doc.getArray("array"),
    xml: doc.getXmlFragment("xml"),
  };
}

/** Makes one edit. Unless `cutsEmoji` is set, it never separates the halves of a surrogate pair. */
export function edit(doc: Y.Doc, random: Random, cutsEmoji = false): void {
  const { text, map, array, xml } = rootsOf(doc);
  const pick = <T>(items: T[]): T => items[random(items.length)];
  const units = charactersOf(text)
    .map(([character]) => (typeof character === "string" ? character : "e"))
    .join("");
  const boundary = (at: number) => (!cutsEmoji && /[\udc00-\udfff]/.test(units[at] ?? "") ? at + 1 : at);
  const at = boundary(random(units.length + 1));
  const length = boundary(Math.min(units.length, at + 1 + random(4))) - at;
  const nested = map.get("nested") as Y.Map<unknown> | undefined;
  const paragraph = xml.get(random(xml.length)) as Y.XmlElement | undefined;

  const edits = [
    () => text.insert(at, pick(WORDS)),
    () => text.insert(at, pick(WORDS), { italic: true }),
    () => text.delete(at, length),
    () => text.format(at, length, { bold: pick([true, null]) }),
    () => text.insertEmbed(at, { image: "duck.png" }),
    () => map.set(`key ${random(3)}`, pick(VALUES)),
    () => map.delete(pick(["key 0", "nested", "subdocument"])),
    () => map.set("nested", new Y.Map()),
    () => map.set("subdocument", new Y.Doc({ guid: `guid ${random(99)}`, meta: { a: 1 }, autoLoad: true })),
    () => nested?.set(`key ${random(2)}`, pick<unknown>([random(9), Y.Array.from([1, 2]), new Y.Text("inner")])),
    () => array.insert(random(array.length + 1), [pick(VALUES), pick(VALUES)]),
    () => array.delete(random(array.length), Math.min(1, array.length)),
    () => {
      const element = new Y.XmlElement("p");
      element.insert(0, [new Y.XmlText("paragraph")]);
      xml.insert(random(xml.length + 1), [element]);
    },
    () => paragraph?.setAttribute("class", pick(WORDS)),
    () => (paragraph?.get(0) as Y.XmlText | undefined)?.insert(0, pick(WORDS)),
    () => xml.delete(random(xml.length), Math.min(1, xml.length)),
  ];
  pick(edits)();
}

/** Returns each character or embed with its formats, which does not depend on how the text is divided into items. */
function charactersOf(text: Y.Text): [unknown, unknown][] {
  const characters: [unknown, unknown][] = [];
  for (const { insert, attributes } of text.toDelta() as { insert: unknown; attributes?: unknown }[]) {
    for (const character of typeof insert === "string" ? insert : [insert]) characters.push([character, attributes]);
  }
  return characters;
}

export function view(doc: Y.Doc): unknown {
  const { text, map, array, xml } = rootsOf(doc);
  const subdocument = map.get("subdocument") as Y.Doc | undefined;
  return {
    text: charactersOf(text),
    map: { ...map.toJSON(), subdocument: subdocument && [subdocument.guid, subdocument.meta, subdocument.autoLoad] },
    array: array.toJSON(),
    xml: xml.toString(),
  };
}

/** Returns a new document with these updates. */
export function load(updates: Uint8Array[], options?: { gc: boolean }): Y.Doc {
  const doc = new Y.Doc(options);
  for (const update of updates) Y.applyUpdate(doc, update);
  return doc;
}

/** Three editors who sync now and then. One keeps deleted content, and one also undoes and redoes. */
export function session(random: Random, steps: number, cutsEmoji = false) {
  const updates: Uint8Array[] = [];
  const states: Uint8Array[] = [];
  const docs = [false, true, true].map((gc) => new Y.Doc({ gc }));
  for (const doc of docs) {
    doc.clientID = random(2 ** 32);
    doc.on("update", (update, origin) => {
      if (origin !== "sync") updates.push(update);
    });
  }
  const history = new Y.UndoManager(Object.values(rootsOf(docs[1])), { captureTimeout: 0 });
  for (let step = 0; step < steps; step++) {
    const doc = docs[random(3)];
    const choice = random(10);
    if (choice < 2) {
      Y.applyUpdate(doc, Y.encodeStateAsUpdate(docs[random(3)]), "sync");
      states.push(Y.encodeStateAsUpdate(doc));
    } else if (choice === 2) {
      if (random(3) > 0) history.undo();
      else history.redo();
    } else {
      edit(doc, random, cutsEmoji);
    }
  }
  return { updates, states };
}
