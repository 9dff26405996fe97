// Keeps a tab's copy of the cards in local storage, and syncs it with the store, one request at a time.

import { type Board, type Card, findCard, parseBoard, type Save, type Version } from "../model";
import { FAILURES_MAX } from "./gave-up";

const RETRY_MS = 2000;
const REQUEST_TIMEOUT_MS = 30_000;

interface Copy {
  /** What the user sees. */
  board: Board;
  /** The version on which the user's edits were made. */
  base: Version;
  isEdited?: boolean;
  /** A save that may have been stored. It must be repeated unchanged before newer edits are sent. */
  sending?: Save;
}

/** What the merge with this id in the conflict log discarded. */
interface Discard {
  id: string;
  messages: string[];
  isDismissed?: boolean;
}

/** A failure with a message for the user. */
class Failure extends Error {}

/** The request would fail again. */
export class Refused extends Failure {}

export class CardSync {
  error: Failure | undefined;
  /** Someone else has changed or deleted the card that is being edited, so the board waits until the editor closes. */
  isHeldBack = false;
  /** Syncing has stopped until the next `setOnline`. The copy stays, and can be edited. */
  hasGivenUp = false;
  onChange = () => {};

  readonly #storageKey: string;
  #copy: Copy | null;
  #discards: Discard[];
  #watch: EventSource | undefined;
  #failures = 0;
  #isOutdated = true;
  #typingId: string | undefined;
  #isSyncing = false;

  constructor(storageKey: string) {
    this.#storageKey = storageKey;
    this.#copy = JSON.parse(localStorage.getItem(storageKey) ?? "null");
    this.#discards = JSON.parse(localStorage.getItem(`${storageKey}/discards`) ?? "[]");
    // The tab was closed or reloaded with an open editor.
    const draft: Card | null = JSON.parse(localStorage.getItem(`${storageKey}/draft`) ?? "null");
    if (draft) this.finishTyping(draft);
  }

  get board(): Board | undefined {
    return this.#copy?.board;
  }

