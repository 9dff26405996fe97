// Stock automerge-repo clients, against gateways on a scripted node.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { EventEmitter, once } from "node:events";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import * as Automerge from "@automerge/automerge";
import {
  cbor,
  type DocHandle,
  generateAutomergeUrl,
  parseAutomergeUrl,
  Repo,
  type StorageId,
} from "@automerge/automerge-repo";
import { WebSocketClientAdapter } from "@automerge/automerge-repo-network-websocket";
import { WebSocket, WebSocketServer } from "ws";
import { readChanges } from "../src/automerge-chunks.js";
import { AutomergeRepoAdapter, type AutomergeRepoConnectOptions } from "../src/automerge-repo.js";
import { Replica } from "../src/automerge-repo-replica.js";
import { Gateway } from "../src/gateway.js";
import { InvalidValue, NotFound } from "../src/index.js";
import { AutomergeNode, type Fields } from "./automerge-repo-node.js";
import { failure } from "./node.js";
import { DOWN, INVALID_CONTEXT, until } from "./room-node.js";

const DOCUMENT = generateAutomergeUrl();
const NEVER_MS = 3_600_000;

type Handle = DocHandle<Fields>;

const set = (handle: Handle, field: string, value: Fields[string] = 1) => handle.change((doc) => (doc[field] = value));

function acknowledged(handle: Handle): string[] {
  const heads = handle.getSyncInfo("merganser:documents" as StorageId)?.lastHeads;
  return heads?.length ? Object.keys(handle.view(heads).doc()) : [];
}

function messagesOf(handle: Handle): Record<string, unknown>[] {
  const messages: Record<string, unknown>[] = [];
  handle.on("ephemeral-message", ({ message }) => messages.push(message as Record<string, unknown>));
  return messages;
}

function nodeWithDocument(): AutomergeNode {
  const node = new AutomergeNode();
  node.doc = Automerge.from({ tea: 1 });
  return node;
}

async function serve(t: TestContext, node: AutomergeNode) {
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  await once(server, "listening");
  const url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const networks: WebSocketClientAdapter[] = [];
  const close = async (): Promise<void> => {
    // A client whose socket the server closes would keep a timer for reconnecting.
    for (const network of networks) if (network.socket) network.disconnect();
    await rooms.close();
    server.close();
  };
  t.after(close);
  const rooms = new AutomergeRepoAdapter(await node.connect(t));
  const accept = (options?: AutomergeRepoConnectOptions) => {
    server.once("connection", (socket) => rooms.connect(socket, options));
    return url;
  };
  const connect = async (options?: AutomergeRepoConnectOptions, repo = new Repo()) => {
    const network = new WebSocketClientAdapter(accept(options), NEVER_MS);
    networks.push(network);
    repo.networkSubsystem.addNetworkAdapter(network);
    await until(() => network.remotePeerId);
    return { repo, network };
  };
  const open = async (options?: AutomergeRepoConnectOptions) => (await connect(options)).repo.find<Fields>(DOCUMENT);
  return { server, rooms, accept, connect, open, close };
}

function recordingSocket(t: TestContext) {
  const calls: string[] = [];
  const [send, ping, close, terminate] = ["send", "ping", "close", "terminate"].map((name) => () => calls.push(name));
  const state = { OPEN: 1, readyState: 1, bufferedAmount: 0, binaryType: "" };
  const socket = Object.assign(new EventEmitter(), state, { send, ping, close, terminate });
  t.after(() => socket.emit("close"));
  return { socket, calls };
}

test("headers are read as Automerge reads them", () => {
  const doc = Automerge.change(Automerge.from({ text: "x".repeat(300) }), "note", (doc) =>
    Automerge.splice(doc, ["text"], 5, 250, "new"),
  );
  for (const bytes of Automerge.getAllChanges(doc)) {
    const { hash, deps, ops } = Automerge.decodeChange(bytes);
    assert.deepEqual(readChanges(bytes), [{ bytes, hash, dependencies: deps, operations: ops.length }]);
    assert.throws(() => readChanges(bytes.subarray(0, -1)), InvalidValue);
  }
});

test("a new document is stored, not announced, and unloaded", async (t) => {
  const node = new AutomergeNode();
  const { rooms, connect } = await serve(t, node);
  const [author, bystander] = [await connect(), await connect()];
  const handle = author.repo.create<Fields>({ tea: 1 });
  await until(() => acknowledged(handle).includes("tea") && node.relay.size === 1);
  assert.deepEqual([{ ...node.doc }, bystander.repo.handles], [{ tea: 1 }, {}]);
  author.network.disconnect();
  await until(() => rooms.size === 0 && node.relay.size === 0);
});

