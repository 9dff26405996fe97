// Puts the primaries of a key first among the client's nodes, and keeps the ring up to date.

import type { Nodes } from "./datacenter.js";
import type { TopologyReply } from "./generated/merganser/v1/cluster.js";
import type { Link } from "./link.js";
import { Ring } from "./ring.js";

/** The ring is fetched after this many requests and milliseconds, so a short or idle program never pays for it. */
const REFRESH_REQUESTS = 100;
const REFRESH_MS = 5000;

/** A keyspace and a partition key in it. */
export interface Placed {
  readonly keyspace: string;
  readonly key: Uint8Array;
}

export class Router {
  readonly #nodes: Nodes;
  readonly #ask: (link: Link) => Promise<TopologyReply>;
  /** The nodes that have responded since they last failed, by address. No request waits for any other. */
  readonly #responsive = new Map<string, Link>();
  #ring: Ring | undefined;
  #requests = 0;
  #refreshAt = 0;

  /** `ask` fetches a node's topology, and records its datacenter in `nodes`. */
  constructor(nodes: Nodes, ask: (link: Link) => Promise<TopologyReply>) {
    this.#nodes = nodes;
    this.#ask = ask;
  }

  /** Returns the nodes in the order in which to try them. */
  order({ keyspace, key }: Placed): readonly Link[] {
    const { usable } = this.#nodes;
    if (usable.length < 2 || key.length === 0) return usable;
    if (++this.#requests >= REFRESH_REQUESTS && performance.now() >= this.#refreshAt) {
      this.#requests = 0;
      this.#refreshAt = performance.now() + REFRESH_MS;
      void this.#refresh(usable[0]);
    }
    if (!this.#ring) return usable;
    const primaries = this.#ring.primaries(keyspace, key).flatMap((address) => this.#responsive.get(address) ?? []);
    return [...primaries, ...usable.filter((link) => !primaries.includes(link))];
  }

  demote(link: Link): void {
    this.#responsive.delete(link.address);
  }

  async #refresh(source: Link): Promise<void> {
    const topology = await this.#probe(source);
    if (!topology) return;
    const up = new Set(topology.nodes.filter((node) => node.up).map((node) => node.clientAddress));
    // If the node has another address here than it advertises, the others may be unreachable.
    this.#ring = up.has(source.address) ? new Ring(topology, this.#ring) : undefined;
    if (!this.#ring) return;
    for (const link of this.#nodes.usable) {
      if (up.has(link.address) && !this.#responsive.has(link.address)) void this.#probe(link);
    }
  }

  /** Returns the topology of a node, if it responds and is in the client's datacenter. */
  async #probe(link: Link): Promise<TopologyReply | undefined> {
    const topology = await this.#ask(link).catch(() => undefined);
    if (!topology || !this.#nodes.isLocal(link)) return undefined;
    this.#responsive.set(link.address, link);
    return topology;
  }
}
