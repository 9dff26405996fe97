// A shopping cart that loses no item. A cart is a JSON map from item to quantity: {"milk":2,"tea":1}.
//
// When two clients change a cart concurrently, the store keeps both versions as siblings and calls this plugin. The
// resolved cart has every item of every version, each with its highest quantity.

#include "items.h"
#include "merganser.h"

mg_description mg_describe(void) {
    mg_bytes summary = mg_text("Joins concurrent versions of a shopping cart");
    return (mg_description){mg_text("{{name}}"), mg_text("0.1.0"), summary, 1};
}

// Joins the carts in halves, which copies each item only a few times.
static items join(const items *carts, size_t count) {
    if (count == 1) return carts[0];
    return items_join(join(carts, count / 2), join(carts + count / 2, count - count / 2));
}

// A change wins over a concurrent delete.
static mg_verdict resolve([[maybe_unused]] const mg_key *key, const mg_sibling *siblings, size_t count) {
    mg_bytes *values = mg_alloc(count, sizeof(mg_bytes));
    size_t live = 0;
    for (size_t i = 0; i < count; i++) {
        if (!siblings[i].is_deleted) values[live++] = siblings[i].value;
    }
    if (live == 0) return mg_delete();
    if (live == 1) return mg_keep(values[0]);

    items *carts = mg_alloc(live, sizeof(items));
    for (size_t i = 0; i < live; i++) {
        const char *error = items_parse(values[i], &carts[i]);
        // mg_validate rejects such values. If one was stored anyway, keep all siblings.
        if (error) return mg_unresolved(error);
    }
    return mg_keep_as(items_encode(join(carts, live)), "application/json");
}

MG_EXPORT_RESOLVER(resolve)

mg_validity mg_validate([[maybe_unused]] const mg_key *key, mg_bytes value) {
    items cart;
    const char *error = items_parse(value, &cart);
    return error ? mg_reject(MG_MALFORMED, error) : mg_valid();
}

// Makes the carts on which `merganser plugin check` tests the laws.
mg_option mg_generate(mg_bytes seed) {
    static const char *const NAMES[] = {"bread", "eggs", "milk", "tea"};
    items cart = {mg_alloc(4, sizeof(item)), 0};
    for (size_t i = 0; i < 4 && i < seed.size; i++) {
        cart.at[cart.count++] = (item){mg_text(NAMES[i]), seed.data[i]};
    }
    return (mg_option){true, items_encode(cart)};
}
