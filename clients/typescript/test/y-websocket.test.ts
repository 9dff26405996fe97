// `YWebsocketAdapter` and the room beneath it, with the stock provider.

import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { WebSocket, WebSocketServer } from "ws";
import { Awareness } from "y-protocols/awareness";
import { WebsocketProvider } from "y-websocket";
import * as Y from "yjs";
import { InvalidArgument } from "../src/errors.js";
import { Durability } from "../src/generated/merganser/v1/keyspaces.js";
import { InvalidContext_Reason, Problem_Retry } from "../src/generated/merganser/v1/kv.js";
import { Rooms } from "../src/room.js";
import { YWebsocketAdapter, type YWebsocketConnectOptions } from "../src/y-websocket.js";
import { failure } from "./node.js";
import { testCopies } from "./room-copies.js";
import { DOWN, nodeWithText, REMOVALS, RoomNode, until } from "./room-node.js";

async function gateway(
  t: TestContext,
  node: RoomNode,
  options?: YWebsocketConnectOptions,
  templates: Uint8Array[] = [],
) {
  const rooms = new YWebsocketAdapter({ ...(await node.connect(t)), templates });
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  server.on("connection", (socket, request) => rooms.connect(socket, request, options));
  await once(server, "listening");
  t.after(async () => {
    server.close();
    await rooms.close();
  });
  const url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const open = (doc = new Y.Doc(), hasPresence = true) => {
    const provider = new WebsocketProvider(url, "note", doc, {
      WebSocketPolyfill: WebSocket as never,
      disableBc: true,
    });
    if (!hasPresence) provider.awareness.setLocalState(null);
    const codes: (number | undefined)[] = [];
    provider.on("connection-close", (event: { code: number } | null) => codes.push(event?.code));
    t.after(() => {
      provider.destroy();
      doc.destroy();
    });
    return { provider, text: doc.getText(), codes, isRemoved: () => codes.includes(4404) };
  };
  return { rooms, server, url, open, stop: () => rooms.close() };
}

test("a join does not wait for a cluster that is known to be unreachable", async (t) => {
  const [node, doc] = [nodeWithText("a"), new Y.Doc()];
  const rooms = new Rooms({ ...(await node.connect(t)), templates: [] });
  const room = rooms.open("note", new Awareness(doc), () => {});
  t.after(() => doc.destroy());
  await room.load();
  node.readFailure = DOWN;
  node.store(node.state);
  await until(() => node.failedReads > 0);
  // Queries now hang, so a join that waits for one always loses the race.
  const { mock } = t.mock.method(rooms.documents, "queryPartial", () => new Promise(() => {}));
  let isAdmitted = false;
  for (let attempt = 0; attempt < 100 && !isAdmitted; attempt++) {
    isAdmitted = await Promise.race([room.beforeJoin().then(() => true), setTimeout(200, false)]);
  }
  mock.restore();
  assert.ok(isAdmitted);
});

test("edits and presence cross gateways, and either saves them", async (t) => {
  const node = new RoomNode();
  node.cutOff.add(0);
  const ada = (await gateway(t, node)).open();
  ada.text.insert(0, "hello");
  ada.provider.awareness.setLocalState({ name: "Ada" });
  const ben = (await gateway(t, node)).open();
  const seesAda = () => ben.provider.awareness.getStates().has(ada.provider.doc.clientID);
  await until(() => ben.text.toJSON() === "hello" && seesAda());
  ada.provider.disconnect();
  await until(() => !seesAda());
  await until(() => node.text === "hello");
  ben.provider.disconnect();
  node.cutOff.clear();
  await until(() => node.relay.size === 0);
  assert.deepEqual(node.errors, []);
});

test("a bad message disconnects only its sender, and closing saves", async (t) => {
  const node = new RoomNode();
  const { rooms, url, open } = await gateway(t, node);
  const [ada, ben, eve] = [open(), open(), open()];
  eve.text.insert(0, "x".repeat(3_000_000));
  await until(() => eve.codes.includes(4413));
  for (const bytes of [[], [0, 2, 3, 9, 9, 9], [1, 2, 5, 5]]) {
    const socket = new WebSocket(`${url}/note`);
    await once(socket, "message");
    socket.send(Buffer.from(bytes));
    assert.equal((await once(socket, "close"))[0], 4400);
  }
  ada.text.insert(0, "kept");
  await until(() => ben.text.length > 0);
  await rooms.close();
  assert.equal(node.text, "kept");
});

