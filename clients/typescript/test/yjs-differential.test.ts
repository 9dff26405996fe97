// Compares the `yjs` plugin with Yjs itself. `MERGANSER_YJS_SEEDS=2000` tries more sessions.

import assert from "node:assert/strict";
import { test } from "node:test";
import * as Y from "yjs";
import { load, rootsOf, seeded, session, shuffled, view } from "./yjs-edits.js";
import { apply, merge, query, Rejection } from "./yjs-plugin.js";

const SEEDS = Number(process.env.MERGANSER_YJS_SEEDS ?? 15);
const KEEP_DELETED = '{"keep_deleted":true}';

function applyAll(updates: Uint8Array[], config: string): Buffer {
  let state = apply(undefined, updates[0], config);
  for (const update of updates.slice(1)) state = apply(state, update, config);
  return state;
}

test("shuffled updates give the document that Yjs gives", () => {
  for (let seed = 0; seed < SEEDS; seed++) {
    const random = seeded(seed);
    const config = seed % 3 === 0 ? KEEP_DELETED : "";
    const cutsEmoji = seed % 2 === 0;
    const { updates, states } = session(random, 100, cutsEmoji);
    const withGaps = Y.mergeUpdates(updates.filter(() => random(2) === 0));
    const all = shuffled([...updates, ...states, withGaps], random);
    const state = applyAll(all, config);
    // An edit without effect can cut an emoji in its editor's copy alone, so the editors' states may disagree.
    const compared = cutsEmoji ? merge(shuffled(updates, random), config) : state;
    assert.deepEqual(view(load([compared])), view(load(updates)), `seed ${seed}`);

    const sides = [all.slice(0, 40), all.slice(30)].map((side) => merge(shuffled(side, random), config));
    assert.deepEqual(merge(sides, config), state, `seed ${seed}`);
  }
});

test("a client can follow the states while updates arrive in any order", () => {
  for (let seed = 0; seed < SEEDS; seed++) {
    const random = seeded(seed);
    const { updates } = session(random, 60);
    const follower = new Y.Doc();
    let state: Buffer | undefined;
    for (const update of shuffled(updates, random)) {
      state = apply(state, update);
      Y.applyUpdate(follower, state);
    }
    assert.deepEqual(view(follower), view(load(updates)), `seed ${seed}`);
  }
});

test("the queries agree with Yjs", () => {
  for (let seed = 0; seed < SEEDS; seed++) {
    const { updates, states } = session(seeded(seed), 60);
    const [state, expected] = [merge(updates), load(updates)];
    assert.deepEqual(query(state, "?state-vector"), Buffer.from(Y.encodeStateVector(expected)));
    const behind = load(states.slice(0, 4));
    const difference = query(state, `?since=${Buffer.from(Y.encodeStateVector(behind)).toString("hex")}`);
    for (const { id } of Y.decodeUpdate(difference).structs) {
      assert.ok(id.clock >= Y.getState(behind.store, id.client), `seed ${seed}`);
    }
    Y.applyUpdate(behind, difference);
    assert.deepEqual(view(behind), view(expected), `seed ${seed}`);
  }
});

/** Returns what `?json` should show for a value. */
function shown(value: unknown): unknown {
  if (value instanceof Y.XmlElement) {
    return { name: value.nodeName, attributes: value.getAttributes(), children: value.toArray().map(shown) };
  }
  if (value instanceof Y.Text) return Y.Text.prototype.toString.call(value);
  if (value instanceof Y.Array || value instanceof Y.XmlFragment) return value.toArray().map(shown);
  if (value instanceof Y.Map) return Object.fromEntries([...value].map(([key, member]) => [key, shown(member)]));
  if (value instanceof Y.Doc) return { guid: value.guid };
  return value instanceof Uint8Array ? { bytes: value.length } : value;
}

