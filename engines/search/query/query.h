/* engines/search/query/query.h: parses the query language into a tree. The parser does not know the
 * index: field types are checked when the query runs. */
#ifndef MOON_SEARCH_QUERY_QUERY_H
#define MOON_SEARCH_QUERY_QUERY_H

#include <math.h>

#include "engines/search/args.h"
#include "engines/search/field/field.h"
#include "engines/search/text/text.h"
#include "shard/base/arena.h"
#include "shard/base/buf.h"

#define QUERY_DEPTH_MAX 128u
/* The `number` of a word that the shards do not count. Members of two releases must agree on the number of
 * a query's words, so a word that release 0.3 does not see in the same arguments has this. */
#define WORD_UNCOUNTED UINT32_MAX
#define QUERY_PARTS_MAX 1024u
#define QUERY_WORDS_MAX 4096u /* Those in phrases and parameters count too. */

enum node_kind {
    NODE_ALL,
    NODE_NONE,
    NODE_AND,
    NODE_OR,
    NODE_NOT,
    NODE_OPTIONAL, /* `~term`: excludes no document, but adds to the score of those that match. */
    NODE_WORD,     /* Uses `term`. */
    NODE_TAG,      /* Uses `how` and `text`. */
    NODE_RANGE,    /* Uses `range`. */
    NODE_PLACE,    /* Uses longitude, latitude and radius_m. */
    NODE_SHAPE,    /* Uses `relation` and `text`. */
    NODE_NEAR,     /* Finds the vectors within `radius` of `blob`. */
    NODE_KEYS,     /* INKEYS. The node's `fields` hold the key names. */
    NODE_MISSING,
    NODE_PATH, /* Matches JSON documents in which `path` has a match. */
};

struct node {
    enum node_kind kind;
    struct node *next, *kids;
    struct args fields; /* The fields' names. None means all TEXT fields. */
    struct text_term term;
    enum tags_how how;
    enum shape_relation relation;
    struct bytes text;
    struct range range;
    const struct json_path *path;
    double longitude, latitude, radius_m;
    struct bytes blob;
    double radius, epsilon;
    struct bytes score_as; /* The name of a vector's distance in the reply. */
    double weight;
    uint32_t ef;  /* EF_RUNTIME, from the attributes after KNN. */
    int32_t slop; /* The slop between the words of an AND, or -1 for any. */
    /* The fields as the query names them, if INFIELDS or a split has changed `fields`. */
    struct args written_fields;
    bool has_slop, in_order;
    bool has_no_fields;    /* INFIELDS excludes all of the word's fields, so it matches nothing. */
    bool has_infields;     /* INFIELDS has set or narrowed `fields`. */
    bool is_empty_literal; /* The tag is written as two quotes, and not given as a parameter. */
    bool has_phonetic;     /* The attribute $phonetic applies to the node. */
    /* This node is a whole query, that of the user or of a FILTER, so it is never dropped. */
    bool is_narrowed;
    uint32_t yield;  /* The number of score_as among the named distances, from 1. */
    uint32_t number; /* For WORD and NEAR: its number among the nodes of its kind, from 0. */
    /* The remaining fields belong to match.c, which runs the query. */
    struct leaf *part;
    bool is_prepared;
    struct near *near;
    struct docset *docs;
    double *scores, *most;
    uint64_t missing_bit;
    struct proximity
        *proximity;            /* The terms of an AND whose positions are compared (proximity.h). */
    struct verdicts *verdicts; /* A phrase's cached results, once it has paused inside a window. */
    uint64_t *matches;         /* If not NULL, an AND stores here its matches in the last window. */
    /* Statistics for FT.PROFILE and EXPLAINSCORE (figures.h), or NULL. */
    struct node_figures *figures;
};

static inline bool node_is_group(const struct node *n)
{
    return n->kind == NODE_AND || n->kind == NODE_OR;
}

struct knn { /* The clause =>[KNN k @field $blob]. k is 0 if there is none. */
    uint32_t k, ef;
    struct bytes field, blob, score_as;
};

struct query {
    struct node *root;
    struct knn knn;
    size_t knn_at;           /* The offset of =>[KNN in the text, or the text's length. */
    struct bytes key_prefix; /* Only keys with this prefix match. */
    /* NULL, or a flag for each hash slot, set if the slot's keys must not match. */
    const bool *hidden_slots;
    struct plan *plan; /* The vector search that the shards share (plan.h), or NULL. */
    uint32_t words;    /* The number of WORD nodes that are counted. */
    enum text_scoring scoring;
    bool keeps_stop_words; /* If set, a stop word finds nothing. */
};

enum query_syntax {
    QUERY_DIALECT_2,
    QUERY_DIALECT_1, /* The same terms, with the operator precedence of dialect 1. */
    QUERY_LENIENT,   /* For text typed by a person: never gives a syntax error. */
};

/* Parses a query. `params` has alternating names and values. The result is in the arena or borrows
 * from the arguments. Returns false with an error reply's text in `why`. */
MUST_CHECK bool query_read(struct query *q, struct bytes text, enum query_syntax syntax,
                           struct args params, struct arena *arena, struct buf *why);
/* Looks up a unit of distance, and gives its length in meters. */
MUST_CHECK bool query_unit(struct bytes name, double *meters);

/* Escapes a name or a tag so that the query parser reads it literally. */
void query_escape(struct bytes text, struct buf *out);

#endif
