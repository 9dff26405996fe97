// Keeps the keyboard focus on the board. An element loses it when it is moved, replaced or removed.

import { useLayoutEffect, useRef } from "preact/hooks";
import { type Board, findCard } from "../model";

interface Focus {
  /** The card that gets the focus after the next render. */
  requestedId?: string;
  /** While this is set, a `blur` event comes from a moved element, not from the user. */
  isRendering: boolean;
}

/** The focus follows its card. From a deleted card it goes to a neighbor, or else to the column's field for new cards. */
export function useFocus(board: Board): Focus {
  const focus = useRef<Focus>({ isRendering: true }).current;
  const shown = useRef(board);
  focus.isRendering = true;
  const before = document.activeElement;
  const from = findCard(shown.current, before?.closest<HTMLElement>("[data-card]")?.dataset.card ?? "");

  useLayoutEffect(() => {
    if (focus.requestedId) {
      document.getElementById(focus.requestedId)?.focus();
    } else if (from && document.activeElement !== before) {
      const cards = board[from.column];
      const card = findCard(board, from.id) ?? cards.at(from.index) ?? cards.at(-1);
      handOver(before, document.getElementById(card?.id ?? `add-${from.column}`));
    }
    focus.requestedId = undefined;
    focus.isRendering = false;
    shown.current = board;
  });
  return focus;
}

/** A card's editor also keeps its text and selection. */
function handOver(from: Element | null, to: HTMLElement | null): void {
  if (!(from instanceof HTMLTextAreaElement && to instanceof HTMLTextAreaElement)) return to?.focus();
  const { value, selectionStart, selectionEnd } = from;
  to.value = value;
  to.focus();
  to.setSelectionRange(selectionStart, selectionEnd);
}
