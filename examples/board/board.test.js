// Uses the board in two tabs of one browser profile, as its README suggests.

import assert from "node:assert/strict";
import { execSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { env } from "node:process";
import { createInterface } from "node:readline";
import { after, test } from "node:test";
import { chromium, expect as defaultExpect } from "playwright/test";

const TIMEOUT_MS = 120_000;
const RETRY_MS_MAX = 3000;
const expect = defaultExpect.configure({ timeout: TIMEOUT_MS });
const cwd = mkdtempSync(join(tmpdir(), "board-"));
const cleanups = [() => rmSync(cwd, { recursive: true })];
after(async () => {
  for (const cleanup of cleanups.reverse()) await cleanup();
});

/** Starts a program, and returns the first line that it prints. */
async function start(program, words, variables, stop) {
  const child = spawn(program, words, { cwd, env: { ...env, ...variables }, stdio: ["pipe", "pipe", "inherit"] });
  const exited = once(child, "exit");
  cleanups.push(() => Promise.all([stop(child), exited]));
  const [line] = await Promise.race([once(createInterface(child.stdout), "line"), exited]);
  assert.equal(typeof line, "string", `${program} did not start`);
  return line;
}

async function openTab(profile, address, user) {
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
    offline: page.getByRole("switch"),
    isSaved: () => expect(page.getByRole("status")).toHaveText(["Saved", "Saved"]),
    shows: (name, cards) => expect(column(name).getByRole("listitem")).toHaveText(cards),
    async edit(card, text) {
      await button(card).press("Enter");
      await page.getByLabel("Card text").fill(text);
      await page.keyboard.press("Enter");
    },
  };
}

test("two tabs merge their edits", { timeout: 5 * TIMEOUT_MS }, async () => {
  const dev = ["dev", "--json", "--nodes", "1", "--base-port", "0"];
  const { nodes } = JSON.parse(await start(env.MERGANSER, dev, {}, (child) => child.stdin.end()));
  const variables = { MERGANSER_NODE: nodes[0].client, MERGANSER_TLS: undefined, PORT: "0" };
  const greeting = await start(join(import.meta.dirname, "run"), [], variables, (child) => child.kill("SIGKILL"));
  const [address] = greeting.match(/http:\/\/127\.0\.0\.1:\d+/);

  const executablePath = execSync("command -v chromium", { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
  cleanups.push(() => browser.close());
  const profile = await browser.newContext();
  profile.setDefaultTimeout(TIMEOUT_MS);
  const errors = [];
  profile.on("weberror", (error) => errors.push(error.error()));
  const ada = await openTab(profile, address, "Ada");
  const ben = await openTab(profile, address, "Ben");
  await ada.isSaved();
  await ben.isSaved();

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
  await ada.column("To do").getByLabel("Add a card").fill("Keep me");
  await ada.page.keyboard.press("Enter");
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
  const later = await openTab(profile, address, "Ada");
  await later.shows("Doing", ["Draw a swan", "Record a song"]);
  await expect(later.note).toContainText("?");
  assert.deepEqual(errors, []);
});
