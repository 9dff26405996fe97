// What each case begins with: two new gateways, and a document that its first tab creates.

import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import { Gateway } from "./gateway.js";
import { Tab, wordsOf } from "./tab.js";
import { eventually } from "./wait.js";

const KEY_INTERVAL_MS = 200;
const PEOPLE = "abcdefgh";

export async function startFixture(t, { cluster, browser, site, library }) {
  const gateways = [0, 1].map(() => new Gateway(library.name, cluster.addresses));
  const tabs = [];
  let name;
  t.after(async () => {
    if (!t.passed) for (const { log } of gateways) t.diagnostic(`a gateway's errors:\n${log}`);
    await Promise.all(tabs.map((tab) => tab.close()));
    await Promise.all(gateways.map((gateway) => gateway.kill()));
  });
  await Promise.all(gateways.map((gateway) => gateway.start()));

  /** Opens the document in a new tab, without waiting for its content. */
  async function visit(gateway, options) {
    const tab = await Tab.create(browser, gateway, { ...options, site: site.url, name, person: PEOPLE[tabs.length] });
    tabs.push(tab);
    name = await tab.open();
    return tab;
  }

  /** Opens the document in a new tab. The first tab types a word, so that a loaded document is never empty. */
  async function join(gateway, options) {
    const tab = await visit(gateway, options);
    await tab.loaded();
    if (tabs.length === 1) {
      await tab.type();
      await converged([tab]);
    } else {
      assert.notEqual(await tab.run(() => editor.firstText), "", "the document was shown empty");
    }
    return tab;
  }

  /** Reads a document with a plain get, so that no adapter takes part. */
  async function storedText(key = name) {
    const { value } = await cluster.db.keyspace(library.policy).get(key);
    return value ? library.textOf(value) : "";
  }

  /** Waits until the cluster holds exactly the words of these tabs, once each, and the tabs show the same text. */
  function converged(viewers) {
    const ledger = viewers.flatMap((tab) => tab.typed);
    return eventually(async () => {
      const text = await storedText();
      // The diff of a failed `assert.equal` takes long, and would stall the proxies in this process.
      const stored = wordsOf(text);
      const missing = [...new Set(ledger).difference(new Set(stored))];
      assert.ok(missing.length === 0, `${missing.length} edits are not stored, such as ${missing[0]}`);
      assert.ok(stored.length === ledger.length, `more than the ledger is stored: ${text}`);
      for (const [index, tab] of viewers.entries()) {
        assert.ok((await tab.text()) === text, `tab ${index} differs from the stored text`);
      }
    });
  }

  return { cluster, library, gateways, visit, join, storedText, converged, report: (line) => t.diagnostic(line) };
}

/** Lets each tab make `count` edits at the pace of a typist. */
export async function typeSlowly(tabs, count) {
  for (let edit = 0; edit < count; edit++) {
    await Promise.all([setTimeout(KEY_INTERVAL_MS), ...tabs.map((tab) => tab.type())]);
  }
}

/** Lets the tabs type until the promise settles. */
export async function typeDuring(tabs, promise) {
  let isSettled = false;
  Promise.allSettled([promise]).then(() => (isSettled = true));
  while (!isSettled) await typeSlowly(tabs, 1);
  await promise;
}
