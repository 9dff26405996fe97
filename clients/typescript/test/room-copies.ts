// Which copies of a deleted document both Yjs adapters refuse, and which deleted content they keep.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import * as Y from "yjs";
import { MissingRight } from "../src/errors.js";
import { failure } from "./node.js";
import { DOWN, nodeWithText, RoomNode, until } from "./room-node.js";

interface Tab {
  provider: { disconnect(): void; synced: boolean };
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

/** Deletes the document once it is stored. Returns the copy of a browser that left before it received the anchor. */
export async function deleteStored(node: RoomNode, gateway: TestGateway): Promise<Y.Doc> {
  await until(() => node.text.includes("old"));
  await gateway.stop();
  assert.ok(node.state);
  const anchors = Y.decodeUpdate(node.state).structs.filter((struct) => struct instanceof Y.GC);
  const known = Y.encodeStateVector(new Map(anchors.map(({ id }) => [id.client, 1])));
  const copy = docWith(Y.diffUpdate(node.state, known));
  node.store(undefined);
  return copy;
}

/** Deletes the document at its first save. No later record arrives, as if its gateway were slow or had crashed. */
function deleteAtFirstSave(node: RoomNode): Promise<void> {
  node.afterSave = () => {
    node.records.areDelayed = true;
    node.store(undefined);
  };
  return until(() => !node.afterSave);
}

export async function isRefused(tab: Tab): Promise<boolean> {
  await until(() => tab.provider.synced || tab.isRemoved());
  return tab.isRemoved();
}

export function testCopies(start: (t: TestContext, node: RoomNode, templates: Uint8Array[]) => Promise<TestGateway>) {
  test("what was written before a reload stays deleted", async (t) => {
    const node = new RoomNode();
    const first = await start(t, node, []);
    first.open(docWith(updateWith("old")));
    const copy = await deleteStored(node, first);
    assert.ok(await isRefused((await start(t, node, [])).open(copy)));
  });

  for (const isCollected of [false, true]) {
    for (const place of ["the same", "another"]) {
      const tombstone = `${isCollected ? "without" : "with"} its tombstone`;
      test(`a delete just after the first save holds at ${place} gateway, ${tombstone}`, async (t) => {
        const [node, update] = [new RoomNode(), updateWith("old")];
        node.isCollected = isCollected;
        const first = await start(t, node, []);
        const author = first.open(docWith(update));
        await deleteAtFirstSave(node);
        // The old room must have ended, or it would take the copy.
        if (place === "the same") await until(() => author.isRemoved());
        const gateway = place === "the same" ? first : await start(t, node, []);
        assert.ok(await isRefused(gateway.open(docWith(update))));
        assert.equal(node.state, undefined);
      });
    }
  }

  test("a room that has missed a document and its delete does not store a copy", async (t) => {
    const [node, update] = [new RoomNode(), updateWith("old")];
    node.isWatchBehind = true;
    const second = await start(t, node, []);
    assert.ok(!(await isRefused(second.open(new Y.Doc()))));
    const first = await start(t, node, []);
    first.open(docWith(update));
    await deleteAtFirstSave(node);
    const tab = second.open(docWith(update));
    await until(() => tab.isRemoved() || node.state);
    assert.equal(node.state, undefined);
  });

  for (const doesStop of [true, false]) {
    test(`what a reader has received stays deleted if its gateway ${doesStop ? "stops" : "hangs"}`, async (t) => {
      const [node, doc] = [new RoomNode(), new Y.Doc()];
      const first = await start(t, node, []);
      assert.ok(!(await isRefused(first.open(doc))));
      let records = 0;
      node.records.afterPut = () => records++;
      node.records.areDelayed = doesStop;
      node.store(Buffer.from(updateWith("old")));
      await until(() => doc.getText().toJSON() === "old" && records > 0);

      node.isWatchBehind = true;
      node.records.areDelayed = false;
      node.store(undefined);
      if (doesStop) await first.stop();
      assert.ok(await isRefused((await start(t, node, [])).open(docWith(Y.encodeStateAsUpdate(doc)))));
    });
  }

  test("edits that were recorded but never saved are admitted", async (t) => {
    const [node, update] = [new RoomNode(), updateWith("unsaved")];
    node.records.afterPut = () => node.cutOff.add(0);
    const author = (await start(t, node, [])).open(docWith(update));
    await until(() => node.failedSaves > 0);
    author.provider.disconnect();
    assert.equal(node.text, "");
    assert.ok(!(await isRefused((await start(t, node, [])).open(docWith(update)))));
    await until(() => node.text === "unsaved");
    node.cutOff.clear();
  });

  test("a first save needs no primaries of its record, and its delete holds", async (t) => {
    const [node, doc, update] = [new RoomNode(), new Y.Doc(), updateWith("old")];
    assert.ok(!(await isRefused((await start(t, node, [])).open(doc))));
    node.records.hasQuorum = false;
    Y.applyUpdate(doc, update);
    await deleteAtFirstSave(node);
    node.records.hasQuorum = true;
    assert.ok(await isRefused((await start(t, node, [])).open(docWith(update))));
  });

  test("a first save waits for its record", async (t) => {
    const [node, update] = [new RoomNode(), updateWith("old")];
    node.records.putFailure = DOWN;
    const tab = (await start(t, node, [])).open(docWith(update));
    await until(() => node.records.failedPuts > 0);
    // This is the save of the text, or the next attempt's anchor.
    await new Promise<void>((resolve) => (node.beforeSave = resolve));
    node.records.putFailure = undefined;
    assert.deepEqual([node.text, tab.isRemoved()], ["", false]);
    await deleteAtFirstSave(node);
    assert.ok(await isRefused((await start(t, node, [])).open(docWith(update))));
  });

  test("a client that joins does not make the first save wait for the record's primaries", async (t) => {
    const node = new RoomNode();
    const gateway = await start(t, node, []);
    assert.ok(!(await isRefused(gateway.open(new Y.Doc()))));
    node.records.hasQuorum = false;
    gateway.open(docWith(updateWith("new")));
    await until(() => node.text === "new");
    node.records.hasQuorum = true;
  });

  test("a room that has missed a document and its delete refuses only the copy", async (t) => {
    const [node, unseen, doc, update] = [new RoomNode(), new RoomNode(), new Y.Doc(), updateWith("old")];
    const [first, second] = [await start(t, unseen, []), await start(t, node, [])];
    const author = second.open(doc);
    assert.ok(!(await isRefused(author)));
    first.open(docWith(update));
    await deleteStored(unseen, first);
    node.records.entries = unseen.records.entries;
    assert.ok(await isRefused(second.open(docWith(update))));
    doc.getText().insert(0, "new");
    await until(() => author.isRemoved() || node.text);
    assert.equal(node.text, "new");
  });

  test("a copy that a browser loads after it has synced is refused", async (t) => {
    const [node, doc, update] = [new RoomNode(), new Y.Doc(), updateWith("old")];
    const first = await start(t, node, []);
    first.open(docWith(update));
    await deleteStored(node, first);
    const tab = (await start(t, node, [])).open(doc);
    assert.ok(!(await isRefused(tab)));
    Y.applyUpdate(doc, update);
    await until(() => tab.isRemoved() || node.text);
    assert.equal(node.text, "");
  });

  for (const hasTemplate of [false, true]) {
    test(`content ${hasTemplate ? "after a stored template" : "of a new key"} is recorded before a reader gets it`, async (t) => {
      const [node, doc, template] = [new RoomNode(), new Y.Doc(), updateWith("!")];
      if (hasTemplate) node.store(Buffer.from(template));
      assert.ok(!(await isRefused((await start(t, node, [template])).open(doc))));
      // No later record arrives, as if the gateway had crashed.
      doc.on("update", () => (node.records.areDelayed = true));
      node.store(Buffer.from(Y.mergeUpdates([template, updateWith("old")])));
      await until(() => doc.getText().toJSON().includes("old"));
      node.store(undefined);
      assert.ok(await isRefused((await start(t, node, [template])).open(docWith(Y.encodeStateAsUpdate(doc)))));
    });
  }

  test("a record that can never be written is reported, and stops no save", async (t) => {
    const node = new RoomNode();
    node.records.putFailure = failure({ missingRight: {} });
    (await start(t, node, [])).open(docWith(updateWith("a")));
    await until(() => node.text === "a" || node.records.failedPuts > 2);
    assert.equal(node.text, "a");
    assert.ok(node.errors.some((error) => error instanceof MissingRight));
  });

  test("a restore just after the anchor is no delete", async (t) => {
    const node = nodeWithText("a");
    const backup = node.state;
    node.isWatchBehind = true;
    const tab = (await start(t, node, [])).open(docWith(updateWith("a")));
    node.afterSave = () => queueMicrotask(() => node.replace(backup));
    await until(() => node.text === "aa" || tab.isRemoved());
    assert.equal(node.text, "aa");
  });

  test("a client that joins after a delete gets a new document", async (t) => {
    const [node, old, fresh] = [nodeWithText("old"), new Y.Doc(), new Y.Doc()];
    const gateway = await start(t, node, []);
    const reader = gateway.open(old);
    assert.ok(!(await isRefused(reader)));
    node.state = undefined;
    fresh.getText().insert(0, "new");
    assert.ok(!(await isRefused(gateway.open(fresh))));
    assert.equal(fresh.getText().toJSON(), "new");
    await until(() => reader.isRemoved() && node.text === "new");
  });

  test("a client joins an open room although reads fail", async (t) => {
    const [node, doc] = [nodeWithText("old"), new Y.Doc()];
    const gateway = await start(t, node, []);
    assert.ok(!(await isRefused(gateway.open(new Y.Doc()))));
    node.readFailure = DOWN;
    assert.ok(!(await isRefused(gateway.open(doc))));
    node.readFailure = undefined;
    assert.deepEqual([doc.getText().toJSON(), node.errors], ["old", []]);
  });

  test("an anchor does not create a key again that its gateway has found", async (t) => {
    const [node, doc, update] = [new RoomNode(), new Y.Doc(), updateWith("old")];
    const tab = (await start(t, node, [])).open(doc);
    assert.ok(!(await isRefused(tab)));
    // Another gateway has saved the edit, which the watch has not reported.
    node.state = Buffer.from(update);
    node.beforeSave = () => (node.state = undefined);
    Y.applyUpdate(doc, update);
    await until(() => tab.isRemoved());
    assert.equal(node.state, undefined);
  });

  for (const isImport of [true, false]) {
    test(`after a truncation, ${isImport ? "an imported template is a" : "a new document is no"} restore`, async (t) => {
      const [node, template] = [new RoomNode(), Buffer.from(updateWith("!"))];
      const doc = docWith(updateWith("old"));
      node.store(template);
      const tab = (await start(t, node, [template])).open(doc);
      await until(() => node.text.includes("old"));
      node.isWatchBehind = true;
      node.replace(isImport ? template : undefined);
      const later = await start(t, node, [template]);
      assert.ok(!(await isRefused(later.open(docWith(template)))));
      await until(() => node.text);
      node.isWatchBehind = false;
      node.store(node.state);
      await until(() => tab.isRemoved() || node.text !== "!");
      assert.equal(node.text.includes("old"), isImport);
      assert.equal(await isRefused(later.open(docWith(Y.encodeStateAsUpdate(doc)))), !isImport);
    });
  }

  test("with sloppy quorums, a save on primaries shows a collected delete without a record", async (t) => {
    const [node, doc] = [nodeWithText("a"), docWith(updateWith("a"))];
    node.isSloppy = true;
    const tab = (await start(t, node, [])).open(doc);
    for (const text of ["aa", "aaa"]) {
      await until(() => node.text === text);
      doc.getText().insert(0, "a");
    }
    assert.equal(node.records.entries.size, 0);
    node.isCollected = true;
    node.store(undefined);
    await until(() => tab.isRemoved() || node.state);
    assert.equal(node.state, undefined);
  });

  test("a document gets one anchor", async (t) => {
    const node = new RoomNode();
    for (const length of [1, 2]) {
      const gateway = await start(t, node, []);
      gateway.open(docWith(updateWith("a")));
      await until(() => node.text.length === length);
      await gateway.stop();
    }
    assert.ok(node.state);
    assert.equal(docWith(node.state).store.clients.size, 3);
  });

  test("snapshots survive in a keyspace that keeps deleted content", async (t) => {
    const [node, author] = [new RoomNode(), new Y.Doc({ gc: false })];
    node.pluginConfig = '{"keep_deleted": true}';
    author.getText().insert(0, "first draft");
    const snapshot = Y.snapshot(author);
    author.getText().delete(0, 5);
    const first = await start(t, node, []);
    first.open(author);
    await until(() => node.text === " draft");
    for (const gateway of [first, await start(t, node, [])]) {
      const reader = new Y.Doc({ gc: false });
      assert.ok(!(await isRefused(gateway.open(reader))));
      assert.equal(Y.createDocFromSnapshot(reader, snapshot).getText().toJSON(), "first draft");
    }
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
    await until(() => node.text !== "");
    assert.equal(node.text, "new!");
  });

  test("a declared template is admitted despite an earlier record", async (t) => {
    const [node, template] = [new RoomNode(), updateWith("old")];
    node.store(Buffer.from(template));
    const first = await start(t, node, []);
    assert.ok(!(await isRefused(first.open(new Y.Doc()))));
    await deleteStored(node, first);
    assert.ok(!(await isRefused((await start(t, node, [template])).open(docWith(template)))));
    await until(() => node.text === "old");
  });

  test("a declared template that is stored again does not hide a collected delete", async (t) => {
    const [node, template] = [new RoomNode(), updateWith("!")];
    node.store(Buffer.from(template));
    const first = await start(t, node, [template]);
    first.open(docWith(updateWith("old")));
    const copy = await deleteStored(node, first);
    node.isCollected = true;
    node.store(Buffer.from(template));
    const second = await start(t, node, [template]);
    assert.ok(await isRefused(second.open(copy)));
    assert.ok(!(await isRefused(second.open(docWith(template)))));
  });
}
