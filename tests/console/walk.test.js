// Walks through the console on real clusters. The steps of a walk build on one another.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { ROOT, launch, visit } from "./browser.js";
import { startCluster } from "./cluster.js";

const HTML = `<img src=x onerror="throw 1"><script>throw 2</script>/?#%&`;

const browser = await launch();
after(() => browser.close());

test("under merganser dev", async (t) => {
  const cluster = await startCluster();
  t.after(cluster.stop);
  const { page, card, version, press, follow, field, sees, changes, download, picture, assertClean } = await visit(
    browser,
    cluster.console,
  );
  let hasFailed = false;
  /** @type {(name: string, work: () => Promise<void>) => Promise<void>} */
  const step = (name, work) =>
    t.test(name, { skip: hasFailed }, async () => {
      hasFailed = true;
      await work().catch(async (error) => {
        t.diagnostic(await page.locator("body").innerText());
        throw error;
      });
      assertClean();
      hasFailed = false;
    });

  await step("only the first browser with a printed address gets in", async () => {
    await sees("as a sees them");
    assert.doesNotMatch(page.url(), /ticket/);
    for (const [method, path] of [
      ["GET", "/v1/keyspaces"],
      ["GET", "/dev/cluster"],
      ["POST", "/dev/command"],
      ["POST", "/dev/session"],
    ]) {
      assert.equal(
        (await fetch(new URL(path, cluster.console), { method, headers: { "merganser-dev-node": "a" } })).status,
        403,
      );
    }
    const second = await visit(browser, cluster.console);
    await second.sees("already used");
    await second.page.goto(cluster.run("dev", "console"));
    await second.follow("Keyspaces");
    await second.sees("No keyspaces yet");
    second.assertClean(403);
    await second.page.close();
  });

  await step("a visitor partitions, writes on both sides and heals, by keyboard", async () => {
    await follow("Try a conflict");
    await press("Store a cart");
    for (const name of ["Partition the network", "Save Ada’s cart", "Save Ben’s cart", "Heal and merge"]) {
      await page.locator("button:focus", { hasText: name }).waitFor();
      if (name.includes("Ben")) await sees("partitioned: a | b c").then(() => picture("tour"));
      await page.keyboard.press("Enter");
    }
    assert.deepEqual(await changes(card("Answer")), [
      ['"milk": 1', '"tea": 2'],
      ['"eggs": 6', '"milk": 3'],
    ]);
    assert.deepEqual(await changes(version("eggs")), [[], ['"eggs": 6']]);
    assert.equal(await card("Causal graph").locator("circle").count(), 4);
    await picture("resolution");
    assertClean(503);
  });

  await step("an undo brings back what the merge dropped, and asks before it replaces a later write", async () => {
    const key = await page.locator("h1").innerText();
    const stored = () => JSON.parse(cluster.run("get", "tour", key));
    await press("Undo to this", version("eggs"));
    await press("Undo");
    await sees('"tea": 2', card("Value"));
    assert.deepEqual(stored(), { bread: 1, eggs: 6, milk: 1, tea: 2 });
    await picture("key");
    await follow("Conflicts");
    await sees("No open conflicts").then(() => picture("conflicts"));
    await follow(key, card("Resolved"));
    await press("Undo to this", version('"milk": 3'));
    await press("Undo");
    await field("Also replace what was written since").check();
    await press("Undo");
    await card("Value").waitFor();
    assert.deepEqual(stored(), { bread: 1, milk: 3 });
    assertClean(412);
  });

  await step("HTML in keys and values stays text, and conflicts are settled by hand", async () => {
    await follow("Keyspaces");
    await press("New keyspace");
    await field("Name").fill("notes");
    await picture("new-keyspace");
    await press("Create");
    await press("New key");
    await field("Key").fill(HTML);
    await field("Value").fill(HTML);
    await field("Content type").fill("text/html");
    await press("Create");
    await sees(HTML, card("Value"));
    cluster.run("put", "notes", HTML, "<b>other</b>", "--blind");
    await follow("Conflicts");
    await follow(HTML, card("Open"));
    assert.deepEqual((await changes(card("Version 2"))).flat().sort(), ["<b>other</b>", HTML]);
    assert.equal(await page.locator("main :is(img, script, b)").count(), 0);
    await assert
      .rejects(page.evaluate("document.body.innerHTML = '<b>'"), /TrustedHTML/)
      .finally(() => assert.throws(assertClean, /TrustedHTML/));
    await picture("open-conflict");
    await press("Keep this", version(HTML));
    await press("Keep");
    await card("Value").waitFor();
    assert.equal(cluster.run("get", "notes", HTML), HTML);

    await Promise.all([page.waitForResponse(/explain/), field("Watch").check()]);
    cluster.run("put", "notes", HTML, "third", "--blind");
    await press("Merge by hand");
    await field("Value").fill("merged");
    await press("Save");
    await sees("merged", card("Value"));
    assert.equal(cluster.run("get", "notes", HTML), "merged");
  });

  await step("an edit does not replace a write that it has not seen", async () => {
    await press("Edit");
    await field("Value").fill("stale");
    cluster.run("put", "notes", HTML, "unseen", "--blind");
    await press("Save");
    await sees("Nothing was written");
    assert.equal(await field("Value").inputValue(), "stale");
    await page.keyboard.press("Escape");
    await version("unseen").waitFor();
    assertClean(412);
  });

  await step("the largest binary value is stored, shown in part, downloaded whole and deleted", async () => {
    const buffer = randomBytes(1 << 20);
    await follow("notes");
    await press("New key");
    await field("Key").fill("..");
    await field("Sort key").fill("é +");
    await field("Or use a file").setInputFiles({ name: "large", mimeType: "image/png", buffer });
    await press("Create");
    await sees("lines not shown", card("Value"));
    await follow("notes");
    await sees("1 MiB", card("Keys")).then(() => picture("keys"));
    await follow(".. › é +");
    assert.ok(buffer.equals(await download()));
    await press("Delete");
    await press("Delete");
    await sees("Readers get no value");
  });

  await step("a plugin is uploaded, checked, tried, attached and rolled back", async () => {
    /** @type {(path: string, name: string) => Promise<void>} */
    const upload = async (path, name) => {
      await follow("Plugins");
      await press("Upload a plugin");
      await field("Module").setInputFiles(join(ROOT, path));
      await field("Name").fill(name);
      await press("Upload");
    };
    await upload("LICENSE", "text");
    await page.locator("dialog .notice.bad").waitFor();
    await press("Cancel");
    assertClean(400);
    await upload("fuzz/corpus/admission/lattice", "unlawful");
    await sees(/^failed$/, card("Law report"));
    await sees(/BROKEN +L1[^]*state 1:/, card("Law report")).then(() => picture("law-report"));
    await upload("plugins/artifacts/template-cart.wasm", "union");
    await sees(/^passed$/, card("Law report"));
    await field("Keyspace").selectOption("tour");
    await press("Dry run");
    await sees("Of 1 conflict, 1 would change and 0 would fail.");
    assert.match(String((await changes(card("Dry run and attach")))[1]), /tea/);
    await picture("dry-run");
    await press("Attach");
    await field("Policy").waitFor();
    await press("Attach");
    await press("Roll back", card("Calls"));
    await press("Roll back");
    await sees("Not attached");
    await follow("Plugins");
    await sees("tour", page.getByRole("row", { name: "json-merge" })).then(() => picture("plugins"));
  });

  await step("an edit of a document is merged, and what it discarded is recovered", async () => {
    await follow("Keyspaces");
    await press("New keyspace");
    await field("Name").fill("docs");
    await field("Policy").selectOption({ label: "json-merge (three-way merge)" });
    await picture("merging-keyspace");
    await press("Create");
    await press("New key");
    await field("Key").fill("plan");
    await field("Value").fill('{"title":"Draft"}');
    await press("Create");
    await press("Edit");
    await field("Value").fill('{"title":"Mine"}');
    cluster.run("patch", "docs", "plan", '{"title":"Theirs","owner":"Ben"}');
    await press("Save");
    await sees("new put", card("Causal graph"));
    await sees("Discarded a change to /title").then(() => picture("discarded"));
    cluster.run("patch", "docs", "plan", '{"due":"May"}');
    await press("Undo to this", version("Theirs"));
    await press("Undo");
    await field("Merge with what was written since").check();
    await press("Undo");
    await sees("Theirs", card("Value")).then(() => picture("recovered"));
    assert.deepEqual(JSON.parse(cluster.run("get", "docs", "plan")), { title: "Theirs", owner: "Ben", due: "May" });
    assertClean(412);
  });

  await step("a partition shows with its hints and traffic, and an isolated node takes writes", async () => {
    await follow("Cluster");
    await press("Isolate c");
    await sees("unreachable", card("Nodes"));
    await sees(/last \d/, card("Throughput"));
    cluster.run("put", "notes", "hinted", "x", "--blind");
    await sees(/\d m?s/, card("Latency").locator("dl"));
    await sees(/^c$/, card("Hints"));
    await field("Theme").selectOption("Dark");
    await picture("cluster");
    await page.getByLabel("Via node").selectOption("c");
    await sees("as c sees them");
    await follow("Keyspaces");
    await follow("notes");
    await press("New key");
    await field("Key").fill("isolated");
    await field("Value").fill("alone");
    await field("Write to one replica, without checking for other writes").check();
    await press("Create");
    await sees("alone", card("Value"));
    await follow("Cluster");
    await press("Heal");
    await card("Nodes").filter({ hasNotText: "unreachable" }).waitFor();
  });
});

