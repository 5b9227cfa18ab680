/* engines/graph/plan/run.h: one execution of a plan, as operators see it.
 *
 * Values that are made for a row live in the scratch pool, which is rewound after the row has been
 * processed. An operator that needs a value for longer does not copy it. It calls run_keep(), which
 * makes the rewinds around that row do nothing. An operator returns false to end the chain: after
 * an error, or because `stopped_by` has had enough rows. */
#ifndef MOON_GRAPH_RUN_H
#define MOON_GRAPH_RUN_H

#include "engines/graph/plan/plan.h"
#include "engines/graph/plan/query.h"

struct op_profile {
    uint64_t rows, ticks;
};
/* The last argument value of one call of prev(). */
struct previous {
    struct gvalue value;
    struct gpool pool;
};
struct run {
    struct gctx *c;
    const struct plan *plan;
    const struct gquery_options *options;
    struct gvalue *row, *parameters;
    void **states;             /* Each operator's state, indexed by op.index. */
    struct gpool pool;         /* Memory that lasts until the statement ends. */
    uint64_t kept;             /* The number of calls of run_keep(). */
    struct previous *previous; /* Indexed by expr.index. */
    const struct op *stopped_by;
    /* The hashed lists of IN expressions (membership.c). */
    struct membership *fixed_lists, *constant_lists;
    /* Indexed by op.index. NULL without PROFILE. */
    struct op_profile *profile;
    uint32_t profiled_op;
    uint64_t profiled_since;
};

struct run_mark {
    struct gpool scratch;
    uint64_t kept;
};
static inline struct run_mark run_mark(const struct run *r)
{
    return (struct run_mark){r->c->scratch, r->kept};
}
/* Frees everything allocated since the mark, even values passed to run_keep(). */
static inline void run_discard(struct run *r, struct run_mark mark)
{
    if (r->c->scratch.next != mark.scratch.next) gpool_rewind(r->c, &r->c->scratch, mark.scratch);
    r->kept = mark.kept;
}
static inline void run_rewind(struct run *r, struct run_mark mark)
{
    if (r->kept == mark.kept) run_discard(r, mark);
}
static inline bool value_borrows(struct gvalue v)
{
    return v.type > GV_FLOAT && v.type != GV_NODE && v.type != GV_EDGE;
}
static inline struct gvalue run_keep(struct run *r, struct gvalue v)
{
    r->kept += value_borrows(v);
    return v;
}

/* explain.c */
bool run_profiled(struct run *r, const struct op *op);
/* Adds the time since the last call to the profile of the running operator. */
void run_charge(struct run *r);
/* Sends the plan, a line for each operator, with the profile if there is one. */
bool run_explain(struct run *r);

static inline bool run_op(struct run *r, const struct op *op)
{
    return unlikely(r->profile != NULL) ? run_profiled(r, op) : op->type->run(r, op);
}
/* Passes the row to the next operator. */
static inline bool run_next(struct run *r, const struct op *op)
{
    return gctx_work(r->c, 1) && run_op(r, op->next);
}
/* Like run_next(), for use in a loop: afterwards it frees what the row has allocated. */
static inline bool run_emit(struct run *r, const struct op *op)
{
    struct run_mark mark = run_mark(r);
    bool ok = run_next(r, op);
    run_rewind(r, mark);
    return ok;
}
/* Runs one of the operator's input chains. Each resulting row goes to the operator's `take`, with
 * `state`. */
bool run_input(struct run *r, const struct op *op, uint32_t input, void *state);
/* `take` returns this to ask for no more rows, without an error. */
static inline bool run_stop(struct run *r, const struct op *op)
{
    r->stopped_by = op;
    return false;
}

/* Returns the columns of a WITH, RETURN or YIELD. */
static inline struct gvalue *run_columns(const struct run *r, const struct clause *c)
{
    return r->row + (c->items.count > 0 ? c->items.at[0].variable->slot : 0);
}
static inline uint32_t run_name(const struct run *r, const struct name *name)
{
    uint32_t id = r->plan->name_ids[name->index];
    /* A name that was unknown at planning may have been added by the statement itself. */
    return likely(id != GRAPH_NONE) ? id
                                    : graph_name_find(r->c->txn, name->kind, name->symbol->text);
}
/* Returns true if this statement has deleted the entity. */
static inline bool run_deleted(const struct run *r, struct gvalue entity)
{
    return r->plan->statement->query->writes && !graph_exists(r->c->txn, entity);
}

/* eval.c */
bool eval_compound(struct run *r, const struct expr *e, struct gvalue *out);
static inline bool eval(struct run *r, const struct expr *e, struct gvalue *out)
{
    if (e->kind > EXPR_PARAMETER) return eval_compound(r, e, out);
    *out = e->kind == EXPR_VARIABLE  ? r->row[e->variable->slot]
           : e->kind == EXPR_LITERAL ? e->value
                                     : r->parameters[e->symbol->parameter - 1];
    return true;
}
enum truth { TRUTH_FALSE, TRUTH_TRUE, TRUTH_NULL, TRUTH_FAILED };
enum truth eval_truth(struct run *r, const struct expr *e);
/* Evaluates to a value of this type, or to a null whose `len` is 0. */
bool eval_typed(struct run *r, const struct expr *e, enum gv_type type, struct gvalue *out);
/* Evaluates all expressions into the scratch pool. */
struct gvalue *eval_all(struct run *r, struct exprs exprs);
/* Evaluates the count of SKIP or LIMIT, which is 0 if e is NULL. */
bool eval_count(struct run *r, const struct expr *e, uint64_t *out);
bool run_mismatch(struct run *r, const char *expected, struct gvalue found);

/* A list that grows in the scratch pool while rows pass. */
struct collection {
    struct gvalue *items;
    uint32_t count;
};
bool collection_add(struct run *r, struct collection *list, struct gvalue v);
bool collection_value(struct run *r, struct collection list, struct gvalue *out);

/* Gives the nodes that an equality seek finds (scan.c). Returns false if there are more than
 * *count, or the query has failed. */
bool run_seek_few(struct run *r, const struct seek *s, uint32_t *ids, uint32_t *count);

/* membership.c: `x IN list` */
bool eval_membership(struct run *r, const struct expr *e, struct gvalue *out);

/* traverse.c: sets the variable of a path, if it has one, from its elements. */
bool run_bind_path(struct run *r, const struct path *path);

/* apply.c */
bool eval_subquery(struct run *r, const struct expr *e, struct gvalue *out);

#endif
