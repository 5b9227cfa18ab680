/* node/data/cdc/settings.c: the table of change capture settings. The configuration code reads it at
 * startup and for CONFIG GET and SET. */
#include "node/data/cdc/cdc.h"
#include "node/operator/config/rows.h"

// clang-format off
static const struct directive rows[] = {
    BOOL("cdc-before-images", cdc_opts.before_images, "no", LIVE, .applied = cdc_settings_changed),
    SIZE("cdc-max-lag", cdc_opts.max_lag_bytes, "1073741824", 1, INT64_MAX, LIVE, .applied = cdc_settings_changed),
};
// clang-format on

CONFIG_SUBJECT(cdc);
