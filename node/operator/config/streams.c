/* node/operator/config/streams.c: the settings of streams. They are parsed at startup and by CONFIG SET. */
#include "node/operator/config/rows.h"
#include "shard/types/value.h"

// clang-format off
static const struct directive rows[] = {
    {.name = "stream-node-max-bytes", .type = CONFIG_SIZE, LIVE, .preset = "4096", .target = &type_limits.stream_node_bytes, .max = INT64_MAX, .wide = true},
    {.name = "stream-node-max-entries", .type = CONFIG_I64, LIVE, .preset = "100", .target = &type_limits.stream_node_entries, .max = INT64_MAX, .wide = true},
};
// clang-format on

CONFIG_SUBJECT(streams);
