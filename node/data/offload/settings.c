/* node/data/offload/settings.c: the settings of disk offload. They are parsed at startup and by
 * CONFIG SET. */
#include <errno.h>
#include <stdio.h>

#include "node/data/offload/offload_priv.h"
#include "node/operator/config/rows.h"

static bool can_use(const char *dir, const char **error_out)
{
    static char error[160];
    if (tier_can_use(dir)) return true;
    (void)snprintf(error, sizeof error,
                   "cannot create a file in disk-offload-dir: %s. Name a directory that this user "
                   "can write to",
                   strerror(errno));
    *error_out = error;
    return false;
}

static bool check_live_switch(struct bytes text, const char **error_out)
{
    return !bytes_is(text, "yes") || tier_settings.in_use || can_use(tier_settings.dir, error_out);
}

static bool check_live_dir(struct bytes text, const char **error_out)
{
    char dir[sizeof tier_settings.dir];
    if (bytes_equal(text, bytes_of(tier_settings.dir))) return true;
    *error_out = "the offload files exist already, and only a restart can move them";
    (void)snprintf(dir, sizeof dir, "%.*s", (int)text.len, (const char *)text.data);
    return !tier_settings.in_use && can_use(dir, error_out);
}

// clang-format off
static const struct directive rows[] = {
    BOOL("disk-offload", tier_settings.enabled, "no", LIVE, .check_live = check_live_switch, .applied = offload__apply_switch),
    TEXT("disk-offload-dir", tier_settings.dir, "", LIVE, .check_live = check_live_dir),
    SIZE("disk-offload-max-size", tier_settings.max_disk_bytes, "0", 0, INT64_MAX, LIVE),
    U32("disk-offload-memory-percent", tier_settings.threshold, "95", 0, 97, LIVE),
    SIZE("disk-offload-min-value-size", tier_settings.min_value_bytes, "64", 0, INT64_MAX, LIVE),
};
// clang-format on

CONFIG_SUBJECT(offload);
