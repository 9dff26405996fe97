// A gateway's copy of one Automerge document, and how much of it is known to be on a write quorum.
//
// All gateways store the same anchor. It can arrive after a delete, because a key is absent both before its creation
// and afterwards. Changes are therefore acknowledged only once the record says that the key has changes. An anchor
// carries the context of its gateway's read, so a late one cannot follow a truncation.

import * as Automerge from "@automerge/automerge";
import { byteLength, type Change, OPERATION_BYTES_MAX, readChanges } from "./automerge-chunks.js";
import { AutomergeKey, type Status } from "./automerge-key.js";
import { InvalidArgument, InvalidValue, Unresolved } from "./errors.js";
import type { Gateway } from "./gateway.js";
import { Identity } from "./identity.js";
import { EMPTY } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import { Removed, type Seen } from "./removal.js";

// Changes within these limits are shared before they are saved. Only a document that is about full refuses so little.
const UNSAVED_BYTES_MAX = 32 << 10;
const CHANGE_OPERATIONS_MAX = 200;
/** Beyond this, a client gets the compressed document. A long history would overflow its socket at each reconnect. */
const CHANGES_BYTES_MAX = 4 << 20;
// A name in automerge-repo is a random id that belongs to one document, so its only marks are that the key has changes,
// and that it exists. They differ because any gateway's anchor makes the key exist, even one that follows a delete.
const HISTORY = 0;
const EXISTS = 1;

export interface ReplicaHandlers {
  /** Gets the changes that came from the cluster or from another gateway. */
  onChanges(chunks: Uint8Array): void;
  onAcknowledged(): void;
}

/** The asynchronous methods must not overlap. They fail with `Removed` once the key is deleted. */
export class Replica {
  readonly #keyspace: Keyspace;
  readonly #key: AutomergeKey;
  readonly #identity: Identity;
  /** The latest read that found as much of the document as any before it. */
  #seen: Seen = { ids: [], context: undefined };
  readonly #handlers: ReplicaHandlers;
  /** Only its backend changes, because the gateway has no use for the content as JavaScript objects. */
  readonly #doc = Automerge.init();
  readonly #backend = Automerge.getBackend(this.#doc);
  #fetched: Automerge.Heads = [];
  /** The heads that are on a write quorum. */
  acknowledged: Automerge.Heads = [];
  /** The changes beyond them that this gateway's clients have made. */
  unsaved: Change[] = [];