test("datacenters show with their lag, get their own copies, and are partitioned with one click", async (t) => {
  const cluster = await startCluster("--datacenters", "eu=3,us=3", "--wan-delay", "80ms");
  t.after(cluster.stop);
  const { card, press, follow, field, sees, picture, assertClean } = await visit(browser, cluster.console);
  await sees("as eu1 sees them", card("Nodes in eu"));
  await follow("Keyspaces");
  await press("New keyspace");
  await field("Name").fill("carts");
  for (const [copies, refusal] of [
    ["eu 3", "such as"],
    ["eu=3, mars=1", /datacenter.*mars|mars.*datacenter/],
  ]) {
    await field("Copies by datacenter").fill(String(copies));
    await press("Create");
    await sees(refusal);
  }
  assertClean(400);
  await field("Copies by datacenter").fill("eu=3, us=2");
  await picture("copies");
  await press("Create");
  await sees("eu=3, us=2 · R=2 W=2");
  await follow("Cluster");
  await sees(/round trip .* lag at most/, card("Nodes in us")).then(() => picture("datacenters"));
  await press("Isolate us");
  await sees("unreachable", card("Nodes in us").locator("header"));
  cluster.run("put", "carts", "ada", "milk", "--blind");
  await picture("datacenters-partitioned");
  await press("Heal");
  await card("Nodes in us").filter({ hasNotText: "unreachable" }).waitFor();
  assertClean();
});

