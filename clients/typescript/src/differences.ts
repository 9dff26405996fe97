// Compares the settings that a caller asked for with those of an existing keyspace.

import { isDeepStrictEqual } from "node:util";
import { encodeSettings, type KeyspaceInfo, type KeyspaceSettings } from "./settings.js";

const KINDS = new Map([
  ["three-way", "resolver"],
  ["replicated-type", "lattice"],
]);
/** Zero asks for the node's default in these settings, whatever that is. */
const DEFAULT_IF_ZERO = ["policy", "n", "r", "w", "siblingsMax"];

/** Returns the names of the settings in `wanted` that differ. */
export function differences(wanted: KeyspaceSettings, existing: KeyspaceInfo): string[] {
  const actual = existing.settings;
  const encoded = (settings: KeyspaceSettings, name: keyof KeyspaceSettings) =>
    encodeSettings({ [name]: settings[name] });
  const isSame = (name: keyof KeyspaceSettings): boolean => {
    if (wanted[name] === undefined || (DEFAULT_IF_ZERO.includes(name) && !wanted[name])) return true;
    if (name === "policy") return hasPolicy(existing, wanted.policy ?? "");
    if (name !== "copies") return isDeepStrictEqual(encoded(wanted, name), encoded(actual, name));
    const copies = { ...wanted.copies };
    return Object.keys(copies).length === 0 || isDeepStrictEqual(copies, actual.copies ?? { default: actual.n });
  };
  return (Object.keys(wanted) as (keyof KeyspaceSettings)[]).filter((name) => !isSame(name));
}

function hasPolicy(existing: KeyspaceInfo, policy: string): boolean {
  const [kind, name] = splitPolicy(policy);
  const [actualKind, actualName] = splitPolicy(existing.settings.policy ?? "");
  if (kind !== "" && (KINDS.get(kind) ?? kind) !== actualKind) return false;
  return name === actualName || existing.pluginHash.toString("hex").startsWith(name);
}

function splitPolicy(policy: string): string[] {
  const parts = policy.split(":").map((part) => part.trim().toLowerCase());
  return parts.length === 1 ? ["", parts[0]] : parts;
}
