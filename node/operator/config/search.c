/* node/operator/config/search.c: the settings of searches, named as in Redis 8. They are parsed at
 * startup and by CONFIG SET. */
#include "engines/search/settings.h"
#include "engines/search/text/text.h"
#include "node/operator/config/rows.h"

#define SETTING(n, field, preset_, lo, hi)                                                         \
    {.name = n,                                                                                    \
     .type = CONFIG_I64,                                                                           \
     LIVE,                                                                                         \
     .preset = preset_,                                                                            \
     .target = &search_settings.field,                                                             \
     .min = lo,                                                                                    \
     .max = hi}

NAMES(on_timeout, {"fail", ON_TIMEOUT_FAIL}, {"return", ON_TIMEOUT_RETURN});
NAMES(scorers, {"BM25STD", TEXT_BM25STD}, {"BM25STD.TANH", TEXT_BM25STD_TANH}, {"BM25", TEXT_BM25},
      {"TFIDF", TEXT_TFIDF}, {"TFIDF.DOCNORM", TEXT_TFIDF_DOCNORM}, {"DISMAX", TEXT_DISMAX},
      {"DOCSCORE", TEXT_DOCSCORE});

// clang-format off
static const struct directive rows[] = {
    SETTING("search-timeout", timeout_ms, "30000", 0, INT32_MAX),
    CHOICE("search-on-timeout", on_timeout, "fail", LIVE, .target = &search_settings.on_timeout),
    SETTING("search-default-dialect", default_dialect, "2", 1, 4),
    CHOICE("search-default-scorer", scorers, "BM25STD", LIVE, .target = &search_settings.default_scorer),
    SETTING("search-max-search-results", max_search_results, "1000000", -1, INT64_MAX),
    SETTING("search-max-aggregate-results", max_aggregate_results, "-1", -1, INT64_MAX),
    SETTING("search-min-prefix", min_prefix, "1", 1, INT32_MAX),
    SETTING("search-max-prefix-expansions", max_expansions, "-1", -1, INT64_MAX),
    SETTING("search-rebuild-after-changes", max_spent_numbers, "2147483648", 1000, 2147483648),
    BOOL("search-enable-unstable-features", search_settings.unstable_features, "no", LIVE),
    BOOL("search-save-words", search_settings.saves_words, "yes", LIVE),
    BOOL("search-flush-drops-indexes", search_settings.flush_drops, "yes", START),
};
// clang-format on

CONFIG_SUBJECT(search);