test("a read-only client stores nothing", async (t) => {
  const node = new RoomNode();
  const { rooms, open } = await gateway(t, node, { readOnly: true });
  const [ada, ben] = [open(), open()];
  await until(() => ada.provider.synced);
  ada.text.insert(0, "ignored");
  ada.provider.awareness.setLocalState({ name: "Ada" });
  await until(() => ben.provider.awareness.getStates().has(ada.provider.doc.clientID));
  await rooms.close();
  assert.equal(node.text, "");
});

test("an expired client is disconnected, and tries again", async (t) => {
  const tab = (await gateway(t, new RoomNode(), { expiresAt: Date.now() + 200 })).open();
  await until(() => tab.codes.length >= 2);
  assert.deepEqual(tab.codes.slice(0, 2), [4000, 4000]);
});

test("a document syncs only once loaded, and closes when removed", async (t) => {
  const node = new RoomNode();
  const stored = new Y.Doc();
  stored.getText().insert(0, "stored");
  node.store(Buffer.from(Y.encodeStateAsUpdate(stored)));
  node.readFailure = DOWN;
  const { rooms, open } = await gateway(t, node);
  const tab = open();
  await until(() => node.failedReads > 2);
  assert.ok(!tab.provider.synced);
  node.readFailure = undefined;
  await until(() => tab.provider.synced);
  assert.equal(tab.text.toJSON(), "stored");

  node.store(undefined);
  await until(() => tab.codes.includes(4404));
  tab.codes.length = 0;
  tab.provider.connect();
  await until(() => tab.codes.includes(4404));
  await rooms.close();
  assert.equal(node.state, undefined);
});

test("an offline copy of a deleted document is refused, but its template is not", async (t) => {
  const node = new RoomNode();
  const template = new Y.Doc();
  template.getText().insert(0, "!");
  const create = (text: string) => {
    const doc = new Y.Doc();
    Y.applyUpdate(doc, Y.encodeStateAsUpdate(template));
    doc.getText().insert(0, text);
    return doc;
  };
  const templates = [Y.encodeStateAsUpdate(template)];
  const first = await gateway(t, node, {}, templates);
  const [author, reader] = [first.open(create("old")), first.open()];
  await until(() => reader.text.length > 0);
  for (const { provider } of [author, reader]) provider.disconnect();
  await first.rooms.close();
  node.store(undefined);

  const { open } = await gateway(t, node, {}, templates);
  const returning = open(reader.provider.doc);
  await until(() => returning.codes.includes(4404));
  open(create("new"));
  await until(() => node.text !== "");
  assert.equal(node.text, "new!");
});

testCopies((t, node, templates) => gateway(t, node, {}, templates));

test("templates must be declared as updates", async (t) => {
  const options = await new RoomNode().connect(t);
  for (const templates of [undefined, false, "", ["text"], [new Y.Doc()], [new Uint8Array()], Uint8Array.of(0, 0)]) {
    assert.throws(() => new YWebsocketAdapter({ ...options, templates: templates as never }), InvalidArgument);
  }
});

test("a relay that could lose its records is refused", async (t) => {
  for (const durability of [Durability.DURABILITY_NONE, Durability.DURABILITY_INTERVAL]) {
    const node = new RoomNode();
    node.relayDurability = durability;
    const tab = (await gateway(t, node)).open();
    await until(() => tab.codes.includes(1013));
    assert.match(node.errors[0].message, /keyspace set relay --durability sync/);
    node.relayDurability = Durability.DURABILITY_SYNC;
    await until(() => tab.provider.synced);
  }
});

for (const way of ["a last save", "a gateway that was cut off"]) {
  test(`${way} does not undo a delete`, async (t) => {
    const node = new RoomNode();
    const doc = new Y.Doc();
    doc.getText().insert(0, "old");
    node.store(Buffer.from(Y.encodeStateAsUpdate(doc)));
    const { rooms, open } = await gateway(t, node);
    const [author, reader] = [open(doc), open()];
    await until(() => author.provider.synced && reader.provider.synced);
    if (way === "a last save") {
      node.beforeSave = () => (node.state = undefined);
      author.text.insert(3, "er");
      await until(() => reader.text.length === 5);
    } else {
      node.isCollected = true;
      node.store(undefined);
      await until(() => author.codes.includes(4404));
    }
    for (const { provider } of [author, reader]) provider.disconnect();
    await rooms.close();
    assert.deepEqual([node.state, node.errors], [undefined, []]);
  });
}

