// What must hold with every library. Times are reported but not asserted, because they depend on the machine.
//
// An edit is acknowledged when Hocuspocus's provider has no unsynced changes, or when automerge-repo's remote heads
// include it. y-websocket has no acknowledgements, so it must keep what a get returned before the next save.

import assert from "node:assert/strict";
import { typeDuring, typeSlowly } from "./fixture.js";
import { wordsOf } from "./tab.js";
import { eventually, PATIENCE_MS } from "./wait.js";

/** So many edits take longer than a gateway waits between saves. */
const EDITS_OF_A_SAVE = 12;
/** So many edits take longer than the timeouts of a gateway's requests. */
const EDITS_OF_AN_OUTAGE = 175;
const CLOSE_EXPIRED = 4000;

export async function killsInTurn({ cluster, gateways, join, converged, report }) {
  const tabs = [];
  for (const gateway of [...gateways, ...gateways]) tabs.push(await join(gateway));

  for (const { name } of cluster.nodes) {
    await typeDuring(tabs, cluster.kill(name));
    await typeSlowly(tabs, EDITS_OF_A_SAVE);
    await typeDuring(tabs, cluster.restart(name));
  }
  for (const [index, gateway] of gateways.entries()) {
    // One of its tabs fails over, and the other waits for it.
    const moved = tabs[index];
    const before = await moved.run(() => editor.connections);
    moved.proxy.routeTo(gateways[1 - index]);
    await gateway.kill();
    await typeDuring(
      tabs,
      moved.until((before) => editor.connections > before, before),
    );
    await typeDuring(tabs, gateway.start());
    await typeSlowly(tabs, EDITS_OF_A_SAVE);
  }

  const end = Date.now();
  await converged(tabs);
  const edits = tabs.flatMap((tab) => tab.typed).length;
  report(`all copies of ${edits} edits agreed ${Date.now() - end} ms after the last (target: 10 s)`);
}

export async function lostQuorum({ cluster, library, gateways, join, storedText, converged, report }) {
  const tabs = [];
  for (const gateway of [gateways[0], ...gateways]) tabs.push(await join(gateway, { usesIndexedDb: true }));
  const acknowledged = async () => (await Promise.all(tabs.map((tab) => tab.acknowledged()))).flat();
  await typeSlowly(tabs, 3);
  let promised = tabs.flatMap((tab) => tab.typed);
  if (library.acknowledges) {
    await eventually(async () => assert.deepEqual(await acknowledged(), promised));
  } else {
    await converged(tabs);
    // A get may return a save that only one node has yet. A gateway begins the next one after a quorum has it.
    await typeSlowly(tabs, 1);
    await converged(tabs);
  }

  await typeDuring(tabs, cluster.kill("b", "c"));
  await typeSlowly(tabs, 3);
  // The first tab keeps the document open. One tab returns with nothing that its gateway lacks, and the other comes
  // from another gateway with new edits. Neither handshake may pass for an acknowledgement.
  const [staying, returning, moving] = tabs;
  const reconnect = async (tab, edits) => {
    const before = await tab.run(() => editor.connections);
    tab.proxy.cut();
    await typeSlowly([tab], edits);
    tab.proxy.routeTo(gateways[0]);
    await tab.until((before) => editor.connections > before, before);
  };
  await Promise.all([reconnect(returning, 0), reconnect(moving, 3)]);
  await typeSlowly([staying], EDITS_OF_A_SAVE);

  await Promise.all(gateways.map((gateway) => gateway.kill()));
  if (library.acknowledges) promised = await acknowledged();
  await Promise.all(tabs.map((tab) => tab.leave()));
  // What only the last node has was never on a quorum, so that node must not answer.
  await cluster.kill("a");
  await cluster.restart("b", "c");
  const stored = new Set(wordsOf(await eventually(storedText)));
  assert.deepEqual(
    promised.filter((word) => !stored.has(word)),
    [],
  );
  report(`${tabs.flatMap((tab) => tab.typed).length} edits typed, ${promised.length} promised, ${stored.size} stored`);

  // The rest returns from IndexedDB.
  await Promise.all([cluster.restart("a"), ...gateways.map((gateway) => gateway.start())]);
  await Promise.all(tabs.map((tab) => tab.open()));
  await converged(tabs);
}

