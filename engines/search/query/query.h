/* engines/search/query/query.h: the query language, read into a tree. Knows no index: what a field is, is seen when the
 * query runs. */
#ifndef MOON_SEARCH_QUERY_QUERY_H
#define MOON_SEARCH_QUERY_QUERY_H

#include <math.h>

#include "engines/search/args.h"
#include "engines/search/field/field.h"
#include "engines/search/text/text.h"
#include "shard/base/arena.h"
#include "shard/base/buf.h"

#define QUERY_DEPTH_MAX 128u
#define QUERY_PARTS_MAX 1024u

enum node_kind {
    NODE_ALL,
    NODE_NONE,
    NODE_AND,
    NODE_OR,
    NODE_NOT,
    NODE_OPTIONAL, /* adds to the score of who matches it */
    NODE_WORD,     /* term */
    NODE_TAG,      /* how, text */
    NODE_RANGE,    /* range */
    NODE_PLACE,    /* longitude, latitude, radius_m */
    NODE_SHAPE,    /* relation, text */
    NODE_NEAR,     /* blob, radius: vectors */
    NODE_KEYS,     /* fields: names of keys */
    NODE_MISSING,
    NODE_PATH, /* path, text: a JSON document has a match of it */
};

struct node {
    enum node_kind kind;
    struct node *next, *kids;
    struct args fields; /* their names; none: all of TEXT */
    struct text_term term;
    enum tags_how how;
    enum shape_relation relation;
    struct bytes text;
    struct range range;
    const struct json_path *path;
    double longitude, latitude, radius_m;
    struct bytes blob;
    double radius, epsilon;
    struct bytes score_as; /* the distance of a vector, as a field of the reply */
    double weight;
    uint32_t ef;  /* of the attributes behind KNN */
    int32_t slop; /* of the words of an AND; -1: any */
    bool has_slop, in_order;
    bool has_no_fields; /* INFIELDS has left the word none of its own fields. */
    bool has_infields;  /* INFIELDS has given or narrowed its `fields`. */
    bool
        may_mean_empty; /* The tag is written `''`, which a field with INDEXEMPTY reads as the empty tag. */
    bool
        is_narrowed; /* It is the whole query, and its siblings come from options such as FILTER. */
    uint32_t yield;  /* score_as is the yield-th name of a distance, from 1 on */
    uint32_t number; /* WORD, NEAR: which one of its kind it is, from 0 on */
    /* The remaining fields belong to match.c, which runs the query. */
    struct part *part;
    bool is_prepared;
    struct near *near;
    struct docset *docs;
    double *scores, *most;
    uint64_t missing_bit;
    struct proximity
        *proximity;            /* The terms of an AND whose positions are compared (proximity.h). */
    struct verdicts *verdicts; /* A phrase has them once it has stopped in a window. */
    uint64_t *matches; /* If it is not NULL, an AND keeps here the bits of its last window. */
    struct node_figures *figures; /* figures.h; NULL unless the query is watched */
};

static inline bool node_is_group(const struct node *n)
{
    return n->kind == NODE_AND || n->kind == NODE_OR;
}

struct knn { /* =>[KNN k @field $blob]; k 0: there is none */
    uint32_t k, ef;
    struct bytes field, blob, score_as;
};

struct query {
    struct node *root;
    struct knn knn;
    size_t knn_at;            /* where =>[KNN begins in the text, or the text ends */
    struct bytes key_prefix;  /* only keys that begin so match */
    const bool *hidden_slots; /* NULL, or by slot: its keys do not match */
    struct plan *plan;        /* plan.h; may be NULL */
    uint32_t words;           /* nodes of that kind */
    enum text_scoring scoring;
    bool keeps_stop_words; /* and so finds nothing for them */
};

enum query_syntax {
    QUERY_DIALECT_2,
    QUERY_DIALECT_1, /* the same parts, joined by other precedences */
    QUERY_LENIENT,   /* what a person typed: never a syntax error */
};

/* params: names and values in turn. All of it lies in the arena or is borrowed from the arguments. False: `why`, as an error
 * reply says it. */
MUST_CHECK bool query_read(struct query *q, struct bytes text, enum query_syntax syntax,
                           struct args params, struct arena *arena, struct buf *why);
/* Looks up a unit of distance, and gives its length in meters. */
MUST_CHECK bool query_unit(struct bytes name, double *meters);

/* Writes a name or a tag so that a query reads it as it is. */
void query_escape(struct bytes text, struct buf *out);

#endif
