// The section of the cards: its status, its notices and the columns.

import { useLayoutEffect, useState } from "preact/hooks";
import { DISCARDS_MAX } from "../model";
import { CardSync, Refused } from "./card-sync";
import { Columns } from "./columns";
import { GaveUp, KEPT_UNTIL_DROPPED } from "./gave-up";
import { Status } from "./status";
import type { User } from "./user";

export function Cards({ user, isOnline }: { user: User; isOnline: boolean }) {
  const [sync] = useState(() => new CardSync(`board-cards/${user.name}`));
  const [, setRenders] = useState(0);
  const update = () => setRenders((count) => count + 1);
  useLayoutEffect(() => {
    sync.onChange = update;
    sync.setOnline(isOnline);
  }, [isOnline]);

  const { board, discards, error, hasGivenUp, hasUnsavedEdits } = sync;
  const isConnected = board !== undefined && !error && !hasGivenUp;
  return (
    <section aria-label="Cards">
      <header>
        <h2>Cards</h2>
        <Status
          isOnline={isOnline}
          isConnected={isConnected}
          hasUnsavedEdits={hasUnsavedEdits}
          isTyping={sync.isTyping}
        />
      </header>
      {board && <Columns board={board} sync={sync} />}
      <p class="hint">Drag a card, or focus it and press the arrow keys. Click it or press Enter to edit.</p>
      {sync.isHeldBack && (
        <p role="alert">Someone else has changed or deleted this card. The board catches up when you finish editing.</p>
      )}
      {isOnline && error && !hasGivenUp && (
        <div role="alert">
          <p>
            {error.message}{" "}
            {error instanceof Refused
              ? KEPT_UNTIL_DROPPED
              : "Your edits stay in this browser, which keeps trying to save them."}
          </p>
          {error instanceof Refused && <button onClick={() => sync.reset()}>Drop this tab’s copy</button>}
        </div>
      )}
      {hasGivenUp && <GaveUp onRetry={() => sync.setOnline(true)} />}
      {discards.length > 0 && (
        <div role="alert">
          <div>
            <strong>Discarded because of a concurrent edit</strong>
            {discards.flat().map((message) => (
              <p>{message}</p>
            ))}
            {discards.length >= DISCARDS_MAX && <p>The conflict log may have earlier ones.</p>}
          </div>
          <button onClick={() => sync.dismissDiscards()}>Dismiss</button>
        </div>
      )}
    </section>
  );
}
