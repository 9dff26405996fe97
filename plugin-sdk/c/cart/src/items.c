#include "items.h"

// The characters that have a short escape, and the letter of each.
static const char ESCAPED[] = "\"\\\b\f\n\r\t", LETTERS[] = "\"\\bfnrt";

// Returns the position of `byte` in `text`, or -1.
static int position(const char *text, int byte) {
    for (int i = 0; text[i]; i++) {
        if (text[i] == byte) return i;
    }
    return -1;
}

typedef struct {
    const uint8_t *at, *end;
} reader;

// Returns the next byte, or -1 at the end.
static int peek(const reader *in) { return in->at < in->end ? *in->at : -1; }

static int next(reader *in) { return in->at < in->end ? *in->at++ : -1; }

static void skip_space(reader *in) {
    while (position(" \t\r\n", peek(in)) >= 0) in->at++;
}

// Skips white space, and then `byte` if it comes next.
static bool take(reader *in, int byte) {
    skip_space(in);
    return peek(in) == byte && next(in) == byte;
}

static bool is_surrogate(int32_t code) { return code >= 0xD800 && code <= 0xDFFF; }

// This and the next two functions return -1 if the input is invalid.
static int32_t read_hex4(reader *in) {
    int32_t unit = 0;
    for (int i = 0; i < 4; i++) {
        int digit = position("0123456789abcdefABCDEF", next(in));
        if (digit < 0) return -1;
        unit = unit * 16 + (digit < 16 ? digit : digit - 6);
    }
    return unit;
}

// Reads the code point after a backslash.
static int32_t read_escape(reader *in) {
    int letter = next(in), known = position(LETTERS, letter);
    if (known >= 0) return ESCAPED[known];
    if (letter != 'u') return letter == '/' ? '/' : -1;
    int32_t high = read_hex4(in);
    if (!is_surrogate(high)) return high;
    if (high >= 0xDC00 || next(in) != '\\' || next(in) != 'u') return -1;
    int32_t low = read_hex4(in);
    return is_surrogate(low) && low >= 0xDC00 ? 0x10000 + ((high - 0xD800) << 10) + (low - 0xDC00) : -1;
}

// Reads one code point of a string.
static int32_t read_character(reader *in) {
    static const int32_t SMALLEST[] = {0, 0x80, 0x800, 0x10000};
    int first = next(in);
    if (first == '\\') return read_escape(in);
    if (first < 0x80) return first < 0x20 ? -1 : first;
    if (first < 0xC0 || first >= 0xF8) return -1;
    int more = first >= 0xF0 ? 3 : first >= 0xE0 ? 2 : 1;
    int32_t code = first & (0x3F >> more);
    for (int i = 0; i < more; i++) {
        int byte = next(in);
        if (byte < 0x80 || byte >= 0xC0) return -1;
        code = code << 6 | (byte & 0x3F);
    }
    return code < SMALLEST[more] || code > 0x10FFFF || is_surrogate(code) ? -1 : code;
}

static uint8_t *write_utf8(uint8_t *out, int32_t code) {
    static const uint8_t FIRST[] = {0, 0xC0, 0xE0, 0xF0};
    int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
    *out++ = FIRST[more] | code >> (6 * more);
    while (more--) *out++ = 0x80 | (code >> (6 * more) & 0x3F);
    return out;
}

// Reads a string into `buffer`. It is never longer than its JSON.
static bool read_name(reader *in, uint8_t *buffer, mg_bytes *name) {
    if (!take(in, '"')) return false;
    uint8_t *out = buffer;
    while (peek(in) != '"') {
        int32_t code = read_character(in);
        if (code < 0) return false;
        out = write_utf8(out, code);
    }
    in->at++;
    *name = (mg_bytes){buffer, out - buffer};
    return true;
}

static bool read_quantity(reader *in, uint32_t *quantity) {
    skip_space(in);
    const uint8_t *first = in->at;
    uint64_t number = 0;
    while (peek(in) >= '0' && peek(in) <= '9' && number <= UINT32_MAX) number = number * 10 + (next(in) - '0');
    *quantity = number;
    size_t digits = in->at - first;
    return number <= UINT32_MAX && (digits == 1 || (digits > 1 && *first != '0'));
}

