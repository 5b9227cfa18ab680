/* engines/timeseries/defaults.h: the default parameters of a new series: the settings ts-*. They
 * change only while all workers are paused, so any worker may read them. */
#ifndef MOON_TIMESERIES_DEFAULTS_H
#define MOON_TIMESERIES_DEFAULTS_H

#include "engines/timeseries/series.h"

struct series_defaults {
    int64_t retention, ignore_time;
    double ignore_value;
    uint32_t chunk_size, policy;
    uint32_t raw; /* The encoding of the destinations that the compaction policy creates. */
};
extern struct series_defaults series_defaults;
struct series_settings defaults_settings(void);

/* Reads a compaction policy, such as "max:1M:1h;avg:1h:30d". Without `apply` it only checks it. Returns NULL or the error. */
const char *defaults_take_policy(struct bytes text, bool apply);

/* Returns the most WAL bytes that defaults_add_rules() may write for a series with labels_bytes of
 * labels. */
size_t defaults_log_bytes(struct bytes key, size_t labels_bytes);
/* Returns NULL, or why a new series cannot get the destinations of the policy. */
const char *defaults_refusal(struct exec *x, struct bytes key, struct bytes labels);
/* Gives a new series the rules of the compaction policy, and creates their destinations. A rule is
 * skipped if its destination key already exists. */
const char *defaults_add_rules(struct exec *x, struct bytes key, struct bytes labels);

#endif
