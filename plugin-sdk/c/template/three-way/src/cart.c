// A shopping cart in which removed items stay removed. A cart is a JSON map from item to quantity:
// {"milk":2,"tea":1}.
//
// When two clients change a cart concurrently, the store calls this plugin with both versions and with the cart that
// they started from. The merged cart has the changes of both.

#include "items.h"
#include "merganser.h"

mg_description mg_describe(void) {
    return (mg_description){mg_text("{{name}}"), mg_text("0.1.0"), mg_text("Merges the changes to a shopping cart"), 1};
}

// Compares two versions of an item, where nullptr means that the cart lacks it.
static bool is_same(const item *a, const item *b) { return a && b ? a->quantity == b->quantity : a == b; }

// Tells the writer about each item that both sides changed.
static void report(const mg_base *base, items old, items ours, items theirs) {
    items all = items_join(old, items_join(ours, theirs));
    mg_paths discarded = {mg_alloc(all.count + 1, sizeof(mg_bytes)), 0};
    mg_paths coincided = {mg_alloc(all.count, sizeof(mg_bytes)), 0};
    // Without the base, a removed item returns, and nobody can tell which. "" means the whole cart.
    if (base->kind == MG_BASE_LOST) discarded.at[discarded.count++] = mg_text("");
    for (size_t i = 0; i < all.count; i++) {
        mg_bytes name = all.at[i].name;
        const item *before = items_find(old, name), *our = items_find(ours, name), *their = items_find(theirs, name);
        if (is_same(our, before) || is_same(their, before)) continue;
        mg_paths *paths = is_same(our, their) ? &coincided : &discarded;
        paths->at[paths->count++] = name;
    }
    mg_report(discarded, coincided);
}

// Takes each item from the side that changed it. If both did, the larger quantity wins, and a change beats a removal.
static mg_verdict merge([[maybe_unused]] const mg_key *key, const mg_base *base, const mg_sibling *left,
                        const mg_sibling *right) {
    items old = {}, ours = {}, theirs = {};
    const char *error = base->kind == MG_BASE_VALUE ? items_parse(base->value, &old) : nullptr;
    if (!error && !left->is_deleted) error = items_parse(left->value, &ours);
    if (!error && !right->is_deleted) error = items_parse(right->value, &theirs);
    // mg_validate rejects such values. If one was stored anyway, keep both siblings.
    if (error) return mg_unresolved(error);

    items all = items_join(ours, theirs), merged = {mg_alloc(all.count, sizeof(item)), 0};
    for (size_t i = 0; i < all.count; i++) {
        const item *larger = &all.at[i], *before = items_find(old, larger->name);
        const item *our = items_find(ours, larger->name), *their = items_find(theirs, larger->name);
        const item *kept = is_same(our, before) ? their : is_same(their, before) ? our : larger;
        if (kept) merged.at[merged.count++] = *kept;
    }
    report(base, old, ours, theirs);
    return mg_keep_as(items_encode(merged), "application/json");
}

MG_EXPORT_THREE_WAY(merge)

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
        if (seed.data[i] % 4) cart.at[cart.count++] = (item){mg_text(NAMES[i]), seed.data[i] % 4};
    }
    return (mg_option){true, items_encode(cart)};
}
