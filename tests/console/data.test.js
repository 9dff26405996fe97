// Checks that the console neither loses nor alters data, nor hides that data is unavailable.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, test } from "node:test";
import { ROOT, launch, visit } from "./browser.js";
import { startCluster } from "./cluster.js";

const WEEK_MS = 7 * 86_400_000;
const ONE_SIDE = "Write to one replica, without checking for other writes";

const [browser, cluster] = await Promise.all([launch(), startCluster("--insecure")]);
after(() => Promise.all([browser.close(), cluster.stop()]));
const { page, card, version, press, follow, field, sees, picture, assertClean } = await visit(browser, cluster.console);
await sees("as a sees them");
afterEach(() => assertClean());

/** Sends a request as another client. @type {(path: string, init?: RequestInit) => Promise<Response>} */
const request = (path, init) => fetch(`http://${cluster.node}/v1/keyspaces/${path}`, init);

/** @type {(method: string, path: string, body?: BodyInit) => Promise<void>} */
async function send(method, path, body) {
  const response = await request(path, { method, body });
  assert.ok(response.ok, await response.text());
}

/** @type {(name: string, settings: object) => Promise<void>} */
const create = (name, settings) => send("PUT", name, JSON.stringify(settings));

/** Replaces whatever a key holds. @type {(keyspace: string, key: string, value: BodyInit, query?: string) => Promise<void>} */
async function put(keyspace, key, body, query = "") {
  const path = `${keyspace}/keys/${key}`;
  const context = (await request(path)).headers.get("merganser-context");
  const headers = new Headers(context ? { "merganser-context": context } : { "if-none-match": "*" });
  const response = await request(`${path}?${query}`, { method: "PUT", body, headers });
  assert.ok(response.ok, await response.text());
}

/** @type {(keyspace: string, key: string) => Promise<string>} */
const text = async (keyspace, key) => (await request(`${keyspace}/keys/${key}`)).text();

/** @type {(keyspace: string, key: string) => Promise<string>} */
const total = async (keyspace, key) => (await request(`${keyspace}/keys/${key}/query`)).text();

/** @type {(keyspace: string, key: string) => Promise<string | null>} */
const expiry = async (keyspace, key) =>
  (await request(`${keyspace}/keys/${key}`)).headers.get("merganser-expires-at-ms");

/** A node moves an expiry by the time that the put takes. @type {(keyspace: string, key: string, at: string | null) => Promise<void>} */
async function assertExpiry(keyspace, key, at) {
  const now = await expiry(keyspace, key);
  assert.ok(at && Math.abs(Number(now) - Number(at)) < 60_000, `${keyspace} expires at ${now} instead of ${at}`);
}

/** Loads a page afresh. @type {(address: string, title: string) => Promise<void>} */
async function show(address, title) {
  await page.goto("about:blank");
  await page.goto(new URL(`/console/#/${address}`, cluster.console).href);
  await page.getByRole("heading", { name: title, exact: true, level: 1 }).waitFor();
}

/** @type {(keyspace: string, key: string) => Promise<void>} */
const showKey = (keyspace, key) => show(`key?keyspace=${keyspace}&key=${Buffer.from(key).toString("hex")}`, key);

/** Submits a dialog, and waits until it has succeeded. @param {string} label */
async function submit(label) {
  await press(label);
  await page.locator("dialog").waitFor({ state: "detached" });
}

/** @param {string} value */
async function beginEdit(value) {
  await press("Edit");
  await field("Value").fill(value);
}

/**
 * Lets the page's next write arrive, and loses its reply in the network, at a proxy, or halfway.
 * @param {"network" | "proxy" | "body"} where
 */
const loseReply = (where) =>
  page.evaluate((where) => {
    const real = fetch;
    window.fetch = async (request) => {
      const response = await real(request);
      if (/** @type {Request} */ (request).method === "GET") return response;
      window.fetch = real;
      if (where === "network") throw new TypeError("Failed to fetch");
      return where === "proxy" ? new Response("Bad Gateway", { status: 502 }) : new Response("{");
    };
  }, where);

/** Submits a dialog, and loses the reply. @type {(label: string, where?: Parameters<typeof loseReply>[0]) => Promise<void>} */
async function submitInVain(label, where = "network") {
  await loseReply(where);
  await press(label);
  await sees("may still take effect");
}

await create("siblings", { policy: "siblings" });
await create("lww", { policy: "lww" });
await create("atomic", { policy: "atomic" });
await create("docs", { policy: "json-merge" });
await create("texts", { policy: "text-merge" });
await create("hits", { policy: "pn-counter" });

