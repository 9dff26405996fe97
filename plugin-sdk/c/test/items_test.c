// Tests the cart's JSON as native code, where the sanitizers see every access outside an allocation.

#include <stdio.h>
#include <stdlib.h>

#include "items.h"

void *mg_alloc(size_t count, size_t size) { return calloc(count, size); }

static int failures;

// Checks that the first `size` bytes of `json` are encoded as `expected`, or rejected if that is nullptr.
static void check(const char *json, size_t size, const char *expected) {
    items cart;
    const char *error = items_parse((mg_bytes){memcpy(mg_alloc(size, 1), json, size), size}, &cart);
    bool is_right = !error == !!expected;
    if (is_right && expected) {
        mg_bytes encoded = items_encode(cart);
        is_right = encoded.size == strlen(expected) && memcmp(encoded.data, expected, encoded.size) == 0;
    }
    if (!is_right) {
        fprintf(stderr, "%.*s: expected %s\n", (int)size, json, expected ? expected : "a rejection");
        failures++;
    }
}

int main(void) {
    static const char *const CARTS[][2] = {
        {" { }", "{}"},
        {"{\"tea\" : 0,\r\n\"milk\":4294967295}", "{\"milk\":4294967295,\"tea\":0}"},
        {"{\"\":1,\"\":2,\"\":3,\"\":0}", "{\"\":0}"},
        {"{\"\\ud83d\\uDE00\":1,\"\\u00e9\\/\":2,\"\\u0000\\n\\\"\":3}", "{\"\\u0000\\n\\\"\":3,\"é/\":2,\"😀\":1}"},
        {"{\"😀\":1,\"€\":2}", "{\"€\":2,\"😀\":1}"},
    };
    for (size_t i = 0; i < sizeof CARTS / sizeof *CARTS; i++) {
        size_t size = strlen(CARTS[i][0]);
        check(CARTS[i][0], size, CARTS[i][1]);
        while (size--) check(CARTS[i][0], size, nullptr);
    }
    static const char *const OTHERS[] = {
        "null", "[]", "{}x", "{\"a\":1,}", "{\"a\":null}", "{\"a\":-1}", "{\"a\":01}", "{\"a\":1.0}",
        "{\"a\":4294967296}", "{\"\n\":1}", "{\"\\x\":1}", "{\"\xff\":1}", "{\"\xc0\x80\":1}", "{\"\\ud83d\":1}",
        "{\"\\ude00\\ud83d\":1}",
    };
    for (size_t i = 0; i < sizeof OTHERS / sizeof *OTHERS; i++) check(OTHERS[i], strlen(OTHERS[i]), nullptr);
    return failures > 0;
}
