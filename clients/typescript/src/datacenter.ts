// Keeps a client within one datacenter, by the topologies that its nodes report. This module does no I/O.

import { InvalidArgument, UnknownDatacenter } from "./errors.js";
import type { TopologyReply } from "./generated/merganser/v1/cluster.js";
import type { Link } from "./link.js";

/** The most advertised addresses that a client adds to those that it was given. */
const ADDED_MAX = 64;

/** The nodes of a client. One receives requests only once it is known to be in the client's datacenter. */
export class Nodes {
  readonly #create: (address: string) => Link;
  readonly #isNamed: boolean;
  readonly #countMax: number;
  readonly #all = new Map<string, Link>();
  readonly #local = new Set<Link>();
  #usable: readonly Link[];
  #datacenter: string | undefined;

  constructor(seeds: ReadonlySet<string>, datacenter: string | undefined, create: (address: string) => Link) {
    this.#create = create;
    this.#datacenter = datacenter;
    this.#isNamed = datacenter !== undefined;
    this.#countMax = seeds.size + ADDED_MAX;
    for (const address of seeds) this.#all.set(address, create(address));
    this.#usable = this.all;
    if (!this.#isNamed && seeds.size === 1) this.#local.add(this.#usable[0]);
  }

  get all(): Link[] {
    return [...this.#all.values()];
  }

  /** The nodes that are not known to be in another datacenter, in the order in which they are tried. */
  get usable(): readonly Link[] {
    return this.#usable;
  }

  get datacenter(): string | undefined {
    return this.#datacenter;
  }

  get hasLocal(): boolean {
    return this.#local.size > 0;
  }

  isLocal(link: Link): boolean {
    return this.#local.has(link);
  }

  /** Moves a node that has failed to the end. */
  demote(link: Link): void {
    if (this.#usable.includes(link)) this.#usable = [...this.#usable.filter((other) => other !== link), link];
  }

  /** Notes where a node is. Throws `UnknownDatacenter` if its cluster lacks the client's datacenter. */
  record(link: Link, reply: TopologyReply): void {
    if (this.isLocal(link)) return;
    const own = reply.datacenter;
    const datacenter = (this.#datacenter ??= own);
    if (!this.hasLocal) {
      const advertised = new Map(reply.others.map(({ name, clientAddresses }) => [name, clientAddresses]));
      const members = reply.nodes.map(({ clientAddress }) => clientAddress);
      const addresses = advertised.set(own, members).get(datacenter);
      if (!addresses) throw new UnknownDatacenter(datacenter, [...advertised.keys()].sort());
      if (this.#isNamed) for (const address of addresses) this.#add(address);
    }
    const others = this.#usable.filter((other) => other !== link);
    this.#usable = own === datacenter ? [link, ...others] : others;
    if (own !== datacenter) return;
    const areAllLocal = !this.#isNamed && reply.others.length === 0;
    for (const local of areAllLocal ? this.#usable : [link]) this.#local.add(local);
  }

  /** Lets the nodes of other datacenters be asked again, unless a local one has been found. */
  startOver(): void {
    if (!this.hasLocal) this.#usable = [...new Set([...this.#usable, ...this.all])];
  }

  #add(address: string): void {
    if (this.#all.has(address) || this.#all.size >= this.#countMax) return;
    try {
      const link = this.#create(address);
      this.#all.set(address, link);
      this.#usable = [...this.#usable, link];
    } catch (error) {
      if (!(error instanceof InvalidArgument)) throw error;
    }
  }
}