/** A gateway could be killed at any moment, so an edit must be stored by the time that it is acknowledged. */
export async function reconnects({ library, gateways, join, storedText, converged }) {
  const tabs = [await join(gateways[0]), await join(gateways[1])];
  const [tab] = tabs;
  for (const gateway of [...gateways, ...gateways]) {
    tab.proxy.cut();
    // A provider may queue these, and then mistake their acknowledgements for those of later edits.
    await typeSlowly(tabs, 3);
    const last = await tab.type(50);
    tab.proxy.routeTo(gateway);
    const deadline = performance.now() + PATIENCE_MS;
    for (let checksSinceSave = 0; checksSinceSave < 5;) {
      assert.ok(performance.now() < deadline, "the edits were not stored");
      await tab.type();
      const acknowledged = library.acknowledges ? await tab.acknowledged() : [];
      const stored = new Set(wordsOf(await eventually(storedText)));
      assert.deepEqual(
        acknowledged.filter((word) => !stored.has(word)),
        [],
      );
      if (stored.has(last)) checksSinceSave++;
    }
  }
  await converged(tabs);
  if (library.acknowledges) await eventually(async () => assert.deepEqual(await tab.acknowledged(), tab.typed));
}

export async function offlineEdits({ gateways, join, converged }) {
  const online = await join(gateways[0]);
  const offline = await join(gateways[0], { usesIndexedDb: true });
  offline.proxy.cut();
  await offline.type(5000);
  await online.type(20);
  await offline.leave();
  await converged([online]);

  await offline.open();
  offline.proxy.routeTo(gateways[1]);
  await converged([online, offline]);
}

export async function acrossGateways({ gateways, join, converged, report }) {
  const ROUNDS = 10;
  const tabs = [await join(gateways[0]), await join(gateways[1])];
  const delays = { edits: [], cursors: [] };
  for (let round = 0; round < ROUNDS; round++) {
    const [sender, receiver] = round % 2 === 0 ? tabs : tabs.toReversed();
    const typedAt = Date.now();
    const word = await sender.type();
    delays.edits.push((await receiver.until((word) => editor.text().includes(word) && Date.now(), word)) - typedAt);

    const movedAt = Date.now();
    await sender.run((word) => editor.setCursor(word), word);
    const seenAt = await receiver.until((word) => editor.cursors().includes(word) && Date.now(), word);
    delays.cursors.push(seenAt - movedAt);
  }
  await converged(tabs);
  for (const [what, times] of Object.entries(delays)) {
    times.sort((a, b) => a - b);
    report(`${what} crossed in a median of ${times[ROUNDS / 2]} ms, and at most ${times.at(-1)} ms (target: 250 ms)`);
  }
}

export async function deadCursors({ gateways, join, report }) {
  const viewer = await join(gateways[0]);
  const [kept, lost] = [await join(gateways[0]), await join(gateways[1])];
  await kept.run(() => editor.setCursor("kept"));
  await lost.run(() => editor.setCursor("lost"));
  await viewer.until(() => editor.cursors().includes("kept") && editor.cursors().includes("lost"));

  await gateways[1].kill();
  const killedAt = Date.now();
  await viewer.until(() => editor.cursors().includes("kept") && !editor.cursors().includes("lost"));
  report(`the cursor left after ${Date.now() - killedAt} ms (target: 35 s)`);
}

export async function renewedTokens({ gateways, join, converged }) {
  const tabs = [];
  for (const gateway of gateways) tabs.push(await join(gateway, { tokenLifetimeMs: 5000 }));
  const hasExpiredThrice = (code) => editor.connections > 3 && editor.closes.some((close) => close.code === code);
  await typeDuring(tabs, Promise.all(tabs.map((tab) => tab.until(hasExpiredThrice, CLOSE_EXPIRED))));
  await converged(tabs);
}

