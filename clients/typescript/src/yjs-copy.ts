// Copies a document's content without its history.

import * as Y from "yjs";

type SharedType = Y.ContentType["type"];

/**
 * Returns a new document with the content of `doc`, including formats and nested types, and none of its history. Store
 * it under a new key: the two are unrelated, so merging them would duplicate the content.
 */
export function copyContent(doc: Y.Doc): Y.Doc {
  const copy = new Y.Doc({ gc: doc.gc });
  copy.transact((transaction) => {
    for (const [name, type] of doc.share) copyItems(transaction, type, copy.get(name));
  });
  return copy;
}

/** Works on items, because a document does not record whether a top-level type is a text, an array, a map or XML. */
function copyItems(transaction: Y.Transaction, from: SharedType, to: SharedType): void {
  const { clientID, store } = transaction.doc;
  const append = ({ content, parentSub }: Y.Item, left: Y.Item | null): Y.Item => {
    const id = Y.createID(clientID, Y.getState(store, clientID));
    const item = new Y.Item(id, left, left?.lastId ?? null, null, null, to, parentSub, content.copy());
    item.integrate(transaction, 0);
    if (content instanceof Y.ContentType) copyItems(transaction, content.type, (item.content as Y.ContentType).type);
    return item;
  };
  let last: Y.Item | null = null;
  for (let item = from._start; item; item = item.right) {
    if (!item.deleted) last = append(item, last);
  }
  for (const item of from._map.values()) {
    if (!item.deleted) append(item, null);
  }
}