test("a missing relay keyspace is no delete", async (t) => {
  const node = new AutomergeNode();
  node.hasRelay = false;
  const handle = (await (await serve(t, node)).connect()).repo.create<Fields>({ tea: 1 });
  const messages = messagesOf(handle);
  await until(() => node.errors.length > 0 || messages.length > 0);
  assert.ok(node.errors[0] instanceof NotFound);
  node.hasRelay = true;
  await until(() => acknowledged(handle).includes("tea"));
  assert.deepEqual(messages, []);
});

for (const writes of ["lost", "miss-quorum"] as const) {
  test(`edits cross gateways, but are not acknowledged (${writes})`, async (t) => {
    const node = nodeWithDocument();
    const [one, other] = [await (await serve(t, node)).open(), await (await serve(t, node)).open()];
    const messages = messagesOf(other);
    node.writes = writes;
    set(one, "milk");
    await until(() => other.doc().milk && node.failures >= 2);
    await until(() => {
      one.broadcast({ cursor: 3 });
      return messages[0]?.cursor === 3;
    });
    const late = await (await serve(t, node)).open();
    assert.ok(![one, other, late].flatMap(acknowledged).includes("milk"));
    node.writes = "succeed";
    await until(() => [one, other, late].every((handle) => acknowledged(handle).includes("milk")));
    assert.deepEqual({ ...node.doc }, { tea: 1, milk: 1 });
  });
}

test("a refused change reaches nobody, and closing saves the others", async (t) => {
  const node = nodeWithDocument();
  const { open, close } = await serve(t, node);
  const typist = await open();
  const senders: Handle[] = [];
  for (const [options, field, value] of [
    [{}, "photo", randomBytes(1_200_000)],
    [{}, "refused", randomBytes(40_000)],
    [{ readOnly: true }, "eggs", 1],
    [{ access: () => "read" as const }, "eggs", 1],
  ] as const) {
    const sender = await open(options);
    const messages = messagesOf(sender);
    set(sender, field, value);
    await until(() => messages[0]?.merganser === "refused");
    senders.push(sender);
  }
  set(typist, "milk");
  await until(() => senders.every((sender) => sender.doc().milk));
  await close();
  for (const doc of [node.doc, typist.doc()]) assert.deepEqual({ ...doc }, { tea: 1, milk: 1 });
  assert.deepEqual(
    node.errors.map(({ name }) => name),
    ["TooLarge", "InvalidValue"],
  );
});

test("a failing change blocks no other large one", async (t) => {
  const node = nodeWithDocument();
  const { open } = await serve(t, node);
  const [one, other] = [await open(), await open()];
  set(one, "failing", randomBytes(40_000));
  await until(() => node.failures > 0);
  set(other, "photo", randomBytes(40_000));
  await until(() => acknowledged(other).includes("photo"));
  // Closing would keep trying to save.
  node.doc = undefined;
});

test("waiting changes are stored together", async (t) => {
  const node = nodeWithDocument();
  const { open, server } = await serve(t, node);
  const viewer = await open();
  const senders = { photo: await open(), refused: await open(), video: await open() };
  const notices = messagesOf(senders.refused);
  const counts = new Set<number>();
  viewer.on("change", ({ doc }) => counts.add(Object.keys(doc).length));
  let receivedBytes = 0;
  for (const socket of server.clients) socket.on("message", (data: Buffer) => (receivedBytes += data.length));
  node.isReadable = false;
  // Once this client's read has failed, no earlier round is still running.
  const opening = open();
  await until(() => node.failures >= 2);
  for (const [field, sender] of Object.entries(senders)) set(sender, field, randomBytes(40_000));
  await until(() => receivedBytes > 3 * 40_000);
  node.isReadable = true;
  await opening;
  await until(() => acknowledged(viewer).length === 3 && notices[0]?.merganser === "refused");
  assert.deepEqual([...counts], [3]);
});

