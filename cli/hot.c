#include "cli/hot.h"

#include <math.h>
#include <stdio.h>

#define KEYS_MAX 64u /* The most keys that HOTKEYS can report. */

const struct resp_value *hot_start(struct peer *p, double seconds, uint32_t count)
{
    char duration[32], keys[16];
    snprintf(duration, sizeof duration, "%.0f", fmax(1, ceil(seconds)));
    snprintf(keys, sizeof keys, "%u", count < KEYS_MAX ? count : KEYS_MAX);
    return PEER_TRY(p, "HOTKEYS", "START", "METRICS", "1", "CPU", "COUNT", keys, "DURATION",
                    duration);
}

const struct resp_value *hot_stop(struct peer *p)
{
    PEER_CALL(p, "HOTKEYS", "STOP");
    const struct resp_value *result = PEER_CALL(p, "HOTKEYS", "GET");
    return fields_get(result->count == 1 ? result->items : result, "by-cpu-time-us");
}
