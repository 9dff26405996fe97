// Tests of the console's computations.

import assert from "node:assert/strict";
import { test } from "node:test";
import { alarms } from "../../server/console/lib/alarms.js";
import { editable, hexDump, keyName } from "../../server/console/lib/bytes.js";
import { diff } from "../../server/console/lib/diff.js";
import { between, read } from "../../server/console/lib/traffic.js";

/** @type {(before: string, after: string) => string[]} */
const changes = (before, after) =>
  diff({ value: before }, { value: after }).flatMap(({ kind, text }) =>
    kind === "same" ? [] : [`${kind} ${text.trim()}`],
  );

test("a diff holds both texts, also beyond the size at which it is minimal", () => {
  /** @type {(length: number, step: number) => string} */
  const text = (length, step) => Array.from({ length }, (_, index) => `line ${(index * step) % 7}`).join("\n");
  const texts = [0, 1, 9, 3000].flatMap((length) => [1, 2, 7].map((step) => text(length, step)));
  for (const [before, after] of texts.flatMap((one) => texts.map((other) => [one, other]))) {
    const lines = diff({ value: before }, { value: after });
    const sides = ["added", "removed"].map((left) =>
      lines.flatMap(({ kind, text }) => (kind === left ? [] : [text])).join("\n"),
    );
    assert.deepEqual(sides, [before, after]);
  }
  assert.deepEqual(changes("a\nb\nc\nd", "b\nc\nd\ne"), ["removed a", "added e"]);
});

test("JSON is compared as written, apart from its layout", () => {
  assert.deepEqual(changes('{"a": "\\",{"}', '{"a":"\\",{","b":[]}'), ['added "b": []']);
  assert.deepEqual(changes("[9007199254740992]", "[9007199254740993]"), [
    "removed 9007199254740992",
    "added 9007199254740993",
  ]);
});

test("a key's name hides nothing", () => {
  assert.equal(keyName({ keyspace: "k", key: "61e280ae00", sort: "ff" }), "a\\u{202e}\\u{0} › 0xff");
});

test("rates and percentiles come from the difference of two readings", () => {
  /** @type {(at: number, ...counts: number[]) => ReturnType<typeof read>} */
  const reading = (at, ...counts) => {
    const name = "merganser_request_duration_seconds_bucket";
    return read(
      ["0.25", "0.5", "+Inf"]
        .map((le, index) => `${name}{le="${le}",kind="put",outcome="ok"} ${counts[index]}\n`)
        .join(""),
      at,
    );
  };
  const [first, second] = [reading(0, 7, 7, 9), reading(2000, 7, 107, 109)];
  assert.deepEqual(between(first, second), { reads: 0, writes: 50, failed: 0, p50: 375, p99: 497.5 });
  assert.equal(between(second, reading(4000, 1, 1, 1)), undefined);
});

test("a hex dump has offsets, and shows only printable bytes as text", () => {
  assert.deepEqual(hexDump("89504e470d0a1a0a0000000d494844523c7e7f"), [
    "000000  89 50 4e 47 0d 0a 1a 0a 00 00 00 0d 49 48 44 52  .PNG........IHDR",
    "000010  3c 7e 7f                                         <~.",
  ]);
});

test("a text area keeps every line ending", () => {
  for (const text of ["", "a\nb", "a\r\nb\r\n", "a\rb", "a\r\nb\nc\r", "\r\r\n", "␍\r\n\ue000\n"]) {
    const { shown, restore } = editable(text);
    assert.doesNotMatch(shown, /\r/);
    assert.equal(restore(shown), text);
  }
  assert.equal(editable("a\r\nb").restore("a\nnew\nb"), "a\r\nnew\r\nb");
});