test("daily work: sizes, searches, values, backups and a lost quorum", async (t) => {
  const cluster = await startCluster();
  t.after(cluster.stop);
  const dir = mkdtempSync(join(tmpdir(), "console-files-"));
  t.after(() => rmSync(dir, { recursive: true }));
  mkdirSync(join(dir, "users"));
  for (let index = 0; index < 300; index++) writeFileSync(join(dir, "users", `user:${index}`), "v");
  cluster.run("keyspace", "create", "users");
  cluster.run("import", "--keyspace", "users", join(dir, "users"), "--blind");
  for (const value of ["one", "two"]) cluster.run("put", "users", HTML, value, "--blind");
  cluster.run("keyspace", "create", "tags", "--policy", "or-set");
  cluster.run("apply", "tags", "post", JSON.stringify({ add: "<b>red</b>" }));
  cluster.run("keyspace", "create", "hits", "--policy", "pn-counter");
  cluster.run("apply", "hits", "home", "+4711");
  cluster.run("keyspace", "create", "pads", "--policy", "yjs");
  // A Yjs update that inserts "tea" into the text "t".
  writeFileSync(join(dir, "update"), Buffer.from("01010100040101740374656100", "hex"));
  cluster.run("apply", "pads", "note", "--file", join(dir, "update"));
  const { page, card, press, follow, field, sees, picture, assertClean } = await visit(browser, cluster.console);

  await sees("no backup reported");
  await sees(/^[\d.,]+ [KMGT]iB$/, card("Disks"));
  cluster.run("backup", "create", join(dir, "backups"));
  await sees(/last backup \d.* ago/);

  await follow("Keyspaces");
  const users = page.getByRole("row", { name: "users" });
  await sees(/^301$/, users);
  await users.getByRole("link", { name: "1", exact: true }).waitFor();
  await picture("keyspace-sizes");
  for (const [keyspace, value] of [
    ["hits", "4711"],
    ["pads", '{"t":"tea"}'],
    ["tags", '["<b>red</b>"]'],
  ]) {
    await follow(keyspace);
    await sees(value, card("Keys")).then(() => picture(`values-of-${keyspace}`));
    assert.equal(await page.locator("main b").count(), 0);
    await follow("Keyspaces");
  }

  await follow("users");
  /** @type {(part: string, result: string) => Promise<void>} */
  const find = async (part, result) => {
    await field("Key to find").fill(part);
    await press("Find");
    await sees(result, card("Keys"));
  };
  await find("ER:29", "11 found in 301 keys. The search is complete.").then(() => picture("search"));
  await find("<script>", "1 found in 301 keys. The search is complete.");
  await sees(HTML, card("Keys"));
  assert.equal(await page.locator("main :is(img, script)").count(), 0);
  await find("nobody", "No such key");
  await find("user", "The search is paused.");
  const paused = await card("Keys").getByRole("link").count();
  await press("Continue");
  await card("Keys").getByRole("link").nth(paused).waitFor();
  await field("Match").selectOption("exact");
  await find("user:", "Choose “contains”");

  await press("New key");
  await field("Key").fill("logo");
  await field("Or use a file").setInputFiles(join(ROOT, "docs/images/console.png"));
  await press("Create");
  await sees(/^000000 +89 50 4e 47 .* \.PNG/, card("Value")).then(() => picture("hex-dump"));
  assertClean();

  await follow("Cluster");
  await press("Kill b");
  await press("Kill c");
  await sees("Quorum lost: a cannot reach b, c");
  await sees("No majority").then(() => picture("lost-quorum"));
  await follow("Keyspaces");
  await follow("users");
  await follow("Read from one replica");
  await sees("user:", card("Keys")).then(() => picture("one-replica"));
  assertClean(502, 503);
});

