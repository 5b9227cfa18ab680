/* engines/search/aggregate/rows.h: the rows of FT.AGGREGATE, and the steps that they go through.
 *
 * Each shard makes rows of its documents and runs the first steps, as long as they treat each row
 * separately. It then runs as much of the next step as reduces the rows: it forms its own groups,
 * or keeps the first rows of a sort. The node that received the command does the rest. */
#ifndef MOON_SEARCH_AGGREGATE_ROWS_H
#define MOON_SEARCH_AGGREGATE_ROWS_H

#include "engines/search/aggregate/expr.h"
#include "engines/search/aggregate/guard.h"
#include "engines/search/query/find.h"

/* ---- columns: what a row has at some step */

struct column {
    struct bytes name, path;
    /* It is NULL for a field outside the schema, or where the index is not known. */
    const struct field *field;
    bool loaded;    /* It is read from the document at the start. */
    bool lowers;    /* It is lowercased, as the index keeps sortable texts. */
    uint32_t yield; /* The number of the distance that it shows, from 1. */
    bool is_score, is_key;
    bool is_terms; /* It holds the words for matched_terms(), and is not shown. */
    bool is_used;  /* A step uses it. Otherwise it is only shown. */
};
struct columns {
    struct column *v;
    uint32_t count, cap;
    bool first;     /* These are the columns of documents, so more can be loaded. */
    bool takes_all; /* For LOAD *: column 0 has all fields, as alternating names and values. */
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
    uint32_t column, by; /* UINT32_MAX means none. */
    bool descending;
    double number;                       /* The argument of QUANTILE or RANDOM_SAMPLE. */
    const struct collecting *collecting; /* For COLLECT, which is given whole rows. */
};
#define COLLECTED_MAX 64u /* This limits COLLECT's fields, and also its sort keys. */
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
    struct columns *columns; /* The columns of the rows that it produces. */
    struct expr *expr;
    uint32_t column;       /* For APPLY: the column of the result. */
    struct sort_key *keys; /* For SORT and GROUP. */
    uint32_t keys_count;
    struct reducer *reducers;
    uint32_t reducers_count;
    uint32_t offset, count; /* The range of LIMIT. For SORT, `count` rows are needed. */
    bool has_max;
};

struct aggregate {
    struct find find; /* The index, the query and the parameters. */
    struct query query;
    struct bytes yields[YIELDS_MAX];
    uint32_t yields_count;
    struct columns *first, *last;
    /* `shared` is the first step that involves several rows, or NULL. */
    struct step *steps, *shared;
    const struct step *sorted; /* The SORTBY that gives the last rows their order, or NULL. */
    bool with_cursor, add_scores;
    /* The shards run no step, because only the coordinator can tell which rows exist. */
    bool is_raw;
    /* Columns that are only shown are read when their rows are sent. A shard then leaves them
     * empty, and puts the key after the columns, in place of the distance. */
    bool loads_late;
    uint32_t cursor_count, cursor_idle_ms;
};
/* How a shard makes its rows. The mode ends the request; a node of an older version sends none,
 * which means ROWS_WHOLE. In the last two modes, the key after the columns is a pair of key and
 * stamp. */
enum rows_mode {
    ROWS_WHOLE,
    ROWS_LATE,    /* It may leave out the columns that are only shown. */
    ROWS_STAMPED, /* The same, with stamps. */
    ROWS_OF_KEYS, /* Keys follow. It returns the whole rows of those that still match, unsorted. */
};
/* Parses the command. If `def` is NULL the index is unknown, and names are accepted as they come,
 * in the same order. */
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

/* This internal option of FT.AGGREGATE lists the keys whose rows are wanted. */
#define FUSED_KEYS "__fused"
#define FUSED_SCORES 4u
struct fused {
    struct hits hits; /* The hits in order, with their scores in `yields`. */
    /* The names of the scores; empty for one that was not asked for. */
    struct bytes names[FUSED_SCORES];
    struct hybrid *hybrid;
};
/* argv: those of FT.AGGREGATE, which load __key first, and the names. Takes the hits and the hybrid query. */
void search__aggregate_fused(struct call *c, const struct bytes *argv, uint32_t argc,
                             const struct fused *fused);

/* ---- Running the steps. */

/* Takes a row through steps that treat rows separately. If it returns false with `why` empty, the
 * row was filtered out. */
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

/* ---- Reducers (reduce.c). Two states of a reducer can be merged. */
struct bag { /* A collection of values, without duplicates if it is distinct. */
    struct value *v;
    uint32_t count, cap;
    uint32_t *slots; /* A hash table of each value's number + 1. */
    uint32_t slots_cap;
    bool is_distinct, is_crowded; /* A crowded bag is on its groups' list of those to grow. */
};
void bag_grow(struct bag *b, struct arena *arena);
struct acc {
    double count, sum, spread; /* `spread` is the sum of squares around the mean. */
    struct value best, by;
    struct bag bag;
};
struct reduce {
    const char *name;
    uint8_t min, max; /* The number of its arguments. */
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
