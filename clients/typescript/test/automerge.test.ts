// Automerge sync, against a node that answers from a document of the same library.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import * as Automerge from "@automerge/automerge";
import { AutomergeRemote } from "../src/automerge.js";
import { DiskFull } from "../src/index.js";
import { answer, failure, scripted, written } from "./node.js";

type Doc = Automerge.Doc<Record<string, number>>;

const set = (doc: Doc, field: string): Doc => Automerge.change(doc, (fields) => (fields[field] = 1));

async function start(t: TestContext) {
  const node = { doc: Automerge.init() as Doc, isFull: false, bytes: 0, requests: 0 };
  const db = await scripted(t, {
    query({ path }) {
      node.requests++;
      if (String(path) === "?heads") return answer(JSON.stringify(Automerge.getHeads(node.doc)));
      const heads = String(path).match(/[0-9a-f]{64}/g) ?? [];
      const known = heads.filter((head) => Automerge.hasHeads(node.doc, [head]));
      const changes = Automerge.saveSince(node.doc, known);
      node.bytes += changes.length;
      return answer(changes);
    },
    apply({ op }) {
      node.requests++;
      if (node.isFull) return failure({ diskFull: {} });
      node.bytes += op.length;
      node.doc = Automerge.loadIncremental(node.doc, op);
      return written();
    },
  });
  const remote = () => new AutomergeRemote(db.keyspace("notes"), "ada");
  return { node, one: remote(), other: remote() };
}

test("concurrent edits converge, and only new changes are transferred", async (t) => {
  const { node, one, other } = await start(t);
  let phone: Doc = Automerge.init();
  for (let number = 0; number < 50; number++) phone = set(phone, `field ${number}`);
  phone = await one.sync(phone);
  let laptop: Doc = await other.sync(Automerge.init());

  node.bytes = 0;
  phone = await one.sync(set(phone, "milk"));
  laptop = await other.sync(set(laptop, "tea"));
  phone = await one.sync(phone);
  assert.equal(Object.keys(phone).length, 52);
  assert.deepEqual([{ ...laptop }, { ...node.doc }], [{ ...phone }, { ...phone }]);
  assert.ok(node.bytes < 600, `${node.bytes} bytes for two changes`);

  node.requests = 0;
  assert.equal(await one.sync(phone), phone);
  assert.equal(node.requests, 1);
});

test("a document stays usable after a failed sync, and restores one that the cluster lost", async (t) => {
  const { node, one } = await start(t);
  node.doc = set(node.doc, "tea");
  node.isFull = true;
  let doc = set(Automerge.init(), "milk");
  await assert.rejects(one.sync(doc), DiskFull);
  node.isFull = false;
  doc = await one.sync(set(doc, "eggs"));
  node.doc = Automerge.init();
  await one.sync(doc);
  assert.deepEqual({ ...node.doc }, { eggs: 1, milk: 1, tea: 1 });
});

test("a document can be changed during an exchange", async (t) => {
  const { node, one } = await start(t);
  node.doc = set(node.doc, "tea");
  let doc = set(Automerge.init(), "milk");
  const exchange = one.exchange(doc);
  doc = set(doc, "eggs");
  doc = await one.sync(Automerge.loadIncremental(doc, await exchange));
  for (const copy of [doc, node.doc]) assert.deepEqual({ ...copy }, { eggs: 1, milk: 1, tea: 1 });
});
