/* node/operator/config/scripting.c: the settings of scripts and functions. They are parsed at startup and
 * by CONFIG SET. */
#include "node/core/node.h"
#include "node/operator/config/rows.h"

static int64_t busy_ms; /* 0 means no limit. */

static void apply_script_limit(void)
{
    atomic_store_explicit(&node.shared.script_ms_max, (uint64_t)busy_ms, memory_order_relaxed);
}

// clang-format off
static const struct directive rows[] = {
    {.name = "busy-reply-threshold", .type = CONFIG_I64, LIVE, .preset = "5000", .target = &busy_ms, .min = 0, .max = INT64_MAX, .applied = apply_script_limit, ALSO("lua-time-limit")},
    FLAG("lua-enable-deprecated-api", "no", .hidden = true),
};
// clang-format on

CONFIG_SUBJECT(scripting);