test("a quarantined put refuses no other client", async (t) => {
  const node = nodeWithDocument();
  const { open, server } = await serve(t, node);
  const [refused, other] = [await open(), await open()];
  const notices = messagesOf(other);
  let receivedBytes = 0;
  for (const socket of server.clients) socket.on("message", (data: Buffer) => (receivedBytes += data.length));
  node.isReadable = false;
  node.quarantine = "next-put";
  set(refused, "forged", randomBytes(70_000));
  await until(() => node.failures > 0 && receivedBytes > 70_000);
  for (const field of ["photo", "video"]) set(other, field, randomBytes(70_000));
  await until(() => receivedBytes > 3 * 70_000);
  node.isReadable = true;
  await until(() => notices.length > 0 || acknowledged(other).includes("video"));
  assert.deepEqual(notices, []);
});

test("after a refused small change, a fresh copy can write", async (t) => {
  const node = nodeWithDocument();
  const { connect } = await serve(t, node);
  const { repo, network } = await connect();
  const handle = await repo.find<Fields>(DOCUMENT);
  const messages = messagesOf(handle);
  network.socket?.removeEventListener("close", network.onClose);
  set(handle, "refused");
  await until(() => network.socket?.readyState === WebSocket.CLOSED);
  network.disconnect();
  await connect({}, repo);
  await until(() => messages[0]?.merganser === "refused");
  assert.deepEqual(acknowledged(handle), ["tea"]);
  await repo.removeFromCache(handle.documentId);
  const fresh = await repo.find<Fields>(DOCUMENT);
  set(fresh, "milk");
  await until(() => acknowledged(fresh).includes("milk"));
  assert.deepEqual({ ...node.doc }, { tea: 1, milk: 1 });
});

test("only a missing or forbidden document is unavailable", async (t) => {
  await assert.rejects((await serve(t, new AutomergeNode())).open(), /unavailable/);
  const node = nodeWithDocument();
  const { open } = await serve(t, node);
  await assert.rejects(open({ access: () => Promise.resolve("none") }), /unavailable/);
  node.isReadable = false;
  const opening = open();
  await until(() => node.failures >= 2);
  node.isReadable = true;
  assert.deepEqual({ ...(await opening).doc() }, { tea: 1 });
});

for (const [removal, contextFailure] of [
  ["a delete", undefined],
  ["a truncation", INVALID_CONTEXT],
] as const) {
  test(`neither a late save nor a reconnect undoes ${removal}`, async (t) => {
    const node = nodeWithDocument();
    const { rooms, connect } = await serve(t, node);
    const { repo, network } = await connect();
    const handle = await repo.find<Fields>(DOCUMENT);
    const messages = messagesOf(handle);
    await until(() => node.records.summary && acknowledged(handle).length > 0);
    node.isDeleteRacing = true;
    node.contextFailure = contextFailure;
    set(handle, "milk");
    await until(() => messages[0]?.merganser === "deleted" && !node.doc);
    network.disconnect();
    await connect({}, repo);
    await until(() => messages[1]?.merganser === "deleted");
    assert.deepEqual([node.doc, rooms.size, node.errors], [undefined, 0, []]);
  });
}

test("a save does not undo a delete that follows a lagging read", async (t) => {
  const node = nodeWithDocument();
  const { repo } = await (await serve(t, node)).connect();
  const handle = await repo.find<Fields>(DOCUMENT);
  const messages = messagesOf(handle);
  await until(() => node.records.summary && acknowledged(handle).length > 0);
  let saves = 0;
  node.afterSave = () => saves++;
  node.lags = node.isDeleteRacing = true;
  set(handle, "milk");
  await until(() => messages[0]?.merganser === "deleted" || saves > 0);
  assert.deepEqual([node.isDeleteRacing, saves], [false, 0]);
});

for (const [cause, problem] of [
  ["a collected delete", { stale: {} }],
  ["a truncation", { invalidContext: {} }],
] as const) {
  test(`an offline copy is refused after ${cause}`, async (t) => {
    const node = nodeWithDocument();
    const first = await serve(t, node);
    const { repo } = await first.connect();
    const handle = await repo.find<Fields>(DOCUMENT);
    const messages = messagesOf(handle);
    await until(() => node.records.summary && acknowledged(handle).length > 0);
    await first.close();
    node.doc = undefined;
    node.contextFailure = failure(problem);
    await (await serve(t, node)).connect({}, repo);
    await until(() => messages.length > 0 || node.doc?.tea);
    assert.deepEqual([messages[0]?.merganser, node.doc], ["deleted", undefined]);
  });
}

