/* node/operator/admin/settings.c: the settings of the slow log and of latency tracking. They are parsed
 * at startup and by CONFIG SET. */
#include "node/operator/admin/latency.h"
#include "node/operator/admin/slowlog.h"
#include "node/operator/admin/spans.h"
#include "node/operator/config/rows.h"
#include "shard/base/num.h"

/* The most slow-log entries per shard. CONFIG GET shows a larger setting as given, but this
 * limit still applies. */
#define SLOWLOG_LEN_MAX (1u << 20)

static void apply_slowlog_len(void)
{
    for (enum slowlog_kind kind = 0; kind < SLOWLOG_KINDS; kind++)
        if (slowlog_opts.max_len[kind] > SLOWLOG_LEN_MAX)
            slowlog_opts.max_len[kind] = SLOWLOG_LEN_MAX;
}

static bool parse_percentiles(struct bytes text, bool apply, const char **error_out)
{
    struct bytes words[LATENCY_PERCENTILES_MAX];
    int n = config__words(text, words, LATENCY_PERCENTILES_MAX);
    *error_out = "Invalid latency-tracking-info-percentiles parameters";
    if (n < 0) return false;
    double p[LATENCY_PERCENTILES_MAX];
    for (int i = 0; i < n; i++) {
        if (!num_parse_double(words[i], &p[i])) return false;
        if (p[i] >= 0 && p[i] <= 100) continue;
        *error_out = "latency-tracking-info-percentiles parameters should sit between [0.0,100.0]";
        return false;
    }
    if (!apply) return true;
    latency_opts.percentile_count = (uint32_t)n;
    if (n > 0) memcpy(latency_opts.percentile, p, (size_t)n * sizeof *p);
    return true;
}

static void print_percentiles(struct buf *out)
{
    for (uint32_t i = 0; i < latency_opts.percentile_count; i++)
        buf_addf(out, "%s%.10g", i == 0 ? "" : " ", latency_opts.percentile[i]);
}

#define FROM(n, kind, preset_, ...)                                                                \
    {.name = n,                                                                                    \
     .type = CONFIG_I64,                                                                           \
     LIVE,                                                                                         \
     .preset = preset_,                                                                            \
     .target = &slowlog_opts.from[kind],                                                           \
     .min = -1,                                                                                    \
     .max = INT64_MAX,                                                                             \
     .applied = slowlog_apply,                                                                     \
     __VA_ARGS__}
#define MAX_LEN(n, kind, ...)                                                                      \
    {.name = n,                                                                                    \
     .type = CONFIG_I64,                                                                           \
     LIVE,                                                                                         \
     .preset = "128",                                                                              \
     .target = &slowlog_opts.max_len[kind],                                                        \
     .max = INT64_MAX,                                                                             \
     .wide = true,                                                                                 \
     .applied = apply_slowlog_len,                                                                 \
     __VA_ARGS__}

// clang-format off
static const struct directive rows[] = {
    FROM("slowlog-log-slower-than", SLOWLOG_SLOW, "10000", ALSO("commandlog-execution-slower-than")),
    FROM("commandlog-request-larger-than", SLOWLOG_LARGE_REQUEST, "1048576", NONE),
    FROM("commandlog-reply-larger-than", SLOWLOG_LARGE_REPLY, "1048576", NONE),
    MAX_LEN("slowlog-max-len", SLOWLOG_SLOW, ALSO("commandlog-slow-execution-max-len")),
    U32("slowlog-entry-max-argc", slowlog_opts.args_max, "32", 2, INT32_MAX, LIVE),
    U32("slowlog-entry-max-string-len", slowlog_opts.arg_bytes_max, "128", 1, INT32_MAX, LIVE),
    MAX_LEN("commandlog-large-request-max-len", SLOWLOG_LARGE_REQUEST, NONE),
    MAX_LEN("commandlog-large-reply-max-len", SLOWLOG_LARGE_REPLY, NONE),
    {.name = "latency-monitor-threshold", .type = CONFIG_I64, LIVE, .preset = "0", .target = &latency_opts.threshold_ms, .max = INT64_MAX, .applied = slowlog_apply},
    BOOL("latency-tracking", latency_opts.tracking, "yes", LIVE),
    {.name = "latency-tracking-info-percentiles", .type = CONFIG_LIST, LIVE, .preset = "50 99 99.9", .parse = parse_percentiles, .print = print_percentiles},
    TEXT("otel-endpoint", spans_opts.endpoint, "", START, .check = spans_check_endpoint),
    TEXT("otel-headers", spans_opts.headers, "", START, .check = spans_check_headers, .sensitive = true),
    TEXT("otel-ca-cert-file", spans_opts.ca_file, "", START),
    TEXT("otel-service-name", spans_opts.service, "moon", START),
    BOOL("otel-span-keys", spans_opts.with_keys, "no", LIVE),
};
// clang-format on

CONFIG_SUBJECT(observe);
