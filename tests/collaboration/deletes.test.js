// Deletes, truncations and restores of open documents. The gateway runs in this process, so that a test can delay a save.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { after, before, describe, test } from "node:test";
import { Repo } from "@automerge/automerge-repo";
import { WebSocketClientAdapter } from "@automerge/automerge-repo-network-websocket";
import * as Automerge from "@automerge/automerge";
import { HocuspocusProvider } from "@hocuspocus/provider";
import { Server } from "@hocuspocus/server";
import { Changed, Keyspace, NotFound } from "merganser";
import { AutomergeRemote } from "merganser/automerge";
import { AutomergeRepoAdapter } from "merganser/automerge-repo";
import { MerganserExtension } from "merganser/hocuspocus";
import { YWebsocketAdapter } from "merganser/y-websocket";
import { YjsRemote } from "merganser/yjs";
import { WebSocket, WebSocketServer } from "ws";
import { WebsocketProvider } from "y-websocket";
import * as Y from "yjs";
import { startCluster } from "./cluster.js";
import { LIBRARIES } from "./libraries.js";
import { eventually, PATIENCE_MS } from "./wait.js";

async function listen(onConnection) {
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0 }).on("connection", onConnection);
  await once(server, "listening");
  return { server, url: `ws://127.0.0.1:${server.address().port}` };
}

function yjsTab() {
  const doc = new Y.Doc();
  const fieldsOf = (value) => {
    const stored = new Y.Doc();
    Y.applyUpdate(stored, value);
    return stored.getMap().toJSON();
  };
  // Each edit is the first of its client, so it would be readable without the rest of the document.
  const set = (field, value) => {
    if (doc.getMap().size > 0) doc.clientID++;
    doc.getMap().set(field, value);
  };
  return { name: doc.guid, doc, set, fieldsOf, isRemoved: false };
}

/** Each starts a gateway, and returns a client of a new document. */
const OPEN = {
  async hocuspocus(t, keyspaces) {
    const extensions = [new MerganserExtension(keyspaces)];
    const server = new Server({ extensions, address: "127.0.0.1", port: 0, quiet: true, stopOnSignals: false });
    await server.listen();
    const tab = yjsTab();
    const onClose = ({ event }) => (tab.isRemoved ||= event.reason === "removed");
    const provider = new HocuspocusProvider({ url: server.webSocketURL, name: tab.name, document: tab.doc, onClose });
    t.after(async () => {
      provider.destroy();
      await server.destroy();
    });
    return tab;
  },
  async "y-websocket"(t, keyspaces) {
    const rooms = new YWebsocketAdapter(keyspaces);
    const { server, url } = await listen((socket, request) => rooms.connect(socket, request));
    const tab = yjsTab();
    const provider = new WebsocketProvider(url, tab.name, tab.doc, { WebSocketPolyfill: WebSocket, disableBc: true });
    provider.on("closed", ({ reason }) => (tab.isRemoved ||= reason === "removed"));
    t.after(async () => {
      // The provider says goodbye under the document's client id, which `set` has changed.
      tab.doc.clientID = provider.awareness.clientID;
      provider.destroy();
      tab.doc.destroy();
      server.close();
      await rooms.close();
    });
    return tab;
  },
  async "automerge-repo"(t, keyspaces) {
    const rooms = new AutomergeRepoAdapter(keyspaces);
    const { server, url } = await listen((socket) => rooms.connect(socket));
    const network = new WebSocketClientAdapter(url);
    const handle = new Repo({ network: [network] }).create();
    const set = (field, value) => handle.change((doc) => (doc[field] = value));
    const tab = { name: handle.documentId, set, fieldsOf: Automerge.load, isRemoved: false };
    handle.on("ephemeral-message", ({ message }) => (tab.isRemoved ||= message.merganser === "deleted"));
    t.after(async () => {
      network.disconnect();
      server.close();
      await rooms.close();
    });
    return tab;
  },
};

/** Returns a value that is too large for an operation. */
const largeValue = () => new Uint8Array(randomBytes(100_000));

/** The manual's recipe, which can start from an earlier read. */
async function deleteDocument(keyspace, name, entry) {
  const options = { read: "all", write: "all", strict: true };
  entry ??= await keyspace.get(name, options);
  for (let attempt = 0; entry.exists && attempt < 10; attempt++) {
    await entry.delete(options).catch((error) => {
      if (!(error instanceof Changed)) throw error;
    });
    entry = await keyspace.get(name, options);
  }
  assert.ok(!entry.exists);
}

/** Runs `action` while the next save is on its way, and returns once the cluster has answered that save. */
async function overtakeSave(t, tab, action, method = "apply") {
  const { promise, resolve } = Promise.withResolvers();
  const send = Keyspace.prototype[method];
  const { mock } = t.mock.method(Keyspace.prototype, method, function (key, operation, options) {
    if (this.name === "relay") return send.call(this, key, operation, options);
    mock.restore();
    // A gateway cannot abort what it has sent.
    const { signal } = new AbortController();
    const acting = action();
    const saving = acting.then(() => send.call(this, key, operation, { ...options, signal }));
    resolve(
      Promise.allSettled([saving])
        .then(() => acting)
        .then(() => ({ saving })),
    );
    return saving;
  });
  tab.set("late", method === "put" ? largeValue() : 1);
  return promise;
}

