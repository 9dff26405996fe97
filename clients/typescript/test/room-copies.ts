// Which copies of a deleted document both Yjs adapters refuse, if presence does not tell who wrote them.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { Awareness } from "y-protocols/awareness";
import * as Y from "yjs";
import { RoomNode, until } from "./room-node.js";

interface Tab {
  provider: { synced: boolean; awareness: Awareness | null };
  isRemoved(): boolean;
}

interface TestGateway {
  open(doc: Y.Doc, hasPresence?: boolean): Tab;
  /** Returns once the document and its record are stored. */
  stop(): Promise<void>;
}

export function updateWith(text: string): Uint8Array {
  const doc = new Y.Doc();
  doc.getText().insert(0, text);
  return Y.encodeStateAsUpdate(doc);
}

export function docWith(update: Uint8Array): Y.Doc {
  const doc = new Y.Doc();
  Y.applyUpdate(doc, update);
  return doc;
}

/** Deletes the document once it is stored, and returns the copy that a browser has after a reload. */
export async function deleteStored(node: RoomNode, gateway: TestGateway): Promise<Y.Doc> {
  await until(() => node.text.includes("old"));
  await gateway.stop();
  assert.ok(node.state);
  const copy = docWith(node.state);
  node.store(undefined);
  return copy;
}

export async function isRefused(tab: Tab): Promise<boolean> {
  await until(() => tab.provider.synced || tab.isRemoved());
  return tab.isRemoved();
}

export function testCopies(start: (t: TestContext, node: RoomNode, templates?: Uint8Array[]) => Promise<TestGateway>) {
  test("what was written before a reload stays deleted", async (t) => {
    const node = new RoomNode();
    const first = await start(t, node, []);
    first.open(docWith(updateWith("old")));
    const copy = await deleteStored(node, first);
    assert.ok(await isRefused((await start(t, node, [])).open(copy)));
  });

  for (const isCollected of [false, true]) {
    test(`a delete just after the first save stays, ${isCollected ? "without" : "with"} its tombstone`, async (t) => {
      const [node, update] = [new RoomNode(), updateWith("old")];
      node.isCollected = isCollected;
      node.afterSave = () => (node.state = undefined);
      const first = await start(t, node, []);
      first.open(docWith(update));
      await until(() => !node.afterSave);
      await first.stop();
      assert.ok(await isRefused((await start(t, node, [])).open(docWith(update))));
    });
  }

  test("by default, the same messages may be a template", async (t) => {
    const [node, template] = [new RoomNode(), updateWith("old")];
    const first = await start(t, node);
    first.open(docWith(template));
    const copy = await deleteStored(node, first);
    assert.deepEqual(Y.encodeStateAsUpdate(copy), template);
    assert.ok(!(await isRefused((await start(t, node)).open(docWith(template)))));
  });

  test("declared templates need no presence", async (t) => {
    const [node, template] = [new RoomNode(), updateWith("!")];
    const [old, fresh] = [docWith(template), docWith(template)];
    old.getText().insert(0, "old");
    fresh.getText().insert(0, "new");
    const first = await start(t, node, [template]);
    first.open(old, false);
    const copy = await deleteStored(node, first);

    const second = await start(t, node, [template]);
    assert.ok(await isRefused(second.open(copy, false)));
    second.open(fresh, false);
    await until(() => node.state);
    assert.equal(node.text, "new!");
  });

  test("a declared template is admitted despite an earlier record", async (t) => {
    const [node, template] = [new RoomNode(), updateWith("old")];
    node.store(Buffer.from(template));
    const first = await start(t, node);
    assert.ok(!(await isRefused(first.open(new Y.Doc()))));
    await deleteStored(node, first);
    assert.ok(!(await isRefused((await start(t, node, [template])).open(docWith(template)))));
    await until(() => node.text === "old");
  });

  test("an author is recognized after many visitors", async (t) => {
    const [node, doc] = [new RoomNode(), new Y.Doc()];
    const first = await start(t, node);
    const [visitor, witness] = [first.open(new Y.Doc()).provider, first.open(new Y.Doc()).provider];
    await until(() => visitor.synced && witness.synced);
    const { awareness } = visitor;
    assert.ok(awareness);
    for (let id = 1; id <= 300; id++) {
      awareness.meta.set(id, { clock: 0, lastUpdated: 0 });
      awareness.emit("update", [{ added: [id], updated: [], removed: [] }, "local"]);
    }
    awareness.setLocalState({ isLast: true });
    await until(() => witness.awareness?.getStates().get(awareness.clientID)?.isLast);
    doc.getText().insert(0, "old");
    first.open(doc);
    const copy = await deleteStored(node, first);
    assert.ok(await isRefused((await start(t, node)).open(copy)));
  });
}
