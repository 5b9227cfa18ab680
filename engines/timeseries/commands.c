/* The engine of the time series, and its command table. Its state on a shard is the index of labels. */
#include "engines/timeseries/commands.h"

#include "engines/engines.h"
#include "engines/timeseries/labels.h"
#include "engines/timeseries/undo.h"
#include "shard/exec/engines.h"
#include "shard/exec/links.h"
#include "shard/exec/shard.h"

static struct engine_state *open_state(struct engine_host *host)
{
    struct engine_state *e = mem_alloc(MEM_ENGINE, sizeof *e);
    *e = (struct engine_state){.host = host};
    links_shard_count = engine_shard(host)->count;
    return e;
}

static void close_state(struct engine_state *e)
{
    labels_close(e);
    mem_free(MEM_ENGINE, e, sizeof *e);
}

// clang-format off
static const struct cmd_key_spec named_keys[] = {{.flags = KEY_RO | KEY_ACCESS, .begin_index = 1, .keynum = true, .first_key = 1, .step = 1}};
static const char group[] = "timeseries";
#define OF(version) .group = group, .since = version
#define ON_KEYS .spread = SPREAD_KEY, .preset = PRESET_DATA, .copy = COPIES_NOTHING
#define WRITES(more) .flags = CMD_WRITE | (more), .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, ON_KEYS
#define ADDS(more) WRITES(CMD_DENYOOM | (more)), .keys = {1, 1, 1}, .traits = TRAIT_ONE_ELEMENT
#define REMOVES WRITES(CMD_LINKED), .keys = {1, 1, 1}, .temporal = HISTORY_GROWS
#define READS(more) .flags = CMD_READONLY | CMD_LINKED | (more), .key_flags = KEY_RO | KEY_ACCESS, .keys = {1, 1, 1}, ON_KEYS
#define NAMES_KEYS .flags = CMD_READONLY | CMD_LINKED | CMD_MOVABLE_KEYS, .key_specs = named_keys, .key_specs_count = 1, ON_KEYS
#define WAITS .flags = CMD_READONLY | CMD_BLOCKING, .key_flags = KEY_RO | KEY_ACCESS, .keys = {1, 1, 1}, .spread = SPREAD_JOB, .preset = PRESET_DATA
#define WITH_LATEST .follows_links = ts_asks_latest
#define ASKS .flags = CMD_READONLY, .spread = SPREAD_CONN, .preset = PRESET_ADMIN, .txn = IN_TXN_DATABASE, .workspace = IN_WS_SCOPED, .script = IN_SCRIPT_RUNS

