/* engines/search/query/match_priv.h: the state of a running query, which match_open.c creates and
 * match.c uses. */
#ifndef MOON_SEARCH_MATCH_PRIV_H
#define MOON_SEARCH_MATCH_PRIV_H

#include "engines/search/field/docset.h"
#include "engines/search/index/several.h"
#include "engines/search/query/distances.h"
#include "engines/search/query/find.h"
#include "engines/search/query/plan.h"
#include "engines/search/query/prune.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/budget.h"

struct near { /* The state of one VECTOR_RANGE clause. */
    struct near *next;
    const struct node *node;
    uint32_t field;
    struct docset docs;
    struct distances distances; /* Filled only if the query gives the distance a name. */
    /* The number of the document that was last re-evaluated. `distance` is its new distance. */
    uint32_t rejudged;
    double distance;
};

/* Caches a JSON path's results for the documents of a window, while the query pauses in that
 * window. */
struct path_memo {
    struct path_memo *next;
    const struct node *node;
    uint32_t stamps[WINDOW_DOCS]; /* The stamp of the version that was tested, or 0. */
    bool has[WINDOW_DOCS];
};

enum stage { IN_PATTERNS, IN_NEARS, IN_WINDOWS, IN_NEAREST, OVER };
struct match {
    struct reading reading;
    uint64_t end_ns; /* The deadline of TIMEOUT, or 0 for none. */
    struct json_meter paths;
    bool path_is_late; /* TIMEOUT has come in the middle of a window. */
    struct engine_host *host;
    struct index *ix;
    struct query *q;
    struct arena arena;
    struct text_scorer scorer;
    struct bytes *word_counts;
    bool has_scores;
    bool too_costly; /* A work limit was exceeded: for shapes, a JSON path, or word positions. */
    bool path_too_costly, places_too_costly;
    /* A JSON path may skip offloaded documents, because the window will be evaluated again. */
    bool may_await;
    uint32_t awaited; /* The number of documents skipped in this evaluation of the window. */
    struct path_memo *memos;
    /* `may_pause`: positions and paths may stop in mid-window. `is_resumed`: the window is
     * being evaluated again. */
    bool may_pause, is_resumed;
    uint64_t compares_until;
    uint64_t paths_until;
    uint32_t paths_tested;  /* How many paths this evaluation of the window has tested. */
    bool has_stopped;       /* Positions or paths have paused this evaluation of the window. */
    struct verdicts *spare; /* Preallocated state for the next phrase that pauses. */
    bool is_plain;          /* A document's score is simply the score of its words. */
    enum stage stage;
    /* The index's stamp when the query began, and when the current window was evaluated. */
    uint32_t began, judged;
    /* The index's next document number when the KNN's first filter was begun (`first_end`), and at
     * the last catch_up() (`known_end`). */
    uint32_t first_end, known_end;
    uint32_t knn_tries;
    struct near *nears, *near; /* All VECTOR_RANGE clauses, and the one being searched. */
    uint32_t knn_field;
    struct field_search *search;
    uint32_t searched; /* The field that `search` runs on. */
    /* What is being done with the hits of that search. */
    enum { HITS_AWAITED, HITS_CHECKED, HITS_TAKEN } with_hits;
    const struct visit *visit;
    bool hits_hold;
    struct knn_filter filter;
    bool has_filtered; /* An earlier round of the shared KNN plan has built the filter. */
    /* The text scores of the documents in `filter`, or NULL if not needed. */
    float *only_scores;
    /* Set for a KNN on a SPARSE field, which is scored window by window. */
    const struct sparse *sparse;
    uint32_t next; /* The base of the next window to evaluate. */
    /* The next word of reading.found to report, or WINDOW_WORDS when all are done. */
    uint32_t word;
    /* Matches that score no more than this are skipped. NaN skips none. */
    double skip_score;
    uint64_t skipped;
    bool is_uncounted; /* No total count is needed, so skipped matches need not be found. */
    match_many *many;  /* The batch callback, or NULL. */
    void *many_ctx;
    struct pruning pruning;
    uint64_t pattern_bytes;
    struct work_memory memory;
    bool is_over_budget;
    bool is_costly; /* The caller needs much time for each match. */
    /* The numeric SORTBY field that is used for pruning, or NULL. */
    const struct numbers *sorted_by;
    struct numbers_wanted wanted;
    /* The matches in reading.found that sort too late to be returned. */
    uint64_t unwanted[WINDOW_WORDS];
    /* The documents whose scores were too low when the window was evaluated. */
    uint64_t pruned[WINDOW_WORDS];
};

/* Outside an allowance, no memory is refused. */
bool match__open_leaf(struct match *m, struct node *n, struct buf *why);
bool match__filters_keys(const struct query *q);

#endif
