/* node/operator/config/modules.c: the settings of filters and time series, under the names of Redis 8.
 * They are parsed at startup and by CONFIG SET. */
#include <math.h>

#include "engines/sketch/defaults.h"
#include "engines/timeseries/defaults.h"
#include "node/operator/config/rows.h"

static char compaction_policy[4096];

static void print_double(struct buf *out, double value)
{
    out->len += num_format_double(buf_room(out, NUM_DOUBLE_TEXT_MAX), value);
}

static bool parse_error_rate(struct bytes text, bool apply, const char **error_out)
{
    double rate;
    *error_out = "argument must be a number between 0 and 1, such as 0.01";
    if (!num_parse_double(text, &rate) || !(rate > 0 && rate < 1)) return false;
    if (apply) filter_defaults.bloom_error = rate;
    return true;
}

static void print_error_rate(struct buf *out)
{
    print_double(out, filter_defaults.bloom_error);
}

static bool parse_ignored_value(struct bytes text, bool apply, const char **error_out)
{
    double value;
    *error_out = "argument must be a number that is not negative";
    if (!num_parse_double(text, &value) || !isfinite(value) || value < 0) return false;
    if (apply) series_defaults.ignore_value = value;
    return true;
}

static void print_ignored_value(struct buf *out)
{
    print_double(out, series_defaults.ignore_value);
}

static bool check_chunk_size(struct bytes text, const char **error_out)
{
    int64_t size;
    *error_out = "argument must be a multiple of 8";
    return num_parse_i64(text, &size) && size % 8 == 0;
}

static bool check_policy(struct bytes text, const char **error_out)
{
    return (*error_out = defaults_take_policy(text, false)) == NULL;
}

static void apply_policy(void)
{
    (void)defaults_take_policy(bytes_of(compaction_policy), true);
}

NAMES(duplicate_policies, {"block", KEEP_BLOCK}, {"first", KEEP_FIRST}, {"last", KEEP_LAST},
      {"min", KEEP_MIN}, {"max", KEEP_MAX}, {"sum", KEEP_SUM});
NAMES(encodings, {"compressed", false}, {"uncompressed", true});

// clang-format off
static const struct directive rows[] = {
    {.name = "bf-error-rate", .type = CONFIG_LIST, LIVE, .preset = "0.01", .parse = parse_error_rate, .print = print_error_rate},
    U32("bf-initial-size", filter_defaults.bloom_capacity, "100", 1, 1 << 30, LIVE),
    U32("bf-expansion-factor", filter_defaults.bloom_expansion, "2", 0, 32768, LIVE),
    U32("cf-initial-size", filter_defaults.cuckoo_capacity, "1024", 2, 1 << 30, LIVE),
    U32("cf-bucket-size", filter_defaults.cuckoo_bucket_size, "2", 1, 255, LIVE),
    U32("cf-max-iterations", filter_defaults.cuckoo_max_moves, "20", 1, 65535, LIVE),
    U32("cf-expansion-factor", filter_defaults.cuckoo_expansion, "1", 0, 32768, LIVE),
    U32("cf-max-expansions", filter_defaults.cuckoo_tables_max, "32", 1, 65536, LIVE),
    U32("ts-chunk-size-bytes", series_defaults.chunk_size, "4096", CHUNK_SIZE_MIN, CHUNK_SIZE_MAX, LIVE, .check = check_chunk_size),
    TEXT("ts-compaction-policy", compaction_policy, "", LIVE, .check = check_policy, .applied = apply_policy),
    ENUM("ts-duplicate-policy", series_defaults.policy, duplicate_policies, "block", LIVE),
    ENUM("ts-encoding", series_defaults.raw, encodings, "compressed", LIVE),
    {.name = "ts-ignore-max-time-diff", .type = CONFIG_I64, LIVE, .preset = "0", .target = &series_defaults.ignore_time, .max = INT64_MAX},
    {.name = "ts-ignore-max-val-diff", .type = CONFIG_LIST, LIVE, .preset = "0", .parse = parse_ignored_value, .print = print_ignored_value},
    NUMBER("ts-num-threads", "3", 1, 16, NONE),
    {.name = "ts-retention-policy", .type = CONFIG_I64, LIVE, .preset = "0", .target = &series_defaults.retention, .max = INT64_MAX},
};
// clang-format on

CONFIG_SUBJECT(modules);
