// Finds what keeps a cluster from serving, in one node's view of it.

import { size } from "./format.js";

/** @typedef {{tone: "bad" | "warn", text: string}} Alarm */

const NAMES_MAX = 5;

/** @param {Api["NodeStatus"]} node */
export const isUnreachable = ({ health, link }) => health === "down" || link === "down";

/** @param {{name: string}[]} named */
function list(named) {
  const names = named.map((it) => it.name).sort();
  const rest = names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : "";
  return names.slice(0, NAMES_MAX).join(", ") + rest;
}

/** Scales a quorum among `n` copies to the copies that there are, as the nodes do. @type {(quorum: number, n: number, copies: number) => number} */
const scaled = (quorum, n, copies) =>
  quorum === Math.floor(n / 2) + 1 ? Math.floor(copies / 2) + 1 : Math.ceil((quorum * copies) / n);

/**
 * Returns for which of a keyspace's keys these members of a datacenter cannot meet its default quorums.
 * @type {(keyspace: Api["Keyspace"], members: Api["NodeStatus"][]) => "all" | "some" | "none"}
 */
function keysWithoutQuorum({ settings }, members) {
  if (!settings) return "none";
  const { n, r, w, copies, quorums } = settings;
  const wanted = copies.length ? (copies.find((it) => it.datacenter === members[0].datacenter)?.n ?? 0) : n;
  const primaries = Math.min(wanted, members.length);
  const needed = Math.max(scaled(r, n, primaries), scaled(w, n, primaries));
  const down = members.filter(isUnreachable).length;
  if (!primaries || !down) return "none";
  if (members.length - down < needed) return "all";
  return quorums === "strict" && primaries - down < needed ? "some" : "none";
}

/** Whether a keyspace needs a majority of the copies of several datacenters together. @param {Api["Keyspace"]} keyspace */
const spansDatacenters = ({ settings }) => settings?.policy === "atomic" && settings.copies.length > 1;

/** Like `keysWithoutQuorum`, for such a keyspace and all members. @type {typeof keysWithoutQuorum} */
function keysWithoutMajority({ settings }, members) {
  let [total, fewest, most] = [0, 0, 0];
  for (const { datacenter, n } of settings?.copies ?? []) {
    const there = members.filter((node) => node.datacenter === datacenter);
    const [primaries, down] = [Math.min(n, there.length), there.filter(isUnreachable).length];
    total += primaries;
    fewest += Math.max(primaries - down, 0);
    most += Math.min(primaries, there.length - down);
  }
  if (most <= total / 2) return "all";
  return fewest <= total / 2 ? "some" : "none";
}

/** @type {(status: Api["StatusReply"], keyspaces: Api["Keyspace"][]) => Alarm[]} */
function lostQuorums(status, keyspaces) {
  // A node that has joined holds no keys until a membership change adds it.
  const holders = status.nodes.filter((node) => node.share > 0);
  const members = holders.filter((node) => node.datacenter === status.datacenter);
  if (!members.length) return [];
  /** @param {Api["Keyspace"]} it */
  const affected = (it) => (spansDatacenters(it) ? keysWithoutMajority(it, holders) : keysWithoutQuorum(it, members));
  const [all, some] = ["all", "some"].map((keys) => keyspaces.filter((it) => affected(it) === keys));
  const needed = [...all, ...some].some(spansDatacenters) ? holders : members;
  const cause = `${status.node} cannot reach ${list(needed.filter(isUnreachable))}`;
  /** @type {Alarm[]} */
  const alarms = [];
  if (all.length) {
    const text = `Quorum lost: ${cause}, so reads or writes at the default quorums fail in ${list(all)}.`;
    alarms.push({ tone: "bad", text });
  }
  if (some.length) {
    alarms.push({ tone: "warn", text: `Some keys of ${list(some)} may have lost their quorum: ${cause}.` });
  }
  return alarms;
}

/** @type {(status: Api["StatusReply"]) => Alarm[]} */
function lostMajority({ chain, nodes, node }) {
  const voters = chain?.voters ?? [];
  const reachable = nodes.filter((it) => voters.includes(it.name) && !isUnreachable(it)).length;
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
  ...lostQuorums(status, keyspaces),
  ...lostMajority(status),
  ...fullDisks(status),
];
