// Runs three nodes with `merganser dev` in a temporary directory.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { connect } from "merganser";
import { PATIENCE_MS } from "./wait.js";

const program = process.env.MERGANSER ?? "merganser";

export async function startCluster() {
  const cwd = mkdtempSync(join(tmpdir(), "collaboration-"));
  const dev = spawn(program, ["dev", "--json", "--insecure", "--base-port", "0"], {
    cwd,
    stdio: ["pipe", "pipe", "inherit"],
  });
  const exited = once(dev, "exit");
  const [line] = await Promise.race([once(createInterface(dev.stdout), "line"), exited]);
  const ready = JSON.parse(line);
  assert.equal(ready?.event, "ready", `the cluster did not start: ${line}`);
  const { nodes } = ready;
  const addresses = nodes.map((node) => node.client).join();
  const db = await connect(addresses);
  const command = (...words) => promisify(execFile)(program, ["dev", ...words], { cwd });
  const killed = new Set();

  return {
    directory: cwd,
    nodes,
    addresses,
    db,
    /** Creates the keyspaces that a gateway uses. That of the documents has the name of its policy. */
    async createKeyspaces(policy, settings) {
      const options = { ifAbsent: true, timeoutMs: PATIENCE_MS };
      await db.createKeyspace("relay", { policy: "lww" }, options);
      await db.createKeyspace(policy, { policy, ...settings }, options);
    },
    run: (...words) => promisify(execFile)(program, ["--node", addresses, "--tls", "none", ...words], { cwd }),
    async kill(...names) {
      for (const name of names) {
        await command("kill", name);
        killed.add(name);
      }
    },
    /** Restarts the named nodes, or else all killed ones. */
    async restart(...names) {
      for (const name of names.length > 0 ? names : killed) {
        await command("restart", name);
        killed.delete(name);
      }
    },
    /** Counts the watch requests that are waiting at the nodes. */
    async watches() {
      let count = 0;
      for (const { admin } of nodes) {
        const metrics = await (await fetch(`http://${admin}/metrics`)).text();
        count += Number(/^merganser_watches_total\S* (\d+)/m.exec(metrics)[1]);
      }
      return count;
    },
    async stop() {
      db.close();
      dev.stdin.end();
      await exited;
      rmSync(cwd, { recursive: true });
    },
  };
}
