// Connecting to a cluster, and managing its keyspaces and plugins.

import { wait } from "./abort.js";
import { CHANGE_TIMEOUT_MS, Cluster } from "./cluster.js";
import { readTls, readToken } from "./credentials.js";
import { Nodes } from "./datacenter.js";
import { differences } from "./differences.js";
import { AlreadyExists, InvalidArgument, MerganserError } from "./errors.js";
import { ClusterService } from "./generated/merganser/v1/cluster.js";
import { KeyspacesService, UpdateKeyspaceRequest } from "./generated/merganser/v1/keyspaces.js";
import { type Plugin, PluginsService, type UploadReply, type UploadRequest } from "./generated/merganser/v1/plugins.js";
import { duration, timeout, toModule, UINT32_MAX, wholeNumber } from "./input.js";
import { Keyspace } from "./keyspace.js";
import { Link, type Method } from "./link.js";
import type { CallOptions, ConnectOptions, KeyspaceOptions } from "./options.js";
import {
  decodeKeyspace,
  encodeSettings,
  type KeyspaceChanges,
  type KeyspaceInfo,
  type KeyspaceSettings,
} from "./settings.js";
import { Store } from "./store.js";

const CHUNK_BYTES = 256 << 10;
const POLL_INTERVAL_MS = 100;

interface PolicyOptions extends CallOptions {
  /** Attaches a plugin that failed its law check. Requires the `operator` right. */
  allowUnlawfulPlugin?: boolean;
}

export interface CreateKeyspaceOptions extends PolicyOptions {
  /** Returns an existing keyspace of this name if it has the given settings, and else fails with `AlreadyExists`. */
  ifAbsent?: boolean;
  /** @deprecated It has no effect: `ifAbsent` always compares the settings. */
  mustMatch?: boolean;
}

export interface ConfigureKeyspaceOptions extends PolicyOptions {
  /** Fails with `Conflict` unless the keyspace still has this revision. */
  ifRevision?: string;
  /** Allows switching to another lattice plugin, which may be unable to read the stored states. */
  forceLatticeChange?: boolean;
  /** Stops retaining the plugins that the keyspace used before, so that they can be removed. */
  forgetFormerPlugins?: boolean;
}

/**
 * Creates a client for the nodes at these `HOST:PORT` addresses, given as an array or separated by commas. A
 * request goes to a primary of its key among them, or else to the first node that works. Connections are opened by the
 * first request that needs them.
 */
export async function connect(addresses: string | readonly string[], options: ConnectOptions = {}): Promise<Client> {
  const given: unknown = typeof addresses === "string" ? addresses.split(",") : addresses;
  if (!Array.isArray(given) || given.length === 0) throw new InvalidArgument("at least one address is required");
  const seeds = new Set(given.map((address) => String(address).trim()));
  const limits = {
    timeoutMs: timeout("timeoutMs", options.timeoutMs ?? 10_000),
    isTimeoutExplicit: options.timeoutMs !== undefined,
    attemptTimeoutMs: timeout("attemptTimeoutMs", options.attemptTimeoutMs ?? 3000),
    isAttemptTimeoutExplicit: options.attemptTimeoutMs !== undefined,
    attemptsMax: wholeNumber("attemptsMax", options.attemptsMax ?? 10, 1, UINT32_MAX),
    inFlightMax: wholeNumber("inFlightMax", options.inFlightMax ?? 256, 1, UINT32_MAX),
  };
  const datacenter: unknown = options.localDatacenter;
  if (datacenter !== undefined && (typeof datacenter !== "string" || datacenter === "")) {
    throw new InvalidArgument("localDatacenter must be the name of a datacenter");
  }
  const { pipelined, followTopology = true } = options;
  for (const [name, value] of Object.entries<unknown>({ pipelined, followTopology })) {
    if (value !== undefined && typeof value !== "boolean") throw new InvalidArgument(`${name} must be true or false`);
  }
  const tls = options.tls === undefined ? undefined : await readTls(options.tls);
  const settings = { tls, token: await readToken(options), attemptTimeoutMs: limits.attemptTimeoutMs, pipelined };
  const nodes = new Nodes(seeds, datacenter, (address) => new Link(address, settings));
  return new Client(new Cluster(nodes, limits, followTopology));
}

