// What the adapters for all collaboration libraries share: their limits, their options, and the checks of them.

import { InvalidArgument } from "./errors.js";
import { Durability } from "./generated/merganser/v1/keyspaces.js";
import { Keyspace } from "./keyspace.js";

/** A save costs the nodes as much as the document is large, however small the edit. */
export const SAVE_MS = 2000;
/** How long a room leaves it to another gateway to save the edits that it has relayed. */
export const ADOPT_MS = 2 * SAVE_MS;
export const ROOMS_MAX = 10_000;

export interface GatewayOptions {
  /** The keyspace that stores each document under its name. */
  documents: Keyspace;
  /** An `lww` keyspace with the durability `sync`, for presence, unsaved edits and the records that prove deletes. */
  relay: Keyspace;
  /** Gets each error that retrying will not cure, with the name of its document. Default: `console.error`. */
  onError?: (error: Error, document: string) => void;
}

export interface YjsGatewayOptions extends GatewayOptions {
  /**
   * All the updates from which new documents may start, or `[]` if there are none. Any other content then identifies
   * the copies of a deleted document.
   */
  templates: readonly Uint8Array[];
}

export class Gateway {
  readonly documents: Keyspace;
  readonly relay: Keyspace;
  readonly #onError: NonNullable<GatewayOptions["onError"]>;
  #relayCheck: Promise<void> | undefined;

  constructor(options: GatewayOptions) {
    for (const name of ["documents", "relay"] as const) {
      if (!(options?.[name] instanceof Keyspace)) {
        throw new InvalidArgument(`the option \`${name}\` must be a keyspace, as \`Client.keyspace\` returns it`);
      }
    }
    // A sloppy read may reach only a primary that has missed the document, and show it as empty.
    this.documents = options.documents.with({ strict: options.documents.options({}).strict ?? true });
    this.relay = options.relay;
    this.#onError = options.onError ?? log;
  }

  /** Fails unless `relay` has the settings that it needs. Only a success is remembered. */
  async checkRelay(): Promise<void> {
    try {
      await (this.#relayCheck ??= checkSettings(this.relay));
    } catch (error) {
      this.#relayCheck = undefined;
      throw error;
    }
  }

  /** Passes an error to the application. A handler that fails does not end the process. */
  report(error: unknown, document: string): void {
    Promise.resolve()
      .then(() => this.#onError(error as Error, document))
      .catch((failure: unknown) => log(failure, document));
  }
}

async function checkSettings(relay: Keyspace): Promise<void> {
  const { policy, durability } = (await relay.settings()) ?? {};
  if (policy !== "lww") {
    throw new InvalidArgument(`the relay keyspace ${relay.name} has the policy ${policy}, but needs lww`);
  }
  if (durability !== Durability.DURABILITY_SYNC) {
    throw new InvalidArgument(
      `the relay keyspace ${relay.name} could lose the records that keep deleted documents from returning; ` +
        `run \`merganser keyspace set ${relay.name} --durability sync\``,
    );
  }
}

function log(error: unknown, document: string): void {
  console.error("merganser: document %j:", document, error);
}
