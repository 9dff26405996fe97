// The cluster: nodes and rings by datacenter, traffic, hints, repair and membership changes.

import { alarms, isAway, isUnreachable } from "../lib/alarms.js";
import * as api from "../lib/api.js";
import { datacentersOf } from "../lib/datacenters.js";
import { askAll, command, dev, scope } from "../lib/dev.js";
import { h } from "../lib/dom.js";
import { count, duration, number, percent, size, time } from "../lib/format.js";
import { reload } from "../lib/router.js";
import * as traffic from "../lib/traffic.js";
import { chart } from "../ui/chart.js";
import { ring } from "../ui/ring.js";
import { badge, button, card, empty, heading, link, live, muted, notice, row, table, toneOf } from "../ui/widgets.js";
/** @import { Page } from "../lib/router.js" */

const PERIOD_MS = 2000;
const SAMPLES_MAX = 60;
/** The limit of the alert `MerganserBackupTooOld`. */
const BACKUP_AGE_MAX_MS = 26 * 3_600_000;

/** @param {Api["NodeStatus"]} node */
function health(node) {
  const { health, joining, forgotten } = node;
  if (forgotten) return badge("forgotten", "bad");
  if (isUnreachable(node)) return badge("unreachable", "bad");
  if (joining || health === "suspect") return badge(joining ? "joining" : "suspect", "warn");
  return node.storage?.full ? badge("disk full", "bad") : badge("up", "good");
}

/** @param {string} name */
function faults(name) {
  /** @type {(label: string, word: string) => Node} */
  const run = (label, word) => {
    const control = button(label, () => command(`${word} ${name}`).then(reload), "small");
    control.ariaLabel = `${label} ${name}`;
    return control;
  };
  const condition = dev?.nodes.find((node) => node.name === name)?.condition;
  if (condition !== "running") return condition === "paused" ? run("Resume", "resume") : run("Start", "restart");
  return dev?.nodes.length !== 1 && row(run("Isolate", "cut"), run("Kill", "kill"));
}

/** Describes replication to another datacenter. @param {Api["DatacenterStatus"]} datacenter */
function replication({ reachable, round_trip_ms, replicates, lag_ms, hints, oldest_hint_ms }) {
  const parts = [
    round_trip_ms !== undefined && `round trip ${duration(round_trip_ms)}`,
    replicates && (lag_ms === undefined ? "lag not known yet" : `lag at most ${duration(lag_ms)}`),
    hints > 0 && `${count(hints, "hint")}, at most ${duration(oldest_hint_ms ?? 0)} old`,
  ];
  return [!reachable && badge("unreachable", "bad"), parts.filter(Boolean).join(" · ")];
}

/** Shows the ring and the nodes of one datacenter. @type {(status: Api["StatusReply"], name: string) => Node} */
function datacenter(status, name) {
  const members = status.nodes
    .filter((node) => node.datacenter === name)
    .toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  const rows = members.map((node, index) => [
    h("strong", `dot ${toneOf(index)}`, node.name),
    row(health(node), node.link === "self" && status.drained && badge("drained", "warn"), node.link_refused),
    h("code", "", node.client_address),
    node.zone || "–",
    percent(node.share),
    dev && faults(node.name),
  ]);
  const columns = ["Node", "Health", "Address", "Zone", "Share", ...(dev ? ["Faults"] : [])];
  const isAlone = members.length === status.nodes.length;
  const remote = status.datacenters.find((it) => it.name === name);
  const aside = [
    remote ? replication(remote) : `as ${status.node} sees them`,
    dev && !dev.partition && !isAlone && button(`Isolate ${name}`, () => command(`cut ${name}`).then(reload), "small"),
  ];
  return h(
    "div",
    "split",
    card(isAlone ? "Ring" : `Ring of ${name}`, "share of the keys", ring(members)),
    card(isAlone ? "Nodes" : `Nodes in ${name}`, aside, table(columns, rows)),
  );
}

/** @param {Api["StatusReply"]} status */
const nodes = (status) => datacentersOf(status).map((name) => datacenter(status, name));

/** @param {Api["StatusReply"]} status */
async function notices(status) {
  const keyspaces = status.nodes.some(isAway) ? (await api.keyspaces()).keyspaces : [];
  return alarms(status, keyspaces).map(({ tone, text }) => notice(tone, text));
}

/** Each backup reports to one node, which remembers it until it restarts. @param {Api["StatusReply"]} status */
function lastBackup({ nodes }) {
  const at = Math.max(...nodes.map((node) => node.storage?.last_backup_ms ?? 0));
  if (!at) return nodes.some(isUnreachable) ? "last backup unknown" : "no backup reported since the nodes started";
  const age = Math.max(0, Date.now() - at);
  return age > BACKUP_AGE_MAX_MS
    ? badge(`last backup ${duration(age)} ago`, "warn")
    : `last backup ${duration(age)} ago`;
}

/** @param {Api["StatusReply"]} status */
function disks(status) {
  const members = status.nodes.toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  const rows = members.map(({ name, storage }) => [
    h("strong", "", name),
    storage ? size(storage.data_bytes) : muted("unknown"),
    storage?.free_bytes === undefined ? muted("unknown") : size(storage.free_bytes),
    storage && (storage.full ? badge(`refused until ${size(storage.lacking_bytes)} more is free`, "bad") : "accepted"),
  ]);
  return card("Disks", lastBackup(status), table(["Node", "Data", "Free", "Puts"], rows));
}

