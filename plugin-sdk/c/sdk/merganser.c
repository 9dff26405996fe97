// Connects a plugin to the node, and provides what it needs of a C library.

#include "merganser.h"

static_assert(sizeof(mg_sibling) == 48 && sizeof(mg_base) == 24, "plugins are compiled for wasm32");

static constexpr size_t PAGE_SIZE = 65536, ALIGNMENT = 16;

// The linker puts this symbol after the stack and the static data.
extern uint8_t __heap_base[];

void *mg_alloc(size_t count, size_t size) {
    static uint64_t used;
    uint64_t start = ((uintptr_t)__heap_base + used + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT;
    uint64_t end = start + (uint64_t)count * size;
    if (end > SIZE_MAX) __builtin_trap();
    size_t pages = (end + PAGE_SIZE - 1) / PAGE_SIZE, present = __builtin_wasm_memory_size(0);
    if (pages > present && __builtin_wasm_memory_grow(0, pages - present) == SIZE_MAX) __builtin_trap();
    used = end - (uintptr_t)__heap_base;
    return (void *)(uintptr_t)start;
}

__attribute__((import_module("merganser:plugin/log@1.0.0"), import_name("write"))) void mg_import_log(
    mg_level level, const char *message, size_t size);

void mg_log(mg_level level, const char *message) { mg_import_log(level, message, strlen(message)); }

mg_bytes mg_text(const char *text) { return (mg_bytes){(const uint8_t *)text, strlen(text)}; }

enum { KEEP, DELETE, UNRESOLVED };

mg_verdict mg_keep(mg_bytes value) { return (mg_verdict){.kind = KEEP, .value_or_reason = value}; }

mg_verdict mg_keep_as(mg_bytes value, const char *content_type) {
    return (mg_verdict){KEEP, value, {true, mg_text(content_type)}};
}

mg_verdict mg_delete(void) { return (mg_verdict){.kind = DELETE}; }

mg_verdict mg_unresolved(const char *reason) {
    return (mg_verdict){.kind = UNRESOLVED, .value_or_reason = mg_text(reason)};
}

static struct {
    bool is_some;
    mg_paths discarded, coincided;
} report;

void mg_report(mg_paths discarded, mg_paths coincided) {
    report.is_some = true;
    report.discarded = discarded;
    report.coincided = coincided;
}

const void *mg_take_report(void) { return &report; }

mg_validity mg_valid(void) { return (mg_validity){.is_rejected = false}; }

mg_validity mg_reject(mg_rejection_kind kind, const char *message) {
    return (mg_validity){true, {kind, mg_text(message)}};
}

// With -mbulk-memory, each of these three is one instruction.
void *memcpy(void *restrict to, const void *restrict from, size_t size) { return __builtin_memcpy(to, from, size); }

void *memmove(void *to, const void *from, size_t size) { return __builtin_memmove(to, from, size); }

void *memset(void *to, int byte, size_t size) { return __builtin_memset(to, byte, size); }

int memcmp(const void *a, const void *b, size_t size) {
    const uint8_t *left = a, *right = b;
    for (size_t i = 0; i < size; i++) {
        if (left[i] != right[i]) return left[i] - right[i];
    }
    return 0;
}

size_t strlen(const char *text) {
    size_t size = 0;
    while (text[size]) size++;
    return size;
}

// The node allocates its arguments here. It never resizes them, because its strings are already UTF-8.
__attribute__((export_name("cabi_realloc"))) void *mg_export_realloc(
    [[maybe_unused]] void *old, [[maybe_unused]] size_t old_size, [[maybe_unused]] size_t alignment, size_t size) {
    return mg_alloc(size, 1);
}

__attribute__((export_name("merganser:plugin/plugin@1.0.0#describe"))) mg_description *mg_export_describe(void) {
    static mg_description description;
    description = mg_describe();
    return &description;
}

__attribute__((export_name("merganser:plugin/plugin@1.0.0#validate"))) mg_validity *mg_export_validate(
    const uint8_t *keyspace, size_t keyspace_size, const uint8_t *key, size_t key_size, const uint8_t *config,
    size_t config_size, const uint8_t *value, size_t value_size) {
    static mg_validity validity;
    mg_key where = {{keyspace, keyspace_size}, {key, key_size}, {config, config_size}};
    validity = mg_validate(&where, (mg_bytes){value, value_size});
    return &validity;
}

__attribute__((export_name("merganser:plugin/plugin@1.0.0#generate"))) mg_option *mg_export_generate(
    const uint8_t *seed, size_t seed_size) {
    static mg_option value;
    value = mg_generate((mg_bytes){seed, seed_size});
    return &value;
}
