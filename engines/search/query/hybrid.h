/* engines/search/query/hybrid.h: a hybrid query: up to three searches (its "legs": text, dense
 * vector and sparse vector) whose results are fused into one ranking. */
#ifndef MOON_SEARCH_QUERY_HYBRID_H
#define MOON_SEARCH_QUERY_HYBRID_H

#include "engines/search/query/find.h"

enum { WORDS, DENSE, SPARSE, LEGS };
enum spelling { AS_HYBRID, AS_SEARCH_HYBRID, AS_SEARCH_SPARSE };

struct leg {
    struct bytes query;         /* The leg's query. Its data is NULL if the leg is not used. */
    struct bytes filter;        /* A filter, also in query syntax. */
    struct bytes field, vector; /* `query` refers to the vector as the parameter OWN_PARAM. */
    struct bytes score_as;      /* The name of the leg's own score in the reply. */
    double weight;              /* With weight 0 the leg is not run. */
    struct hits hits;           /* The best hit comes first, and a higher score is better. */
    /* The request that was sent to the shards. Its data is NULL until the leg has run. */
    struct bytes question;
    enum vector_metric metric;
    uint64_t cursor; /* For WITHCURSOR: the cursor over this leg's hits, once it is open. */
    /* The hits needed and the hits requested. A repeat requests spare ones. */
    uint32_t wanted, asked;
};

struct hybrid {
    struct arena arena;
    enum spelling spelling;
    struct bytes index, score_as, scorer, timeout;
    struct args params;
    struct bytes *loads;
    uint32_t loads_count;
    struct bytes *steps; /* The steps of FT.AGGREGATE that follow the fusion. */
    uint32_t steps_count, filters_count;
    struct bytes filters[FILTER_QUERIES_MAX]; /* As the client wrote them. */
    bool is_combined, has_limit, has_cursor;
    bool linear, loads_all, no_content, lenient;
    uint32_t k, window, offset, count, ef;
    double radius; /* The dense leg's radius, or a negative number for KNN. */
    double constant;
    struct leg legs[LEGS];
    uint32_t at;      /* The leg that is running. */
    uint32_t repeats; /* How often the query has been repeated because one of its hits changed. */
    uint64_t begin_ns;
    /* Each shard's index version at the start of the first leg and at the end of the latest. NULL
     * if unknown. */
    struct versions *versions;
    uint32_t shards;
};
#define RANGE_DISTANCE "__d" /* The name of the distance in a query with a radius. */

void hybrid_free(struct hybrid *h);
/* Takes ownership of h, runs the legs from h->at on, and replies. */
void hybrid_run(struct call *c, struct hybrid *h);
/* Like hybrid_run(), but restarts from the first leg. */
void hybrid_run_again(struct call *c, struct hybrid *h);
void hybrid_finish(struct call *c, struct hybrid *h); /* Fuses the legs' hits, and replies. */
/* For WITHCURSOR: takes ownership of h back once the cursor of leg h->at is open, and continues
 * with the next leg. */
void hybrid_cursor_opened(struct call *c, struct hybrid *h, uint64_t id);
/* Converts a hit of a leg's search: distances become scores for which higher is better. */
struct hit hybrid_leg_hit(const struct hybrid *h, uint32_t leg, struct hit found);
/* Takes ownership of h after the last leg has run, and makes all legs agree on each document's
 * version (hybrid_judge.c). */
void hybrid_judge(struct call *c, struct hybrid *h);
/* These write the parts of FT.HYBRID's reply before and after its `count` rows. */
void hybrid_reply_head(struct reply *r, uint64_t total, uint32_t count);
void hybrid_reply_tail(struct reply *r, uint64_t begin_ns);

#endif