  constructor(gateway: Gateway, keyspace: Keyspace, name: string, handlers: ReplicaHandlers) {
    this.#keyspace = keyspace;
    this.#key = new AutomergeKey(keyspace, name);
    this.#identity = new Identity(gateway, name, {
      read: async (options) => {
        const status = await this.#key.status(options);
        return { ...status, ids: idsOf(status) };
      },
      // Neither id can come from a template, so each is a mark by itself.
      isAuthor: () => true,
      sharedAnchor: EXISTS,
    });
    this.#handlers = handlers;
    // The backend would otherwise keep a patch for each change.
    this.#backend.resetDiffCursor();
  }

  get heads(): Automerge.Heads {
    return this.#backend.getHeads();
  }

  get isEmpty(): boolean {
    return this.heads.length === 0;
  }

  get isAcknowledged(): boolean {
    return this.heads.every((hash) => this.acknowledged.includes(hash));
  }

  /** Unlike `Automerge.hasHeads`, this does not encode the change. */
  has(hash: string): boolean {
    return !this.#backend.getMissingDeps([hash]).includes(hash);
  }

  /** Returns the chunks that a copy with these heads lacks. */
  since(heads: Automerge.Heads): Uint8Array {
    if (this.isEmpty) return EMPTY;
    if (heads.length === 0) return this.#backend.save();
    const changes = this.#backend.saveSince(heads);
    return changes.length > CHANGES_BYTES_MAX ? this.#backend.save() : changes;
  }

  /** Applies a client's changes if they are small enough to be saved later, and returns whether they are. */
  applySmall(changes: Change[]): boolean {
    if (this.acknowledged.length === 0 || byteLength(this.unsaved) + byteLength(changes) > UNSAVED_BYTES_MAX)
      return false;
    if (changes.some(({ operations }) => operations > CHANGE_OPERATIONS_MAX)) return false;
    this.#backend.applyChanges(changes.map(({ bytes }) => bytes));
    this.unsaved.push(...changes);
    return true;
  }

  /** Applies another gateway's changes, and returns those that still lack a dependency. */
  applyRelayed(changes: Change[]): Change[] {
    const ready = new Map<string, Uint8Array>();
    const waiting: Change[] = [];
    for (const change of changes) {
      if (this.has(change.hash)) continue;
      if (change.dependencies.every((hash) => ready.has(hash) || this.has(hash))) ready.set(change.hash, change.bytes);
      else waiting.push(change);
    }
    if (ready.size > 0) {
      const chunks = [...ready.values()];
      this.#backend.applyChanges(chunks);
      this.#handlers.onChanges(Buffer.concat(chunks));
    }
    return waiting;
  }

  /** Records that these heads, which the document has, are on a write quorum. */
  acknowledge(heads: Automerge.Heads): void {
    if (heads.every((hash) => this.acknowledged.includes(hash))) return;
    const unacknowledged = this.acknowledged.length === 0 ? new Set(heads) : this.#hashesSince(this.acknowledged);
    const added = heads.filter((hash) => unacknowledged.has(hash));
    if (added.length === 0) return;
    const later = this.#hashesSince(added);
    this.acknowledged = [...this.acknowledged.filter((hash) => later.has(hash)), ...added].sort();
    this.unsaved = this.unsaved.filter(({ hash }) => later.has(hash));
    this.#handlers.onAcknowledged();
  }

  /** Applies what the cluster has, and returns its status. */
  async pull(): Promise<Status> {
    const status = await this.#key.status(undefined);
    if (this.#key.isFirstModule) {
      throw new InvalidArgument(`the keyspace ${this.#keyspace.name} needs the current \`automerge\` plugin`);
    }
    if (status.heads.length === 0 && status.unresolved !== undefined) throw new Unresolved(status.unresolved);
    this.#see(idsOf(status), status.context);
    if (status.heads.length === 0 || !this.#identity.isRecorded(idsOf(status))) {
      this.#failIfDeleted(await this.#identity.check(this.#seen));
    }
    if (!status.heads.every((hash) => this.has(hash))) {
      const incoming = await this.#key.fetch(this.#doc, this.#fetched, status);
      const before = this.heads;
      this.#backend.loadIncremental(incoming);
      // The answer may be the whole document.
      const added = before.length === 0 ? incoming : this.since(before);
      if (added.length > 0) this.#handlers.onChanges(added);
      if (!status.heads.every((hash) => this.has(hash))) throw new Unresolved("the key changed while it was read");
    }
    this.#fetched = status.heads;
    return status;
  }

  /** Acknowledges the whole document, including relayed changes, on which those of its own clients may depend. */
  async save(status: Status): Promise<void> {
    const { heads } = this;
    const changes = readChanges(this.#backend.saveSince(status.heads));
    if (changes.length === 0 && this.isAcknowledged) return;
    // If that read has lagged, the check that followed it has found the document, which a delete may still remove.
    const found = status.exists ? undefined : this.#identity.foundContext;
    const basis = found ? { ...status, exists: true, context: Buffer.from(found) } : status;
    try {
      await this.#key.replicate(changes, basis);
    } catch (error) {
      // The reason may be that the key has just been deleted.
      if (error instanceof InvalidValue) await this.pull();
      throw error;
    }
    // The plugin accepts some invalid changes, and then leaves them out of the document.
    const after = changes.length > 0 ? await this.pull() : undefined;
    if (after) {
      const absent = this.#hashesSince(after.heads);
      if (heads.some((hash) => absent.has(hash))) throw whyAbsent(after);
    }
    // Without this mark, another gateway's late anchor would hide a delete.
    if (!this.#identity.isRecorded([HISTORY])) this.#failIfDeleted(await this.#identity.record(this.#seen));
    this.acknowledge(heads);
    if (after?.isFoldDue) await this.#key.fold(after, undefined);
  }

  /** Writes changes without applying them, and returns the first refusal. A `pull` brings those that were accepted. */
  async offer(changes: Change[], status: Status): Promise<Error | undefined> {
    if (status.heads.length === 0) status = await this.#recordAnchor();
    // The cluster can only validate a change whose dependencies it has.
    const unstored = new Set([...this.#hashesSince(status.heads), ...this.#hashesSince(this.acknowledged)]);
    const dependencies = changes.flatMap((change) => change.dependencies);
    if (dependencies.some((hash) => unstored.has(hash))) await this.save(await this.pull());
    const added = changes.filter(({ hash }) => !this.has(hash));
    // A put counts as refused if the key is newly unresolved, and another client's put may have made it so.
    const before = byteLength(added) > OPERATION_BYTES_MAX ? await this.pull() : status;
    return this.#key.writeAcceptable(added, before);
  }

  async close(): Promise<void> {
    await this.#identity.close(this.#seen);
    this.#backend.free();
  }

  /** Creates the document without changes, and records it. Returns the status on which its first changes are based. */
  async #recordAnchor(): Promise<Status> {
    const status = await this.pull();
    const context = status.exists ? status.context : (this.#identity.foundContext ?? (await this.#key.create(status)));
    if (!status.exists) this.#see([EXISTS], context);
    this.#failIfDeleted(await this.#identity.recordAnchor(EXISTS, context, []));
    return { ...status, exists: true, context: Buffer.from(context) };
  }

  #see(ids: number[], context: Uint8Array): void {
    if (ids.length > 0 && ids.length >= this.#seen.ids.length) this.#seen = { ids, context };
  }

  #failIfDeleted(isDeleted: boolean): void {
    if (isDeleted || this.#identity.isDeletedCopy([HISTORY, EXISTS])) throw new Removed();
  }

  #hashesSince(heads: Automerge.Heads): Set<string> {
    return new Set(this.#backend.getChangesMeta(heads).map(({ hash }) => hash));
  }
}

function idsOf({ exists, heads }: Status): number[] {
  if (!exists) return [];
  return heads.length > 0 ? [HISTORY, EXISTS] : [EXISTS];
}

/** Explains why a read lacks a change that was written. A merge that is still pending is no refusal. */
export function whyAbsent({ unresolved, isPending }: Status): Error {
  if (isPending) return new Unresolved("the cluster has not merged a change yet");
  // Queries fail while a put is quarantined, but then the read has the reason.
  return new InvalidValue(`the cluster has quarantined a change: ${unresolved ?? "the query `?problems` says why"}`);
}