test("an operation whose reply was lost counts once, and the next one counts too", async () => {
  await send("POST", "hits/keys/home/apply", "+5");
  await showKey("hits", "home");
  for (const [where, expected] of /** @type {const} */ ([
    ["network", "15"],
    ["proxy", "25"],
    ["body", "35"],
  ])) {
    await press("Apply an operation");
    await field("Operation").fill("+10");
    await submitInVain("Apply", where);
    assert.ok(await field("Operation").isDisabled());
    await picture("uncertain-write");
    const [resend] = await Promise.all([page.waitForRequest(/apply/), submit("Apply")]);
    assert.match(resend.url(), /retry_of_ms_ago=[1-9]/);
    assert.equal(await total("hits", "home"), expected);
  }
});

test("an operation is not resent once its key may have forgotten it", async () => {
  await send("POST", "hits/keys/late/apply", "+5");
  await showKey("hits", "late");
  await press("Apply an operation");
  await field("Operation").fill("+10");
  await submitInVain("Apply");
  await page.evaluate(() => {
    const later = Date.now() + 601_000;
    Date.now = () => later;
  });
  await press("Apply");
  await sees("too old to repeat safely");
  await press("Cancel");
  await sees("15", card("Value"));
});

test("a resent creation, edit, delete or resolution succeeds, and takes effect once", async () => {
  for (const keyspace of ["siblings", "lww", "atomic", "docs"]) {
    await show(`keyspace?keyspace=${keyspace}`, keyspace);
    await press("New key");
    await field("Key").fill("resent");
    await field("Value").fill("[1]");
    await submitInVain("Create");
    await submit("Create");
    await beginEdit("[1,2]");
    await submitInVain("Save");
    await submit("Save");
    assert.equal(await text(keyspace, "resent"), "[1,2]", keyspace);
    await press("Delete");
    await submitInVain("Delete");
    await submit("Delete");
    await sees("Readers get no value");
  }
  assertClean(404);
  for (const value of ["one", "two"]) await send("PUT", "siblings/keys/picked?blind", value);
  await showKey("siblings", "picked");
  await press("Keep this", version("one"));
  await submitInVain("Keep");
  await put("siblings", "picked", "later");
  await submit("Keep");
  assert.equal(await text("siblings", "picked"), "later");
});

test("a refused resend does not claim that nothing was written", async () => {
  await put("lww", "refused", "first");
  await showKey("lww", "refused");
  await beginEdit("mine");
  await submitInVain("Save");
  const json = { problem: "changed", effect: "none", detail: "the key has changed" };
  await page.route(/retry_of_ms_ago/, (route) => route.fulfill({ status: 412, json }), { times: 1 });
  await press("Save");
  await sees("The first attempt may have taken effect");
  await press("Cancel");
  await sees("mine", card("Value"));
  assertClean(412);
});

test("an edit keeps the bytes and line endings that the user did not touch", async () => {
  const stored = async () => Buffer.from(await (await request("lww/keys/bytes")).arrayBuffer()).toString("hex");
  /** @type {(hex: string, change: () => Promise<unknown>, expected: string) => Promise<void>} */
  const check = async (hex, change, expected) => {
    await put("lww", "bytes", Buffer.from(hex, "hex"));
    await showKey("lww", "bytes");
    await press("Edit");
    await change();
    await submit("Save");
    assert.equal(await stored(), expected);
  };
  const hexOf = (text = "") => Buffer.from(text).toString("hex");
  const append = async (text = "") => {
    await field("Value").press("Control+End");
    await field("Value").pressSequentially(text);
  };
  const refused = async () => {
    await field("Edit as").selectOption("Text");
    await sees("not UTF-8").then(() => picture("not-text"));
  };
  await check("ff4142", refused, "ff4142");
  await check("efbbbf000d0a410a", () => field("Edit as").selectOption("Text"), "efbbbf000d0a410a");
  await check(hexOf("cafe"), () => field("Edit as").selectOption("Hexadecimal"), hexOf("cafe"));
  await check(
    hexOf("\na\r\nb\nc\rd"),
    () => append("!").then(() => picture("mixed-endings")),
    hexOf("\na\r\nb\nc\rd!"),
  );
  await check(hexOf("a\r\nb"), () => append("\nc"), hexOf("a\r\nb\r\nc"));

  await create("configured", { policy: "json-merge", plugin_config: "{\r\n\n}" });
  await show("keyspace?keyspace=configured", "configured");
  await press("Settings");
  await field("Plugin configuration").press("Control+End");
  await field("Plugin configuration").press("Space");
  await submit("Save");
  assert.equal((await (await request("configured")).json()).settings.plugin_config, "{\r\n\n} ");
});

