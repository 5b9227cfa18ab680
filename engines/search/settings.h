/* engines/search/settings.h: the settings `search-…`, which CONFIG and FT.CONFIG change. Any thread reads them. */
#ifndef MOON_SEARCH_SETTINGS_H
#define MOON_SEARCH_SETTINGS_H

#include <stdbool.h>
#include <stdint.h>

#define FIND_RESULTS_MAX 1000000u

enum { ON_TIMEOUT_FAIL, ON_TIMEOUT_RETURN };

struct search_settings {
    _Atomic uint32_t on_timeout;
    _Atomic int64_t timeout_ms; /* The timeout of queries that name none, or 0 for no limit. */
    _Atomic int64_t default_dialect;
    _Atomic uint32_t default_scorer;                           /* An enum text_scoring. */
    _Atomic int64_t max_search_results, max_aggregate_results; /* -1 means no limit. */
    _Atomic int64_t min_prefix;
    /* Has no effect: patterns have no limit. The setting exists for clients that raise it. */
    _Atomic int64_t max_expansions;
    /* A shard rebuilds an index that has used up this many document numbers. */
    _Atomic int64_t max_spent_numbers;
    /* Has no effect. Clients set it before they use COLLECT, which Moon always allows. */
    bool unstable_features;
    /* Whether a flush drops indexes. Fixed at startup, so that all shards agree. */
    bool flush_drops;
    bool saves_words;
    /* The node sets these. On a replica or in a cluster, the primary or the cluster decides which
     * indexes exist, so a flush drops none. */
    _Atomic bool is_replica, in_cluster;
};
extern struct search_settings search_settings;
/* For INFO: bit n is set if a query has used dialect n since the node last had no index. */
extern _Atomic uint8_t search_dialects_used;

#endif