static int compare(mg_bytes a, mg_bytes b) {
    int order = memcmp(a.data, b.data, a.size < b.size ? a.size : b.size);
    return order ? order : (a.size > b.size) - (a.size < b.size);
}

// Merges two carts into `out`. Of two equal names, it takes that of `b`, or the larger one if `is_largest`.
static items merge_sorted(items a, items b, bool is_largest, item *out) {
    size_t i = 0, j = 0, count = 0;
    while (i < a.count || j < b.count) {
        int order = i == a.count ? 1 : j == b.count ? -1 : compare(a.at[i].name, b.at[j].name);
        bool is_from_a = order < 0 || (order == 0 && is_largest && a.at[i].quantity > b.at[j].quantity);
        out[count++] = is_from_a ? a.at[i] : b.at[j];
        i += order <= 0;
        j += order >= 0;
    }
    return (items){out, count};
}

// Sorts in place, and keeps the last of equal names.
static items sort(item *at, size_t count, item *scratch) {
    if (count < 2) return (items){at, count};
    items first = sort(at, count / 2, scratch), second = sort(at + count / 2, count - count / 2, scratch);
    count = merge_sorted(first, second, false, scratch).count;
    return (items){memcpy(at, scratch, count * sizeof(item)), count};
}

const char *items_parse(mg_bytes json, items *cart) {
    reader in = {json.data, json.data + json.size};
    uint8_t *names = mg_alloc(json.size, 1);
    // The shortest item is `"":0,`.
    item *at = mg_alloc(json.size / 5 + 1, sizeof(item));
    size_t count = 0;
    if (!take(&in, '{')) return "not a cart: expected a JSON object";
    if (!take(&in, '}')) {
        do {
            item *read = &at[count++];
            if (!read_name(&in, names, &read->name)) return "not a cart: expected a name in valid Unicode";
            names += read->name.size;
            if (!take(&in, ':') || !read_quantity(&in, &read->quantity)) {
                return "not a cart: a quantity is a whole number from 0 to 4294967295";
            }
        } while (take(&in, ','));
        if (!take(&in, '}')) return "not a cart: expected `,` or `}` after a whole number";
    }
    skip_space(&in);
    if (peek(&in) >= 0) return "not a cart: there is text after the object";
    *cart = sort(at, count, mg_alloc(count, sizeof(item)));
    return nullptr;
}

const item *items_find(items cart, mg_bytes name) {
    for (size_t low = 0, high = cart.count; low < high;) {
        size_t middle = low + (high - low) / 2;
        int order = compare(cart.at[middle].name, name);
        if (order == 0) return &cart.at[middle];
        if (order < 0) low = middle + 1;
        if (order > 0) high = middle;
    }
    return nullptr;
}

items items_join(items a, items b) { return merge_sorted(a, b, true, mg_alloc(a.count + b.count, sizeof(item))); }

static uint8_t *write_name(uint8_t *out, mg_bytes name) {
    *out++ = '"';
    for (size_t i = 0; i < name.size; i++) {
        uint8_t byte = name.data[i];
        int known = position(ESCAPED, byte);
        if (known >= 0) {
            *out++ = '\\';
            *out++ = LETTERS[known];
        } else if (byte < 0x20) {
            memcpy(out, "\\u00", 4);
            out[4] = '0' + byte / 16;
            out[5] = "0123456789abcdef"[byte % 16];
            out += 6;
        } else {
            *out++ = byte;
        }
    }
    *out++ = '"';
    return out;
}

static uint8_t *write_number(uint8_t *out, uint32_t number) {
    if (number >= 10) out = write_number(out, number / 10);
    *out++ = '0' + number % 10;
    return out;
}

mg_bytes items_encode(items cart) {
    size_t size_max = sizeof "{}";
    for (size_t i = 0; i < cart.count; i++) size_max += 6 * cart.at[i].name.size + sizeof "\"\":4294967295,";
    uint8_t *json = mg_alloc(size_max, 1), *out = json;
    *out++ = '{';
    for (size_t i = 0; i < cart.count; i++) {
        if (i > 0) *out++ = ',';
        out = write_name(out, cart.at[i].name);
        *out++ = ':';
        out = write_number(out, cart.at[i].quantity);
    }
    *out++ = '}';
    return (mg_bytes){json, out - json};
}
