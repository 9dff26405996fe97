// Checks what the console shows when nodes stop, disks fill up and pages are reloaded, and how users get in.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { join } from "node:path";
import { after, test } from "node:test";
import { launch, visit } from "./browser.js";
import { startCluster } from "./cluster.js";

const browser = await launch();
after(() => browser.close());

test("on a cluster with TLS", async (t) => {
  const cluster = await startCluster();
  t.after(cluster.stop);
  const { page, card, press, follow, field, sees, picture, assertClean } = await visit(browser, cluster.console);
  /** @param {string} node */
  const disk = (node) => card("Disks").getByRole("row", { name: new RegExp(`^${node} `) });

  await t.test("a full disk and an old backup stand out", async (t) => {
    await sees("no backup reported", card("Disks"));
    const reports = {
      a: { last_backup_ms: Date.now() - 3 * 86_400_000 },
      b: { full: true, lacking_bytes: 64 << 20 },
      c: { last_backup_ms: Date.now() - 2 * 86_400_000 },
    };
    await page.route(/\/v1\/cluster\?/, async (route) => {
      const json = await (await route.fetch()).json();
      for (const node of json.nodes) node.storage = { ...node.storage, ...Reflect.get(reports, node.name) };
      await route.fulfill({ json });
    });
    t.after(() => page.unroute(/\/v1\/cluster\?/));
    await sees("Disk full on b: puts are refused there until up to 64 MiB more is free.");
    await sees("disk full", card("Nodes").getByRole("row", { name: /^b / }));
    await sees("refused until 64 MiB more is free", disk("b"));
    await sees("accepted", disk("a"));
    await sees("last backup 2 d ago", card("Disks").locator(".badge.warn")).then(() => picture("full-disk"));
    assertClean();
  });

  await t.test("the tour survives a reload, and follows a network that was healed elsewhere", async () => {
    /** @param {string} name */
    const isAt = (name) => sees(name, page.locator("[aria-current=step]"));
    await follow("Try a conflict");
    await press("Store a cart");
    await press("Partition the network");
    await press("Save Ada’s cart");
    await sees("saved");
    await field("Ben’s change").fill('{"jam":1}');
    await page.reload();
    await isAt("Write on both sides");
    assert.equal(await field("Ben’s change").inputValue(), '{"jam":1}');
    for (const heal of [() => press("Heal"), () => cluster.run("dev", "heal")]) {
      await heal();
      await isAt("Partition the network");
      await sees("connected", page.locator(".wire"));
      await press("Partition the network");
      await isAt("Write on both sides");
    }
    await press("Start over");
    await isAt("Store a cart");
    await page.getByText("The network is partitioned").waitFor({ state: "detached" });
    assertClean(503);
  });

  await t.test("a node's own console takes its user from a client certificate", async (t) => {
    cluster.run("user", "add", "guest");
    const [origin, dir] = [`https://${cluster.node}`, String(cluster.tls)];
    const own = await visit(browser, origin, {
      // The browser does not know the cluster's certificate authority.
      ignoreHTTPSErrors: true,
      clientCertificates: [{ origin, certPath: join(dir, "tls.crt"), keyPath: join(dir, "tls.key") }],
    });
    t.after(() => own.page.close());
    await own.sees("as a sees them");
    await own.sees(/^operator$/, own.page.locator("aside"));
    await own.follow("Keyspaces");
    await own.press("New keyspace");
    await own.field("Name").fill("certified");
    await own.press("Create");
    await own.sees("No keys here");
    own.assertClean();
  });

  await t.test("stopped nodes are not said to work, and the page recovers when they start", async () => {
    await follow("Cluster");
    await sees("accepted", disk("b"));
    await press("Kill b");
    await disk("b").filter({ hasNotText: "accepted" }).waitFor();
    await sees("last backup unknown", card("Disks"));
    await press("Kill c");
    await sees("No majority");
    await follow("Keyspaces");
    await press("New keyspace");
    await field("Name").fill("late");
    await press("Create");
    await sees(/no majority.*nothing was changed/);
    assert.doesNotMatch(await page.locator("dialog").innerText(), /unaffected/);
    await press("Cancel");

    await follow("Cluster");
    for (const start of [() => press("Start a"), () => cluster.run("dev", "restart", "a")]) {
      await press("Kill a");
      await sees("This could not be loaded", page.locator("main > .failure"));
      await sees("No node is running.").then(() => picture("no-node"));
      await start();
      await sees("as a sees them");
    }
    assertClean(502, 503);
  });
});

test("a plaintext cluster with users starts again, and its console needs no token", async (t) => {
  let cluster = await startCluster("--nodes", "1", "--insecure");
  t.after(() => cluster.stop());
  const { operator_token_file } = JSON.parse(cluster.run("user", "add", "guest", "--json"));
  const entersAsOperator = async () => {
    const { page, sees, assertClean } = await visit(browser, cluster.console);
    await sees("as a sees them");
    await sees(/^operator$/, page.locator("aside"));
    assertClean();
    await page.close();
  };
  await entersAsOperator();
  cluster = await cluster.restart();
  await entersAsOperator();

  // The token in the file is no longer valid after this.
  const token = cluster.run("--token-file", operator_token_file, "user", "renew", "operator");
  cluster = await cluster.restart();
  const { press, follow, field, sees } = await visit(browser, cluster.console);
  await field("Access token").fill(token);
  await press("Sign in");
  await follow("Cluster");
  await sees("as a sees them");
});

test("nothing is forwarded to the port of a stopped node", async (t) => {
  const cluster = await startCluster("--nodes", "1", "--insecure");
  t.after(cluster.stop);
  const { origin, hash } = new URL(cluster.console);
  const headers = { "merganser-dev-key": hash.split("=")[1], "merganser-dev-node": "a" };
  const session = await fetch(`${origin}/dev/session`, { method: "POST", headers });
  headers["merganser-dev-key"] = (await session.json()).key;
  assert.ok((await fetch(`${origin}/dev/command`, { method: "POST", headers, body: "kill a" })).ok);

  let connections = 0;
  const other = createServer((socket) => {
    connections++;
    socket.destroy();
  });
  await once(other.listen(Number(cluster.node.split(":")[1]), "127.0.0.1"), "listening");
  t.after(() => other.close());
  assert.equal((await fetch(`${origin}/v1/keyspaces`, { headers })).status, 502);
  assert.equal(connections, 0);
});
