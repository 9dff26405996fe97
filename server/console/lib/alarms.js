// Finds what keeps a cluster from serving, in one node's view of it.

import { size } from "./format.js";

/** @typedef {{tone: "bad" | "warn", text: string}} Alarm */

const NAMES_MAX = 5;

/** @param {Api["NodeStatus"]} node */
export const isUnreachable = ({ health, link }) => health === "down" || link === "down";

/** Whether a node serves no keys, as far as the answering node can tell. @param {Api["NodeStatus"]} node */
export const isAway = (node) => isUnreachable(node) || node.joining || node.forgotten;

/** @param {{name: string}[]} named */
function list(named) {
  const names = named.map((it) => it.name).sort();
  const rest = names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : "";
  return names.slice(0, NAMES_MAX).join(", ") + rest;
}

/** @param {number} copies */
export const majority = (copies) => Math.floor(copies / 2) + 1;

/** Scales a quorum among `n` copies to the copies that there are, as the nodes do. @type {(quorum: number, n: number, copies: number) => number} */
const scaled = (quorum, n, copies) => (quorum === majority(n) ? majority(copies) : Math.ceil((quorum * copies) / n));

/**
 * Counts the primaries that a key has in a datacenter, and the fewest and most of them that serve.
 * @type {(holders: Api["NodeStatus"][], copies: Api["Copies"]) => {primaries: number, fewest: number, most: number}}
 */
function primariesIn(holders, { datacenter, n }) {
  const members = holders.filter((node) => node.datacenter === datacenter);
  const [primaries, away] = [Math.min(n, members.length), members.filter(isAway)];
  // A key's primaries are in as many zones as possible.
  const [zones, zonesHit] = [members, away].map((nodes) => new Set(nodes.map((node) => node.zone)).size);
  const fewest = Math.max(primaries - away.length, Math.min(primaries, zones) - zonesHit, 0);
  return { primaries, fewest, most: Math.min(primaries, members.length - away.length) };
}

/** What a keyspace can lack, the worst first. @satisfies {Record<string, (names: string, cause: string) => Alarm>} */
const LOSSES = {
  quorum: (names, cause) => ({
    tone: "bad",
    text: `Quorum lost: ${cause}, so reads or writes at the default quorums fail in ${names}.`,
  }),
  keys: (names, cause) => ({
    tone: "bad",
    text: `Some keys of ${names} may be unavailable: ${cause}. A key without a reachable replica can read as missing.`,
  }),
  someQuorums: (names, cause) => ({
    tone: "warn",
    text: `Some keys of ${names} may have lost their quorum: ${cause}.`,
  }),
  readQuorums: (names, cause) => ({
    tone: "warn",
    text: `Some keys of ${names} may have too few replicas left: ${cause}, so reads can miss writes, and scans and conditional writes can fail.`,
  }),
};

/**
 * Returns the copies on which the answering node's requests depend.
 * @type {(settings: Api["KeyspaceSettings"], datacenter: string) => Api["Copies"][]}
 */
function copiesUsed({ policy, copies, n }, datacenter) {
  if (!copies.length) return [{ datacenter: "default", n }];
  return policy === "atomic" ? copies : [copies.find((it) => it.datacenter === datacenter) ?? copies[0]];
}

/** @type {(settings: Api["KeyspaceSettings"], used: Api["Copies"][], holders: Api["NodeStatus"][]) => keyof typeof LOSSES | undefined} */
function lossOf({ policy, quorums, n, r, w }, used, holders) {
  const counts = used.map((copies) => primariesIn(holders, copies));
  const [primaries, fewest, most] = /** @type {const} */ (["primaries", "fewest", "most"]).map((name) =>
    counts.reduce((sum, it) => sum + it[name], 0),
  );
  if (!primaries) return undefined;
  const [reads, writes] = [r, w].map((quorum) =>
    policy === "atomic" ? majority(primaries) : scaled(quorum, n, primaries),
  );
  if (most < Math.max(reads, writes)) return "quorum";
  // Fallback replicas make up a sloppy quorum, but they do not have the keys.
  if (!fewest) return "keys";
  if (policy === "atomic" || quorums === "strict") return fewest < Math.max(reads, writes) ? "someQuorums" : undefined;
  return fewest < reads ? "readQuorums" : undefined;
}

/** @type {(status: Api["StatusReply"], keyspaces: Api["Keyspace"][]) => Alarm[]} */
function lostReplicas(status, keyspaces) {
  // A node that has joined holds no keys until a membership change adds it.
  const holders = status.nodes.filter((node) => node.share > 0);
  const judged = keyspaces.flatMap(({ name, settings }) => {
    if (!settings) return [];
    const used = copiesUsed(settings, status.datacenter);
    return [{ name, used, loss: lossOf(settings, used, holders) }];
  });
  return Object.entries(LOSSES).flatMap(([loss, alarm]) => {
    const affected = judged.filter((it) => it.loss === loss);
    const datacenters = new Set(affected.flatMap(({ used }) => used.map((it) => it.datacenter)));
    const away = holders.filter((node) => datacenters.has(node.datacenter) && isAway(node));
    return affected.length ? [alarm(list(affected), `${status.node} cannot reach ${list(away)}`)] : [];
  });
}

/** @type {(status: Api["StatusReply"]) => Alarm[]} */
function lostKeys({ node, metrics }) {
  if (!metrics.some(({ name, value }) => name === "notices_range_lost" && value > 0)) return [];
  const text =
    `Keys may be lost: ${node} found no intact copy of some key ranges. ` +
    "Its log event `keys_may_be_lost` names the keyspaces. Restore a backup, or write the keys again.";
  return [{ tone: "bad", text }];
}

/** @type {(status: Api["StatusReply"]) => Alarm[]} */
function lostMajority({ chain, nodes, node }) {
  const voters = chain?.voters ?? [];
  // A voter with a new disk has no vote yet.
  const voting = voters.filter((name) => !chain?.unlisted.includes(name));
  const reachable = nodes.filter((it) => voting.includes(it.name) && !isUnreachable(it)).length;
  if (!voters.length || reachable > voters.length / 2) return [];
  const cause = `${node} reaches ${reachable} of ${voters.length} voters`;
  return [{ tone: "bad", text: `No majority: ${cause}, so keyspaces, users and members cannot be changed.` }];
}

/** @type {(status: Api["StatusReply"]) => Alarm[]} */
function fullDisks({ nodes }) {
  const full = nodes.filter((node) => node.storage?.full);
  if (!full.length) return [];
  const lacking = size(Math.max(...full.map((node) => node.storage?.lacking_bytes ?? 0)));
  const text =
    `Disk full on ${list(full)}: puts are refused there until up to ${lacking} more is free. ` +
    "Free up space, delete keys, or see `merganser cluster status` for other ways out.";
  return [{ tone: "bad", text }];
}

/** @type {(status: Api["StatusReply"], keyspaces: Api["Keyspace"][]) => Alarm[]} */
export const alarms = (status, keyspaces) => [
  ...lostKeys(status),
  ...lostReplicas(status, keyspaces),
  ...lostMajority(status),
  ...fullDisks(status),
];