test("the content agrees with Yjs", () => {
  for (let seed = 0; seed < SEEDS; seed++) {
    const random = seeded(seed);
    const { updates } = session(random, 200, seed % 2 === 0);
    const state = merge(updates, seed % 3 === 0 ? KEEP_DELETED : "");
    const expected = Object.entries(rootsOf(load([state]))).map(([name, type]) => [name, shown(type)]);
    const content = JSON.parse(String(query(state, "?json"))) as object;
    assert.deepEqual(
      { text: "", map: {}, array: [], xml: [], ...content },
      Object.fromEntries(expected),
      `seed ${seed}`,
    );
  }
  const doc = new Y.Doc();
  doc.getArray("a").push([[1_700_000_000_000, 2n ** 62n, NaN, undefined, false, "[", new Uint8Array(3)]]);
  const expected = '{"a":[[1700000000000,4611686018427387904,null,null,false,"[",{"bytes":3}]]}';
  assert.equal(String(query(Y.encodeStateAsUpdate(doc), "?json")), expected);
});

test("a damaged update is rejected, or leaves a document that Yjs can use", () => {
  const counts = { accepted: 0, rejected: 0 };
  for (let seed = 0; seed < SEEDS; seed++) {
    const random = seeded(seed);
    const { updates } = session(random, 40);
    for (let attempt = 0; attempt < 40; attempt++) {
      const index = 1 + random(updates.length - 1);
      const damaged = Uint8Array.from(updates[index]);
      damaged[random(damaged.length)] = random(2) === 0 ? random(12) : random(256);
      const before = merge(updates.slice(0, index));
      let after: Buffer;
      try {
        after = apply(before, damaged);
      } catch (error) {
        if (!(error instanceof Rejection)) throw error;
        counts.rejected++;
        continue;
      }
      counts.accepted++;
      const last = merge([after, ...updates.slice(index + 1)]);
      assert.doesNotThrow(() => JSON.parse(String(query(last, "?json"))));
      for (const states of [[last], [before, after, last]]) {
        assert.doesNotThrow(() => {
          const doc = load(states);
          load([Y.encodeStateAsUpdate(doc)]);
          const { map, array, xml } = rootsOf(doc);
          map.clear();
          array.delete(0, array.length);
          xml.delete(0, xml.length);
        }, `seed ${seed}, attempt ${attempt}`);
      }
    }
  }
  assert.ok(counts.accepted > SEEDS && counts.rejected > SEEDS, JSON.stringify(counts));
});

test("a replaced value whose deletion is late does not break its map", () => {
  const updates: Uint8Array[] = [];
  const [ada, ben] = [new Y.Doc(), new Y.Doc()];
  for (const doc of [ada, ben]) doc.on("update", (update, origin) => origin !== "sync" && updates.push(update));
  const nested = ada.getMap().set("nested", new Y.Map());
  nested.set("key", 1);
  nested.delete("key");
  Y.applyUpdate(ben, Y.mergeUpdates(updates), "sync");
  nested.set("key", 2);
  (ben.getMap().get("nested") as Y.Map<number>).set("key", 3);

  const reader = load([merge(updates.toSpliced(2, 1))]);
  reader.getMap().delete("nested");
  assert.deepEqual(reader.getMap().toJSON(), {});
});

test("overwritten values take no space", () => {
  const doc = new Y.Doc();
  const updates: Uint8Array[] = [];
  doc.on("update", (update) => updates.push(update));
  for (let number = 0; number < 1000; number++) doc.getMap().set("field", `value ${number}`);
  assert.equal(merge(updates).length, Y.encodeStateAsUpdate(doc).length);
});

test("snapshots work if deleted content is kept", () => {
  const doc = new Y.Doc();
  const updates: Uint8Array[] = [];
  doc.on("update", (update) => updates.push(update));
  doc.getText().insert(0, "first draft");
  const snapshot = Y.snapshot(doc);
  doc.getText().delete(0, 6);
  updates.push(Y.encodeStateAsUpdate(doc));
  const atSnapshot = (config: string) =>
    Y.createDocFromSnapshot(load([merge(updates, config)], { gc: false }), snapshot)
      .getText()
      .toString();
  assert.equal(atSnapshot(KEEP_DELETED), "first draft");
  assert.equal(atSnapshot(""), "draft");
});

test("an update in format v2 is rejected", () => {
  const doc = load(session(seeded(1), 20).updates);
  assert.throws(() => apply(undefined, Y.encodeStateAsUpdateV2(doc)), Rejection);
});
