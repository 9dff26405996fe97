// The interface of a Merganser merge plugin in C.
//
// A plugin defines mg_describe, mg_validate and mg_generate, and names its merge function with MG_EXPORT_THREE_WAY
// or MG_EXPORT_RESOLVER. Every call runs in a fresh instance, so nothing needs to be freed and no global variable
// outlives a call. A result may point into the arguments, to static data, or to memory from mg_alloc.
//
// There is no C library beyond the functions declared here. The structs have the layout of the canonical ABI of the
// WebAssembly component model, so do not change them.

#ifndef MERGANSER_H
#define MERGANSER_H

#include <stddef.h>
#include <stdint.h>

// Bytes, or UTF-8 text without a terminator.
typedef struct {
    const uint8_t *data;
    size_t size;
} mg_bytes;

typedef struct {
    bool is_some;
    mg_bytes bytes;
} mg_option;

typedef struct {
    mg_bytes name, version, summary;
    // How many times the standard fuel and memory a call may use, up to 200. Zero means one.
    uint32_t budget;
} mg_description;

// Where a value is stored. `config` is the keyspace's --plugin-config.
typedef struct {
    mg_bytes keyspace, key, config;
} mg_key;

// Identifies a write.
typedef struct {
    uint64_t actor, counter;
} mg_dot;

// The hybrid logical clock time of a write.
typedef struct {
    uint64_t millis;
    uint32_t logical;
} mg_stamp;

// One of several concurrent versions of a key.
typedef struct {
    // The writes that put these bytes, in order.
    const mg_dot *dots;
    size_t dot_count;
    mg_stamp at;
    // Marks a tombstone, whose `value` must not be read.
    bool is_deleted;
    mg_bytes value;
    mg_option content_type;
} mg_sibling;

enum {
    // Both siblings descend from `value`. With the other kinds, it must not be read.
    MG_BASE_VALUE,
    // They started from nothing, so everything in them is an addition.
    MG_BASE_NONE,
    // The ancestor is not known, so an addition cannot be told from a removal.
    MG_BASE_LOST,
};

// The common ancestor of two siblings.
typedef struct {
    uint8_t kind;
    mg_bytes value;
    mg_option content_type;
} mg_base;

// The result of a merge, from mg_keep, mg_keep_as, mg_delete or mg_unresolved.
typedef struct {
    uint8_t kind;
    mg_bytes value_or_reason;
    mg_option content_type;
} mg_verdict;

// Places in a value, as UTF-8 text in the plugin's own notation. The empty path is the whole value.
typedef struct {
    mg_bytes *at;
    size_t count;
} mg_paths;

typedef enum { MG_MALFORMED, MG_UNSUPPORTED_VERSION, MG_TOO_LARGE, MG_FORBIDDEN } mg_rejection_kind;

// The result of mg_validate, from mg_valid or mg_reject.
typedef struct {
    bool is_rejected;
    struct {
        uint8_t kind;
        mg_bytes message;
    } rejection;
} mg_validity;

typedef enum { MG_DEBUG, MG_INFO, MG_WARN, MG_ERROR } mg_level;

// What every plugin defines.

// Names the plugin.
mg_description mg_describe(void);
// Rejects a value before it is stored.
mg_validity mg_validate(const mg_key *key, mg_bytes value);
// Derives a valid value from `seed` for `merganser plugin check`, or returns none.
mg_option mg_generate(mg_bytes seed);

// What the SDK provides.

// Returns zeroed memory for `count` elements of `size` bytes. If there is none, the call fails.
void *mg_alloc(size_t count, size_t size);
// Writes a line that `merganser plugin logs` shows.
void mg_log(mg_level level, const char *message);
// Returns the bytes of a string, without copying them.
mg_bytes mg_text(const char *text);

// Replaces the siblings with `value`. It gets the content type on which they agree, if any.
mg_verdict mg_keep(mg_bytes value);
mg_verdict mg_keep_as(mg_bytes value, const char *content_type);
mg_verdict mg_delete(void);
// Leaves the siblings for a client to merge.
mg_verdict mg_unresolved(const char *reason);

// Says where one side's change is not in the result, and where both sides made the same change. Call it in every
// three-way merge, also with two empty lists: without a report, the node cannot tell whether a change was lost.
// The paths are not copied, so they must not be on the stack.
void mg_report(mg_paths discarded, mg_paths coincided);
// Returns the report as the node reads it. Only MG_EXPORT_THREE_WAY calls this.
const void *mg_take_report(void);

mg_validity mg_valid(void);
mg_validity mg_reject(mg_rejection_kind kind, const char *message);

void *memcpy(void *restrict to, const void *restrict from, size_t size);
void *memmove(void *to, const void *from, size_t size);
void *memset(void *to, int byte, size_t size);
int memcmp(const void *a, const void *b, size_t size);
size_t strlen(const char *text);

// Exports a merge of two siblings, whose result must not depend on which one is `left`:
//
//     mg_verdict merge(const mg_key *key, const mg_base *base, const mg_sibling *left, const mg_sibling *right);
#define MG_EXPORT_THREE_WAY(merge)                                                                         \
    typedef struct {                                                                                       \
        mg_key key;                                                                                        \
        mg_base base;                                                                                      \
        mg_sibling left, right;                                                                            \
    } mg_merge_arguments;                                                                                  \
    __attribute__((export_name("merganser:report/reporting@1.0.0#take-report"))) const void *              \
    mg_export_take_report(void) {                                                                          \
        return mg_take_report();                                                                           \
    }                                                                                                      \
    __attribute__((export_name("merganser:three-way/merge@1.0.0#merge"))) mg_verdict *mg_export_merge(     \
        const mg_merge_arguments *in) {                                                                    \
        static mg_verdict verdict;                                                                         \
        verdict = merge(&in->key, &in->base, &in->left, &in->right);                                       \
        return &verdict;                                                                                   \
    }

// Exports a function of two or more siblings, which are ordered by dot, with equal values once:
//
//     mg_verdict resolve(const mg_key *key, const mg_sibling *siblings, size_t count);
#define MG_EXPORT_RESOLVER(resolve)                                                                        \
    __attribute__((export_name("merganser:plugin/resolve@1.0.0#resolve"))) mg_verdict *mg_export_resolve(  \
        const uint8_t *keyspace, size_t keyspace_size, const uint8_t *key, size_t key_size,                \
        const uint8_t *config, size_t config_size, const mg_sibling *siblings, size_t count) {             \
        static mg_verdict verdict;                                                                         \
        mg_key where = {{keyspace, keyspace_size}, {key, key_size}, {config, config_size}};                \
        verdict = resolve(&where, siblings, count);                                                        \
        return &verdict;                                                                                   \
    }

#endif