test("alarms name lost quorums, unavailable keys and full disks", () => {
  /**
   * Each letter is a node: up, down, starting, full, or joined without keys.
   * @type {(states: string, settings?: object, more?: {zones?: string, unlisted?: string[], metrics?: object[]}) => string[]}
   */
  const raised = (states, settings, { zones = "", unlisted = [], metrics = [] } = {}) => {
    const nodes = [...states].map((state, index) => ({
      name: "abcdefg"[index],
      datacenter: "default",
      zone: zones[index] ?? "",
      share: state === "j" ? 0 : 0.2,
      link: state === "d" ? "down" : "up",
      joining: state === "s",
      storage: { full: state === "f", lacking_bytes: 1 << 20 },
    }));
    const voters = nodes.filter((node) => node.share).map((node) => node.name);
    const status = { node: "a", datacenter: "default", nodes, metrics, chain: { voters, unlisted } };
    const keyspace = { name: "k", settings: { n: 3, r: 2, w: 2, copies: [], quorums: "sloppy", ...settings } };
    const found = alarms(/** @type {any} */ (status), [/** @type {any} */ (keyspace)]);
    return found.map(({ text }) => text.split(":")[0]);
  };
  const [single, unavailable] = [{ n: 1, r: 1, w: 1 }, "Some keys of k may be unavailable"];
  assert.deepEqual(raised("uud"), []);
  assert.deepEqual(raised("uddj"), ["Quorum lost", "No majority"]);
  assert.deepEqual(raised("uud", { w: 3 }), ["Quorum lost"]);
  assert.deepEqual(raised("udd", { r: 1, w: 1 }), ["No majority"]);
  assert.deepEqual(raised("uuu", single), []);
  assert.deepEqual(raised("uud", single), [unavailable]);
  assert.deepEqual(raised("uus", single), [unavailable]);
  assert.deepEqual(raised("uuuuddd"), [unavailable]);
  assert.deepEqual(raised("uuuuddd", {}, { zones: "xxyyzzz" }), []);
  assert.deepEqual(raised("uuudd"), ["Some keys of k may have too few replicas left"]);
  assert.deepEqual(raised("uuudd", { quorums: "strict" }), ["Some keys of k may have lost their quorum"]);
  assert.deepEqual(raised("uud", {}, { unlisted: ["b"] }), ["No majority"]);
  assert.deepEqual(raised("uuu", {}, { metrics: [{ name: "notices_range_lost", value: 1 }] }), ["Keys may be lost"]);
  assert.deepEqual(raised("uff"), ["Disk full on b, c"]);
});

test("alarms cover the other datacenters on which a keyspace depends", () => {
  /** Each word is a datacenter with `n` copies, and each letter a node that is up or down. @type {(states: string, n: number, settings?: object) => string[]} */
  const raised = (states, n, settings) => {
    const words = states.split(" ");
    const nodes = words.flatMap((word, place) =>
      [...word].map((state, index) => ({
        name: `${"abc"[place]}${index}`,
        datacenter: "abc"[place],
        share: 0.2,
        link: state === "d" ? "down" : "up",
      })),
    );
    const copies = words.map((_, place) => ({ datacenter: "abc"[place], n }));
    const keyspace = {
      name: "k",
      settings: { policy: "atomic", n, r: 2, w: 2, copies, quorums: "strict", ...settings },
    };
    const status = { node: "a0", datacenter: "a", nodes, metrics: [] };
    return alarms(/** @type {any} */ (status), [/** @type {any} */ (keyspace)]).map(({ text }) => text);
  };
  assert.deepEqual(raised("udd uuu uuu", 3), []);
  assert.match(String(raised("uuu ddd", 3)), /^Quorum lost: a0 cannot reach b0, b1, b2,/);
  assert.match(String(raised("uu ud ud", 1)), /^Some keys of k/);
  assert.deepEqual(raised("uuu ddd", 3, { policy: "lww" }), []);
  const remote = { policy: "lww", copies: [{ datacenter: "b", n: 3 }] };
  assert.deepEqual(raised("udd uuu", 3, remote), []);
  assert.match(String(raised("uuu ddd", 3, remote)), /^Quorum lost: a0 cannot reach b0, b1, b2,/);
});
