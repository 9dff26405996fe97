// The board's document, and the messages between the page and the server.

import * as z from "zod";

export const COLUMNS = ["todo", "doing", "done"] as const;
export type Column = (typeof COLUMNS)[number];
export const TITLES: Record<Column, string> = { todo: "To do", doing: "Doing", done: "Done" };

/** `json-merge` follows a card between the columns by its `id`. */
const Card = z.object({ id: z.string(), text: z.string() });
export type Card = z.infer<typeof Card>;

export const Board = z.record(z.enum(COLUMNS), z.array(Card));
export type Board = z.infer<typeof Board>;

/** A board as JSON, with the causal context of the read or put that it comes from. */
const Version = z.object({ value: z.string(), context: z.base64(), acceptsBase: z.boolean() });
export type Version = z.infer<typeof Version>;

/** An edited board, and the version on which the edits were made. */
export const Save = z.object({ requestId: z.hex().length(32), board: Board, base: Version });
export type Save = z.infer<typeof Save>;

/** The server lists so many of the conflict log's newest entries. */
export const DISCARDS_MAX = 100;

export function parseBoard(json: string): Board {
  return Board.parse(JSON.parse(json));
}

export function findCard(board: Board, id: string): (Card & { column: Column; index: number }) | undefined {
  for (const column of COLUMNS) {
    const index = board[column].findIndex((card) => card.id === id);
    if (index >= 0) return { ...board[column][index], column, index };
  }
}