#define MAKING "[RETENTION retention] [ENCODING <COMPRESSED | UNCOMPRESSED>] [CHUNK_SIZE size] [DUPLICATE_POLICY policy] "
#define IGNORE_AND_LABELS "[IGNORE max_time_diff max_value_diff] [LABELS label value [label value ...]]"
#define SAMPLE_OPTIONS "[LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE min max] [COUNT count] "
#define BUCKETS(lists) "[[ALIGN align] AGGREGATION " lists " duration [BUCKETTIMESTAMP stamp] [EMPTY]]"
#define LABEL_OPTIONS "[WITHLABELS | SELECTED_LABELS label [label ...]] "
#define FILTER "FILTER filter [filter ...]"
#define MANY_RANGES "from to " SAMPLE_OPTIONS LABEL_OPTIONS BUCKETS("aggregators") " [EXCLUDEEMPTY] " FILTER " [GROUPBY label REDUCE reducer]"
#define NAMED_RANGES "numkeys key [key ...] from to " SAMPLE_OPTIONS BUCKETS("aggregators [aggregators ...]")
static const struct cmd_spec rows[] = {
    {.name = "TS.ADD", .run = ts_add, .arity = -4, ADDS(CMD_LINKED | CMD_FAST), OF("1.0.0"), .complexity = "O(R), R the rules; a late sample may cost its bucket",
     .summary = "Adds a sample to a time series, and makes the series if it is missing.", .syntax = "key timestamp value " MAKING "[ON_DUPLICATE policy] " IGNORE_AND_LABELS},
    {.name = "TS.ALTER", .run = ts_alter, .arity = -2, ADDS(0), OF("1.0.0"), .complexity = "O(L), L the labels",
     .summary = "Changes the settings or labels of a time series.", .syntax = "key [RETENTION retention] [CHUNK_SIZE size] [DUPLICATE_POLICY policy] " IGNORE_AND_LABELS},
    {.name = "TS.CREATE", .run = ts_create, .arity = -2, ADDS(0), OF("1.0.0"), .complexity = "O(L), L the labels",
     .summary = "Makes an empty time series.", .syntax = "key " MAKING IGNORE_AND_LABELS},
    {.name = "TS.CREATERULE", .run = ts_createrule, .arity = -6, WRITES(CMD_DENYOOM | CMD_LINKED), .keys = {1, 2, 1}, OF("1.0.0"), .complexity = "O(R), R the rules",
     .summary = "Adds a rule that compacts one time series into another.", .syntax = "source destination AGGREGATION aggregator duration [align]"},
    {.name = "TS.DECRBY", .run = ts_decrby, .arity = -3, ADDS(CMD_LINKED | CMD_FAST), OF("1.0.0"), .complexity = "O(R), R the rules",
     .summary = "Adds a sample whose value is less than the last by a number.", .syntax = "key number [TIMESTAMP timestamp] " MAKING IGNORE_AND_LABELS},
    {.name = "TS.DEL", .run = ts_del, .arity = 4, REMOVES, OF("1.6.0"), .complexity = "O(N), N the chunks in the range",
     .summary = "Deletes the samples of a range of time.", .syntax = "key from to"},
    {.name = "TS.DELETERULE", .run = ts_deleterule, .traits = TRAIT_RUNS_WHEN_FULL, .arity = 3, REMOVES, OF("1.0.0"), .complexity = "O(R), R the rules",
     .summary = "Deletes a compaction rule.", .syntax = "key destination"},
    {.name = "TS.GET", .run = ts_get, .arity = -2, READS(CMD_FAST), WITH_LATEST, OF("1.0.0"), .complexity = "O(1)",
     .summary = "Returns the last sample of a time series.", .syntax = "key [LATEST]"},
    {.name = "TS.INCRBY", .run = ts_incrby, .arity = -3, ADDS(CMD_LINKED | CMD_FAST), OF("1.0.0"), .complexity = "O(R), R the rules",
     .summary = "Adds a sample whose value is greater than the last by a number.", .syntax = "key number [TIMESTAMP timestamp] " MAKING IGNORE_AND_LABELS},
    {.name = "TS.INFO", .run = ts_info, .arity = -2, READS(0), OF("1.0.0"), .complexity = "O(N), N the chunks",
     .summary = "Describes a time series.", .syntax = "key [DEBUG]"},
    {.name = "TS.MADD", .run = ts_madd, .arity = -4, WRITES(CMD_DENYOOM | CMD_LINKED), .keys = {1, -1, 3}, .traits = TRAIT_REPLIES_BY_KEY, OF("1.0.0"), .complexity = "O(R) for each sample, R the rules",
     .summary = "Adds samples to existing time series.", .syntax = "key timestamp value [key timestamp value ...]"},
    {.name = "TS.MGET", .run_conn = ts_mget, .arity = -3, ASKS, OF("1.0.0"), .complexity = "O(N), N the series that match",
     .summary = "Returns the last sample of each time series whose labels match.", .syntax = "[LATEST] " LABEL_OPTIONS FILTER},
    {.name = "TS.MRANGE", .run_conn = ts_mrange, .arity = -5, ASKS, OF("1.0.0"), .complexity = "O(N), N the samples in the range of the series that match",
     .summary = "Returns a range of each time series whose labels match.", .syntax = MANY_RANGES},
    {.name = "TS.MREVRANGE", .run_conn = ts_mrevrange, .arity = -5, ASKS, OF("1.4.0"), .complexity = "O(N), N the samples in the range of the series that match",
     .summary = "Returns a range of each time series whose labels match, the latest first.", .syntax = MANY_RANGES},
    {.name = "TS.NRANGE", .run = ts_nrange, .arity = -5, NAMES_KEYS, WITH_LATEST, OF("8.10.0"), .complexity = "O(N * K), N the times in the range, K the keys",
     .summary = "Returns a range of several time series as one table.", .syntax = NAMED_RANGES},
    {.name = "TS.NREVRANGE", .run = ts_nrevrange, .arity = -5, NAMES_KEYS, WITH_LATEST, OF("8.10.0"), .complexity = "O(N * K), N the times in the range, K the keys",
     .summary = "Returns a range of several time series as one table, the latest first.", .syntax = NAMED_RANGES},
    {.name = "TS.QUERYINDEX", .run_conn = ts_queryindex, .arity = -2, ASKS, OF("1.0.0"), .complexity = "O(N), N the series that match",
     .summary = "Returns the keys of the time series whose labels match.", .syntax = "filter [filter ...]"},
    {.name = "TS.QUERYLABELS", .run_conn = ts_querylabels, .arity = -2, ASKS, OF("8.10.0"), .complexity = "O(N), N the series that match",
     .summary = "Returns the names of labels, or the values of one.", .syntax = "<LABELS | VALUES label> [FILTER filter [filter ...]]"},
    {.name = "TS.RANGE", .run = ts_range, .arity = -4, READS(0), WITH_LATEST, OF("1.0.0"), .complexity = "O(N), N the samples in the range",
     .summary = "Returns the samples in a time range, optionally aggregated into buckets.", .syntax = "key from to " SAMPLE_OPTIONS BUCKETS("aggregators")},
    {.name = "TS.READ", .run = ts_read, .arity = -3, WAITS, OF("8.10.0"), .complexity = "O(N), N the samples returned",
     .summary = "Returns the samples from a time on, and may wait for them.", .syntax = "key timestamp [BLOCK milliseconds min_count] [MAX_COUNT max_count]"},
    {.name = "TS.REVRANGE", .run = ts_revrange, .arity = -4, READS(0), WITH_LATEST, OF("1.4.0"), .complexity = "O(N), N the samples in the range",
     .summary = "Returns the samples of a range of time, the latest first.", .syntax = "key from to " SAMPLE_OPTIONS BUCKETS("aggregators")},
};
// clang-format on
static const struct cmd_table cmds = {.rows = rows, .count = COUNT_OF(rows)};

const struct engine timeseries_engine = {
    .name = "timeseries",
    .id = ENGINE_ID(timeseries),
    .cmds = &cmds,
    .types = &series_type,
    .types_count = 1,
    .open = open_state,
    .close = close_state,
    .answer = ts_answer,
};

bool series_command_judges_history(const struct cmd_spec *spec)
{
    return spec->group == group;
}
