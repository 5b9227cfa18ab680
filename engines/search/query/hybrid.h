/* engines/search/query/hybrid.h: a hybrid query: up to three searches, its legs, fused into one order. */
#ifndef MOON_SEARCH_QUERY_HYBRID_H
#define MOON_SEARCH_QUERY_HYBRID_H

#include "engines/search/query/find.h"

enum { WORDS, DENSE, SPARSE, LEGS };
enum spelling { AS_HYBRID, AS_SEARCH_HYBRID, AS_SEARCH_SPARSE };

struct leg {
    struct bytes query;         /* Its data is NULL if there is no such leg. */
    struct bytes filter;        /* The filter is a query too. */
    struct bytes field, vector; /* The query calls the vector $OWN_PARAM. */
    struct bytes score_as;      /* The name of the leg's own score in the reply. */
    double weight;              /* With weight 0 the leg is not run. */
    struct hits hits;           /* The best hit comes first, and a higher score is better. */
    /* The request that was sent to the shards. Its data is NULL until the leg has run. */
    struct bytes question;
    enum vector_metric metric;
    uint64_t cursor;        /* For WITHCURSOR: the cursor over its hits, once it is open. */
    uint32_t wanted, asked; /* A repeated query asks for more hits than it wants. */
};

struct hybrid {
    struct arena arena;
    enum spelling spelling;
    struct bytes index, score_as, scorer, timeout;
    struct args params;
    struct bytes *loads;
    uint32_t loads_count;
    struct bytes *steps; /* The steps of FT.AGGREGATE that follow the fusion. */
    uint32_t steps_count;
    bool is_combined, has_limit, has_cursor;
    bool linear, loads_all, no_content, lenient;
    uint32_t k, window, offset, count, ef;
    double radius; /* The dense leg's radius, or a negative number for KNN. */
    double constant;
    struct leg legs[LEGS];
    uint32_t at; /* The leg that is running. */
    uint32_t
        repeats; /* How often it has been run again, because a document that it found changed. */
    uint64_t begin_ns;
    /* By shard, from the beginning of the first leg to the end of the latest; NULL if unknown. */
    struct versions *versions;
    uint32_t shards;
};
#define RANGE_DISTANCE "__d" /* The name of the distance in a query with a radius. */

void hybrid_free(struct hybrid *h);
/* Takes ownership of h, runs the legs from h->at on, and replies. */
void hybrid_run(struct call *c, struct hybrid *h);
void hybrid_run_again(struct call *c, struct hybrid *h); /* The same, from the first leg. */
void hybrid_finish(struct call *c, struct hybrid *h);    /* Fuses the legs' hits, and replies. */
/* WITHCURSOR: takes it back after the cursor of the leg h->at was opened, and goes on. */
void hybrid_cursor_opened(struct call *c, struct hybrid *h, uint64_t id);
/* Returns a hit of a leg's search with the scores that the leg keeps. */
struct hit hybrid_leg_hit(const struct hybrid *h, uint32_t leg, struct hit found);
/* Takes it after the last leg, and makes all legs agree on each document's version (hybrid_judge.c). */
void hybrid_judge(struct call *c, struct hybrid *h);
/* The reply of FT.HYBRID, before and behind its `count` rows. */
void hybrid_reply_head(struct reply *r, uint64_t total, uint32_t count);
void hybrid_reply_tail(struct reply *r, uint64_t begin_ns);

#endif
