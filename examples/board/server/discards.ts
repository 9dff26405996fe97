// Describes discarded edits from the conflict log. A put's reply would reach only the later writer, and can be lost.

import type { ConflictEntry, Keyspace } from "merganser";
import { type Board, COLUMNS, DISCARDS_MAX, findCard, parseBoard, TITLES } from "../model";

export async function recentDiscards(cards: Keyspace, key: string): Promise<string[]> {
  const ids: string[] = [];
  for await (const { id } of cards.conflicts.log(key)) {
    if (ids.push(id) === DISCARDS_MAX) break;
  }
  return ids;
}

export async function describeDiscard(cards: Keyspace, id: string): Promise<string[]> {
  const messages = describe(await cards.conflicts.entry(id));
  return messages.length > 0 ? messages : ["One of two conflicting changes, such as two moves of a card."];
}

/** Lists the changes that one side made to the base, and that the merged board lacks. */
function describe({ ancestors, inputs, answer }: ConflictEntry): string[] {
  const base = toBoard(ancestors.at(0)?.contents.at(0));
  const merged = toBoard(answer?.content);
  if (!base || !merged) return [];

  const messages: string[] = [];
  for (const input of inputs) {
    const side = toBoard(input.content);
    if (!side) continue;
    for (const column of COLUMNS) {
      for (const { id, text } of base[column]) {
        const wanted = findCard(side, id);
        const kept = findCard(merged, id);
        if (!wanted) {
          if (kept) messages.push(`Deleting “${text}”.`);
          continue;
        }
        if (wanted.text !== text && wanted.text !== kept?.text) {
          messages.push(`Changing “${text}” to “${wanted.text}”.`);
        }
        if (wanted.column !== column && wanted.column !== kept?.column) {
          messages.push(`Moving “${text}” to “${TITLES[wanted.column]}”.`);
        }
      }
    }
  }
  return messages;
}

function toBoard(content: { value: Buffer } | undefined): Board | undefined {
  return content && parseBoard(content.value.toString());
}