const isLong = process.env.MERGANSER_LONG_TESTS === "all";
const libraries = isLong ? LIBRARIES : LIBRARIES.slice(0, 1);
const deleteRules = isLong ? ["delete-wins", "update-wins"] : ["update-wins"];

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster?.stop());

describe("remotes", () => {
  const patience = { timeoutMs: PATIENCE_MS };
  const isNotFound = (error) => error instanceof NotFound;

  test("a deleted Yjs document stays deleted", async () => {
    await cluster.createKeyspaces("yjs");
    const [keyspace, doc, errors] = [cluster.db.keyspace("yjs"), new Y.Doc(), []];
    const open = (options) => new YjsRemote(keyspace, doc.guid, doc, { onError: (e) => errors.push(e), ...options });
    doc.getText().insert(0, "old");
    await open().flush(patience);
    await deleteDocument(keyspace, doc.guid);
    await eventually(async () => assert.ok(isNotFound(errors[0])));
    await assert.rejects(open().close(patience), isNotFound);
    assert.ok(!(await keyspace.get(doc.guid)).exists);
    await open({ create: true }).close(patience);
    assert.ok((await keyspace.get(doc.guid)).exists);
  });

  test("a Yjs copy is not merged into a new document from its template", async () => {
    await cluster.createKeyspaces("yjs");
    const keyspace = cluster.db.keyspace("yjs");
    const open = (doc, options) => new YjsRemote(keyspace, "letter", doc, { onError: () => {}, ...options });
    const copyOf = (original) => {
      const copy = new Y.Doc();
      Y.applyUpdate(copy, Y.encodeStateAsUpdate(original));
      return copy;
    };
    const [template, docs] = [new Y.Doc(), {}];
    template.getMap().set("template", 1);
    for (const field of ["old", "new"]) {
      await deleteDocument(keyspace, "letter");
      docs[field] = copyOf(template);
      docs[field].getMap().set(field, 1);
      await open(docs[field], { create: true }).close(patience);
    }
    await assert.rejects(open(copyOf(docs.old)).close(patience), isNotFound);
    await open(copyOf(docs.new)).close(patience);
    const { result } = await keyspace.queryPartial("letter", "?json");
    assert.deepEqual(JSON.parse(result), { "": { template: 1, new: 1 } });
  });

  test("an Automerge copy is not merged into a new document from its template", { skip: !isLong }, async () => {
    await cluster.createKeyspaces("automerge");
    const keyspace = cluster.db.keyspace("automerge");
    const sync = (doc, options) => new AutomergeRemote(keyspace, "letter", options).sync(doc, patience);
    const [template, saved] = [Automerge.save(Automerge.from({ template: 1 })), {}];
    for (const field of ["old", "new"]) {
      await deleteDocument(keyspace, "letter");
      const doc = Automerge.change(Automerge.load(template), (fields) => (fields[field] = 1));
      saved[field] = Automerge.save(await sync(doc, { create: true }));
    }
    await assert.rejects(sync(Automerge.load(saved.old)), isNotFound);
    assert.deepEqual(await sync(Automerge.load(saved.new)), { template: 1, new: 1 });
    assert.deepEqual(Automerge.load((await keyspace.get("letter")).value), { template: 1, new: 1 });
  });

  test("a keyspace that keeps deleted content gets it from any document", async () => {
    await cluster.db.createKeyspace("drafts", { policy: "yjs", pluginConfig: '{"keep_deleted": true}' }, patience);
    const [keyspace, doc] = [cluster.db.keyspace("drafts"), new Y.Doc()];
    const remote = new YjsRemote(keyspace, "note", doc, { onError: assert.ifError });
    doc.getText().insert(0, "first draft");
    doc.getText().delete(0, 5);
    await remote.close(patience);
    assert.ok((await keyspace.get("note")).value.includes("first"));
  });

  test("a deleted Automerge document stays deleted", { skip: !isLong }, async () => {
    await cluster.createKeyspaces("automerge");
    const keyspace = cluster.db.keyspace("automerge");
    const remote = new AutomergeRemote(keyspace, "note");
    const doc = await remote.sync(await remote.sync(Automerge.from({ old: 1 }), patience), patience);
    await deleteDocument(keyspace, "note");
    for (const copy of [doc, Automerge.clone(doc)]) await assert.rejects(remote.sync(copy, patience), isNotFound);
    assert.ok(!(await keyspace.get("note")).exists);
    await remote.sync(Automerge.from({ new: 1 }), patience);
    await assert.rejects(remote.sync(doc, patience), isNotFound);
    assert.deepEqual(Automerge.load((await keyspace.get("note")).value), { new: 1 });
  });
});

