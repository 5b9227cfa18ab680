/* engines/search/aggregate/rows.h: the rows of FT.AGGREGATE, and the pipeline steps that process
 * them.
 *
 * Each shard turns its matching documents into rows, and runs the leading steps that process each
 * row separately. It then runs the next step partially, to send fewer rows: it forms its local
 * groups, or keeps only the first rows of a sort. The coordinator does the rest. */
#ifndef MOON_SEARCH_AGGREGATE_ROWS_H
#define MOON_SEARCH_AGGREGATE_ROWS_H

#include "engines/search/aggregate/expr.h"
#include "engines/search/aggregate/guard.h"
#include "engines/search/query/find.h"

/* ---- Columns: the layout of a row at one step of the pipeline */

struct column {
    struct bytes name, path;
    /* The schema field. NULL if the column is not in the schema, or if the index is not known. */
    const struct field *field;
    bool loaded;    /* The column is read from the document when the row is built. */
    bool lowers;    /* The value is lowercased, as the index does with sortable texts. */
    uint32_t yield; /* Which of the query's named distances the column shows, from 1. */
    bool is_score, is_key;
    bool is_terms; /* A hidden column with the words for matched_terms(). */
    bool is_used;  /* Some step reads the column. Otherwise it is only needed for the reply. */
};
struct columns {
    struct column *v;
    uint32_t count, cap;
    /* The rows are still documents (no GROUPBY yet), so more fields can be loaded. */
    bool first;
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
    uint32_t column, by; /* Column numbers; UINT32_MAX means none. */
    bool descending;
    double number;                       /* The argument of QUANTILE or RANDOM_SAMPLE. */
    const struct collecting *collecting; /* For COLLECT, which is given whole rows. */
};
#define COLLECTED_MAX 64u /* The most fields, and the most sort keys, of one COLLECT. */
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
    struct columns *columns; /* The columns of the step's output rows. */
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
    /* The SORTBY that determines the order of the final rows, or NULL. */
    const struct step *sorted;
    bool with_cursor, add_scores;
    /* The shards send their rows without running any step. This is for KNN and hybrid queries,
     * where only the coordinator knows which documents are in the result. */
    bool is_raw;
    /* Late loading: columns that no step reads are fetched only when their rows are sent to the
     * client. A shard leaves them empty, and stores the document's key in the extra value after the
     * columns, which otherwise holds the KNN distance. */
    bool loads_late;
    uint32_t cursor_count, cursor_idle_ms;
};
/* How a shard builds its rows. The mode is sent after the rest of the request; an older node sends
 * none, which means ROWS_WHOLE. In the last two modes, the value after a row's columns is a pair:
 * the document's key and its stamp (version). */
enum rows_mode {
    ROWS_WHOLE,
    ROWS_LATE,    /* The shard may leave out the columns that no step reads. */
    ROWS_STAMPED, /* Like ROWS_LATE, and each row has its document's stamp. */
    /* A list of keys follows. The shard returns whole rows, unsorted, for the keys that still
     * match. */
    ROWS_OF_KEYS,
};
/* Parses the command. If `def` is NULL the index is unknown, and names are accepted as they come,
 * in the same order. */
MUST_CHECK bool aggregate_read(struct aggregate *a, const struct bytes *argv, uint32_t argc,
                               const struct definition *def, struct arena *arena, struct buf *why);

static inline bool column_is_of_hash(const struct column *c)
{
    return c->loaded && c->yield == 0 && !c->is_score && !c->is_key && !c->is_terms;
}
/* True if column i can be loaded late, when the reply is written. With LOAD *, only column 0
 * can. */
static inline bool column_may_be_late(const struct columns *all, uint32_t i)
{
    return all->takes_all ? i == 0 : column_is_of_hash(&all->v[i]) && !all->v[i].is_used;
}

/* ---- FT.HYBRID: pipeline steps that run after the rankings are fused (rows_ask.c) */

/* This internal option of FT.AGGREGATE lists the keys whose rows are wanted. */
#define FUSED_KEYS "__fused"
#define FUSED_SCORES 4u
struct fused {
    struct hits hits; /* The hits in order, with their scores in `yields`. */
    /* The names of the scores; empty for one that was not asked for. */
    struct bytes names[FUSED_SCORES];
    struct hybrid *hybrid;
};
/* Runs an aggregation over the hits of a hybrid query. `argv` is an FT.AGGREGATE command that loads
 * __key first and also loads the score names. Takes ownership of fused->hits and fused->hybrid. */
void search__aggregate_fused(struct call *c, const struct bytes *argv, uint32_t argc,
                             const struct fused *fused);

/* ---- Running the steps. */

/* Runs one row through the per-row steps from `from` up to `to`. False with `why` empty means that
 * the row was filtered out. */
bool steps_take(const struct step *from, const struct step *to, struct value *one,
                struct arena *arena, struct buf *why);
/* Runs one step over all rows. */
MUST_CHECK bool step_run(const struct step *s, struct rows *rows, uint64_t *total,
                         struct arena *arena, struct buf *why);
void rows_sort(struct rows *rows, const struct step *s);
int rows_compare(const struct value *a, const struct value *b, const struct step *s);

/* ---- groups */

struct groups;
/* Allocates the groups in the arena, which must have a guard. */
struct groups *groups_new(const struct step *s, struct arena *arena);
/* Adds a row to all groups that it belongs to, and returns the last of them. */
struct group *groups_add(struct groups *g, struct value *one);
/* Adds a row whose group is already known. Allocates nothing if all reducers are counters or
 * arithmetic. */
void groups_add_to(struct groups *g, struct group *to, const struct value *one);
/* True if the row's GROUPBY keys are lists with so many combinations that adding the row must be
 * spread over slices. */
bool groups_find_wide(const struct groups *g, const struct value *one);
/* True if a large group table or a large bag of values is nearly full. groups_make_room() can then
 * grow it ahead of time, in slices. */
bool groups_need_room(const struct groups *g);
void groups_make_room(struct groups *g);
void groups_write(const struct groups *g, struct buf *out);
void groups_merge(struct groups *g, struct reader *r);
void groups_finish(struct groups *g, struct rows *out);

/* ---- Reducers (reduce.c). Two states of a reducer can be merged. */
struct bag { /* A collection of values. With `is_distinct` it holds no duplicates. */
    struct value *v;
    uint32_t count, cap;
    uint32_t *slots; /* A hash table. Each slot holds a value's index + 1. */
    uint32_t slots_cap;
    /* `is_crowded`: the bag is nearly full, and is on the list of bags for groups_make_room() to
     * grow. */
    bool is_distinct, is_crowded;
};
void bag_grow(struct bag *b, struct arena *arena);
struct acc {
    double count, sum, spread; /* `spread` is the sum of squares around the mean. */
    struct value best, by;
    struct bag bag;
};
struct reduce {
    const char *name;
    uint8_t min, max; /* The allowed number of arguments. */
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
