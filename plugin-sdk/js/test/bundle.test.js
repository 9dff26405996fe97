import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";

/** Bundles the plugin, and evaluates it in a context that has only the standard library of the language. */
const RUN = `
import { readFileSync } from "node:fs";
import { SourceTextModule, createContext } from "node:vm";
import { BUNDLE, bundle } from "./sdk/bundle.js";
await bundle();
const module = new SourceTextModule(readFileSync(BUNDLE, "utf8"), { context: createContext() });
await module.link(() => {});
await module.evaluate();
process.stdout.write(JSON.stringify(module.namespace.functions.answer));
`;

/** Creates a project with these files, and returns a function that runs it. */
function project(context, files) {
  const root = mkdtempSync(join(tmpdir(), "plugin-"));
  context.after(() => rmSync(root, { recursive: true }));
  const manifest = JSON.stringify({ type: "module", imports: { "#plugin": "./plugin.js" } });
  for (const [name, text] of Object.entries({ ...files, "package.json": manifest, "run.js": RUN })) {
    mkdirSync(dirname(join(root, name)), { recursive: true });
    writeFileSync(join(root, name), text);
  }
  cpSync("sdk", join(root, "sdk"), { recursive: true });
  mkdirSync(join(root, "node_modules"), { recursive: true });
  symlinkSync(join(process.cwd(), "node_modules/esbuild"), join(root, "node_modules/esbuild"));
  const flags = ["--experimental-vm-modules", "--no-warnings"];
  return () => spawnSync(process.execPath, [...flags, "run.js"], { cwd: root, encoding: "utf8" });
}

const withPackage = (source) => ({
  "plugin.js": 'import library from "library"; export const answer = library;',
  "node_modules/library/package.json": "{}",
  "node_modules/library/index.js": source,
});

test("CommonJS packages load, with JSON and optional modules of Node.js", (context) => {
  const source = `let fs = null; try { fs = require("fs"); } catch {}
    module.exports = [require("./data.json"), fs, process.env.DEBUG ?? process.env.NODE_ENV, require("node:events")];`;
  const run = project(context, {
    ...withPackage(source),
    "node_modules/library/data.json": "7",
    "node_modules/events/package.json": "{}",
    "node_modules/events/index.js": 'module.exports = "replaced";',
  });
  const { stdout, stderr } = run();
  assert.equal(stdout, '[7,null,"production","replaced"]', stderr);
});

test("the clock, timers and random numbers are fixed", (context) => {
  const source = `let fired = false; clearTimeout(setTimeout(() => (fired = true)));
    module.exports = {
      times: [Date.now(), new Date().getTime(), new Date(5).getTime(), performance.now()], fired,
      ids: [crypto.randomUUID(), self.crypto.randomUUID(), require("crypto").randomBytes(4).toString("hex")],
      numbers: [Math.random(), ...global.crypto.getRandomValues(new Uint32Array(2))],
    };`;
  const run = project(context, withPackage(source));
  const { stdout, stderr } = run();
  assert.equal(stderr, "");
  const { times, fired, ids, numbers } = JSON.parse(stdout);
  assert.deepEqual([times, fired], [[946_684_800_000, 946_684_800_000, 5, 0], false]);
  assert.match(ids[0], /^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/);
  assert.match(ids[2], /^[\da-f]{8}$/);
  assert.equal(new Set([...ids, ...numbers]).size, 6);
  assert.equal(run().stdout, stdout);
});

test("a missing module of Node.js is named with its package and a remedy", (context) => {
  for (const source of ['require("fs");', 'import fs from "node:fs"; export default fs;']) {
    const { status, stderr } = project(context, withPackage(source))();
    assert.equal(status, 1);
    assert.match(stderr, /library\/index\.js/);
    assert.match(stderr, /"fs" is a module of Node\.js.*runs in browsers/);
  }
});