/** A client for one cluster, from `connect`. Share one in a program. An idle client does not keep the process alive. */
export class Client {
  readonly #cluster: Cluster;

  /** @internal */
  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /**
   * Returns an unused `requestId` for one write. Keep it before you send the write. If the process ends, any client can
   * then repeat the write with that id, and nodes that still know the id do not apply it twice.
   */
  newRequestId(): Buffer {
    return this.#cluster.requestId();
  }

  /** Closes the connections. Requests in flight are not retried, and later ones fail with `Closed`. */
  close(): void {
    this.#cluster.close();
  }

  /** Returns a handle on a keyspace, without checking that it exists. */
  keyspace(name: string, defaults: KeyspaceOptions = {}): Keyspace {
    return new Keyspace(new Store(this.#cluster, name, { ...defaults }, this.#cluster.session));
  }

  /**
   * Creates a keyspace. Fails with `AlreadyExists` if the name is taken.
   *
   * It waits until the reachable nodes of the client's datacenter have compiled the plugin, because puts are neither
   * validated nor merged before that. After a timeout, `prepared` lists those that have not.
   */
  async createKeyspace(
    name: string,
    settings: KeyspaceSettings = {},
    options: CreateKeyspaceOptions = {},
  ): Promise<KeyspaceInfo> {
    const { allowUnlawfulPlugin = false } = options;
    const request = { name, settings: encodeSettings(settings).settings, allowUnlawfulPlugin };
    let keyspace: KeyspaceInfo;
    try {
      keyspace = decodeKeyspace((await this.#change(KeyspacesService.create, request, options)).keyspace);
    } catch (error) {
      if (!options.ifAbsent || !(error instanceof AlreadyExists)) throw error;
      keyspace = await this.describeKeyspace(name, options);
      const different = differences(settings, keyspace);
      if (different.length > 0) {
        throw new AlreadyExists(`keyspace ${name} already exists with other settings: ${different.join(", ")}`);
      }
    }
    return this.#waitUntilPrepared(keyspace, options);
  }

  async #waitUntilPrepared(keyspace: KeyspaceInfo, options: CallOptions): Promise<KeyspaceInfo> {
    const limits = this.#cluster.begin({
      ...options,
      timeoutMs: options.timeoutMs ?? Math.max(this.#cluster.limits.timeoutMs, CHANGE_TIMEOUT_MS),
    });
    try {
      while (
        keyspace.pluginHash.length > 0 &&
        keyspace.prepared?.waiting.length &&
        performance.now() < limits.deadline
      ) {
        const { waiting } = keyspace.prepared;
        const { nodes } = await this.#cluster.run({
          kind: "read",
          limits,
          send: (link, attempt) => link.topology(attempt),
        });
        if (!nodes.some(({ name, up }) => up && waiting.includes(name))) break;
        await wait(POLL_INTERVAL_MS, options.signal);
        keyspace = await this.describeKeyspace(keyspace.name, options);
      }
    } catch (error) {
      // The keyspace exists, so its creation must not be reported as failed.
      if (!(error instanceof MerganserError)) throw error;
    }
    return keyspace;
  }

