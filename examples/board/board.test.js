// Uses the board in two tabs of one browser profile, as its README suggests. Each test goes on with the same board.

import assert from "node:assert/strict";
import { execFileSync, execSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { env } from "node:process";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import { URL } from "node:url";
import { chromium, expect as defaultExpect } from "playwright/test";

const TIMEOUT_MS = 120_000;
const OPTIONS = { timeout: 5 * TIMEOUT_MS };
const RETRY_MS_MAX = 3000;
const expect = defaultExpect.configure({ timeout: TIMEOUT_MS });
const cwd = mkdtempSync(join(tmpdir(), "board-"));
const cleanups = [() => rmSync(cwd, { recursive: true })];
after(async () => {
  for (const cleanup of cleanups.reverse()) await cleanup();
});

/** Starts a program, and waits for the first line that it prints. */
async function start(program, words, variables, stop) {
  const child = spawn(program, words, { cwd, env: { ...env, ...variables } });
  const log = [];
  createInterface(child.stderr).on("line", (line) => log.push(line));
  const exited = once(child, "close");
  cleanups.push(() => Promise.all([stop(child), exited]));
  const [line] = await Promise.race([once(createInterface(child.stdout), "line"), exited]);
  assert.equal(typeof line, "string", `${program} did not start: ${log.join("\n")}`);
  return { line, child, log, exited };
}

let node, browser, server, address;

async function startServer(port) {
  const variables = { MERGANSER_NODE: node, MERGANSER_TLS: undefined, PORT: port };
  server = await start(join(import.meta.dirname, "run"), [], variables, (child) => child.kill("SIGKILL"));
  [address] = server.line.match(/http:\/\/127\.0\.0\.1:\d+/);
}

before(async () => {
  const dev = ["dev", "--json", "--nodes", "1", "--base-port", "0"];
  const { line } = await start(env.MERGANSER, dev, {}, (child) => child.stdin.end());
  node = JSON.parse(line).nodes[0].client;
  await startServer("0");
  const executablePath = execSync("command -v chromium", { encoding: "utf8" }).trim();
  browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
  cleanups.push(() => browser.close());
}, OPTIONS);

/** Opens two tabs in a new profile. The test fails if a page throws. */
async function openTabs(t) {
  const profile = await browser.newContext();
  profile.setDefaultTimeout(TIMEOUT_MS);
  const errors = [];
  profile.on("weberror", (error) => errors.push(error.error()));
  t.after(async () => {
    await profile.close();
    assert.deepEqual(errors, []);
  });
  const ada = await openTab(profile, "Ada");
  const ben = await openTab(profile, "Ben");
  await ada.isSaved();
  await ben.isSaved();
  return { profile, ada, ben };
}

async function openTab(profile, user) {
  const page = await profile.newPage();
  await page.goto(address);
  await expect(page.getByRole("banner")).toContainText(user);
  const button = (name) => page.getByRole("button", { name, exact: true });
  const column = (name) => page.getByRole("region", { name, exact: true });
  return {
    page,
    button,
    column,
    note: page.getByLabel("Note text"),
    editor: page.getByLabel("Card text"),
    notice: column("Cards").getByRole("alert"),
    offline: page.getByRole("switch"),
    isSaved: () => expect(page.getByRole("status")).toHaveText(["Saved", "Saved"]),
    shows: (name, cards) => expect(column(name).getByRole("listitem")).toHaveText(cards),
    async add(name, ...cards) {
      for (const card of cards) {
        await column(name).getByLabel("Add a card").fill(card);
        await page.keyboard.press("Enter");
      }
    },
    async edit(card, text) {
      await button(card).press("Enter");
      await page.getByLabel("Card text").fill(text);
      await page.keyboard.press("Enter");
    },
  };
}

test("two tabs merge their edits", OPTIONS, async (t) => {
  const { profile, ada, ben } = await openTabs(t);

  await ada.note.fill("Friday");
  await expect(ben.note).toContainText("Friday");
  await expect(ben.note).toContainText("Ada");

  await ben.offline.check();
  await ben.note.press("!");
  await ben.edit("Draw the logo", "Draw a duck");
  await ben.edit("Record a demo", "Record a video");
  await ada.edit("Draw the logo", "Draw a goose");
  await ada.button("Record a demo").press("ArrowRight");
  await ada.button("Delete Choose a name").click();
  await ada.isSaved();

  // The reload keeps Ben's edits, and neither tab has the other's.
  await ben.page.reload();
  await ben.shows("Doing", ["Draw a duck"]);
  await expect(ben.note).toContainText("!");
  await ada.shows("Doing", ["Draw a goose", "Record a demo"]);
  await expect(ada.note).not.toContainText("!");

  // Ben's save is stored, but he gets no reply until he has moved a card back and so made a newer edit.
  await ben.button("Write the announcement").press("ArrowRight");
  await ben.button("Write the announcement").press("ArrowRight");
  let losesReplies = true;
  await ben.page.route("**/cards", async (route) => {
    if (!losesReplies) return route.continue();
    // The server may close an idle connection just as it is reused.
    await route.fetch({ maxRetries: 3 });
    await route.abort();
  });
  await ben.offline.uncheck();
  await ada.shows("Done", ["Write the announcement"]);
  await ben.button("Write the announcement").press("ArrowLeft");
  await ben.button("Write the announcement").press("ArrowLeft");
  losesReplies = false;

  for (const tab of [ben, ada]) {
    await tab.isSaved();
    await tab.shows("To do", ["Write the announcement"]);
    await tab.shows("Doing", ["Draw a duck", "Record a video"]);
    await tab.shows("Done", []);
    await expect(tab.page.getByRole("alert")).toContainText(["Draw a goose"]);
    await expect(tab.note).toContainText("!");
  }

  // No notice hides another, and an offline reload keeps them all.
  await ben.offline.check();
  await ben.page.reload();
  await expect(ben.page.getByRole("alert")).toContainText(["Draw a goose"]);
  for (let round = 0, text = "Write the announcement"; round < 5; text = `Ben ${round++}`) {
    await ben.offline.check();
    await ada.edit(text, `Ada ${round}`);
    await ada.isSaved();
    await ben.edit(text, `Ben ${round}`);
    await ben.offline.uncheck();
    await ben.isSaved();
    await ada.shows("To do", [`Ben ${round}`]);
  }
  await expect(ada.page.getByRole("alert")).toContainText([/Ada 4.*Ada 0.*Draw a goose/]);

  // A reload saves the text of an open editor.
  await ada.button("Ben 4").press("Enter");
  await ada.page.getByLabel("Card text").fill("Half a tho");
  await expect(ada.column("Cards").getByRole("status")).toHaveText("Editing");
  await ada.page.reload();
  await ben.shows("To do", ["Half a tho"]);

  // A double click deletes one card.
  await ada.add("To do", "Keep me");
  await ada.button("Delete Half a tho").dblclick({ delay: 50 });
  await ada.isSaved();
  await ben.shows("To do", ["Keep me"]);

  // Ben's tab gives up during a long outage. It keeps his edits from before and after that.
  let isDown = true;
  await ben.page.route("**/cards", (route) => (isDown ? route.abort() : route.continue()));
  await ben.page.routeWebSocket(/./, (socket) => (isDown ? socket.close() : socket.connectToServer()));
  await ada.page.close();
  await profile.clock.install();
  await ben.page.reload();
  await ben.edit("Draw a duck", "Draw a swan");
  await expect(async () => {
    await profile.clock.fastForward(RETRY_MS_MAX);
    assert.equal(await ben.button("Try again").count(), 2);
  }).toPass({ intervals: [0], timeout: TIMEOUT_MS });
  await ben.edit("Record a video", "Record a song");
  await ben.note.press("?");
  isDown = false;
  for (const name of ["Cards", "Note"]) await ben.column(name).getByText("Try again").click();
  await ben.isSaved();
  const later = await openTab(profile, "Ada");
  await later.shows("Doing", ["Draw a swan", "Record a song"]);
  await expect(later.note).toContainText("?");
});

test("the focus follows a moved card, and goes on from a deleted one", OPTIONS, async (t) => {
  const { ada, ben } = await openTabs(t);
  await ada.add("Done", "One", "Two", "Three");
  await ben.shows("Done", ["One", "Two", "Three"]);
  await ada.button("One").focus();
  await ben.button("One").press("ArrowDown");
  await ada.shows("Done", ["Two", "One", "Three"]);
  await expect(ada.button("One")).toBeFocused();
  await ben.button("One").press("ArrowLeft");
  await ada.shows("Done", ["Two", "Three"]);
  await expect(ada.button("One")).toBeFocused();
  await ben.button("One").press("ArrowRight");
  await ada.shows("Done", ["Two", "One", "Three"]);

  await ben.button("Delete One").press("Enter");
  for (const tab of [ben, ada]) await expect(tab.button("Three")).toBeFocused();
  await ada.button("Delete Three").press("Enter");
  await expect(ada.button("Two")).toBeFocused();
  await ada.button("Delete Two").press("Enter");
  await expect(ada.column("Done").getByLabel("Add a card")).toBeFocused();
  await ada.isSaved();
});

test("an open editor keeps its text while the board follows others", OPTIONS, async (t) => {
  const { ada, ben } = await openTabs(t);
  await ada.add("Done", "Mine", "Other");
  await ada.button("Mine").press("Enter");
  await ada.page.keyboard.type("ad");
  await ada.page.keyboard.press("ArrowLeft");
  await ben.edit("Other", "Changed");
  await ben.button("Mine").press("ArrowDown");
  await ada.shows("Done", ["Changed", /./]);
  await ada.page.keyboard.type("b");
  await ben.button("Mine").press("ArrowLeft");
  await ada.shows("Done", ["Changed"]);
  await ada.page.keyboard.type("c");
  await expect(ada.editor).toHaveValue("abcd");

  // An edit of the same card remains a conflict, so its text is not replaced without a word.
  await ben.edit("Mine", "His");
  await expect(ada.notice.first()).toContainText("Someone else has changed");
  await ada.page.keyboard.press("Enter");
  for (const tab of [ada, ben]) await expect(tab.notice).toContainText(["Changing “Mine” to “His”"]);
  await expect(ada.button("abcd")).toBeFocused();
  await expect(ada.notice).toHaveCount(1);
});

test("a long card is written and edited in several lines", OPTIONS, async (t) => {
  const { ada } = await openTabs(t);
  const text = "A long card. ".repeat(14).trim();
  const showsAll = (field) => field.evaluate((e) => e.scrollWidth <= e.clientWidth && e.scrollHeight <= e.clientHeight);
  const field = ada.column("Done").getByLabel("Add a card");
  await field.fill(text);
  await ada.page.reload();
  await expect(field).toHaveValue(text);
  assert.ok(await showsAll(field));
  await field.press("Enter");
  await expect(field).toHaveValue("");
  await ada.button(text).press("Enter");
  assert.ok(await showsAll(ada.editor));
  await ada.editor.fill("Pasted\nlines");
  await ada.page.keyboard.press("Enter");
  assert.equal(await ada.button("Pasted lines").textContent(), "Pasted lines");
  await ada.isSaved();
});

test("an outage is explained, does not delay Ctrl-C, and loses no edit", OPTIONS, async (t) => {
  const { ada, ben } = await openTabs(t);
  const kept = "Your edits stay in this browser, which keeps trying to save them.";
  execFileSync(env.MERGANSER, ["dev", "kill", "a"], { cwd });
  await ada.add("Done", "In the dark");
  await ada.note.pressSequentially("§");
  await expect(ben.note).toContainText("§");
  await expect(ada.notice.first()).toHaveText(`The board’s database is not available. ${kept}`);

  const startedAt = Date.now();
  server.child.kill("SIGINT");
  assert.deepEqual(await server.exited, [1, null]);
  assert.ok(Date.now() - startedAt < 15_000);
  assert.match(server.log.join("\n"), /Saving the note and stopping…\n.*The browsers keep unsaved edits/s);
  assert.doesNotMatch(server.log.join("\n"), /^\s+at /m);
  await expect(ada.notice.first()).toHaveText(`The board’s server cannot be reached. ${kept}`);

  execFileSync(env.MERGANSER, ["dev", "restart", "a"], { cwd });
  await startServer(new URL(address).port);
  await ada.page.reload();
  await ada.isSaved();
  const later = await openTab(ada.page.context(), "Cleo");
  await expect(later.button("In the dark")).toBeVisible();
  await expect(later.note).toContainText("§");

  server.child.kill("SIGINT");
  assert.deepEqual(await server.exited, [0, null]);
});
