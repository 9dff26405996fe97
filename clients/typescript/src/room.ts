// A Yjs document that a gateway has open. The room loads it, paces its saves, and connects it to the relay.
//
// A relayed edit is left to its sender. The room saves it only with edits of its own, or if it is still missing after
// `ADOPT_MS` without relayed edits.
//
// Content that the application has stored is recorded before a browser gets it. If that write fails, the document is
// served anyway, so that a cluster with full disks can still be read.

import { randomInt } from "node:crypto";
import type { Awareness } from "y-protocols/awareness";
import * as Y from "yjs";
import { wait } from "./abort.js";
import { type Disconnect, REFUSED, REMOVED, SHUTDOWN, UNAVAILABLE } from "./disconnects.js";
import { Closed, Overloaded, Uncertain } from "./errors.js";
import { ADOPT_MS, Gateway, ROOMS_MAX, SAVE_MS, type YjsGatewayOptions } from "./gateway.js";
import { holds } from "./identity-record.js";
import { Identity } from "./identity.js";
import { Removed, type Seen } from "./removal.js";
import { Relayed, RoomRelay } from "./room-relay.js";
import { YjsAnchors } from "./yjs-anchors.js";
import { clientsOf, clientsOfTemplates, readClients } from "./yjs-clients.js";
import { isRefusal } from "./yjs-validate.js";
import { type StoreAhead, YjsRemote } from "./yjs.js";

/** Shorter than the 30 seconds after which providers leave a silent server. */
const LOAD_MS = 20_000;
const FLUSH_MS = 10_000;
/** How long a client that joins an open room waits for the cluster. */
const JOIN_MS = 2000;

/** A gateway with its rooms. */
export class Rooms extends Gateway {
  /** The client ids in the templates. */
  readonly templateIds: ReadonlySet<number>;
  readonly #open = new Set<Room>();
  #isClosed = false;

  constructor(options: YjsGatewayOptions) {
    super(options);
    this.templateIds = clientsOfTemplates(options.templates);
  }