  /** Changes the given settings of a keyspace, and leaves the others. */
  async configureKeyspace(
    name: string,
    changes: KeyspaceChanges,
    options: ConfigureKeyspaceOptions = {},
  ): Promise<KeyspaceInfo> {
    const {
      ifRevision = "",
      forceLatticeChange = false,
      forgetFormerPlugins = false,
      allowUnlawfulPlugin = false,
    } = options;
    const request = {
      name,
      ...encodeSettings(changes),
      ifRevision,
      forceLatticeChange,
      forgetFormerPlugins,
      allowUnlawfulPlugin,
      rollback: false,
    };
    return decodeKeyspace((await this.#change(KeyspacesService.update, request, options)).keyspace);
  }

  /** Returns a keyspace to its previous policy, with its plugin configuration. */
  async rollbackKeyspace(
    name: string,
    options: Omit<ConfigureKeyspaceOptions, "forgetFormerPlugins"> = {},
  ): Promise<KeyspaceInfo> {
    const request = UpdateKeyspaceRequest.create({ ...options, name, rollback: true });
    return decodeKeyspace((await this.#change(KeyspacesService.update, request, options)).keyspace);
  }

  async describeKeyspace(name: string, options: CallOptions = {}): Promise<KeyspaceInfo> {
    return decodeKeyspace((await this.#read(KeyspacesService.get, { name }, options)).keyspace);
  }

  /** Lists the keyspaces, or the dropped ones that can still be restored. */
  async listKeyspaces(options: CallOptions & { dropped?: boolean } = {}): Promise<KeyspaceInfo[]> {
    const { dropped = false } = options;
    return (await this.#read(KeyspacesService.list, { dropped, restoring: false }, options)).keyspaces.map(
      decodeKeyspace,
    );
  }

  /**
   * Drops a keyspace. It can be restored for `keepMs`; 0 deletes its keys at once. It is refused while unreachable
   * members could acknowledge writes by themselves. With `force` it proceeds, and those writes are deleted too.
   */
  async dropKeyspace(name: string, options: CallOptions & { keepMs: number; force?: boolean }): Promise<KeyspaceInfo> {
    const request = { name, keepMs: duration("keepMs", options.keepMs), force: options.force ?? false };
    return decodeKeyspace((await this.#change(KeyspacesService.drop, request, options)).keyspace);
  }

  async restoreKeyspace(name: string, options: CallOptions = {}): Promise<KeyspaceInfo> {
    return decodeKeyspace((await this.#change(KeyspacesService.restore, { name }, options)).keyspace);
  }

  /** Uploads a WebAssembly module, under the name that it declares unless `name` is given. No keyspace changes. */
  async uploadPlugin(module: Uint8Array, options: CallOptions & { name?: string } = {}): Promise<UploadReply> {
    const bytes = toModule(module);
    const parts: UploadRequest[] = [{ header: { name: options.name ?? "", sizeBytes: BigInt(module.length) } }];
    for (let start = 0; start < module.length; start += CHUNK_BYTES) {
      parts.push({ chunk: bytes.subarray(start, start + CHUNK_BYTES) });
    }
    return this.#cluster.change(options, (link, attempt) => link.upload(PluginsService.upload, parts, attempt));
  }

  /** Lists all plugins, including the built-in ones. */
  async listPlugins(options: CallOptions = {}): Promise<Plugin[]> {
    return (await this.#read(PluginsService.list, {}, options)).plugins;
  }

  /** Removes a plugin that no keyspace uses, by its name or its hash in hexadecimal. */
  async removePlugin(plugin: string, options: CallOptions = {}): Promise<void> {
    await this.#change(PluginsService.remove, { plugin }, options);
  }

  /** Returns whether the change of an `UncertainChange` was applied. The answer is final. */
  async changeApplied(change: string, options: CallOptions = {}): Promise<boolean> {
    return (await this.#read(ClusterService.getChange, { change }, options, true)).holds;
  }

  #read<Request, Reply>(
    method: Method<Request, Reply>,
    request: Request,
    options: CallOptions,
    isSlow = false,
  ): Promise<Reply> {
    const limits = this.#cluster.begin(options);
    return this.#cluster.run({
      kind: "read",
      limits,
      isSlow,
      send: (link, attempt) => link.call(method, request, attempt),
    });
  }

  #change<Request, Reply>(method: Method<Request, Reply>, request: Request, options: CallOptions): Promise<Reply> {
    return this.#cluster.change(options, (link, attempt) => link.call(method, request, attempt));
  }
}