for (const [removal, remove] of Object.entries(REMOVALS)) {
  test(`a tab's first edit does not undo ${removal}`, async (t) => {
    const node = nodeWithText("old");
    const tab = (await gateway(t, node)).open();
    await until(() => tab.provider.synced);
    remove(node);
    tab.text.doc?.getMap("title").set("text", "late");
    await until(() => tab.codes.includes(4404));
    assert.deepEqual([node.state, node.deletes, node.errors], [undefined, 0, []]);
  });
}

test("a save that is repeated does not undo a delete that follows a lagging read", async (t) => {
  const node = nodeWithText("a");
  const tab = (await gateway(t, node)).open();
  await until(() => tab.provider.synced);
  tab.text.insert(1, "b");
  await until(() => node.text === "ab");
  node.refusals = 1;
  node.beforeSave = () => {
    node.lags = true;
    node.beforeSave = () => (node.state = undefined);
  };
  tab.text.insert(2, "c");
  await until(() => tab.isRemoved() || node.text === "abc");
  assert.equal(node.state, undefined);
});

test("an open document stays usable after a restore", async (t) => {
  const node = nodeWithText("a");
  const backup = node.state;
  const tab = (await gateway(t, node)).open();
  await until(() => tab.provider.synced);
  tab.text.insert(1, "b");
  await until(() => node.text === "ab");
  node.beforeSave = () => node.replace(backup);
  tab.text.insert(2, "c");
  await until(() => node.text === "abc");
  assert.deepEqual([tab.codes, node.errors], [[], []]);
});

test("a stale context and a silent node do not stop saves", async (t) => {
  const node = nodeWithText("a");
  const tab = (await gateway(t, node)).open();
  await until(() => tab.provider.synced);
  let attempts = 0;
  node.refuseContext = () => failure(attempts++ % 2 === 0 ? { uncertain: {} } : { stale: {} });
  node.replace(node.state);
  tab.text.insert(1, "b");
  await until(() => node.text === "ab");
  assert.deepEqual([tab.codes, node.errors], [[], []]);
});

test("a failed save is repeated with a new context", async (t) => {
  const node = new RoomNode();
  const tab = (await gateway(t, node)).open();
  tab.text.insert(0, "a");
  await until(() => node.text === "a");
  node.refuseContext = () =>
    failure({
      invalidContext: { reason: InvalidContext_Reason.REASON_UNKNOWN_SEAL },
      retry: Problem_Retry.RETRY_OTHER_NODE,
    });
  node.beforeSave = () => node.replace(node.state);
  tab.text.insert(1, "b");
  await until(() => node.text === "ab");
  assert.deepEqual([tab.codes, node.errors], [[], []]);
});

test("a late save stays out of a new document", async (t) => {
  const node = nodeWithText("old");
  const { state } = nodeWithText("new");
  const tab = (await gateway(t, node)).open();
  await until(() => tab.provider.synced);
  node.beforeSave = () => Object.assign(node, { state, refusals: 1 });
  tab.text.insert(3, "er");
  await until(() => tab.codes.includes(4404));
  assert.deepEqual([node.state, node.errors], [state, []]);
});

test("a refusal alone proves no delete", async (t) => {
  const node = nodeWithText("old");
  const tab = (await gateway(t, node)).open();
  await until(() => tab.provider.synced);
  node.refusals = 2;
  tab.text.insert(3, "er");
  await until(() => node.text === "older");
  assert.deepEqual([node.refusals, tab.codes, node.errors], [0, [], []]);
});

test("clients do not return with edits that the cluster has refused", async (t) => {
  const node = new RoomNode();
  node.cutOff.add(0);
  node.saveFailure = failure({ invalidValue: {} });
  const tab = (await gateway(t, node)).open();
  tab.text.insert(0, "refused");
  await until(() => tab.codes.includes(4422));
  assert.equal(tab.provider.shouldConnect, false);
});

test("a client syncs although its first message was missed", async (t) => {
  const { rooms, server, open } = await gateway(t, new RoomNode());
  server.removeAllListeners("connection");
  server.on("connection", (socket, request) => socket.once("message", () => rooms.connect(socket, request)));
  const tab = open();
  await until(() => tab.provider.synced);
  assert.deepEqual(tab.codes, []);
});