/** Undoes the newest resolution of the key that is shown. @type {(key: string, wanted: string) => Promise<void>} */
async function beginUndo(key, wanted) {
  await follow(key, card("Past resolutions"));
  await press("Undo to this", version(wanted));
}

test("resolutions by hand can be undone, in keyspaces that the form has created", async () => {
  for (const [keyspace, label] of [
    ["kept", "siblings"],
    ["merged", "text-merge (three-way merge)"],
  ]) {
    await show("keyspaces", "Keyspaces");
    await press("New keyspace");
    await field("Name").fill(keyspace);
    await field("Policy").selectOption({ label });
    assert.equal(await field("Conflict log").inputValue(), `${WEEK_MS}`);
    await submit("Create");
    for (const key of ["picked", "typed"]) {
      for (const value of ["first\n", "second\n"]) await send("PUT", `${keyspace}/keys/${key}?blind`, value);
      await showKey(keyspace, key);
      await (key === "picked" ? press("Keep this", version("first")) : press("Merge by hand"));
      await sees("You can undo that").then(() => picture(`resolve-${key}`));
      if (key === "typed") await field("Value").fill("first\n");
      await submit(key === "picked" ? "Keep" : "Save");
      assert.equal(await text(keyspace, key), "first\n");
      await beginUndo(key, "second");
      await sees("by hand", page.locator(".heading")).then(() => picture("undo-by-hand"));
      await submit("Undo");
      assert.equal(await text(keyspace, key), "second\n");
    }
  }
});

test("what an attached resolver has discarded is recovered after a rollback", async () => {
  for (const [plugin, merge] of [
    ["lww", "read"],
    ["json-merge", "write"],
  ]) {
    const keyspace = `attached-${plugin}`;
    await create(keyspace, { policy: "siblings", ancestors: 4, conflict_log_ms: 0, write_back_delay_ms: 0 });
    const prices = ['{"price":10}', '{"price":20}'];
    for (const value of prices) await send("PUT", `${keyspace}/keys/tea?blind`, value);
    await show("plugins", "Plugins");
    await follow(plugin);
    await field("Keyspace").selectOption(keyspace);
    await press("Attach");
    assert.equal(await field("Conflict log").inputValue(), `${WEEK_MS}`);
    await picture(`attach-${plugin}`);
    await submit("Attach");
    const { settings } = await (await request(keyspace)).json();
    assert.deepEqual([settings.conflict_log_ms, settings.merge], [WEEK_MS, merge]);

    const winner = await text(keyspace, "tea");
    await show(`conflicts?keyspace=${keyspace}`, "Conflicts");
    await sees("No open conflicts");
    await follow(keyspace);
    await press("Roll back");
    await submit("Roll back");
    await showKey(keyspace, "tea");
    const loser = String(prices.find((it) => it !== winner));
    await beginUndo("tea", `"price": ${JSON.parse(loser).price}`);
    await submit("Undo");
    assert.equal(await text(keyspace, "tea"), loser);
  }
});

test("the form turns the log off and merges at read only if the user says so", async () => {
  await create("declined", { policy: "siblings" });
  await show("keyspace?keyspace=declined", "declined");
  await press("Settings");
  await field("Policy").selectOption({ label: "json-merge (three-way merge)" });
  await field("Merge concurrent puts").selectOption("At read");
  await field("Conflict log").selectOption("Off");
  await submit("Save");
  const { settings } = await (await request("declined")).json();
  assert.deepEqual([settings.conflict_log_ms ?? 0, settings.merge], [0, "read"]);
});

