// `MerganserExtension`, with the stock server and provider.

import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import { HocuspocusProvider } from "@hocuspocus/provider";
import { Server, type ServerConfiguration } from "@hocuspocus/server";
import * as Y from "yjs";
import { MerganserExtension } from "../src/hocuspocus.js";
import { Closed } from "../src/index.js";
import { deleteStored, docWith, isRefused, testCopies, updateWith } from "./room-copies.js";
import { nodeWithText, REMOVALS, RoomNode, until } from "./room-node.js";

async function gateway(
  t: TestContext,
  node: RoomNode,
  hooks: Partial<ServerConfiguration> = {},
  templates: Uint8Array[] = [],
) {
  const extensions = [...(hooks.extensions ?? []), new MerganserExtension({ ...(await node.connect(t)), templates })];
  const server = new Server({ ...hooks, extensions, address: "127.0.0.1", port: 0, quiet: true, stopOnSignals: false });
  await server.listen();
  t.after(() => server.destroy());
  const open = (document = new Y.Doc(), hasPresence = true) => {
    const reasons: string[] = [];
    const provider = new HocuspocusProvider({
      url: server.webSocketURL,
      name: "note",
      document,
      awareness: hasPresence ? undefined : null,
      onClose: ({ event }) => reasons.push(event.reason),
      onAuthenticationFailed: ({ reason }) => reasons.push(reason),
    });
    t.after(() => provider.destroy());
    return { provider, text: provider.document.getText(), reasons, isRemoved: () => reasons.includes("removed") };
  };
  return { server, open, stop: () => server.destroy() };
}