  /** Returns a room for the document of `awareness`. It lasts until the document is destroyed, or `onEnd` is called. */
  open(name: string, awareness: Awareness, onEnd: (why: Disconnect) => void): Room {
    if (this.#isClosed) throw new Closed("the gateway is closed");
    if (this.#open.size >= ROOMS_MAX) throw new Overloaded(`the gateway has ${ROOMS_MAX} documents open`);
    const room = new Room(this, name, awareness, onEnd);
    this.#open.add(room);
    awareness.doc.on("destroy", () => void room.close().then(() => this.#open.delete(room)));
    return room;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all([...this.#open].map((room) => room.close()));
  }
}

export class Room {
  readonly #gateway: Gateway;
  readonly #name: string;
  readonly #awareness: Awareness;
  readonly #onEnd: (why: Disconnect) => void;
  readonly #remote: YjsRemote;
  readonly #identity: Identity;
  readonly #anchor = randomInt(2 ** 32);
  /** Whether the document had a recorded anchor when it was loaded, which all of the room's clients then receive. */
  #wasAnchored = false;
  #isIdentityOpen = false;
  #relay: RoomRelay | undefined;
  #adoption: NodeJS.Timeout | undefined;
  #lastJoinCheck = Promise.resolve();
  /** The check that has not started yet. One that has may miss a delete, so later clients cannot share it. */
  #nextJoinCheck: Promise<void> | undefined;
  #isHurrying = false;
  #isFlushDue = false;
  #end: Disconnect | undefined;
  #closing: Promise<void> | undefined;

  // Saves are numbered, so that any number of edits wait with one promise.
  #requested = 0;
  #started = 0;
  #completed = 0;
  /** Each gets the number of every completed save. */
  readonly saveListeners = new Set<(save: number) => void>();

  constructor(gateway: Rooms, name: string, awareness: Awareness, onEnd: (why: Disconnect) => void) {
    this.#gateway = gateway;
    this.#name = name;
    this.#awareness = awareness;
    this.#onEnd = onEnd;
    const { templateIds } = gateway;
    this.#identity = new Identity(gateway, name, {
      read: (options) => readClients(gateway.documents, name, options),
      templateIds,
      isAuthor: (client) => !templateIds.has(client),
    });
    this.#remote = new YjsRemote(gateway.documents, name, awareness.doc, {
      batchMs: SAVE_MS,
      // The record tells a new document from a copy of a deleted one.
      create: true,
      isRelayed: (origin) => origin instanceof Relayed,
      isRemoved: (ids, context) => this.#identity.check({ ids, context }),
      foundContext: () => this.#identity.foundContext,
      beforeApply: (ids, context) => this.#recordIfNew({ ids, context }),
      beforeFirstSave: (store) => this.#recordAnchor(store),
      onReplicated: (ids) => this.#identity.noteOnPrimaries(ids),
      onError: (error) => {
        if (error instanceof Removed) return void this.close(REMOVED);
        gateway.report(error, name);
        if (this.#remote.status === "closed") void this.close(UNAVAILABLE);
      },
    });
  }

  /** Why the room takes no more edits, if it does not. */
  get end(): Disconnect | undefined {
    return this.#end;
  }

  /** Waits for the stored document. No client may sync before that. A failure is reported, and closes the room. */
  async load(): Promise<void> {
    try {
      await Promise.all([this.#remote.loaded({ timeoutMs: LOAD_MS }), this.#gateway.checkRelay()]);
      // The clients of a document that was deleted meanwhile reconnect, because only some of them may have a copy.
      if (await this.#identity.open(this.#remote.seen)) void this.close(UNAVAILABLE);
      this.#isIdentityOpen = true;
      await this.#recordIfNew(this.#remote.seen);
      if (this.#end) throw new Closed("the document was closed while it loaded");
    } catch (error) {
      if (!this.#end) this.#gateway.report(error, this.#name);
      void this.close(UNAVAILABLE);
      throw error;
    }
    this.#wasAnchored = this.#identity.isAnchored(this.#clients());
    this.#relay = new RoomRelay(this.#gateway, this.#name, this.#awareness, this.#identity.generation);
    this.#awareness.doc.on("update", this.#onUpdate);
  }

  /** Ends a loaded room whose delete the watch has not reported yet. If the cluster does not answer, the room stays. */
  beforeJoin(): Promise<void> {
    this.#nextJoinCheck ??= this.#lastJoinCheck.then(() => {
      this.#nextJoinCheck = undefined;
      // The watch and the saves report lasting errors.
      return this.#closeIfRemoved().catch(() => {});
    });
    this.#lastJoinCheck = this.#nextJoinCheck;
    return wait(this.#remote.status === "offline" ? 0 : JOIN_MS, undefined, this.#nextJoinCheck);
  }

  async #closeIfRemoved(): Promise<void> {
    if (this.#end) return;
    const { ids } = await readClients(this.#gateway.documents, this.#name, { timeoutMs: JOIN_MS });
    // A room that has not seen the key yet may have missed a document and its delete, which only the record shows.
    const { seen } = this.#remote;
    if (this.#end || (seen && holds(ids, seen.ids))) return;
    const isDeleted = await this.#identity.check(seen);
    if (isDeleted || (!seen && this.#identity.hasDeletedCopy(this.#clients()))) this.#remote.closeAsRemoved();
  }

  /** Throws unless the cluster could store this update. Once applied, it could not be taken back. */
  check(update: Uint8Array): void {
    this.#remote.check(update);
  }

  /** Returns whether a client with this state vector would bring a removed document back. */
  isRemovedCopy(stateVector: Uint8Array): boolean {
    const ids = clientsOf(stateVector);
    // Only a client's first edit has a state vector, so a keystroke costs no comparison.
    return ids.length > 0 && this.#identity.isDeletedCopy(ids, this.#clients());
  }

  #clients(): number[] {
    return [...this.#awareness.doc.store.clients.keys()];
  }

  /** Records what others have stored, before any client gets a copy of it. */
  async #recordIfNew(seen: Seen | undefined): Promise<void> {
    if (!seen || !this.#isIdentityOpen || this.#end) return;
    // The first save records the room's own anchor.
    await this.#identity.recordIfNew({ ...seen, ids: seen.ids.filter((id) => id !== this.#anchor) });
  }

  /** Lets every gateway recognize the copies of the edits that are about to be saved. Returns whether they are deleted. */
  async #recordAnchor(store: StoreAhead): Promise<boolean> {
    if (this.#wasAnchored) return false;
    // A watch skips states, so the room may have missed both the creation of a document and its delete.
    await this.#identity.check();
    if (this.#identity.hasDeletedCopy(this.#clients())) return true;
    const anchors = new YjsAnchors(this.#gateway.documents.name, this.#name);
    // Any browser that creates the document may have applied a template.
    const update = anchors.update(this.#anchor, this.#identity.foundContext === undefined);
    // With this origin it is no user's edit, for which Hocuspocus would keep the document open and run its store hooks.
    Y.applyUpdate(this.#awareness.doc, update, new Relayed("anchor"));
    const context = await store(update, this.#identity.foundContext);
    // A full document refuses the anchor. Its marks were recorded when it was loaded.
    if (!context) return false;
    const isDeleted = await this.#identity.recordAnchor(this.#anchor, context, this.#clients());
    return isDeleted || this.#identity.hasDeletedCopy(this.#clients());
  }

  /** Returns the number of a save that will cover all that the document holds now, including relayed edits. */
  requestSave(): number {
    const isIdle = this.#requested === this.#completed;
    this.#requested = this.#started + 1;
    if (isIdle) queueMicrotask(() => void this.#save());
    return this.#requested;
  }

  /** Saves at once, and waits until that is done or the room has ended. `mayGiveUp` is asked after each timeout. */
  async flush(mayGiveUp: () => boolean = () => false): Promise<void> {
    while (!this.#end) {
      try {
        return await this.#remote.flush({ timeoutMs: FLUSH_MS });
      } catch (error) {
        this.#endIfRefused(error);
        if (mayGiveUp()) return;
      }
    }
  }

  /** Disconnects the clients, and makes a last attempt to save. A failure is reported, not thrown. */
  async close(why = SHUTDOWN): Promise<void> {
    if (!this.#end) {
      this.#end = why;
      clearTimeout(this.#adoption);
      this.#awareness.doc.off("update", this.#onUpdate);
      this.#closing = this.#release();
      this.#onEnd(why);
    }
    await this.#closing;
  }

  async #release(): Promise<void> {
    try {
      await this.#remote.close({ timeoutMs: FLUSH_MS });
    } catch (error) {
      // The remote has reported the others.
      if (error instanceof Uncertain) this.#gateway.report(error, this.#name);
    }
    await Promise.all([this.#relay?.close(), this.#identity.close(this.#remote.seen)]);
  }

  readonly #onUpdate = (update: Uint8Array, origin: unknown): void => {
    if (origin === this.#remote) return;
    if (origin instanceof Relayed) {
      clearTimeout(this.#adoption);
      this.#adoption = setTimeout(() => void this.#hurry(), ADOPT_MS);
      return;
    }
    const isRelayed = this.#relay?.add(update, this.requestSave());
    // An edit that does not fit the relay reaches the other gateways only through the stored document.
    if (!isRelayed && this.#relay?.hasPeers) void this.#hurry();
  };

  /** Writes what the cluster lacks without waiting for the pace, with one flush at a time. */
  async #hurry(): Promise<void> {
    this.#isFlushDue = true;
    if (this.#isHurrying) return;
    this.#isHurrying = true;
    while (this.#isFlushDue) {
      this.#isFlushDue = false;
      await this.flush();
    }
    this.#isHurrying = false;
  }

  async #save(): Promise<void> {
    while (this.#completed < this.#requested && !this.#end) {
      this.#started = this.#requested;
      try {
        await this.#remote.saved();
      } catch (error) {
        this.#endIfRefused(error);
        continue;
      }
      this.#completed = this.#started;
      this.#relay?.forget(this.#completed);
      for (const listener of this.saveListeners) listener(this.#completed);
    }
  }

  /** Clients must not go on editing a document that is not saved. All hold the refused edits, so none should return. */
  #endIfRefused(error: unknown): void {
    if (!(error instanceof Uncertain)) void this.close(isRefusal(error) ? REFUSED : UNAVAILABLE);
  }
}
