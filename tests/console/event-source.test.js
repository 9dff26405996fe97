// Watches a key with the browser's own `EventSource`, from pages of other origins.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { launch } from "./browser.js";
import { startCluster } from "./cluster.js";

/** A page that watches the address after its `#`, and prints each event and the state after each error. */
const APP = `<!doctype html><body><script>
  const print = (text) => document.body.append(Object.assign(document.createElement("p"), { textContent: text }));
  const source = new EventSource(location.hash.slice(1));
  source.onmessage = ({ data }) => {
    for (const { reply } of JSON.parse(data).items ?? []) print("value " + reply.siblings[0].value);
  };
  source.addEventListener("problem", ({ data }) => print("problem " + JSON.parse(data).problem));
  source.onerror = () => print(source.readyState === EventSource.CLOSED ? "closed" : "reconnecting");
</script>`;

/** Serves the page under an origin of its own. @param {import("node:test").TestContext} t */
async function serveApp(t) {
  const server = createServer((_, response) => response.setHeader("content-type", "text/html").end(APP));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}`;
}

test("an EventSource", async (t) => {
  const [allowed, refused] = [await serveApp(t), await serveApp(t)];
  // The nodes inherit this. Each test file has a process of its own.
  process.env.MERGANSER_LISTEN__ORIGINS = allowed;
  const cluster = await startCluster("--insecure");
  t.after(cluster.stop);
  const browser = await launch();
  t.after(() => browser.close());
  cluster.run("keyspace", "create", "carts", "--policy", "lww");
  /** @type {(value: string, ...flags: string[]) => string} */
  const put = (value, ...flags) => cluster.run("put", "carts", "ada", value, "--blind", ...flags);
  put("milk");

  /** @param {string} origin */
  async function watchFrom(origin) {
    const page = await browser.newPage();
    page.setDefaultTimeout(60_000);
    await page.goto(`${origin}/#http://${cluster.node}/v1/keyspaces/carts/keys/ada/watch`);
    return page;
  }

  await t.test("of an origin that is not listed is refused", async () => {
    const page = await watchFrom(refused);
    await page.getByText("closed").waitFor();
    assert.deepEqual(await page.locator("p").allTextContents(), ["closed"]);
  });

  const page = await watchFrom(allowed);
  /** Waits for a line, and fails at once if the browser gives up. @type {(line: string, nth?: number) => Promise<void>} */
  const sees = async (line, nth = 0) => {
    await page.getByText(line).nth(nth).or(page.getByText("closed")).first().waitFor();
    assert.equal(await page.getByText("closed").count(), 0, await page.locator("body").innerText());
  };

  await t.test("of a listed origin gets the value", () => sees("value milk"));

  await t.test("resumes after its node was killed", async () => {
    cluster.run("dev", "kill", "a");
    // The stream breaks, and then a connection is refused.
    await sees("reconnecting", 1);
    cluster.run("dev", "restart", "a");
    put("eggs");
    await sees("value eggs");
  });

  await t.test("resumes after a lost quorum", async () => {
    const problems = await page.getByText("problem").count();
    cluster.run("dev", "cut", "a", "|", "b", "c");
    put("tea", "--write", "one");
    // The stream ends with a problem, and so does the next one.
    await sees("problem", problems + 1);
    cluster.run("dev", "heal");
    await sees("value tea");
  });
});
