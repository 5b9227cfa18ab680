/* engines/search/query/hybrid.h: a hybrid query: up to three searches, its legs, fused into one order. */
#ifndef MOON_SEARCH_QUERY_HYBRID_H
#define MOON_SEARCH_QUERY_HYBRID_H

#include "engines/search/query/find.h"

enum { WORDS, DENSE, SPARSE, LEGS };
enum spelling { AS_HYBRID, AS_SEARCH_HYBRID, AS_SEARCH_SPARSE };

struct leg {
    struct bytes query;         /* data NULL: there is no such leg */
    struct bytes filter;        /* a query, too */
    struct bytes field, vector; /* the query calls the vector $OWN_PARAM */
    struct bytes score_as;      /* its own score, as a field of the reply */
    double weight;              /* 0: it is not run */
    struct hits hits;           /* the best first; the higher a score, the better */
    struct bytes question;      /* What the shards were asked. data NULL: it has not run. */
    enum vector_metric metric;
    uint64_t cursor;        /* WITHCURSOR: over its hits, once it is open */
    uint32_t wanted, asked; /* A repeated query asks for more hits than it wants. */
};

struct hybrid {
    struct arena arena;
    enum spelling spelling;
    struct bytes index, score_as, scorer, timeout;
    struct args params;
    struct bytes *loads;
    uint32_t loads_count;
    struct bytes *steps; /* of FT.AGGREGATE, behind the fusion */
    uint32_t steps_count;
    bool is_combined, has_limit, has_cursor;
    bool linear, loads_all, no_content, lenient;
    uint32_t k, window, offset, count, ef;
    double radius; /* of the dense leg; below 0: it is KNN */
    double constant;
    struct leg legs[LEGS];
    uint32_t at; /* the leg that runs */
    uint32_t
        repeats; /* How often it has been run again, because a document that it found changed. */
    uint64_t begin_ns;
    /* By shard, from the beginning of the first leg to the end of the latest. NULL: not known. */
    struct versions *versions;
    uint32_t shards;
};
#define RANGE_DISTANCE "__d" /* what the query of a radius calls the distance */

void hybrid_free(struct hybrid *h);
/* Takes it: runs the legs from h->at on, and replies. */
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