for (const { name, policy } of libraries) {
  describe(name, () => {
    before(() => cluster.createKeyspaces(policy));
    const read = (tab) => cluster.db.keyspace(policy).get(tab.name, { strict: true });
    const truncate = () => cluster.run("keyspace", "truncate", policy, "--yes", policy);
    const drop = () => cluster.db.dropKeyspace(policy, { keepMs: 0 });
    const stored = (tab, field) => eventually(async () => assert.ok(tab.fieldsOf((await read(tab)).value)[field]));
    const save = (tab, field, value = 1) => {
      tab.set(field, value);
      return stored(tab, field);
    };
    const connect = (t, options) => {
      const keyspaces = { documents: cluster.db.keyspace(policy), relay: cluster.db.keyspace("relay") };
      return OPEN[name](t, {
        ...keyspaces,
        templates: [],
        ...options,
        onError: (error) => t.diagnostic(error.message),
      });
    };
    const open = async (t, options) => {
      const tab = await connect(t, options);
      await save(tab, "first");
      await save(tab, "second");
      return tab;
    };

    const deleteKey = (tab, entry) => deleteDocument(cluster.db.keyspace(policy), tab.name, entry);
    const gone = (tab) =>
      eventually(async () => assert.deepEqual([tab.isRemoved, (await read(tab)).exists], [true, false]));

    for (const deleteSemantics of deleteRules) {
      describe(deleteSemantics, () => {
        before(async () => {
          await drop();
          await cluster.createKeyspaces(policy, { deleteSemantics });
        });

        test("a delete whose read missed a save removes the document", async (t) => {
          const tab = await open(t);
          const entry = await read(tab);
          await save(tab, "missed", largeValue());
          await deleteKey(tab, entry);
          await gone(tab);
        });

        for (const method of ["apply", "put"]) {
          test(`a late ${method} does not undo a delete`, async (t) => {
            const tab = await open(t);
            await overtakeSave(t, tab, () => deleteKey(tab), method);
            await gone(tab);
          });

          // In automerge-repo the name is the identity, so a new document has a new one.
          if (policy !== "yjs") continue;
          test(`a late ${method} stays out of a new document`, async (t) => {
            const [tab, successor] = [await open(t), yjsTab()];
            successor.set("successor", 1);
            const reuseName = async () => {
              await deleteKey(tab);
              await cluster.db.keyspace(policy).join(tab.name, Y.encodeStateAsUpdate(successor.doc));
            };
            await overtakeSave(t, tab, reuseName, method);
            await eventually(async () => assert.ok(tab.isRemoved));
            assert.deepEqual(tab.fieldsOf((await read(tab)).value), { successor: 1 });
          });
        }
      });
    }

    const removals = {
      "a truncation": truncate,
      "a truncation before a save": (t, tab) => overtakeSave(t, tab, truncate),
      "a drop": async () => {
        await drop();
        await cluster.createKeyspaces(policy);
      },
    };
    for (const [removal, remove] of Object.entries(removals)) {
      test(`${removal} removes the document`, async (t) => {
        const tab = await open(t);
        await remove(t, tab);
        await gone(tab);
      });
    }

    if (policy === "yjs") {
      const source = yjsTab();
      source.set("template", 1);
      const template = Y.encodeStateAsUpdate(source.doc);
      const storeTemplate = (tab) => cluster.db.keyspace(policy).join(tab.name, template);
      const addTemplate = async (tab) => {
        await storeTemplate(tab);
        await eventually(async () => assert.ok(tab.doc.getMap().has("template")));
      };
      const replaceWithTemplate = (t, tab) => {
        // The gateway's queries wait, so that it never finds the key absent.
        const { queryPartial } = Keyspace.prototype;
        const replacing = truncate().then(() => storeTemplate(tab));
        t.mock.method(Keyspace.prototype, "queryPartial", function (...args) {
          return replacing.then(() => queryPartial.apply(this, args));
        });
        return replacing;
      };

      test("a template that is imported after a truncation gets the later edits", async (t) => {
        const tab = await connect(t, { templates: [template] });
        await addTemplate(tab);
        await save(tab, "later");
        await replaceWithTemplate(t, tab);
        await save(tab, "last");
        await stored(tab, "later");
        assert.ok(!tab.isRemoved);
      });

      test("a template without the anchor that preceded it is no restore", async (t) => {
        const tab = await open(t, { templates: [template] });
        await addTemplate(tab);
        await replaceWithTemplate(t, tab);
        await eventually(async () => assert.ok(tab.isRemoved));
        assert.deepEqual(tab.fieldsOf((await read(tab)).value), { template: 1 });
      });
    }

    if (policy === "automerge") {
      test("a late anchor does not undo a truncation", async (t) => {
        const tab = await connect(t);
        await assert.rejects((await overtakeSave(t, tab, truncate)).saving, { name: "InvalidContext" });
        // No document was deleted here, so the next attempt stores it.
        await stored(tab, "late");
      });
    }

    test("a restored document gets the later edits", async (t) => {
      const tab = await open(t);
      await cluster.run("backup", "create", name);
      await save(tab, "later");
      await drop();
      await cluster.run("backup", "restore", name, "--keyspace", policy);
      await save(tab, "last");
      await stored(tab, "later");
      assert.ok(!tab.isRemoved);
    });
  });
}
