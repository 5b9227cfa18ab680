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
    /* It exists for clients that raise it; patterns have no limit. */
    _Atomic int64_t max_expansions;
    _Atomic int64_t max_spent_numbers; /* A shard rebuilds an index that has used up so many. */
    bool unstable_features; /* Clients set it before they use COLLECT, which always works here. */
    bool flush_drops;       /* It is fixed at startup, so that all shards decide alike. */
    bool saves_words;
    /* The node sets this while a member of its cluster runs the previous release. */
    _Atomic bool has_older_member;
    /* The node sets these. Its primary or its cluster then decides which indexes there are, so a flush drops none. */
    _Atomic bool is_replica, in_cluster;
};
extern struct search_settings search_settings;
/* For INFO: bit n is set if a query has used dialect n since the node last had no index. */
extern _Atomic uint8_t search_dialects_used;

#endif