test("a second undo that merges brings back its version whole, or is refused", async () => {
  const [alps, coast] = [
    { to: "Alps", pack: ["map"] },
    { to: "Coast", pack: ["towel"] },
  ];
  for (const key of ["trip", "edited-trip"]) {
    const stored = async () => JSON.parse(await text("docs", key));
    await put("docs", key, JSON.stringify({ to: "Home", pack: [] }));
    await showKey("docs", key);
    await beginEdit(JSON.stringify(coast));
    await put("docs", key, JSON.stringify(alps));
    await submit("Save");
    await press("Undo to this", version("Alps"));
    await submit("Undo");
    assert.deepEqual(await stored(), alps);
    if (key === "edited-trip") await put("docs", key, JSON.stringify({ ...alps, days: 3 }));
    await beginUndo(key, "Coast");
    await press("Undo");
    await field("Merge with what was written since").check();
    if (key === "trip") {
      await submit("Undo");
      assert.deepEqual(await stored(), coast);
    } else {
      await press("Undo");
      await sees("nothing was done").then(() => picture("undo-refused"));
      assert.deepEqual(await stored(), { ...alps, days: 3 });
    }
  }
  assertClean(412);
});

test("an edit of a lattice keeps its expiry", async () => {
  const body = readFileSync(join(ROOT, "fuzz/corpus/admission/lattice"));
  assert.ok((await fetch(`http://${cluster.node}/v1/plugins?name=plain`, { method: "POST", body })).ok);
  await create("lattice", { policy: "plain", allow_unlawful_plugin: true });
  await send("PUT", "lattice/keys/k?ttl_ms=3600000", "a");
  const at = await expiry("lattice", "k");
  await showKey("lattice", "k");
  await beginEdit("b");
  await submit("Save");
  await assertExpiry("lattice", "k", at);
});

test("an edit that leaves a conflict, and a delete that would leave a value, say so", async () => {
  await put("texts", "overlap", "one\n");
  await showKey("texts", "overlap");
  await beginEdit("mine\n");
  await put("texts", "overlap", "theirs\n");
  await submit("Save");
  await sees("the key has an open conflict of 2 versions", page.locator(".toast.warn"));
  await version("theirs").waitFor();
  await picture("unresolved-edit");

  await send("POST", "hits/keys/kept/apply", "+10");
  await showKey("hits", "kept");
  await press("Delete");
  await send("POST", "hits/keys/kept/apply", "+1");
  await press("Delete");
  await sees("Nothing was written, because the key has changed meanwhile");
  await press("Cancel");
  await sees("11", card("Value"));
  assertClean(412);
});

test("a replicated type that lacks writes shows the reason instead of a value", async () => {
  await send("POST", "hits/keys/partial/apply", "+1");
  const detail = "the key is unresolved: an operand is quarantined";
  const json = { status: 409, problem: "unresolved", effect: "none", detail };
  const query = new RegExp(`/${Buffer.from("partial").toString("hex")}/query`);
  await page.route(query, (route) => route.fulfill({ status: 409, json }));
  await showKey("hits", "partial");
  await sees(detail, card("Value"));
  await follow("hits");
  await card("Keys").getByTitle(detail).waitFor();
  await page.unroute(query);
  assertClean(409);
});

test("a merge by hand shows every version for copying", async () => {
  const values = ["left\n  side", "right side"];
  for (const value of values) await send("PUT", "siblings/keys/sources?blind", value);
  await send("PUT", "siblings/keys/sources?blind", Buffer.from("ff41", "hex"));
  await showKey("siblings", "sources");
  await press("Merge by hand");
  const shown = await Promise.all([1, 2, 3].map((number) => field(`Version ${number}`).inputValue()));
  assert.deepEqual(shown.toSorted(), ["ff41", ...values]);
  assert.equal(await field("Version 1").isEditable(), false);
  await sees("This starts from version 3");
  await field("Value").and(page.locator(":focus")).waitFor();
  await picture("merge-by-hand");
});

test("a conflict that the policy answers shows its value, and follows the write-back", async () => {
  await create("waiting", { policy: "json-merge", merge: "read", write_back_delay_ms: 10_000 });
  for (const value of ['{"a":1}', '{"b":2}']) await send("PUT", "waiting/keys/k?blind", value);
  await text("waiting", "k");
  await showKey("waiting", "k");
  await sees("not stored yet", card("Value"));
  assert.match(await card("Value").innerText(), /"a": 1[^]*"b": 2/);
  assert.doesNotMatch(await page.locator(".heading").innerText(), /open conflict/);
  await picture("answered");
  await press("Keep this", card("Version 1"));
  await page.getByRole("region", { name: "Version 1" }).waitFor({ state: "detached" });
  await press("Keep");
  await sees("Nothing was written, because the key has changed meanwhile");
  await press("Cancel");
  await card("Value").filter({ hasNotText: "not stored yet" }).waitFor();
  assertClean(412);
});

