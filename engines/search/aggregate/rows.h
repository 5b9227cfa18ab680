/* engines/search/aggregate/rows.h: FT.AGGREGATE: rows, and the steps that they go through.
 *
 * Each shard makes rows of its documents and takes them through the first steps, as far as each row is for itself; then through as
 * much of the next one as makes them fewer (groups of its own, the first of an order). The node that was asked does the rest. */
#ifndef MOON_SEARCH_AGGREGATE_ROWS_H
#define MOON_SEARCH_AGGREGATE_ROWS_H

#include "engines/search/aggregate/expr.h"
#include "engines/search/aggregate/guard.h"
#include "engines/search/query/find.h"

/* ---- columns: what a row has at some step */

struct column {
    struct bytes name, path;
    const struct field *field; /* NULL: of the hash only, or not known here */
    bool loaded;               /* from the document, at the begin */
    bool lowers;               /* as the index has texts that can be sorted by */
    uint32_t yield;            /* a distance, from 1 on */
    bool is_score, is_key;
    bool is_terms; /* It holds the words for matched_terms(), and is not shown. */
    bool is_used;  /* by a step; else it is only shown */
};
struct columns {
    struct column *v;
    uint32_t count, cap;
    bool first;     /* of documents: more can be loaded */
    bool takes_all; /* LOAD *: column 0 has all fields, as names and values in turn */
};
struct rows {
    struct value **v;
    uint32_t count, cap;
};
void rows_add(struct rows *rows, struct value *one, struct arena *arena);

/* ---- steps */

enum step_kind { STEP_APPLY, STEP_FILTER, STEP_SORT, STEP_LIMIT, STEP_GROUP };
struct sort_key {
    uint32_t column;
    bool descending;
};
struct reducer {
    const struct reduce *how;
    uint32_t column, by; /* UINT32_MAX: none */
    bool descending;
    double number;                       /* QUANTILE, RANDOM_SAMPLE */
    const struct collecting *collecting; /* COLLECT, which is given whole rows */
};
#define COLLECTED_MAX 64u /* fields, and also sort keys */
struct collecting {
    uint32_t *columns;
    struct bytes *names;
    uint32_t columns_count;
    struct sort_key *keys;
    uint32_t keys_count;
    uint32_t offset, count;
};
struct step {
    enum step_kind kind;
    struct step *next;
    struct columns *columns; /* of the rows that it makes */
    struct expr *expr;
    uint32_t column;       /* APPLY: where to */
    struct sort_key *keys; /* SORT, GROUP */
    uint32_t keys_count;
    struct reducer *reducers;
    uint32_t reducers_count;
    uint32_t offset, count; /* LIMIT; SORT: so many are needed */
    bool has_max;
};

struct aggregate {
    struct find find; /* index, query, parameters */
    struct query query;
    struct bytes yields[YIELDS_MAX];
    uint32_t yields_count;
    struct columns *first, *last;
    struct step *steps, *shared; /* shared: the first that is not of one row alone; NULL: none */
    const struct step *sorted;   /* The SORTBY that gives the last rows their order, or NULL. */
    bool with_cursor, add_scores;
    bool
        is_raw; /* the shards run no step: which rows there are is known only where all come together */
    /* Columns that are only shown are read when their rows are replied. A shard then leaves them empty, and puts the key behind
     * the columns, in the place of the distance. */
    bool loads_late;
    uint32_t cursor_count, cursor_idle_ms;
};
/* How a shard makes its rows. This ends the question, but not that of a node of an older version,
 * which means ROWS_WHOLE. With the last two, the key behind the columns is a pair of key and stamp. */
enum rows_mode {
    ROWS_WHOLE,
    ROWS_LATE,    /* It may leave out the columns that are only shown. */
    ROWS_STAMPED, /* The same, with stamps. */
    ROWS_OF_KEYS, /* Keys follow. It returns the whole rows of those that still match, unsorted. */
};
/* def NULL: nothing is known of the index; names are taken as they come, in the same order. */
MUST_CHECK bool aggregate_read(struct aggregate *a, const struct bytes *argv, uint32_t argc,
                               const struct definition *def, struct arena *arena, struct buf *why);