test("an atomic keyspace shows revisions, checks each write and needs a majority", async (t) => {
  const cluster = await startCluster();
  t.after(cluster.stop);
  const { page, card, press, follow, field, sees, picture, assertClean } = await visit(browser, cluster.console);
  const stored = () => JSON.parse(cluster.run("get", "stock", "tea", "--json"));
  /** @param {string} value */
  const create = async (value) => {
    await press("New key");
    await field("Key").fill("tea");
    await field("Value").fill(value);
    await press("Create");
  };
  /** @param {string} value */
  const edit = async (value) => {
    await press("Edit");
    await field("Value").fill(value);
    await press("Save");
    await sees(value, card("Value"));
  };

  await follow("Keyspaces");
  await press("New keyspace");
  await field("Name").fill("stock");
  await field("Read quorum").fill("1");
  await field("Conflict log").selectOption({ index: 1 });
  await field("Policy").selectOption("atomic");
  for (const label of ["Read quorum", "Write quorum", "Conflict log"]) assert.ok(await field(label).isHidden(), label);
  await picture("atomic-keyspace");
  await press("Create");
  await press("Settings");
  await field("Policy").waitFor();
  assert.deepEqual(await field("Policy").locator("option").allTextContents(), ["atomic (no conflicts)"]);
  await press("Cancel");
  await create("ten");
  await sees("ten", card("Value"));
  await edit("nine");
  await sees(`Revision ${stored().revision}`, card("Value")).then(() => picture("atomic-key"));
  assertClean();

  for (const [open, send, theirs] of [
    ["Edit", "Save", "eight"],
    ["Delete", "Delete", "seven"],
  ]) {
    await press(open);
    cluster.run("put", "stock", "tea", theirs, "--blind");
    await press(send);
    await sees("Nothing was written, because the key has changed").then(() => picture(`atomic-changed-${open}`));
    await press("Cancel");
    await sees(theirs, card("Value"));
  }
  assertClean(412);
  await press("Delete");
  await press("Delete");
  await sees("Readers get no value");
  await edit("six");
  assertClean(404);

  await page.goto(page.url().replace("/key?", "/conflicts?"));
  await sees("stock keeps no conflicts").then(() => picture("atomic-conflicts"));
  await follow("Plugins");
  await follow("pn-counter");
  await sees("No keyspace can use this plugin");

  await follow("Cluster");
  await press("Isolate c");
  await sees("unreachable", card("Nodes"));
  await follow("Keyspaces");
  await follow("stock");
  await create("unseen");
  await sees("This key already exists.");
  await press("Cancel");
  await follow("tea");
  await edit("five");
  assert.equal(stored().value.data, "five");
  assertClean(412);
  await page.getByLabel("Via node").selectOption("c");
  await sees("This could not be loaded", card("Value")).then(() => picture("atomic-minority"));
  assertClean(503);
});

test("a node's own console asks for a token, and shows only what its user may see", async (t) => {
  const cluster = await startCluster("--nodes", "1", "--insecure");
  t.after(cluster.stop);
  cluster.run("keyspace", "create", "private");
  cluster.run("put", "private", "hidden-key", "hidden-value", "--blind");
  const { token } = JSON.parse(cluster.run("user", "add", "guest", "--json"));
  const { page, card, press, follow, field, sees, picture, assertClean } = await visit(
    browser,
    `http://${cluster.node}`,
  );
  await field("Access token").fill("wrong");
  await press("Sign in");
  await sees("invalid access token").then(() => picture("sign-in"));
  await field("Access token").fill(token);
  await press("Sign in");
  await follow("private");
  await sees("guest lacks the right read:private", card("Keys")).then(() => picture("no-rights"));
  assert.doesNotMatch(await page.content(), /hidden-|Try a conflict/);
  await press("New key");
  await field("Key").fill("k");
  await press("Create");
  await sees("guest lacks the right write:private");
  await press("Cancel");
  await follow("Conflicts");
  await sees("guest lacks the right read:private", card("Open"));
  await follow("Cluster");
  await sees("guest lacks the right metrics");
  await press("Sign out");
  await field("Access token").waitFor();
  assertClean(401, 403);
});