for (const place of ["the same", "another"]) {
  test(`a delete just after the first save holds at ${place} gateway`, async (t) => {
    const node = new AutomergeNode();
    node.afterSave = () => {
      if (!node.doc?.tea) return;
      Object.assign(node, { doc: undefined, afterSave: undefined });
      node.records.areDelayed = true;
    };
    const first = await serve(t, node);
    const { repo, network } = await first.connect();
    const messages = messagesOf(repo.create<Fields>({ tea: 1 }));
    await until(() => node.records.areDelayed);
    network.disconnect();
    await until(() => first.rooms.size === 0);
    messages.length = 0;
    await (place === "the same" ? first : await serve(t, node)).connect({}, repo);
    await until(() => messages.length > 0 || node.doc);
    assert.deepEqual([messages[0]?.merganser, node.doc], ["deleted", undefined]);
  });
}

test("changes that were recorded but never saved are admitted", async (t) => {
  const node = new AutomergeNode();
  node.records.afterPut = () => (node.writes = "lost");
  const { repo, network } = await (await serve(t, node)).connect();
  const handle = repo.create<Fields>({ tea: 1 });
  await until(() => node.failures > 0);
  network.disconnect();
  assert.equal(node.doc?.tea, undefined);

  // The first gateway stays behind with the old node, and so never writes again.
  const recovered = new AutomergeNode();
  recovered.records.entries = new Map(node.records.entries);
  recovered.doc = node.doc && Automerge.clone(node.doc);
  await (await serve(t, recovered)).connect({}, repo);
  await until(() => acknowledged(handle).includes("tea"));
  node.records.afterPut = undefined;
  node.writes = "succeed";
});

test("a first save needs no primaries of its record", async (t) => {
  const node = new AutomergeNode();
  node.afterSave = () => (node.records.hasQuorum = false);
  const handle = (await (await serve(t, node)).connect()).repo.create<Fields>({ tea: 1 });
  await until(() => acknowledged(handle).includes("tea"));
  assert.ok(node.records.entries.size > 0);
});

for (const isCollected of [false, true]) {
  test(`a late anchor of another gateway does not undo a ${isCollected ? "collected " : ""}delete`, async (t) => {
    const node = nodeWithDocument();
    const first = await serve(t, node);
    const { repo } = await first.connect();
    const handle = await repo.find<Fields>(DOCUMENT);
    const messages = messagesOf(handle);
    await until(() => node.records.summary && acknowledged(handle).length > 0);
    await first.close();
    node.doc = Automerge.init();
    node.isCollected = isCollected;
    await (await serve(t, node)).connect({}, repo);
    await until(() => messages.length > 0 || node.doc?.tea);
    assert.deepEqual([messages[0]?.merganser, node.doc.tea], ["deleted", undefined]);
  });
}

test("an empty document that is imported after a truncation gets the later changes", async (t) => {
  const node = nodeWithDocument();
  const handle = await (await serve(t, node)).open();
  const messages = messagesOf(handle);
  await until(() => acknowledged(handle).length > 0);
  node.doc = Automerge.init();
  node.contextFailure = INVALID_CONTEXT;
  set(handle, "late");
  await until(() => messages.length > 0 || node.doc?.late);
  assert.deepEqual([messages, { ...node.doc }], [[], { tea: 1, late: 1 }]);
});

async function openReplica(t: TestContext, node: AutomergeNode): Promise<Replica> {
  const gateway = new Gateway(await node.connect(t));
  return new Replica(gateway, gateway.documents, DOCUMENT, { onChanges() {}, onAcknowledged() {} });
}

test("changes are acknowledged only once the record says that the key has some", async (t) => {
  const node = nodeWithDocument();
  const replica = await openReplica(t, node);
  node.records.putFailure = DOWN;
  const status = await replica.pull();
  await assert.rejects(replica.save(status));
  assert.deepEqual(replica.acknowledged, []);
  node.records.putFailure = undefined;
  await replica.save(status);
  assert.deepEqual(replica.acknowledged, status.heads);
  await replica.close();
});

test("a client that joins does not make the first save wait for the record's primaries", async (t) => {
  const node = new AutomergeNode();
  const gateway = await serve(t, node);
  await assert.rejects((await gateway.connect()).repo.find(DOCUMENT), /unavailable/);
  node.records.hasQuorum = false;
  const { repo } = await gateway.connect();
  const { documentId } = parseAutomergeUrl(DOCUMENT);
  const handle = repo.import<Fields>(Automerge.save(Automerge.from({ tea: 1 })), { docId: documentId });
  await until(() => acknowledged(handle).includes("tea"));
});