test("settings return to default quorums, and start from what others have saved", async () => {
  const stored = async () => (await (await request("tuned")).json()).settings;
  await create("tuned", { r: 3, w: 1 });
  await show("keyspace?keyspace=tuned", "tuned");
  await press("Settings");
  for (const label of ["Read quorum", "Write quorum"]) await field(label).clear();
  await submit("Save");
  await sees("R=2 W=2");

  await send("PATCH", "tuned", '{"w":3}');
  await press("Settings");
  assert.equal(await field("Write quorum").inputValue(), "3");
  await field("Read quorum").fill("3");
  await send("PATCH", "tuned", '{"w":1}');
  await press("Save");
  await page.getByText("Nothing was saved").waitFor();
  await page.locator("dialog").nth(1).waitFor({ state: "detached" });
  await picture("settings-changed");
  assert.partialDeepStrictEqual(await stored(), { r: 2, w: 1 });
  assert.equal(await field("Write quorum").inputValue(), "1");
  await field("Read quorum").fill("3");
  await submit("Save");
  assert.partialDeepStrictEqual(await stored(), { r: 3, w: 1 });

  await send("PATCH", "tuned", '{"policy":"json-merge"}');
  await show("keyspace?keyspace=tuned", "tuned");
  await press("Roll back");
  await send("PATCH", "tuned", '{"w":2}');
  await press("Roll back");
  await sees("Nothing was rolled back");
  await press("Cancel");
  await sees("R=3 W=2");
  await press("Roll back");
  await submit("Roll back");
  assert.equal((await stored()).policy, "siblings");
  assertClean(409, 412);
});

test("forms explain an empty module, a name of dots and an unusable content type", async () => {
  await show("plugins", "Plugins");
  await press("Upload a plugin");
  await field("Module").setInputFiles({ name: "a.wasm", mimeType: "application/wasm", buffer: Buffer.alloc(0) });
  await press("Upload");
  await sees("This file is empty.");
  await show("keyspaces", "Keyspaces");
  for (const name of ["  ", ".", ".."]) {
    await press("New keyspace");
    await field("Name").fill(name);
    await press("Create");
    await sees("A name needs more than spaces and dots.");
    await press("Cancel");
  }
  await follow("lww");
  await press("New key");
  await field("Key").fill("typed");
  await field("Content type").fill("text/ő");
  await press("Create");
  await sees("only printable ASCII");
});

test("an exact search finds each key by the name that the list shows", async () => {
  await create("names", { policy: "lww" });
  const names = { "%ff%41": "0xff41", "%01a%0d": "\\u{1}a␍", "0xfe": "0xfe", "0x41": "0x41", A: "A" };
  for (const key of Object.keys(names)) await put("names", key, `value of ${key}`);
  await show("keyspace?keyspace=names", "names");
  await field("Match").selectOption("exact");
  for (const [key, name] of Object.entries(names)) {
    await field("Key to find").fill(name);
    await press("Find");
    await card("Keys").getByRole("row").nth(2).waitFor({ state: "detached" });
    await sees(`value of ${key}`, card("Keys"));
    assert.deepEqual(await card("Keys").getByRole("link").allTextContents(), [name]);
  }
});

test("a dry run shows a value with only its own backticks", async () => {
  await create("tried", { policy: "siblings" });
  for (const value of ["run `a` now", "run `b` now"]) await send("PUT", "tried/keys/k?blind", value);
  await show("plugins", "Plugins");
  await follow("lww");
  await field("Keyspace").selectOption("tried");
  await press("Dry run");
  assert.match(await card("Dry run and attach").locator("ins").innerText(), /^run `[ab]` now$/);
});

test("an isolated node says how to settle a conflict, and Heal draws the page again", async (t) => {
  for (const value of ["one", "two"]) await send("PUT", "siblings/keys/isolated?blind&write=all", value);
  cluster.run("dev", "cut", "a");
  t.after(() => cluster.run("dev", "heal"));
  await show("cluster", "Cluster");
  await sees("No majority");
  await show("conflicts?keyspace=siblings", "Conflicts");
  await sees("Settling a conflict and reading the log need a majority.");
  await sees(/^Not enough replicas: 2 needed, 1 reachable$/, card("Resolved"));

  await follow("isolated", card("Open"));
  await sees("No answer came from b, c.", card("Past resolutions"));
  for (const open of [() => press("Merge by hand"), () => press("Keep this", version("one"))]) {
    await open();
    await sees("no answer came from b, c. Heal the network").then(() => picture("isolated-keep"));
    await press("Cancel");
  }
  await press("Heal");
  await card("Replicas").filter({ hasNotText: "no answer" }).waitFor();
  await press("Keep this", version("one"));
  assert.equal(await page.locator("dialog .notice").count(), 0);
  await submit("Keep");
  assert.equal(await text("siblings", "isolated"), "one");
  assertClean(503);
});

