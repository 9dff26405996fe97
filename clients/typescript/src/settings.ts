// The settings of a keyspace, and their form on the wire.

import { InvalidArgument, ServerError } from "./errors.js";
import * as wire from "./generated/merganser/v1/keyspaces.js";
import { type Bytes, choice, duration, toBuffer, UINT32_MAX, wholeNumber } from "./input.js";

const DELETE_SEMANTICS = {
  "update-wins": wire.DeleteSemantics.DELETE_SEMANTICS_UPDATE_WINS,
  "delete-wins": wire.DeleteSemantics.DELETE_SEMANTICS_DELETE_WINS,
  "plugin-decides": wire.DeleteSemantics.DELETE_SEMANTICS_PLUGIN_DECIDES,
};
const DURABILITY = {
  sync: wire.Durability.DURABILITY_SYNC,
  interval: wire.Durability.DURABILITY_INTERVAL,
  none: wire.Durability.DURABILITY_NONE,
};
const QUORUMS = { sloppy: wire.Quorums.QUORUMS_SLOPPY, strict: wire.Quorums.QUORUMS_STRICT };
const COMPACTION = {
  "size-tiered": wire.Compaction.COMPACTION_SIZE_TIERED,
  leveled: wire.Compaction.COMPACTION_LEVELED,
};
const MERGE = { read: wire.Merge.MERGE_READ, write: wire.Merge.MERGE_WRITE };
const ON_UNVALIDATED = {
  keep: wire.OnUnvalidated.ON_UNVALIDATED_KEEP,
  refuse: wire.OnUnvalidated.ON_UNVALIDATED_REFUSE,
};

/** `KeyspaceSettings` in keyspaces.proto describes each setting and its default. */
export interface KeyspaceSettings {
  /** `siblings` (the default), `lww`, `atomic`, or a plugin such as `pn-counter`, `json-merge` or `resolver:NAME`. */
  policy?: string;
  n?: number;
  /** The number of replicas in each datacenter, for a new keyspace. Default: `n` in every datacenter. */
  copies?: Readonly<Record<string, number>>;
  r?: number;
  w?: number;
  pluginConfig?: Bytes;
  deleteSemantics?: "update-wins" | "delete-wins" | "plugin-decides";
  durability?: "sync" | "interval" | "none";
  siblingsMax?: number;
  writeBackDelayMs?: number;
  writeBackNever?: boolean;
  quorums?: "sloppy" | "strict";
  ttlMs?: number;
  keyRateMax?: number;
  onUnvalidated?: "keep" | "refuse";
  pluginBudget?: number;
  ancestors?: number;
  conflictLogMs?: number;
  changeFeedMs?: number;
  compaction?: "size-tiered" | "leveled";
  merge?: "read" | "write";
}

/** The settings to change. Null restores a setting's default, and `writeBackNever: false` the default delay. */
export type KeyspaceChanges = {
  [Name in keyof KeyspaceSettings]?:
    KeyspaceSettings[Name] | (Name extends "policy" | "n" | "copies" | "r" | "w" ? never : null);
};

/** A keyspace as the cluster describes it. */
export interface KeyspaceInfo extends Omit<wire.Keyspace, "settings"> {
  settings: KeyspaceSettings;
}

type Encoders = {
  [Name in keyof wire.KeyspaceSettings]-?: (name: string, value: NonNullable<KeyspaceSettings[Name]>) => unknown;
};

const count = (name: string, value: number): number => wholeNumber(name, value, 0, UINT32_MAX);

function encodeCopies(name: string, value: unknown): wire.KeyspaceSettings["copies"] {
  if (Object.prototype.toString.call(value) !== "[object Object]") {
    throw new InvalidArgument(`${name} must be an object such as { eu: 3, us: 3 }`);
  }
  return Object.entries(value as Record<string, number>).map(([datacenter, n]) => ({ datacenter, n: count(name, n) }));
}

const ENCODERS: Encoders = {
  policy: (_, value) => value,
  n: count,
  copies: encodeCopies,
  r: count,
  w: count,
  pluginConfig: toBuffer,
  deleteSemantics: (name, value) => choice(name, value, DELETE_SEMANTICS),
  durability: (name, value) => choice(name, value, DURABILITY),
  siblingsMax: count,
  writeBackDelayMs: count,
  writeBackNever: (_, value) => value,
  quorums: (name, value) => choice(name, value, QUORUMS),
  ttlMs: duration,
  keyRateMax: count,
  onUnvalidated: (name, value) => choice(name, value, ON_UNVALIDATED),
  pluginBudget: count,
  ancestors: count,
  conflictLogMs: duration,
  changeFeedMs: duration,
  compaction: (name, value) => choice(name, value, COMPACTION),
  merge: (name, value) => choice(name, value, MERGE),
};

/** Returns the message for `changes`, and the settings that an update must name to reset them. */
export function encodeSettings(changes: KeyspaceChanges): { settings: wire.KeyspaceSettings; reset: string[] } {
  const fields: Record<string, unknown> = {};
  const reset: string[] = [];
  for (const [name, value] of Object.entries<unknown>(changes)) {
    if (!Object.hasOwn(ENCODERS, name)) throw new InvalidArgument(`${name} is not a setting of a keyspace`);
    if (value === undefined) continue;
    const encode = ENCODERS[name as keyof Encoders] as (name: string, value: unknown) => unknown;
    if (value !== null) fields[name] = encode(name, value);
    // A value that encodes to nothing, such as the durability `sync`, would leave the setting unchanged.
    const alone = wire.KeyspaceSettings.encode(wire.KeyspaceSettings.create({ [name]: fields[name] })).finish();
    if (alone.length > 0) continue;
    const field = name === "writeBackNever" ? "writeBackDelayMs" : name;
    reset.push(field.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`));
  }
  return { settings: wire.KeyspaceSettings.create(fields), reset };
}

export function decodeKeyspace(keyspace: wire.Keyspace | undefined): KeyspaceInfo {
  if (!keyspace) throw new ServerError("the reply has no keyspace");
  const settings = keyspace.settings ?? wire.KeyspaceSettings.create();
  const copies = settings.copies.map(({ datacenter, n }) => [datacenter, n] as const);
  return {
    ...keyspace,
    settings: {
      ...settings,
      copies: copies.length > 0 ? Object.fromEntries(copies) : undefined,
      deleteSemantics: nameOf(settings.deleteSemantics, DELETE_SEMANTICS),
      durability: nameOf(settings.durability, DURABILITY),
      quorums: nameOf(settings.quorums, QUORUMS),
      onUnvalidated: nameOf(settings.onUnvalidated, ON_UNVALIDATED),
      compaction: nameOf(settings.compaction, COMPACTION),
      merge: nameOf(settings.merge, MERGE),
      conflictLogMs: settings.conflictLogMs === undefined ? undefined : Number(settings.conflictLogMs),
      changeFeedMs: settings.changeFeedMs === undefined ? undefined : Number(settings.changeFeedMs),
      ttlMs: settings.ttlMs === undefined ? undefined : Number(settings.ttlMs),
    },
  };
}

function nameOf<Name extends string>(value: number, choices: Record<Name, number>): Name | undefined {
  return (Object.keys(choices) as Name[]).find((name) => choices[name] === value);
}
