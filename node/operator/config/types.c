/* node/operator/config/types.c: the sizes at which values change their encoding. They are parsed at
 * startup and by CONFIG SET. */
#include "node/operator/config/rows.h"
#include "shard/types/value.h"

/* Redis accepts larger numbers than the 32-bit fields hold, so these rows are `wide`. */
#define LIMIT(n, alias_, type_, field, preset_)                                                    \
    {.name = n,                                                                                    \
     .alias = alias_,                                                                              \
     .type = type_,                                                                                \
     .mode = MODE_LIVE,                                                                            \
     .preset = preset_,                                                                            \
     .target = &type_limits.field,                                                                 \
     .max = INT64_MAX,                                                                             \
     .wide = true}

// clang-format off
static const struct directive rows[] = {
    LIMIT("hash-max-listpack-entries", "hash-max-ziplist-entries", CONFIG_I64, hash_listpack_entries, "512"),
    LIMIT("hash-max-listpack-value", "hash-max-ziplist-value", CONFIG_SIZE, hash_listpack_value, "64"),
    {.name = "list-max-listpack-size", .alias = "list-max-ziplist-size", .type = CONFIG_U32, LIVE, .preset = "-2", .target = &type_limits.list_listpack_size, .min = INT32_MIN, .max = INT32_MAX},
    {.name = "list-compress-depth", .type = CONFIG_U32, LIVE, .preset = "0", .target = &type_limits.list_compress_depth, .max = INT32_MAX},
    LIMIT("set-max-intset-entries", NULL, CONFIG_I64, set_intset_entries, "512"),
    LIMIT("set-max-listpack-entries", NULL, CONFIG_I64, set_listpack_entries, "128"),
    LIMIT("set-max-listpack-value", NULL, CONFIG_I64, set_listpack_value, "64"),
    LIMIT("zset-max-listpack-entries", "zset-max-ziplist-entries", CONFIG_I64, zset_listpack_entries, "128"),
    LIMIT("zset-max-listpack-value", "zset-max-ziplist-value", CONFIG_SIZE, zset_listpack_value, "64"),
};
// clang-format on

CONFIG_SUBJECT(types);
