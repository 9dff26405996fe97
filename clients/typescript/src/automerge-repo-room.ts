// One Automerge document at a gateway, from its first client's arrival until the last one has left and all is saved.
//
// Every later change depends on one that has entered the document, so the cluster must not refuse that one. Small
// changes therefore enter at once and are saved later, while all others are held until the cluster has accepted them.

import type * as Automerge from "@automerge/automerge";
import { cbor } from "@automerge/automerge-repo/slim";
import { wait } from "./abort.js";
import { type Change, pack } from "./automerge-chunks.js";
import { isRefusal, type Status } from "./automerge-key.js";
import { type Member, syncMessage } from "./automerge-repo-member.js";
import { type Ephemeral, ReplicaRelay } from "./automerge-repo-relay.js";
import { Replica, whyAbsent } from "./automerge-repo-replica.js";
import { UNAVAILABLE } from "./disconnects.js";
import { Closed, MerganserError, Uncertain, Unresolved } from "./errors.js";
import { ADOPT_MS, type Gateway, SAVE_MS } from "./gateway.js";
import { EMPTY } from "./input.js";
import type { Keyspace } from "./keyspace.js";
import { isReadLost, Removed } from "./removal.js";
import { isTemporary } from "./retry.js";

const RETRY_MS = 500;
/** How long a room without clients tries to save. */
const CLOSE_MS = 30_000;
const IDLE_MS = 3_600_000;
/** A round writes the held changes of so many clients, so that reads and saves are not put off for long. */
const OFFERS_MAX = 16;

/** A client's held changes that were sent to the cluster. */
interface Offer {
  changes: Change[];
  refusal: Error | undefined;
}

export class Room {
  /** Resolves when the room has released everything. It never rejects. */
  readonly closed: Promise<void>;
  readonly #gateway: Gateway;
  readonly #name: string;
  readonly #onEnd: () => void;
  readonly #stop = new AbortController();
  readonly #keyspace: Keyspace;
  readonly #replica: Replica;
  #relay: ReplicaRelay | undefined;
  readonly #members = new Set<Member>();
  /** Those with held changes, even if they have left. */
  readonly #holding = new Set<Member>();
  #isPullDue = true;
  #saveAt = 0;
  #closing: NodeJS.Timeout | undefined;
  /** The failure of the last round. */
  #failure: MerganserError | undefined;
  #wake = (): void => {};

