// The options of a connection, and the settings of a keyspace.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { rootCertificates } from "node:tls";
import { promisify } from "node:util";
import { readTls, readToken } from "../src/credentials.js";
import { connect, InvalidArgument } from "../src/index.js";
import { encodeSettings } from "../src/settings.js";

const directory = mkdtempSync(join(tmpdir(), "merganser-"));
after(() => rmSync(directory, { recursive: true }));

function file(name: string, contents: string | Buffer): string {
  writeFileSync(join(directory, name), contents);
  return join(directory, name);
}

test("files work as editors save them", async () => {
  const encodings = [
    (text: string) => Buffer.from(text),
    (text: string) => Buffer.from(text, "utf16le"),
    (text: string) => Buffer.from(text, "utf16le").swap16(),
  ];
  for (const encode of encodings) {
    const saved = (text: string) => encode(`\ufeff${text}\n`.replaceAll("\n", "\r\n"));
    assert.equal(await readToken({ tokenFile: file("token", saved("merganser_00ff")) }), "merganser_00ff");
    await assert.doesNotReject(readTls({ ca: file("saved.crt", saved(rootCertificates[0])) }));
  }
});

test("bad connection options are rejected, without revealing secrets", async () => {
  for (const addresses of ["", [], "localhost", "localhost:0", "http://localhost:1", undefined as never]) {
    await assert.rejects(connect(addresses), InvalidArgument);
  }
  const ca = Buffer.from(rootCertificates[0]);
  const rows = [
    { tls: join(directory, "missing") },
    { tls: { ca: file("empty.crt", "") } },
    { tls: { ca, cert: ca } },
    { tls: { ca, cert: ca, key: "-----BEGIN PRIVATE KEY-----\nsecret" } },
    { token: "secret\nheader: 1" },
    { attemptsMax: 0 },
  ];
  for (const options of rows) {
    const isDiscreet = (error: unknown) => error instanceof InvalidArgument && !error.message.includes("secret");
    await assert.rejects(connect("localhost:1", options), isDiscreet);
  }
});

test("a node that never finishes the TLS handshake does not keep the process alive", async (t) => {
  const server = createServer((socket) => socket.resume()).listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  file("ca.crt", rootCertificates[0]);
  const program = `
    const [, client, address, tls] = process.argv;
    const db = await (await import(client)).connect(address, { tls, attemptTimeoutMs: 300, attemptsMax: 1 });
    console.log(await db.keyspace("hits").apply("home", "+1").catch((error) => error.code));`;
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const client = new URL("../src/index.js", import.meta.url).href;
  const flags = ["--input-type=module", "--eval", program, client, address, directory];
  const { stdout } = await promisify(execFile)(process.execPath, flags, { timeout: 18_000 });
  assert.equal(stdout, "unavailable\n");
});

test("a change to a default resets the setting", () => {
  const { settings, reset } = encodeSettings({ durability: "sync", siblingsMax: null, ttlMs: 0, r: 1, w: undefined });
  assert.deepEqual([reset, settings.ttlMs, settings.r], [["durability", "siblings_max"], 0n, 1]);
  assert.deepEqual(encodeSettings({ writeBackNever: false }).reset, ["write_back_delay_ms"]);
  for (const changes of [{ siblings_max: 1 }, { durability: "often" }, { n: -1 }]) {
    assert.throws(() => encodeSettings(changes as never), InvalidArgument);
  }
});
