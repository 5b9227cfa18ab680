/* node/offload/settings.c: the settings of disk offload. They are parsed at startup and by
 * CONFIG SET. */
#include "node/config/rows.h"
#include "node/offload/offload.h"
#include "shard/offload/stats.h"

// clang-format off
static const struct directive rows[] = {
    BOOL("disk-offload", tier_settings.enabled, "no", START),
    TEXT("disk-offload-dir", offload_dir, "", START),
    SIZE("disk-offload-max-size", tier_settings.max_disk_bytes, "0", 0, INT64_MAX, LIVE),
    U32("disk-offload-memory-percent", tier_settings.threshold, "95", 0, 97, LIVE),
    SIZE("disk-offload-min-value-size", tier_settings.min_value_bytes, "64", 0, INT64_MAX, LIVE),
};
// clang-format on

CONFIG_SUBJECT(offload);