test("during a partition, writes keep their conditions and expiries", async (t) => {
  const values = { lww: "first", siblings: "first", docs: "[1]" };
  for (const [keyspace, value] of Object.entries(values)) await put(keyspace, "cut", value, "ttl_ms=3600000&write=all");
  await send("POST", "hits/keys/cut/apply?write=all", "+5");
  cluster.run("dev", "cut", "c");
  t.after(() => cluster.run("dev", "heal"));
  await show("cluster", "Cluster");
  await sees("unreachable", card("Nodes"));

  for (const keyspace of ["lww", "siblings", "hits"]) {
    await show(`keyspace?keyspace=${keyspace}`, keyspace);
    await press("New key");
    await field("Key").fill("cut");
    await field(keyspace === "hits" ? "Operation" : "Value").fill("+1");
    await press("Create");
    await sees("This key already exists.");
  }
  assert.equal(await total("hits", "cut"), "5");
  for (const keyspace of ["lww", "siblings"]) {
    const at = await expiry(keyspace, "cut");
    await showKey(keyspace, "cut");
    for (const [open, label] of [
      ["Edit", "Save"],
      ["Delete", "Delete"],
    ]) {
      await press(open);
      await put(keyspace, "cut", `before ${open}`, `expires_at_ms=${at}`);
      await press(label);
      await sees("Nothing was written");
      await press("Cancel");
      await sees(`before ${open}`, card("Value"));
    }
  }
  assertClean(412);

  for (const keyspace of Object.keys(values)) {
    const at = await expiry(keyspace, "cut");
    await showKey(keyspace, "cut");
    await beginEdit("[2]");
    await submit("Save");
    assert.equal(await text(keyspace, "cut"), "[2]");
    await assertExpiry(keyspace, "cut", at);

    await page.getByLabel("Via node").selectOption("c");
    await sees("no answer", card("Replicas").getByRole("row", { name: /^a / }));
    await beginEdit("[3]");
    await press("Save");
    await sees("Not enough replicas: 2 needed, 1 reachable").then(() => picture("isolated-edit"));
    await field(ONE_SIDE).check();
    await submit("Save");
    await sees(/^ *3$/, card("Value"));
    await sees("expires", card("Value"));
  }

  await showKey("hits", "cut");
  await page.getByLabel("Via node").selectOption("c");
  await sees("no answer", card("Replicas").getByRole("row", { name: /^a / }));
  await press("Apply an operation");
  await field("Operation").fill("reset");
  await field(ONE_SIDE).check();
  await submit("Apply");
  await sees("Applied without reading a quorum", page.locator(".toast.warn"));
  assertClean(503);

  await put("lww", "unseen", "v");
  await showKey("lww", "unseen");
  await page.getByLabel("Via node").selectOption("c");
  await sees("It may exist on a, b.", card("Value"));
});

test("a page whose node hangs says that it is out of date", async (t) => {
  await show("cluster", "Cluster");
  await page.route(/\/v1\/cluster\?/, () => {});
  t.after(() => page.unroute(/\/v1\/cluster\?/));
  for (const name of ["Nodes", "Disks"]) {
    await sees("may be out of date", page.locator("main > .region", { has: page.getByRole("region", { name }) }));
  }
  await picture("out-of-date");
});

test("keys whose only replica is down raise an alarm, and are not called missing", async () => {
  await create("single", { n: 1 });
  const keys = Array.from({ length: 40 }, (_, index) => `k${index}`);
  for (const key of keys) await put("single", key, "v");
  const states = await Promise.all(keys.map(async (key) => (await request(`single/keys/${key}/explain`)).json()));
  const key = keys[states.findIndex(({ replicas }) => replicas[0].node === "c")];
  await show("cluster", "Cluster");
  await press("Kill c");
  await sees("Some keys of single may be unavailable: a cannot reach c").then(() => picture("unavailable-keys"));
  await page.goto(
    new URL(`/console/#/key?keyspace=single&key=${Buffer.from(key).toString("hex")}`, cluster.console).href,
  );
  await sees("Not enough replicas: 1 needed, 0 reachable").then(() => picture("unavailable-key"));
  assertClean(502, 503);
});
