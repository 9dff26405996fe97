// The columns, in which the user adds, edits, deletes and moves cards. Each action is a plain change of an array.

import { useState } from "preact/hooks";
import { type Board, type Card, type Column, COLUMNS, findCard, TITLES } from "../model";
import type { CardSync } from "./card-sync";
import { useFocus } from "./focus";

const TEXT_LENGTH_MAX = 200;
const DRAG_TYPE = "application/x-card";

export function Columns({ board, sync }: { board: Board; sync: CardSync }) {
  const [editedId, setEditedId] = useState<string>();
  const [drop, setDrop] = useState<{ column: Column; index: number }>();
  const focus = useFocus(board);

  function add(column: Column, field: HTMLTextAreaElement) {
    const text = textOf(field);
    if (text) sync.edit((board) => board[column].push({ id: crypto.randomUUID(), text }));
    field.value = "";
    sessionStorage.removeItem(field.id);
  }

  function remove(event: MouseEvent, id: string) {
    // The second click of a double click lands on the card that has moved up.
    if (event.detail > 1) return;
    sync.edit((board) => {
      const found = findCard(board, id);
      if (found) board[found.column].splice(found.index, 1);
    });
  }

  /** Moves a card in front of the one that now has this index. */
  function move(id: string, column: Column | undefined, index: number) {
    if (!column || index < 0) return;
    focus.requestedId = id;
    sync.edit((board) => {
      const from = findCard(board, id);
      if (!from) return;
      const [card] = board[from.column].splice(from.index, 1);
      board[column].splice(from.column === column && from.index < index ? index - 1 : index, 0, card);
    });
  }

  function moveByKey(event: KeyboardEvent, id: string, column: Column, index: number) {
    if (event.key === "ArrowUp") move(id, column, index - 1);
    else if (event.key === "ArrowDown") move(id, column, index + 2);
    else if (event.key === "ArrowLeft") move(id, COLUMNS[COLUMNS.indexOf(column) - 1], index);
    else if (event.key === "ArrowRight") move(id, COLUMNS[COLUMNS.indexOf(column) + 1], index);
    else return;
    event.preventDefault();
  }

  function startEditing(card: Card) {
    focus.requestedId = card.id;
    setEditedId(card.id);
    sync.type(card);
  }

  function finishEditing({ id }: Card, text: string) {
    setEditedId(undefined);
    sync.finishTyping({ id, text });
  }

  const editor = (card: Card) => (
    <textarea
      id={card.id}
      aria-label="Card text"
      defaultValue={card.text}
      maxLength={TEXT_LENGTH_MAX}
      onFocus={(event) => event.currentTarget.select()}
      onInput={(event) => sync.type({ id: card.id, text: textOf(event.currentTarget) })}
      onBlur={(event) => {
        if (!focus.isRendering) finishEditing(card, textOf(event.currentTarget));
      }}
      onKeyDown={(event) => {
        if (event.isComposing || (event.key !== "Enter" && event.key !== "Escape")) return;
        if (event.key === "Escape") event.currentTarget.value = card.text;
        event.preventDefault();
        focus.requestedId = card.id;
        event.currentTarget.blur();
      }}
    />
  );

  const item = (card: Card, column: Column, index: number) => (
    <li
      key={card.id}
      data-card={card.id}
      class={drop?.column === column && drop.index === index ? "drop-before" : ""}
      draggable={card.id !== editedId}
      onDragStart={(event) => event.dataTransfer?.setData(DRAG_TYPE, card.id)}
    >
      {card.id === editedId ? (
        editor(card)
      ) : (
        <button
          id={card.id}
          class="text"
          onClick={() => startEditing(card)}
          onKeyDown={(event) => moveByKey(event, card.id, column, index)}
        >
          {card.text}
        </button>
      )}
      <button class="delete" aria-label={`Delete ${card.text}`} onClick={(event) => remove(event, card.id)} />
    </li>
  );

  return (
    <div class="columns">
      {COLUMNS.map((column) => (
        <section
          key={column}
          aria-label={TITLES[column]}
          onDragOver={(event) => {
            if (!event.dataTransfer?.types.includes(DRAG_TYPE)) return;
            event.preventDefault();
            setDrop({ column, index: cardsAbove(event.currentTarget, event.clientY) });
          }}
          onDragLeave={() => setDrop(undefined)}
          onDrop={(event) => {
            const id = event.dataTransfer?.getData(DRAG_TYPE);
            if (!id) return;
            event.preventDefault();
            move(id, column, cardsAbove(event.currentTarget, event.clientY));
            setDrop(undefined);
          }}
        >
          <h3>
            {TITLES[column]} <span>{board[column].length}</span>
          </h3>
          <ul>{board[column].map((card, index) => item(card, column, index))}</ul>
          <textarea
            id={`add-${column}`}
            class={drop?.column === column && drop.index === board[column].length ? "drop-before" : ""}
            aria-label="Add a card"
            placeholder="+ Add a card"
            maxLength={TEXT_LENGTH_MAX}
            defaultValue={sessionStorage.getItem(`add-${column}`) ?? ""}
            onInput={({ currentTarget }) => sessionStorage.setItem(currentTarget.id, currentTarget.value)}
            onKeyDown={(event) => {
              if (event.key !== "Enter" || event.isComposing) return;
              event.preventDefault();
              add(column, event.currentTarget);
            }}
          />
        </section>
      ))}
    </div>
  );
}

/** A card's text wraps, but has no line breaks of its own, even if some were pasted. */
function textOf(field: HTMLTextAreaElement): string {
  return field.value.trim().replaceAll("\n", " ");
}

function cardsAbove(column: Element, y: number): number {
  const boxes = Array.from(column.querySelectorAll("li"), (card) => card.getBoundingClientRect());
  return boxes.filter(({ top, height }) => top + height / 2 < y).length;
}