static inline bool column_is_of_hash(const struct column *c)
{
    return c->loaded && c->yield == 0 && !c->is_score && !c->is_key && !c->is_terms;
}
/* With LOAD *, column 0 alone. */
static inline bool column_may_be_late(const struct columns *all, uint32_t i)
{
    return all->takes_all ? i == 0 : column_is_of_hash(&all->v[i]) && !all->v[i].is_used;
}

/* ---- FT.HYBRID with steps behind the fusion (rows_ask.c) */

#define FUSED_KEYS                                                                                 \
    "__fused" /* an option of FT.AGGREGATE: a list of the keys whose rows are wanted */
#define FUSED_SCORES 4u
struct fused {
    struct hits hits;                 /* in order; `yields` are their scores */
    struct bytes names[FUSED_SCORES]; /* of the scores; empty: not asked for */
    struct hybrid *hybrid;
};
/* argv: those of FT.AGGREGATE, which load __key first, and the names. Takes the hits and the hybrid query. */
void search__aggregate_fused(struct call *c, const struct bytes *argv, uint32_t argc,
                             const struct fused *fused);

/* ---- running them */

/* A row through steps of one row each; false with nothing in `why`: it is filtered out. */
bool steps_take(const struct step *from, const struct step *to, struct value *one,
                struct arena *arena, struct buf *why);
/* Takes all rows through one step. */
MUST_CHECK bool step_run(const struct step *s, struct rows *rows, uint64_t *total,
                         struct arena *arena, struct buf *why);
void rows_sort(struct rows *rows, const struct step *s);
int rows_compare(const struct value *a, const struct value *b, const struct step *s);

/* ---- groups */

struct groups;
/* It lies in the arena, which must have a guard. */
struct groups *groups_new(const struct step *s, struct arena *arena);
/* Returns the last group that it has added the row to. */
struct group *groups_add(struct groups *g, struct value *one);
/* Adds a row whose group is known. It takes no memory if all reducers only count and calculate. */
void groups_add_to(struct groups *g, struct group *to, const struct value *one);
/* True if the row has lists whose combinations are too many to be added without a pause. */
bool groups_find_wide(const struct groups *g, const struct value *one);
/* True if a large table of groups or a large bag will soon be full. Growing it before then can be paced. */
bool groups_need_room(const struct groups *g);
void groups_make_room(struct groups *g);
void groups_write(const struct groups *g, struct buf *out);
void groups_merge(struct groups *g, struct reader *r);
void groups_finish(struct groups *g, struct rows *out);

/* ---- reducers (reduce.c): a state that two of can become one */
struct bag { /* values, each once if it is distinct */
    struct value *v;
    uint32_t count, cap;
    uint32_t *slots; /* of a hash table, number + 1 */
    uint32_t slots_cap;
    bool is_distinct, is_crowded; /* A crowded bag is on its groups' list of those to grow. */
};
void bag_grow(struct bag *b, struct arena *arena);
struct acc {
    double count, sum, spread; /* spread: of squares around the mean */
    struct value best, by;
    struct bag bag;
};
struct reduce {
    const char *name;
    uint8_t min, max; /* arguments */
    void (*add)(struct acc *a, const struct reducer *r, const struct value *v,
                const struct value *by, struct arena *arena);
    void (*merge)(struct acc *a, const struct reducer *r, const struct acc *b, struct arena *arena);
    struct value (*finish)(struct acc *a, const struct reducer *r, struct arena *arena);
};
bool reduce_only_calculates(const struct reduce *how);
const struct reduce *reduce_find(struct bytes name);
void acc_write(const struct acc *a, struct buf *out);
void acc_read(struct acc *a, struct reader *r, struct arena *arena);

#endif
