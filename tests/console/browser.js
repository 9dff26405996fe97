// Drives Chromium as a user would, and records everything that a page must not do.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { chromium } from "playwright-core";

export const ROOT = join(import.meta.dirname, "../..");

export const launch = () =>
  chromium.launch({
    executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
    args: [
      "--disable-gpu",
      "--disable-quic",
      "--disable-background-networking",
      "--disable-component-update",
      "--disable-sync",
    ],
  });

/**
 * Opens an address in a new browser profile.
 * @param {import("playwright-core").Browser} browser
 * @param {string} address
 * @param {import("playwright-core").BrowserContextOptions} [profile]
 */
export async function visit(browser, address, profile) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, reducedMotion: "reduce", ...profile });
  page.setDefaultTimeout(60_000);
  /** @type {string[]} */
  const faults = [];
  page.on("pageerror", (error) => faults.push(String(error.stack)));
  page.on(
    "console",
    (message) => message.type() === "error" && faults.push(`${message.text()} ${message.location().url}`),
  );
  page.on(
    "request",
    (request) => new URL(request.url()).origin !== new URL(address).origin && faults.push(request.url()),
  );
  if (process.env.CONSOLE_FROM_SOURCE) {
    await page.route(/\/console\/.*\.(js|css)$/, (route) =>
      route.fulfill({ path: join(ROOT, "server", new URL(route.request().url()).pathname) }),
    );
  }
  await page.goto(address);
  /** What the user can reach: the open dialog, or else the page once it has loaded. */
  const front = page.locator("dialog[open], body:not(:has(dialog[open], main[inert]))");
  /** @param {string} name */
  const card = (name) => front.getByRole("region", { name, exact: true });
  return {
    page,
    card,
    /** Returns the card of the version with this text. Versions are ordered by their random actor ids. @param {string} hasText */
    version: (hasText) =>
      front.getByRole("region", { name: "Version" }).filter({ has: page.locator(".lines > :not(del)", { hasText }) }),
    /** @param {string} name */
    press: (name, within = front) => within.getByRole("button", { name, exact: true }).click(),
    /** @param {string} name */
    follow: (name, within = front) => within.getByRole("link", { name, exact: true }).first().click(),
    /** @param {string} label */
    field: (label) => front.getByLabel(label, { exact: true }).and(page.locator("input, select, textarea")),
    /** @param {string | RegExp} text */
    sees: (text, within = front) => within.getByText(text).first().waitFor(),
    /** Returns the lines that a card marks as removed, and those that it marks as added. @param {import("playwright-core").Locator} card */
    async changes(card) {
      await card.waitFor();
      const texts = await Promise.all(["del", "ins"].map((tag) => card.locator(tag).allTextContents()));
      return texts.map((lines) => lines.map((line) => line.trim().replace(/,$/, "")));
    },
    async download() {
      const [file] = await Promise.all([
        page.waitForEvent("download"),
        front.getByRole("button", { name: "Download" }).first().click(),
      ]);
      return readFileSync(await file.path());
    },
    /** @param {string} name */
    async picture(name) {
      const dir = process.env.CONSOLE_SCREENSHOTS;
      if (dir) await page.screenshot({ path: join(dir, `${name}.png`), fullPage: true });
    },
    /** Chromium logs every refused request, so a test names the statuses that it provokes. @param {number[]} statuses */
    assertClean(...statuses) {
      assert.deepEqual(
        faults.splice(0).filter((fault) => !statuses.some((status) => fault.includes(`status of ${status}`))),
        [],
      );
    },
  };
}