/** They outlast the page, so that the charts continue after a fault. @type {traffic.Sample[]} */
let samples = [];
/** @type {{nodes: number, reading: traffic.Reading} | undefined} */
let last;
/** @type {(name: string, key: keyof traffic.Sample, tone: string) => Parameters<typeof chart>[0][0]} */
const series = (name, key, tone) => ({ name, tone, values: samples.map((sample) => sample[key]) });

/** Takes one more sample, and draws all recent ones. */
async function charts() {
  const texts = await askAll(api.metrics);
  const reading = traffic.read(texts.join(""), performance.now());
  const isRecent = last && reading.at - last.reading.at < 5 * PERIOD_MS;
  const sample = last?.nodes === texts.length && traffic.between(last.reading, reading);
  if (!isRecent) samples = [];
  else if (sample) samples = [...samples, sample].slice(-SAMPLES_MAX);
  last = { nodes: texts.length, reading };
  const span = samples.length ? `${scope()}, last ${duration(samples.length * PERIOD_MS)}` : "measuring…";
  const rates = [
    series("Reads", "reads", "tone-1"),
    series("Writes", "writes", "tone-answer"),
    series("Failed", "failed", "bad"),
  ];
  const times = [series("Median", "p50", "tone-1"), series("99th percentile", "p99", "tone-2")];
  return h(
    "div",
    "halves",
    card(
      "Throughput",
      span,
      chart(rates, (rate) => `${number(rate)}/s`),
    ),
    card("Latency", span, chart(times, duration)),
  );
}

async function hints() {
  const all = await askAll(async (node) => (await api.hints(node)).targets.map((it) => ({ ...it, node })));
  const waiting = all.flat().filter((it) => it.count || it.dropped);
  const rows = waiting.map((it) => [
    row(
      h("strong", "", it.target),
      it.node && muted(`held by ${it.node}`),
      it.going_home && badge("replaying", "good"),
    ),
    number(it.count),
    size(it.bytes),
    // A node knows only the minute in which it stored a hint.
    `at most ${duration(it.oldest_ms)}`,
    number(it.dropped),
  ]);
  return table(
    ["For", "Writes", "Size", "Oldest", "Dropped"],
    rows,
    empty("No hints", "No hints are waiting for an unreachable node. Atomic writes leave none."),
  );
}

async function repair() {
  const { equalities, scrub } = await api.repair();
  const rows = equalities
    .toSorted((a, b) => a.peer.localeCompare(b.peer))
    .map((it) => [
      [it.peer, muted(` N=${it.replicas}`)],
      it.proven_equal_ms_ago === undefined ? muted("not yet") : `${duration(it.proven_equal_ms_ago)} ago`,
      badge(`${it.ranges_differing} of ${it.ranges}`, it.ranges_differing ? "warn" : ""),
      number(it.keys_sent),
    ]);
  return [
    table(
      ["Peer", "In sync", "Ranges differing", "Keys sent"],
      rows,
      empty("Nothing to compare", "This node shares no keyspace with another."),
    ),
    scrub &&
      h(
        "footer",
        "muted",
        `Scrub: ${size(scrub.bytes)} verified, ${scrub.rot_found} corrupt, ${scrub.damaged} awaiting repair`,
      ),
  ];
}

/** @param {Api["StatusReply"]} status */
function moves({ members, transfer }) {
  const { moving, queued = [], ended = [] } = members ?? {};
  const rows = [...(moving ? [moving] : []), ...queued, ...ended].map((move) => [
    move.summary,
    move.aborted || move.paused
      ? badge(move.aborted ? "aborted" : "paused", "warn")
      : badge(move.phase, move === moving ? "tone-1" : ""),
    time(move.began_ms),
    move === moving
      ? row(
          h("progress", { value: move.arrived_share, "aria-label": "Ring moved" }),
          `${size(transfer?.bytes_per_s ?? 0)}/s`,
          transfer?.last_error,
        )
      : move.refusal,
  ]);
  const none = empty("No data is moving", "Adding, removing or replacing a node shows up here.");
  return card("Membership changes", null, table(["Change", "Phase", "Started", "Progress"], rows, none));
}

/** @type {Page} */
export async function cluster(_, signal) {
  let latest = api.status();
  const status = await latest;
  const overview = async () => {
    const status = await (latest = api.status());
    return [await notices(status), nodes(status)];
  };
  const storage = () => latest.then((status) => [disks(status), moves(status)]);
  const draws = [overview, charts, hints, repair, storage];
  const [members, load, hinted, repaired, rest] = await Promise.all(draws.map((draw) => live(PERIOD_MS, signal, draw)));
  const about = [`${status.cluster} · Merganser ${status.version}`, status.insecure && badge("no TLS", "warn")];
  const isUnfinalized = status.protocol > 0 && status.protocol < status.protocol_newest;
  return [
    heading({ title: "Cluster", about }, dev && link("Try a conflict", "tour", {}, "button primary")),
    isUnfinalized &&
      notice("warn", "Some pages work only after the upgrade is finalized with `merganser cluster finalize`."),
    members,
    load,
    h("div", "halves", card("Hints", scope(), hinted), card("Repair", `on ${status.node}`, repaired)),
    rest,
  ];
}
