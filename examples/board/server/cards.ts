// The HTTP routes of the cards. They keep no state and merge nothing: the store does both.

import express, { type NextFunction, type Request, type Response, Router } from "express";
import {
  Changed,
  InvalidContext,
  InvalidValue,
  type Keyspace,
  MerganserError,
  TooLarge,
  Uncertain,
  Unresolved,
} from "merganser";
import { type Board, Save, type Version } from "../model";
import { describeDiscard, recentDiscards } from "./discards";
import { logFailure } from "./log";

const KEY = "launch";
const SAVE_BYTES_MAX = 1024 * 1024;
const FIRST_BOARD: Board = {
  todo: [
    { id: "announce", text: "Write the announcement" },
    { id: "demo", text: "Record a demo" },
  ],
  doing: [{ id: "logo", text: "Draw the logo" }],
  done: [{ id: "name", text: "Choose a name" }],
};

export function cardRoutes(cards: Keyspace): Router {
  const routes = Router();

  routes.get("/", async (request, response) => {
    // With the tab's context, the result is never older than what the tab has read or saved.
    const atLeast = Buffer.from(String(request.query.context ?? ""), "base64");
    let entry = await cards.get(KEY, { atLeast });
    if (!entry.exists) {
      try {
        await entry.putIfUnchanged(JSON.stringify(FIRST_BOARD), { contentType: "application/json" });
      } catch (error) {
        if (!(error instanceof Changed)) throw error;
        entry = await cards.get(KEY);
      }
    }
    response.json(toVersion(entry.text() ?? "", entry));
  });

  routes.put("/", express.json({ limit: SAVE_BYTES_MAX }), async (request, response) => {
    const { requestId, board, base } = Save.parse(request.body);
    const value = JSON.stringify(board);
    const written = await cards.put(KEY, value, {
      context: Buffer.from(base.context, "base64"),
      base: base.acceptsBase ? base.value : undefined,
      requestId: Buffer.from(requestId, "hex"),
      contentType: "application/json",
    });
    response.json(toVersion(value, written));
  });

  routes.get("/discards", async (_request, response) => {
    response.json(await recentDiscards(cards, KEY));
  });

  routes.get("/discards/:id", async (request, response) => {
    response.json(await describeDiscard(cards, request.params.id));
  });

  // Each server-sent event tells the tab to read again. If the stream ends, the browser reconnects.
  routes.get("/changes", async (_request, response) => {
    const closed = new AbortController();
    response.on("close", () => closed.abort());
    response.type("text/event-stream").flushHeaders();
    for await (const { type } of cards.watch(KEY, { signal: closed.signal })) {
      if (type !== "synced" && type !== "interrupted") continue;
      if (!response.writableNeedDrain) response.write(`data: ${type}\n\n`);
    }
  });

  // eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express recognizes this handler by its four parameters.
  routes.use((error: Error, _request: Request, response: Response, _next: NextFunction) => {
    if (response.headersSent) return void response.end();
    logFailure("Cards", error);
    const [status, message] = explain(error);
    response.status(status).type("text").send(message);
  });

  return routes;
}

function toVersion(value: string, { context, acceptsBase }: { context: Buffer; acceptsBase: boolean }): Version {
  return { value, context: context.toString("base64"), acceptsBase };
}

/** Returns the status, and a sentence for the tab's user. A tab retries after 503, but not after 400. */
function explain(error: Error): [number, string] {
  // Express gives the status 413 to a body that is over its limit.
  if (error instanceof TooLarge || ("status" in error && error.status === 413)) {
    return [400, "The board is too large to save."];
  }
  if (error instanceof Unresolved)
    return [503, "The board has conflicting versions, which an administrator must resolve."];
  const isRefusal =
    error instanceof InvalidContext ||
    error instanceof InvalidValue ||
    (error instanceof Uncertain && error.isForgotten);
  if (error instanceof MerganserError && !isRefusal) return [503, "The board’s database is not available."];
  return [400, "The server cannot use this tab’s copy of the cards."];
}
