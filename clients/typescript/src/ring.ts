// Finds the primaries of a key; see "Client-side routing" in docs/reference/api.md. This module does no I/O.

import { blake3 } from "@noble/hashes/blake3.js";
import type { TopologyNode, TopologyReply } from "./generated/merganser/v1/cluster.js";

/** A ring with more tokens would block the event loop for too long, and is treated as empty. */
const TOKENS_MAX = 1 << 15;
/** All keys whose tokens differ only in this many low bits have the same primaries. */
const SLOT_SHIFT = 48n;

/** A token, by its slot and the index of its node. */
interface Point {
  readonly slot: number;
  readonly node: number;
}

/** The placement in one topology. */
export class Ring {
  readonly #nodes: TopologyNode[];
  /** Everything that determines the points. */
  readonly #layout: string;
  readonly #points: Point[];
  readonly #holders: number;
  readonly #zones: number;
  readonly #keyspaces: Map<string, { salt: Buffer; copies: number }>;

  /** Reuses the points of `previous` if they are the same. */
  constructor({ nodes, keyspaces }: TopologyReply, previous?: Ring) {
    this.#nodes = nodes;
    this.#layout = JSON.stringify(nodes.map(({ name, seed, weight, vnodes }) => [name, String(seed), weight, vnodes]));
    this.#points = previous && previous.#layout === this.#layout ? previous.#points : pointsOf(nodes);
    const holders = nodes.filter((node) => tokenCount(node) > 0);
    this.#holders = holders.length;
    this.#zones = new Set(holders.map(({ zone }) => zone)).size;
    this.#keyspaces = new Map(keyspaces.map(({ name, id, n }) => [name, { salt: uint32(id), copies: n }]));
  }

  /** Returns the addresses of the primaries of a partition key that are up, in preference order. */
  primaries(keyspace: string, key: Uint8Array): string[] {
    const known = this.#keyspaces.get(keyspace);
    if (!known || this.#points.length === 0) return [];
    const slot = hash(known.salt, key).readUInt16BE();
    let [start, end] = [0, this.#points.length];
    while (start < end) {
      const middle = (start + end) >>> 1;
      if (this.#points[middle].slot < slot) start = middle + 1;
      else end = middle;
    }
    const nodes = this.#walk(start, Math.min(known.copies, this.#holders));
    return nodes.filter(({ up }) => up).map(({ clientAddress }) => clientAddress);
  }

  #walk(start: number, copies: number): TopologyNode[] {
    const firstOfZone: TopologyNode[] = [];
    const others: TopologyNode[] = [];
    const zones = Math.min(copies, this.#zones);
    for (let step = 0; step < this.#points.length; step++) {
      if (firstOfZone.length >= zones && firstOfZone.length + others.length >= copies) break;
      const node = this.#nodes[this.#points[(start + step) % this.#points.length].node];
      const first = firstOfZone.find(({ zone }) => zone === node.zone);
      if (!first) firstOfZone.push(node);
      else if (first !== node && !others.includes(node)) others.push(node);
    }
    return [...firstOfZone, ...others].slice(0, copies);
  }
}

function hash(...parts: Uint8Array[]): Buffer {
  return Buffer.from(blake3(Buffer.concat(parts), { dkLen: 8 }));
}

function uint32(number: number): Buffer {
  const bytes = Buffer.allocUnsafe(4);
  bytes.writeUInt32BE(number);
  return bytes;
}

function tokenCount({ weight, vnodes }: TopologyNode): number {
  return weight > 0 ? Math.max(Math.round(weight * vnodes), 1) : 0;
}

function pointsOf(nodes: TopologyNode[]): Point[] {
  const work = nodes.reduce((sum, node) => sum + Math.max(tokenCount(node), node.vnodes), 0);
  if (Number.isNaN(work) || work > TOKENS_MAX) return [];
  const tokens = nodes.flatMap((node, index) => {
    const id = hash(Buffer.from(node.name)).readBigUInt64BE();
    return tokensOf(node, node.seed ?? id).map((token) => ({ token, id, index }));
  });
  tokens.sort((one, other) => Number(one.token - other.token || one.id - other.id));
  return tokens.map(({ token, index }) => ({ slot: Number(token >> SLOT_SHIFT), node: index }));
}

function tokensOf(node: TopologyNode, seed: bigint): bigint[] {
  const parts = Math.max(node.vnodes, 1);
  const width = ((1n << 64n) - 1n) / BigInt(parts);
  const order = Array.from({ length: parts }, (_, part) => part).sort((one, other) => reversed(one) - reversed(other));
  const prefix = Buffer.concat([Buffer.from("merganser vnode"), Buffer.alloc(8)]);
  prefix.writeBigUInt64BE(seed, prefix.length - 8);
  return Array.from({ length: tokenCount(node) }, (_, number) => {
    const position = number % parts;
    const part = order[position];
    const place = hash(prefix, uint32(number - position + part)).readBigUInt64BE();
    return BigInt(part) * width + ((place * width) >> 64n);
  });
}

/** Reverses the bits of a 32-bit number. */
function reversed(number: number): number {
  let result = 0;
  for (let bit = 0; bit < 32; bit++) result = result * 2 + ((number >>> bit) & 1);
  return result;
}