export async function expiredToken({ gateways, join, converged }) {
  const writer = await join(gateways[0]);
  const expired = await join(gateways[0], { tokenLifetimeMs: 5000 });
  const closedAfter = (time) => expired.until((time) => editor.closes.some(({ at }) => at >= time), time);
  await closedAfter(await expired.run(() => app.stopRenewing()));

  await expired.type();
  const known = await expired.text();
  await writer.run(() => editor.setCursor("secret"));
  await writer.type(5);
  await converged([writer]);
  // The provider keeps trying its old token. Of two attempts that end now, one began after the edits.
  await closedAfter(Date.now());
  await closedAfter(Date.now());
  assert.equal(await expired.text(), known);
  assert.equal(await expired.run(() => editor.cursors().includes("secret")), false);
  await writer.type();
  await converged([writer]);

  await expired.run(() => app.signIn({}));
  await converged([writer, expired]);
}

export async function readOnlyTab({ library, gateways, join, converged }) {
  const writer = await join(gateways[0]);
  const reader = await join(gateways[0], { readOnly: true });
  const typeAndCheck = async () => {
    await typeSlowly([reader, writer], EDITS_OF_A_SAVE);
    await reader.until((word) => editor.text().includes(word), writer.typed.at(-1));
    await writer.type();
    await converged([writer]);
    if (library.acknowledges) assert.deepEqual(await reader.acknowledged(), []);
  };
  await typeAndCheck();
  // After a reconnect, the edits come in the handshake.
  reader.proxy.cut();
  reader.proxy.routeTo(gateways[1]);
  await typeAndCheck();
}

export async function largePaste({ library, gateways, join, converged }) {
  const others = [await join(gateways[0]), await join(gateways[1])];
  const paster = await join(gateways[0]);
  // Like an image, random bytes cannot be compressed.
  await paster.run(() => editor.paste(new Uint8Array(3_000_000).map(() => Math.random() * 256)));
  await typeDuring(
    others,
    paster.until(() => editor.wasRefused),
  );

  await typeSlowly(others, 5);
  await converged(others);
  for (const tab of others) {
    assert.equal(await tab.run(() => editor.hasImage()), false);
    if (library.acknowledges) await eventually(async () => assert.deepEqual(await tab.acknowledged(), tab.typed));
  }
}

export async function openWithoutQuorum({ cluster, gateways, visit, join, converged }) {
  // The node that remains has never seen the document, and neither has the second gateway.
  await cluster.kill("a");
  const writer = await join(gateways[0]);
  await cluster.kill("b", "c");
  await cluster.restart("a");

  const late = await visit(gateways[1]);
  await late.until(() => editor.connections > 0);
  await typeSlowly([writer], EDITS_OF_AN_OUTAGE);
  await cluster.restart();
  await late.loaded();
  assert.equal(wordsOf(await late.run(() => editor.firstText))[0], writer.typed[0]);
  await late.type();
  await converged([writer, late]);
}

export async function closedDocuments({ cluster, gateways, join, storedText, report }) {
  const DOCUMENTS = 1000;
  const OPEN_IN_A_TAB = 25;
  const tabs = [await join(gateways[0]), await join(gateways[1])];

  const editAndClose = async (tab) => {
    const names = await tab.run(
      ({ url, length }) => {
        globalThis.editors = [];
        while (editors.length < length) editors.push(new app.Editor({ url, beside: editors[0] }));
        for (const each of editors) each.append(each.name);
        return editors.map((each) => each.name);
      },
      { url: tab.proxy.url, length: OPEN_IN_A_TAB },
    );
    for (const name of names) await eventually(async () => assert.equal(await storedText(name), name));
    await eventually(async () => assert.ok((await cluster.watches()) >= OPEN_IN_A_TAB));
    await tab.run(() => Promise.all(editors.map((each) => each.close())));
  };
  for (let done = 0; done < DOCUMENTS; done += tabs.length * OPEN_IN_A_TAB) await Promise.all(tabs.map(editAndClose));

  // The last document loses its tabs without notice.
  for (const tab of tabs) tab.proxy.cut();
  const closedAt = Date.now();
  await eventually(async () => assert.equal(await cluster.watches(), 0));
  report(`the last watch ended after ${Date.now() - closedAt} ms`);
}