test("an anchor does not create a key again that its gateway has found", async (t) => {
  const node = new AutomergeNode();
  const replica = await openReplica(t, node);
  const status = await replica.pull();
  node.records.beforeScan = () => (node.doc = Automerge.from({ tea: 1 }));
  node.records.afterPut = () => (node.doc = node.records.beforeScan = node.records.afterPut = undefined);
  await assert.rejects(replica.offer([], status), /deleted/);
  await replica.close();
  assert.equal(node.doc, undefined);
});

test("history is recorded only once the key has it", async (t) => {
  const node = new AutomergeNode();
  let live: number[][] | undefined;
  node.records.afterPut = () => {
    const { summary } = node.records;
    if (summary) live ??= (JSON.parse(String(summary)) as { live: number[][] }).live;
  };
  const handle = (await (await serve(t, node)).connect()).repo.create<Fields>({ tea: 1 });
  await until(() => acknowledged(handle).includes("tea"));
  assert.deepEqual(live, [[1]]);
  await until(() => String(node.records.summary).includes('"live":[[1],[0]]'));
});

test("an expired socket gets nothing, and closes after its pong", async (t) => {
  const { rooms } = await serve(t, nodeWithDocument());
  const { socket, calls } = recordingSocket(t);
  rooms.connect(socket, { expiresAt: 0 });
  socket.emit("message", cbor.encode({ type: "join", senderId: "tab" }));
  assert.deepEqual(calls, ["ping"]);
  socket.emit("pong");
  assert.deepEqual(calls, ["ping", "close"]);
});

test("a socket that never joins is closed", async (t) => {
  const { rooms } = await serve(t, nodeWithDocument());
  const [abandoned, joined] = [recordingSocket(t), recordingSocket(t)];
  t.mock.timers.enable({ apis: ["setTimeout"] });
  for (const { socket } of [abandoned, joined]) rooms.connect(socket);
  joined.socket.emit("message", cbor.encode({ type: "join", senderId: "tab" }));
  t.mock.timers.tick(10_000);
  t.mock.timers.reset();
  for (const { socket } of [abandoned, joined]) socket.emit("pong");
  assert.deepEqual([abandoned.calls, joined.calls], [["ping", "close"], ["send"]]);
});

test("too many documents leave the others syncing", async (t) => {
  const node = nodeWithDocument();
  const { connect } = await serve(t, node);
  const { repo, network } = await connect({
    access: (id) => (DOCUMENT.endsWith(id) ? "write" : new Promise(() => {})),
  });
  const handle = await repo.find<Fields>(DOCUMENT);
  const [, data] = Automerge.generateSyncMessage(Automerge.init(), Automerge.initSyncState());
  for (let count = 1; count < 1024; count++) {
    const documentId = generateAutomergeUrl().split(":")[1];
    network.socket?.send(cbor.encode({ type: "request", senderId: repo.peerId, documentId, data }));
  }
  await assert.rejects(repo.find(generateAutomergeUrl()), /unavailable/);
  set(handle, "photo", randomBytes(40_000));
  await until(() => acknowledged(handle).includes("photo"));
  assert.equal(node.errors[0].name, "LimitReached");
});

test("expiry and bad messages close the socket", async (t) => {
  const { accept } = await serve(t, nodeWithDocument());
  const [, data] = Automerge.generateSyncMessage(Automerge.init(), Automerge.initSyncState());
  const request = { type: "request", senderId: "tab", documentId: DOCUMENT.split(":")[1], data };
  for (const [options, message, code] of [
    [{ expiresAt: Date.now() + 100 }, request, 4000],
    [{ access: () => Promise.reject(new Error("no database")) }, request, 1013],
    [{}, null, 4400],
    [{}, { ...request, senderId: "merganser:tab" }, 4400],
    [{}, { ...request, data: Uint8Array.of(1) }, 4400],
    [{}, { ...request, documentId: "not an id" }, 4400],
  ] as const) {
    const socket = new WebSocket(accept(options));
    socket.on("open", () => {
      socket.send(cbor.encode({ type: "join", senderId: message?.senderId ?? "tab" }));
      socket.send(cbor.encode(message));
    });
    assert.equal((await once(socket, "close"))[0], code);
  }
});
