/* engines/search/query/match_priv.h: the state of a match, which match_open.c makes and match.c works on. */
#ifndef MOON_SEARCH_MATCH_PRIV_H
#define MOON_SEARCH_MATCH_PRIV_H

#include "engines/search/field/docset.h"
#include "engines/search/index/several.h"
#include "engines/search/query/distances.h"
#include "engines/search/query/find.h"
#include "engines/search/query/plan.h"
#include "engines/search/query/prune.h"
#include "shard/base/budget.h"

struct near { /* vectors within a distance */
    struct near *next;
    const struct node *node;
    uint32_t field;
    struct docset docs;
    struct distances distances; /* It is filled only if the query names them. */
    uint32_t
        rejudged; /* The number of the document that was last judged again, and its distance. */
    double distance;
};

/* What a path has found in the documents of a window, while others are read from the disk. */
struct path_memo {
    struct path_memo *next;
    const struct node *node;
    uint32_t stamps[WINDOW_DOCS]; /* The version that was judged, or 0. */
    bool has[WINDOW_DOCS];
};

enum stage { IN_PATTERNS, IN_NEARS, IN_WINDOWS, IN_NEAREST, OVER };
struct match {
    struct reading reading;
    uint64_t end_ns; /* of its time; 0: never */
    struct json_meter paths;
    bool path_is_late; /* TIMEOUT has come in the middle of a window. */
    struct engine_host *host;
    struct index *ix;
    struct query *q;
    struct arena arena;
    struct text_scorer scorer;
    struct bytes *word_counts;
    bool has_scores;
    bool too_costly; /* a comparison of shapes was given up, or a path, or one of positions */
    bool path_too_costly, places_too_costly;
    bool may_await; /* A path may leave out offloaded documents, for its window is judged again. */
    uint32_t awaited; /* So many were left out. */
    struct path_memo *memos;
    bool may_pause,
        is_resumed; /* Comparing positions may leave documents out likewise, and go on later. */
    uint64_t compares_until;
    bool has_stopped;       /* Comparing has paused in this evaluation of the window. */
    struct verdicts *spare; /* The next phrase that stops keeps them. */
    bool is_plain;          /* the score of a document is that of its words */
    enum stage stage;
    uint32_t began, judged; /* The index's stamps at the start, and for the current window. */
    /* The index's next document number when the KNN's first filter was begun, and when the parts last caught up. */
    uint32_t first_end, known_end;
    uint32_t knn_tries;
    struct near *nears, *near; /* all; the one that is searched */
    uint32_t knn_field;
    struct field_search *search;
    uint32_t searched; /* its field */
    /* What is being done with the hits of that search. */
    enum { HITS_AWAITED, HITS_CHECKED, HITS_TAKEN } with_hits;
    const struct visit *visit;
    bool hits_hold;
    struct knn_filter filter;
    bool has_filtered;           /* An earlier round has made the filter. */
    float *only_scores;          /* how well they matched; NULL: nobody asks */
    const struct sparse *sparse; /* KNN of such a field: scored window by window */
    uint32_t next;               /* the window to go on with */
    uint32_t word;               /* of reading.found, told up to here; WINDOW_WORDS: all */
    double skip_score;           /* NaN: nobody is skipped */
    uint64_t skipped;
    bool is_uncounted; /* Those that would be skipped need not be found. */
    match_many *many;  /* It may be NULL. */
    void *many_ctx;
    struct pruning pruning;
    uint64_t pattern_bytes;
    struct work_memory memory;
    bool is_over_budget;
    bool is_costly;                  /* The caller needs much time for each match. */
    const struct numbers *sorted_by; /* NULL: all are wanted */
    struct numbers_wanted wanted;
    uint64_t unwanted[WINDOW_WORDS]; /* of reading.found */
    uint64_t pruned[WINDOW_WORDS];   /* These score too little in the version that was judged. */
};

bool match__open_leaf(struct match *m, struct node *n, struct buf *why);
bool match__filters_keys(const struct query *q);

#endif