  constructor(gateway: Gateway, name: string, onEnd: () => void) {
    this.#gateway = gateway;
    this.#name = name;
    this.#onEnd = onEnd;
    this.#keyspace = gateway.documents.with({ signal: this.#stop.signal });
    this.#replica = new Replica(gateway, this.#keyspace, name, {
      onChanges: (chunks) => {
        this.#send(syncMessage(this.#replica, chunks));
        this.#saveWithin(ADOPT_MS);
      },
      onAcknowledged: () => {
        this.#send(syncMessage(this.#replica, EMPTY));
        this.#relay?.changed();
        if (this.#replica.unsaved.length > 0) return;
        this.#saveAt = this.#replica.isAcknowledged ? Infinity : performance.now() + ADOPT_MS;
      },
    });
    this.closed = this.#run().catch((error: unknown) => gateway.report(error, name));
  }

  /** The client is served after the next read, so that it never takes an outdated copy for a missing document. */
  join(member: Member): void {
    clearTimeout(this.#closing);
    // A client that reconnects brings its changes again, so their copies would pile up while writes fail.
    if (this.#failure) for (const other of this.#holding) if (!this.#members.has(other)) this.#holding.delete(other);
    this.#members.add(member);
    this.#pullSoon();
  }

  leave(member: Member): void {
    this.#admitHeld(member);
    if (!this.#members.delete(member) || this.#members.size > 0) return;
    if (!this.#hasUnsaved()) return this.#end();
    this.#saveWithin(0);
    this.#closing = setTimeout(() => {
      this.#fail(new Uncertain("the document was closed with unsaved changes", { cause: this.#failure }));
    }, CLOSE_MS);
  }

  receive(member: Member, message: Automerge.DecodedSyncMessage): void {
    if (!member.isServed || !this.#members.has(member)) return;
    try {
      member.hold(message.changes, this.#replica);
    } catch (error) {
      this.#refuse(member, error as Error);
    }
    // Automerge passes over a whole text to apply any number of changes, so a backlog of messages is applied together.
    if (member.held.size > 0) setImmediate(() => this.#admitHeld(member));
    member.answer(message, this.#replica);
  }

  broadcast(sender: Member, message: Ephemeral): void {
    if (!this.#members.has(sender)) return;
    this.#send(cbor.decode<object>(message), sender);
    this.#relay?.send(message);
  }

  #admitHeld(member: Member): void {
    if (this.#stop.signal.aborted || this.#holding.has(member)) return;
    try {
      const changes = [...member.held.values()].filter(({ hash }) => !this.#replica.has(hash));
      if (changes.length === 0) return member.held.clear();
      if (!member.isCaughtUp || !this.#replica.applySmall(changes)) {
        this.#holding.add(member);
        return this.#wake();
      }
      this.#send(syncMessage(this.#replica, pack(changes)), member);
    } catch (error) {
      // The document may be damaged. After the clients reconnect, the cluster decides on their changes.
      return this.#fail(error);
    }
    member.held.clear();
    this.#relay?.changed();
    this.#saveWithin(this.#members.size > 0 ? SAVE_MS : 0);
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    while (!signal.aborted) {
      const idleMs = Math.min(this.#saveAt - performance.now(), IDLE_MS);
      if (!this.#isPullDue && this.#holding.size === 0 && idleMs > 0) {
        await wait(idleMs, signal, new Promise<void>((resolve) => (this.#wake = resolve)));
        continue;
      }
      try {
        await this.#round();
        this.#failure = undefined;
        if (this.#members.size === 0 && !this.#hasUnsaved()) this.#end();
      } catch (error) {
        if (!signal.aborted) this.#recover(error);
        await wait(RETRY_MS * (0.5 + Math.random()), signal);
      }
    }
    await this.#relay?.close();
    await this.#replica.close();
  }

  async #round(): Promise<void> {
    if (!this.#relay) await this.#start();
    this.#isPullDue = false;
    const arrivals = [...this.#members].filter((member) => !member.isServed);
    const status = await this.#replica.pull();
    this.#relay?.applyWaiting();
    try {
      if (this.#saveAt <= performance.now() || this.#replica.acknowledged.length === 0) {
        this.#saveAt = Infinity;
        await this.#replica.save(status);
      }
    } finally {
      // A cluster that takes no writes, as with full disks, can still be read.
      for (const member of arrivals) if (this.#members.has(member)) this.#serve(member);
    }
    await this.#storeHeld(status);
  }

  async #start(): Promise<void> {
    await this.#gateway.checkRelay();
    this.#stop.signal.throwIfAborted();
    this.#relay = new ReplicaRelay(this.#gateway, this.#name, this.#replica, (message) =>
      this.#send(cbor.decode<object>(message)),
    );
    void this.#watch();
  }

  #serve(member: Member): void {
    const { isEmpty } = this.#replica;
    member.serve(this.#replica);
    if (!isEmpty || member.heads.length > 0) return;
    const isComing = this.#holding.size > 0 || [...this.#members].some((other) => other.isCreating);
    if (!isComing) member.channel.send({ type: "doc-unavailable" });
  }

  /** Clients return together after an outage, so their writes share one read and one acknowledgement. */
  async #storeHeld(status: Status): Promise<void> {
    const offers = new Map<Member, Offer>();
    try {
      // This includes the members whose changes arrive meanwhile.
      for (const member of this.#holding) {
        if (offers.has(member)) continue;
        // The member moves to the end, so that a write that keeps failing does not block those of the others.
        this.#holding.delete(member);
        this.#holding.add(member);
        const changes = [...member.held.values()];
        offers.set(member, { changes, refusal: await this.#replica.offer(changes, status) });
        if (offers.size === OFFERS_MAX) break;
      }
    } finally {
      if (offers.size > 0) await this.#settle(offers);
    }
  }

  /** Acknowledges the changes that the cluster has accepted, and refuses the others. */
  async #settle(offers: Map<Member, Offer>): Promise<void> {
    const status = await this.#replica.pull();
    await this.#replica.save(status);
    let pending: Unresolved | undefined;
    for (const [member, { changes, refusal }] of offers) {
      const isAccepted = changes.every(({ hash }) => this.#replica.has(hash));
      const error = isAccepted ? undefined : (refusal ?? whyAbsent(status));
      if (error instanceof Unresolved) {
        pending = error;
        continue;
      }
      this.#holding.delete(member);
      if (error) {
        member.held.clear();
        this.#refuse(member, error);
      } else {
        member.isCaughtUp = true;
        this.#admitHeld(member);
      }
    }
    if (pending) throw pending;
  }

  #recover(error: unknown): void {
    if (error instanceof Removed) {
      for (const member of this.#members) member.tellDeleted();
      this.#end();
    } else if (!(error instanceof MerganserError) || error instanceof Closed || isRefusal(error)) {
      this.#fail(error);
    } else {
      // The clients wait, because they would take a closed socket to mean that the document is unavailable.
      const { code } = error;
      if (code !== this.#failure?.code && !isTemporary(error) && !isReadLost(error))
        this.#gateway.report(error, this.#name);
      this.#failure = error;
      this.#isPullDue = true;
      this.#saveWithin(0);
    }
  }

  async #watch(): Promise<void> {
    const { signal } = this.#stop;
    for (let isReported = false; !signal.aborted;) {
      try {
        for await (const event of this.#keyspace.watch(this.#name, { query: "?heads" })) {
          if (event.type !== "synced" && event.type !== "interrupted") this.#pullSoon();
        }
      } catch (error) {
        if (signal.aborted) return;
        if (!isReported && !isTemporary(error)) {
          isReported = true;
          this.#gateway.report(error, this.#name);
        }
        this.#pullSoon();
        await wait(SAVE_MS, signal);
      }
    }
  }

  #pullSoon(): void {
    this.#isPullDue = true;
    this.#wake();
  }

  #saveWithin(ms: number): void {
    this.#saveAt = Math.min(this.#saveAt, performance.now() + ms);
    this.#wake();
  }

  #hasUnsaved(): boolean {
    return this.#holding.size > 0 || this.#replica.unsaved.length > 0;
  }

  #send(message: object, except?: Member): void {
    for (const member of this.#members) if (member.isServed && member !== except) member.channel.send(message);
  }

  #refuse(member: Member, error: Error): void {
    member.refuse(error.message);
    this.#gateway.report(error, this.#name);
  }

  /** Discards the copy. The clients reconnect, and bring back what was not acknowledged. */
  #fail(error: unknown): void {
    this.#gateway.report(error, this.#name);
    const members = [...this.#members];
    this.#end();
    for (const member of members) member.channel.close(UNAVAILABLE);
  }

  #end(): void {
    if (this.#stop.signal.aborted) return;
    this.#stop.abort();
    clearTimeout(this.#closing);
    this.#members.clear();
    this.#onEnd();
  }
}
