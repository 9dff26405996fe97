// Runs the cases with each library, on one cluster. The short run gives the later libraries only the basic case.

import { execSync } from "node:child_process";
import { after, afterEach, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import * as cases from "./cases.js";
import { startCluster } from "./cluster.js";
import { startFixture } from "./fixture.js";
import { LIBRARIES } from "./libraries.js";
import { startSite } from "./site.js";

const BASIC = { "edits and cursors cross gateways": cases.acrossGateways };
const SHORT = {
  ...BASIC,
  "a large paste stops only its tab": cases.largePaste,
  "acknowledged edits survive a lost quorum": cases.lostQuorum,
};
const LONG = {
  "nodes and gateways are killed in turn": cases.killsInTurn,
  "a reconnect acknowledges nothing early": cases.reconnects,
  "offline edits survive a reload": cases.offlineEdits,
  "a dead gateway's cursors leave": cases.deadCursors,
  "renewing tokens loses nothing": cases.renewedTokens,
  "an expired tab receives nothing": cases.expiredToken,
  "a read-only tab stores nothing": cases.readOnlyTab,
  "no document opens empty without a quorum": cases.openWithoutQuorum,
  "closed documents leave no watch": cases.closedDocuments,
};

function casesFor(library) {
  if (process.env.MERGANSER_LONG_TESTS === "all") return { ...SHORT, ...LONG };
  return library === LIBRARIES[0] ? SHORT : BASIC;
}

let cluster;
let browser;
before(async () => {
  cluster = await startCluster();
  browser = await chromium.launch({
    executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
    args: [
      "--disable-gpu",
      "--disable-quic",
      "--disable-background-networking",
      "--disable-component-update",
      // Each context would otherwise render popups for its address bar, which cost more than the page.
      "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup",
    ],
  });
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

for (const library of LIBRARIES) {
  describe(library.name, () => {
    let site;
    before(async () => {
      await cluster.createKeyspaces(library.policy);
      site = await startSite(library.name);
    });
    after(() => site?.close());
    // A case that fails may leave nodes down.
    afterEach(() => cluster.restart());

    for (const [name, run] of Object.entries(casesFor(library))) {
      test(name, async (t) => run(await startFixture(t, { cluster, browser, site, library })));
    }
  });
}
