/* The engine of the filters and sketches, and its command table. It has no state apart from the
 * keys. */
#include "engines/sketch/commands.h"

#include "engines/engines.h"
#include "engines/sketch/sketch.h"

// clang-format off
static const struct cmd_key_spec merge_specs[] = {
    {.flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, .begin_index = 1, .step = 1},
    {.flags = KEY_RO | KEY_ACCESS, .begin_index = 2, .keynum = true, .first_key = 1, .step = 1},
};
#define OF(family, version) .keys = {1, 1, 1}, .spread = SPREAD_KEY, .preset = PRESET_DATA, .group = family, .since = version
#define READS(more) .flags = CMD_READONLY | (more), .key_flags = KEY_RO | KEY_ACCESS
#define ADDS(more) .flags = CMD_WRITE | CMD_DENYOOM | (more), .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, .traits = TRAIT_NO_ELEMENTS
#define REMOVES(more) .flags = CMD_WRITE | (more), .key_flags = KEY_RW | KEY_DELETE, .temporal = HISTORY_GROWS
#define FORKS .copy = COPIES_NOTHING
#define MERGES .flags = CMD_WRITE | CMD_DENYOOM | CMD_MOVABLE_KEYS, .key_specs = merge_specs, .key_specs_count = COUNT_OF(merge_specs)
static const struct cmd_spec rows[] = {
    {.name = "BF.ADD", .run = bf_add, .arity = 3, ADDS(CMD_FAST), FORKS, OF("bf", "1.0.0"), .complexity = "O(K), K the hashes",
     .summary = "Adds an item to a Bloom filter.", .syntax = "key item"},
    {.name = "BF.CARD", .run = bf_card, .arity = 2, READS(CMD_FAST), FORKS, OF("bf", "2.4.4"), .complexity = "O(1)",
     .summary = "Returns the number of items that were added to a Bloom filter.", .syntax = "key"},
    {.name = "BF.DEBUG", .run = bf_debug, .arity = 2, READS(0), OF("bf", "1.0.0"), .complexity = "O(L), L the layers",
     .summary = "Describes each layer of a Bloom filter.", .syntax = "key"},
    {.name = "BF.EXISTS", .run = bf_exists, .arity = 3, READS(CMD_FAST), FORKS, OF("bf", "1.0.0"), .complexity = "O(K), K the hashes",
     .summary = "Tells whether a Bloom filter may have an item.", .syntax = "key item"},
    {.name = "BF.INFO", .run = bf_info, .arity = -2, READS(CMD_FAST), FORKS, OF("bf", "1.0.0"), .complexity = "O(1)",
     .summary = "Describes a Bloom filter.", .syntax = "key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]"},
    {.name = "BF.INSERT", .run = bf_insert, .arity = -4, ADDS(0), FORKS, OF("bf", "1.0.0"), .complexity = "O(K) for each item, K the hashes",
     .summary = "Adds items to a Bloom filter, and makes it as described if it is missing.", .syntax = "key [CAPACITY capacity] [ERROR error] [EXPANSION expansion] [NOCREATE] [NONSCALING] ITEMS item [item ...]"},
    {.name = "BF.LOADCHUNK", .run = bf_loadchunk, .arity = 4, ADDS(0), OF("bf", "1.0.0"), .complexity = "O(N), N the size of the chunk",
     .summary = "Restores a chunk of a Bloom filter that BF.SCANDUMP returned.", .syntax = "key iterator data"},
    {.name = "BF.MADD", .run = bf_madd, .arity = -3, ADDS(0), FORKS, OF("bf", "1.0.0"), .complexity = "O(K) for each item, K the hashes",
     .summary = "Adds items to a Bloom filter.", .syntax = "key item [item ...]"},
    {.name = "BF.MEXISTS", .run = bf_mexists, .arity = -3, READS(0), FORKS, OF("bf", "1.0.0"), .complexity = "O(K) for each item, K the hashes",
     .summary = "Tells for each item whether a Bloom filter may have it.", .syntax = "key item [item ...]"},
    {.name = "BF.RESERVE", .run = bf_reserve, .arity = -4, ADDS(0), FORKS, OF("bf", "1.0.0"), .complexity = "O(1)",
     .summary = "Makes an empty Bloom filter.", .syntax = "key error_rate capacity [EXPANSION expansion] [NONSCALING]"},
    {.name = "BF.SCANDUMP", .run = bf_scandump, .arity = 3, READS(0), OF("bf", "1.0.0"), .complexity = "O(N), N the size of the chunk",
     .summary = "Returns the next chunk of a Bloom filter.", .syntax = "key iterator"},
    {.name = "CF.ADD", .run = cf_add, .arity = 3, ADDS(CMD_FAST), FORKS, OF("cf", "1.0.0"), .complexity = "O(T + I), T the tables, I the iterations",
     .summary = "Adds an item to a cuckoo filter.", .syntax = "key item"},
    {.name = "CF.ADDNX", .run = cf_addnx, .arity = 3, ADDS(CMD_FAST), FORKS, OF("cf", "1.0.0"), .complexity = "O(T + I), T the tables, I the iterations",
     .summary = "Adds an item to a cuckoo filter that does not have it.", .syntax = "key item"},
    {.name = "CF.COMPACT", .run = cf_compact, .traits = TRAIT_RUNS_WHEN_FULL, .arity = 2, REMOVES(0), OF("cf", "1.0.0"), .complexity = "O(N), N the size of the filter",
     .summary = "Frees the tables of a cuckoo filter that deletions have made needless.", .syntax = "key"},
    {.name = "CF.COUNT", .run = cf_count, .arity = 3, READS(CMD_FAST), FORKS, OF("cf", "1.0.0"), .complexity = "O(T), T the tables",
     .summary = "Estimates how often a cuckoo filter has an item.", .syntax = "key item"},
    {.name = "CF.DEBUG", .run = cf_debug, .arity = 2, READS(CMD_FAST), FORKS, OF("cf", "1.0.0"), .complexity = "O(1)",
     .summary = "Describes a cuckoo filter in one line.", .syntax = "key"},
    {.name = "CF.DEL", .run = cf_del, .traits = TRAIT_RUNS_WHEN_FULL, .arity = 3, REMOVES(CMD_FAST), FORKS, OF("cf", "1.0.0"), .complexity = "O(T), T the tables",
     .summary = "Deletes an item from a cuckoo filter once.", .syntax = "key item"},
    {.name = "CF.EXISTS", .run = cf_exists, .arity = 3, READS(CMD_FAST), FORKS, OF("cf", "1.0.0"), .complexity = "O(T), T the tables",
     .summary = "Tells whether a cuckoo filter may have an item.", .syntax = "key item"},
    {.name = "CF.INFO", .run = cf_info, .arity = 2, READS(CMD_FAST), FORKS, OF("cf", "1.0.0"), .complexity = "O(1)",
     .summary = "Describes a cuckoo filter.", .syntax = "key"},
    {.name = "CF.INSERT", .run = cf_insert, .arity = -4, ADDS(0), FORKS, OF("cf", "1.0.0"), .complexity = "O(T + I) for each item",
     .summary = "Adds items to a cuckoo filter, and makes it as described if it is missing.", .syntax = "key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]"},
    {.name = "CF.INSERTNX", .run = cf_insertnx, .arity = -4, ADDS(0), FORKS, OF("cf", "1.0.0"), .complexity = "O(T + I) for each item",
     .summary = "Adds the items that a cuckoo filter does not have.", .syntax = "key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]"},
    {.name = "CF.LOADCHUNK", .run = cf_loadchunk, .arity = 4, ADDS(0), OF("cf", "1.0.0"), .complexity = "O(N), N the size of the chunk",
     .summary = "Restores a chunk of a cuckoo filter that CF.SCANDUMP returned.", .syntax = "key iterator data"},
    {.name = "CF.MEXISTS", .run = cf_mexists, .arity = -3, READS(0), FORKS, OF("cf", "1.0.0"), .complexity = "O(T) for each item, T the tables",
     .summary = "Tells for each item whether a cuckoo filter may have it.", .syntax = "key item [item ...]"},
    {.name = "CF.RESERVE", .run = cf_reserve, .arity = -3, ADDS(0), FORKS, OF("cf", "1.0.0"), .complexity = "O(1)",
     .summary = "Makes an empty cuckoo filter.", .syntax = "key capacity [BUCKETSIZE bucketsize] [MAXITERATIONS maxiterations] [EXPANSION expansion]"},
    {.name = "CF.SCANDUMP", .run = cf_scandump, .arity = 3, READS(0), OF("cf", "1.0.0"), .complexity = "O(N), N the size of the chunk",
     .summary = "Returns the next chunk of a cuckoo filter.", .syntax = "key iterator"},
    {.name = "CMS.INCRBY", .run = cms_incrby, .arity = -4, ADDS(0), FORKS, OF("cms", "2.0.0"), .complexity = "O(D) for each item, D the depth",
     .summary = "Increases the counts of items in a count-min sketch.", .syntax = "key item increment [item increment ...]"},
    {.name = "CMS.INFO", .run = cms_info, .arity = 2, READS(CMD_FAST), FORKS, OF("cms", "2.0.0"), .complexity = "O(1)",
     .summary = "Describes a count-min sketch.", .syntax = "key"},
    {.name = "CMS.INITBYDIM", .run = cms_initbydim, .arity = 4, ADDS(0), FORKS, OF("cms", "2.0.0"), .complexity = "O(1)",
     .summary = "Makes a count-min sketch of a width and depth.", .syntax = "key width depth"},
    {.name = "CMS.INITBYPROB", .run = cms_initbyprob, .arity = 4, ADDS(0), FORKS, OF("cms", "2.0.0"), .complexity = "O(1)",
     .summary = "Makes a count-min sketch for an error and its probability.", .syntax = "key error probability"},
    {.name = "CMS.MERGE", .run = cms_merge, .arity = -4, MERGES, OF("cms", "2.0.0"), .complexity = "O(N * S), N the sources, S their size",
     .summary = "Replaces a count-min sketch by the weighted sum of others.", .syntax = "destination numkeys key [key ...] [WEIGHTS weight [weight ...]]"},
    {.name = "CMS.QUERY", .run = cms_query, .arity = -3, READS(0), FORKS, OF("cms", "2.0.0"), .complexity = "O(D) for each item, D the depth",
     .summary = "Estimates the counts of items in a count-min sketch.", .syntax = "key item [item ...]"},
    {.name = "TDIGEST.ADD", .run = td_add, .arity = -3, ADDS(0), FORKS, OF("tdigest", "2.4.0"), .complexity = "O(C) for each value, C the compression",
     .summary = "Adds values to a t-digest.", .syntax = "key value [value ...]"},
    {.name = "TDIGEST.BYRANK", .run = td_byrank, .arity = -3, READS(0), OF("tdigest", "2.4.0"), .complexity = "O(C) for each rank, C the compression",
     .summary = "Estimates the values at ranks, from the smallest.", .syntax = "key rank [rank ...]"},
    {.name = "TDIGEST.BYREVRANK", .run = td_byrevrank, .arity = -3, READS(0), OF("tdigest", "2.4.0"), .complexity = "O(C) for each rank, C the compression",
     .summary = "Estimates the values at ranks, from the largest.", .syntax = "key rank [rank ...]"},
    {.name = "TDIGEST.CDF", .run = td_cdf, .arity = -3, READS(0), OF("tdigest", "2.4.0"), .complexity = "O(C) for each value, C the compression",
     .summary = "Estimates the share of the values that are below each given one.", .syntax = "key value [value ...]"},
    {.name = "TDIGEST.CREATE", .run = td_create, .arity = -2, ADDS(0), FORKS, OF("tdigest", "2.4.0"), .complexity = "O(1)",
     .summary = "Makes an empty t-digest.", .syntax = "key [COMPRESSION compression]"},
    {.name = "TDIGEST.INFO", .run = td_info, .arity = 2, READS(CMD_FAST), OF("tdigest", "2.4.0"), .complexity = "O(1)",
     .summary = "Describes a t-digest.", .syntax = "key"},
    {.name = "TDIGEST.MAX", .run = td_max, .arity = 2, READS(CMD_FAST), OF("tdigest", "2.4.0"), .complexity = "O(1)",
     .summary = "Returns the largest value of a t-digest.", .syntax = "key"},
    {.name = "TDIGEST.MERGE", .run = td_merge, .arity = -4, MERGES, OF("tdigest", "2.4.0"), .complexity = "O(N * C), N the sources, C the compression",
     .summary = "Merges t-digests into one.", .syntax = "destination numkeys key [key ...] [COMPRESSION compression] [OVERRIDE]"},
    {.name = "TDIGEST.MIN", .run = td_min, .arity = 2, READS(CMD_FAST), OF("tdigest", "2.4.0"), .complexity = "O(1)",
     .summary = "Returns the smallest value of a t-digest.", .syntax = "key"},
    {.name = "TDIGEST.QUANTILE", .run = td_quantile, .arity = -3, READS(0), OF("tdigest", "2.4.0"), .complexity = "O(C) for each quantile, C the compression",
     .summary = "Estimates the values at quantiles.", .syntax = "key quantile [quantile ...]"},
    {.name = "TDIGEST.RANK", .run = td_rank, .arity = -3, READS(0), OF("tdigest", "2.4.0"), .complexity = "O(C) for each value, C the compression",
     .summary = "Estimates the ranks of values, from the smallest.", .syntax = "key value [value ...]"},
    {.name = "TDIGEST.RESET", .run = td_reset, .traits = TRAIT_RUNS_WHEN_FULL, .arity = 2, REMOVES(CMD_FAST), OF("tdigest", "2.4.0"), .complexity = "O(1)",
     .summary = "Empties a t-digest.", .syntax = "key"},
    {.name = "TDIGEST.REVRANK", .run = td_revrank, .arity = -3, READS(0), OF("tdigest", "2.4.0"), .complexity = "O(C) for each value, C the compression",
     .summary = "Estimates the ranks of values, from the largest.", .syntax = "key value [value ...]"},
    {.name = "TDIGEST.TRIMMED_MEAN", .run = td_trimmed_mean, .arity = 4, READS(0), OF("tdigest", "2.4.0"), .complexity = "O(C), C the compression",
     .summary = "Estimates the mean of the values between two quantiles.", .syntax = "key low_cut_quantile high_cut_quantile"},
    {.name = "TOPK.ADD", .run = topk_add, .arity = -3, ADDS(0), FORKS, OF("topk", "2.0.0"), .complexity = "O(K + D) for each item, D the depth",
     .summary = "Counts items in a top-k list, and returns those that leave it.", .syntax = "key item [item ...]"},
    {.name = "TOPK.COUNT", .run = topk_count, .arity = -3, READS(0), FORKS, OF("topk", "2.0.0"), .complexity = "O(K + D) for each item, D the depth",
     .summary = "Estimates the counts of items in a top-k list.", .syntax = "key item [item ...]"},
    {.name = "TOPK.INCRBY", .run = topk_incrby, .arity = -4, ADDS(0), FORKS, OF("topk", "2.0.0"), .complexity = "O(K + D) for each item, D the depth",
     .summary = "Counts items in a top-k list several times.", .syntax = "key item increment [item increment ...]"},
    {.name = "TOPK.INFO", .run = topk_info, .arity = 2, READS(CMD_FAST), FORKS, OF("topk", "2.0.0"), .complexity = "O(1)",
     .summary = "Describes a top-k list.", .syntax = "key"},
    {.name = "TOPK.LIST", .run = topk_list, .arity = -2, READS(0), FORKS, OF("topk", "2.0.0"), .complexity = "O(K log K)",
     .summary = "Returns the most frequent items.", .syntax = "key [WITHCOUNT]"},
    {.name = "TOPK.QUERY", .run = topk_query, .arity = -3, READS(0), FORKS, OF("topk", "2.0.0"), .complexity = "O(K) for each item",
     .summary = "Tells for each item whether it is among the most frequent.", .syntax = "key item [item ...]"},
    {.name = "TOPK.REPLAY", .run = topk_replay, .arity = 6, ADDS(0), FORKS, OF("topk", "1.0.0"), .complexity = "O(K + D), D the depth",
     .summary = "Repeats a TOPK.INCRBY of a change event with the same chances.", .syntax = "key item increment SEED seed"},
    {.name = "TOPK.RESERVE", .run = topk_reserve, .arity = -3, ADDS(0), FORKS, OF("topk", "2.0.0"), .complexity = "O(K)",
     .summary = "Makes an empty top-k list.", .syntax = "key topk [width depth decay]"},
};
// clang-format on
static const struct cmd_table cmds = {.rows = rows, .count = COUNT_OF(rows)};

/* A workspace with a quota has a copy of the spec, with another `run`. */
bool sketch_command_names_items(const struct cmd_spec *spec)
{
    for (uint32_t i = 0; i < COUNT_OF(rows); i++)
        if (rows[i].group == spec->group) return spec->copy == COPIES_NOTHING;
    return false;
}

const struct engine sketch_engine = {
    .name = "sketch",
    .id = ENGINE_ID(sketch),
    .cmds = &cmds,
    .types = sketch_types,
    .types_count = SKETCH_TYPES,
};
