// Runs `merganser dev` in a temporary directory.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

const program = process.env.MERGANSER ?? "merganser";

/** @param {string[]} flags */
export const startCluster = (...flags) => startIn(mkdtempSync(join(tmpdir(), "console-")), flags);

/** @typedef {{console: string, node: string, tls: string | null, run: (...words: string[]) => string, stop: () => Promise<void>, restart: () => Promise<Cluster>}} Cluster */

/** @type {(cwd: string, flags: string[]) => Promise<Cluster>} */
async function startIn(cwd, flags) {
  const dev = spawn(program, ["dev", "--json", "--base-port", "0", ...flags], {
    cwd,
    stdio: ["pipe", "pipe", "inherit"],
  });
  const exited = once(dev, "exit");
  const [line] = await Promise.race([once(createInterface(dev.stdout), "line"), exited]);
  /** @type {{event: string, console: string, tls: string | null, nodes: {client: string}[]}} */
  const ready = JSON.parse(line);
  if (ready?.event !== "ready") throw new Error(`the cluster did not start: ${line}`);
  const node = ready.nodes[0].client;
  const options = ["--node", node, "--tls", ready.tls ?? "none", "--timeout", "60s"];
  return {
    console: ready.console,
    node,
    tls: ready.tls,
    /** @param {string[]} words */
    run: (...words) => execFileSync(program, [...options, ...words], { cwd, encoding: "utf8", stdio: "pipe" }).trim(),
    /** Quits, and returns the cluster that is started on the same data. */
    async restart() {
      dev.stdin.end();
      await exited;
      return startIn(cwd, flags);
    },
    async stop() {
      dev.stdin.end();
      await exited;
      rmSync(cwd, { recursive: true });
    },
  };
}
