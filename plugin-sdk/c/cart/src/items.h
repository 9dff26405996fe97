// Reads and writes the JSON of a cart: an object whose values are whole numbers from 0 to 4294967295.

#ifndef ITEMS_H
#define ITEMS_H

#include "merganser.h"

typedef struct {
    // UTF-8, without escapes.
    mg_bytes name;
    uint32_t quantity;
} item;

// Items in the order of their names' bytes, each name once.
typedef struct {
    item *at;
    size_t count;
} items;

// Reads a cart. Returns nullptr, or why `json` is not a cart. Of two equal names, the last counts.
[[nodiscard]] const char *items_parse(mg_bytes json, items *cart);

// Returns the item with this name, or nullptr.
const item *items_find(items cart, mg_bytes name);

// Returns the items of both carts, each with its larger quantity.
items items_join(items a, items b);

// Returns compact JSON. Equal carts have equal bytes.
mg_bytes items_encode(items cart);

#endif