// The tests mostly wait for paced saves. If all started at once, a join's read could miss its two seconds.
describe("Hocuspocus", { concurrency: 4 }, () => {
  test("only stored edits are acknowledged", async (t) => {
    const node = new RoomNode();
    const { provider, text } = (await gateway(t, node)).open();
    // The provider queues these, and does not count them.
    for (const letter of "cba") text.insert(0, letter);
    let acknowledged = 0;
    const decrement = provider.decrementUnsyncedChanges.bind(provider);
    provider.decrementUnsyncedChanges = () => {
      acknowledged++;
      decrement();
    };
    await until(() => provider.synced && !provider.hasUnsyncedChanges);
    assert.equal(node.text, "abc");

    node.cutOff.add(0);
    text.delete(0, 1);
    await until(() => node.failedSaves > 0);
    assert.equal(acknowledged, 1);
    node.cutOff.clear();
    await until(() => !provider.hasUnsyncedChanges);
    assert.equal(node.text, "bc");
  });

  for (const when of ["offline", "during the handshake"]) {
    test(`deletions ${when} earn no surplus acknowledgement`, async (t) => {
      const node = new RoomNode();
      const { provider, text, reasons } = (await gateway(t, node)).open();
      text.insert(0, "abc");
      const erase = () => text.length === 3 && text.delete(0, 1);
      if (when === "offline") erase();
      else provider.on("authenticated", erase);
      let surplus = 0;
      const decrement = provider.decrementUnsyncedChanges.bind(provider);
      provider.decrementUnsyncedChanges = () => {
        if (!provider.hasUnsyncedChanges) surplus++;
        decrement();
      };
      await until(() => reasons.includes("resync") && provider.synced && !provider.hasUnsyncedChanges);
      assert.deepEqual([node.text, surplus], ["bc", 0]);
    });
  }

  test("a removed document stays so, and its name can be used again", async (t) => {
    const node = new RoomNode();
    const { server, open } = await gateway(t, node);
    const direct = await server.hocuspocus.openDirectConnection("note");
    const old = open();
    old.text.insert(0, "old");
    await until(() => old.provider.synced && !old.provider.hasUnsyncedChanges);
    node.store(undefined);
    await until(() => old.reasons.includes("removed"));
    await assert.rejects(
      direct.transact(() => {}),
      Closed,
    );

    const returning = (await gateway(t, node)).open(old.provider.document);
    await until(() => returning.reasons.includes("removed"));
    open().text.insert(0, "new");
    await until(() => node.text !== "");
    assert.equal(node.text, "new");
  });

  testCopies((t, node, templates) => gateway(t, node, {}, templates));

  test("what an extension has loaded stays deleted", async (t) => {
    const node = new RoomNode();
    const first = await gateway(t, node, { onLoadDocument: () => Promise.resolve(docWith(updateWith("old"))) }, []);
    first.open();
    const copy = await deleteStored(node, first);
    assert.ok(await isRefused((await gateway(t, node, {}, [])).open(copy)));
  });

  for (const [removal, remove] of Object.entries(REMOVALS)) {
    test(`a tab's first edit does not undo ${removal}`, async (t) => {
      const node = nodeWithText("old");
      const tab = (await gateway(t, node)).open();
      await until(() => tab.provider.synced);
      remove(node);
      tab.text.doc?.getMap("title").set("text", "late");
      await until(() => tab.reasons.includes("removed"));
      assert.deepEqual([node.state, node.deletes, node.errors], [undefined, 0, []]);
    });
  }

  test("an acknowledgement covers relayed edits", async (t) => {
    const node = new RoomNode();
    node.cutOff.add(0);
    const ada = (await gateway(t, node)).open();
    const ben = (await gateway(t, node)).open();
    ada.text.insert(0, "a");
    await until(() => ben.text.length === 1);
    ben.text.insert(1, "b");
    await until(() => !ben.provider.hasUnsyncedChanges);
    assert.equal(node.text, "ab");
  });

  test("a large paste is refused, and shutdown saves the rest", async (t) => {
    const node = new RoomNode();
    const { server, open } = await gateway(t, node);
    const [ada, ben, eve] = [open(), open(), open()];
    await until(() => eve.provider.synced);
    eve.text.insert(0, "x".repeat(3_000_000));
    await until(() => eve.reasons.includes("too-large"));
    ada.text.insert(0, "kept");
    await until(() => ben.text.length > 0);
    await server.destroy();
    assert.equal(node.text, "kept");
  });

  test("direct connections save, and other extensions see the stored document", async (t) => {
    const node = new RoomNode();
    const loaded: string[] = [];
    const { server } = await gateway(t, node, {
      extensions: [{ onLoadDocument: ({ document }) => Promise.resolve(loaded.push(document.getText().toJSON())) }],
    });
    for (const expected of ["x", "xx"]) {
      const direct = await server.hocuspocus.openDirectConnection("note");
      await direct.transact((document) => document.getText().insert(0, "x"));
      await direct.disconnect();
      assert.equal(node.text, expected);
    }
    assert.deepEqual(loaded, ["", "x"]);
  });

  test("an expired client authenticates again", async (t) => {
    const node = new RoomNode();
    const lifetimes = [-1, 500, Infinity];
    const onAuthenticate = () => Promise.resolve({ expiresAt: Date.now() + (lifetimes.shift() ?? Infinity) });
    const tab = (await gateway(t, node, { onAuthenticate })).open();
    await until(() => lifetimes.length === 0 && tab.reasons.includes("expired"));
    tab.text.insert(0, "later");
    await until(() => node.text === "later");
    assert.deepEqual(node.errors, []);
  });

  test("a client retries after a failed load", async (t) => {
    const node = new RoomNode();
    node.relayPolicy = "siblings";
    const tab = (await gateway(t, node)).open();
    await until(() => tab.reasons.length > 0);
    assert.match(node.errors[0].message, /has the policy siblings, but needs lww/);
    assert.ok(!tab.provider.synced);
    node.relayPolicy = "lww";
    await until(() => tab.provider.synced);
    assert.deepEqual(new Set(tab.reasons), new Set(["unavailable"]));
  });
});