  get hasUnsavedEdits(): boolean {
    return Boolean(this.#copy?.isEdited || this.#copy?.sending);
  }

  get isTyping(): boolean {
    return this.#typingId !== undefined;
  }

  /** The messages of each discard that the user has not dismissed, newest first. */
  get discards(): string[][] {
    return this.#discards.filter(({ isDismissed }) => !isDismissed).map(({ messages }) => messages);
  }

  dismissDiscards(): void {
    this.#keepDiscards(this.#discards.map(({ id }) => ({ id, messages: [], isDismissed: true })));
  }

  setOnline(isOnline: boolean): void {
    this.#watch?.close();
    this.#watch = undefined;
    this.#failures = 0;
    this.hasGivenUp = false;
    this.onChange();
    if (!isOnline) return;
    this.#watch = new EventSource("/cards/changes");
    // The browser would reconnect forever, and the watch can fail while requests succeed.
    let watchFailures = 0;
    this.#watch.onmessage = () => {
      watchFailures = 0;
      this.#refresh();
    };
    this.#watch.onerror = () => {
      if (++watchFailures >= FAILURES_MAX) this.#giveUp();
      else this.#refresh();
    };
    this.#refresh();
  }

  /** Keeps the text of an open editor. */
  type(draft: Card): void {
    localStorage.setItem(`${this.#storageKey}/draft`, JSON.stringify(draft));
    this.#typingId = draft.id;
    this.onChange();
  }

  finishTyping({ id, text }: Card): void {
    const card = this.board && findCard(this.board, id);
    if (card && text && text !== card.text) this.edit((board) => (board[card.column][card.index].text = text));
    localStorage.removeItem(`${this.#storageKey}/draft`);
    this.#typingId = undefined;
    this.isHeldBack = false;
    this.#refresh();
    this.onChange();
  }

  edit(change: (board: Board) => void): void {
    if (!this.#copy) return;
    const board = structuredClone(this.#copy.board);
    change(board);
    this.#keep({ ...this.#copy, board, isEdited: true });
    this.#refresh();
  }

  /** Drops the local copy with its unsaved edits. */
  reset(): void {
    this.#keep(null);
    this.setOnline(true);
  }

  #giveUp(): void {
    this.setOnline(false);
    this.hasGivenUp = true;
    this.onChange();
  }

  #keep(copy: Copy | null): void {
    localStorage.setItem(this.#storageKey, JSON.stringify(copy));
    this.#copy = copy;
    this.onChange();
  }

  #keepDiscards(discards: Discard[]): void {
    localStorage.setItem(`${this.#storageKey}/discards`, JSON.stringify(discards));
    this.#discards = discards;
    this.onChange();
  }

  #refresh(): void {
    this.#isOutdated = true;
    if (!this.#isSyncing) void this.#sync();
  }

  async #sync(): Promise<void> {
    this.#isSyncing = true;
    while (this.#watch && (this.hasUnsavedEdits || this.#isOutdated)) {
      try {
        if (this.#copy && this.hasUnsavedEdits) await this.#save(this.#copy);
        else await this.#read();
        this.error = undefined;
        this.#failures = 0;
      } catch (error) {
        console.error(error);
        this.error = error instanceof Failure ? error : new Failure("The cards cannot be synced.");
        this.#isOutdated = true;
        if (++this.#failures >= FAILURES_MAX) this.#giveUp();
      }
      this.onChange();
      if (this.error instanceof Refused) break;
      if (this.error) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
    this.#isSyncing = false;
  }

  async #save({ board, base, sending }: Copy): Promise<void> {
    if (!sending) {
      sending = { requestId: crypto.randomUUID().replaceAll("-", ""), board, base };
      this.#keep({ board, base, sending });
    }
    const headers = { "Content-Type": "application/json" };
    const sent = await request<Version>("/cards", { method: "PUT", headers, body: JSON.stringify(sending) });
    // The reply's context stands for the board that was sent, on which any newer edits were made.
    if (this.#copy?.sending === sending) this.#keep({ ...this.#copy, base: sent, sending: undefined });
  }

  async #read(): Promise<void> {
    this.#isOutdated = false;
    const base = await request<Version>(`/cards?context=${encodeURIComponent(this.#copy?.base.context ?? "")}`);
    await this.#readDiscards();
    // An edit that was made meanwhile belongs to the old base. Another read follows it.
    if (this.hasUnsavedEdits || !this.#watch) return;
    const board = parseBoard(base.value);
    // On a base with another text for that card, the editor's text would replace an unseen edit without a conflict.
    const editedText = (cards?: Board) => cards && findCard(cards, this.#typingId ?? "")?.text;
    this.isHeldBack = editedText(board) !== editedText(this.board);
    if (!this.isHeldBack) this.#keep({ board, base });
  }

  /** A discard stays until the user dismisses it, even if the server no longer lists it. */
  async #readDiscards(): Promise<void> {
    const ids = await request<string[]>("/cards/discards");
    for (const id of ids.toReversed()) {
      if (this.#discards.some((known) => known.id === id)) continue;
      const messages = await request<string[]>(`/cards/discards/${encodeURIComponent(id)}`);
      this.#keepDiscards([{ id, messages }, ...this.#discards]);
    }
    this.#keepDiscards(this.#discards.filter(({ id, isDismissed }) => !isDismissed || ids.includes(id)));
  }
}

async function request<Reply>(url: string, options?: RequestInit): Promise<Reply> {
  const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
  const response = await fetch(url, { ...options, cache: "no-store", signal }).catch((cause: unknown) => {
    throw new Failure("The board’s server cannot be reached.", { cause });
  });
  if (response.ok) return response.json();
  const message = await response.text();
  throw response.status < 500 ? new Refused(message) : new Failure(message);
}
