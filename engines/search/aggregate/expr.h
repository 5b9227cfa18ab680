/* engines/search/aggregate/expr.h: expressions of APPLY and FILTER: "upper(@name)", "@price > 10 && exists(@tag)". */
#ifndef MOON_SEARCH_AGGREGATE_EXPR_H
#define MOON_SEARCH_AGGREGATE_EXPR_H

#include "engines/search/aggregate/value.h"

#define EXPR_DEPTH_MAX 128u
#define EXPR_PARTS_MAX 1024u /* a long sum is as deep as it is long when it is evaluated */

#define MATCHED_TERMS "__matched_terms" /* The name by which matched_terms() asks for them. */

struct expr;
/* The number that the reader gives to a name; UINT32_MAX: it is unknown, and `why` said so. */
typedef uint32_t expr_name(void *ctx, struct bytes name, struct buf *why);
/* NULL: `why`. Lies in the arena; texts of the expression are borrowed. */
MUST_CHECK struct expr *expr_read(struct bytes text, expr_name *name, void *ctx,
                                  struct arena *arena, struct buf *why);
/* row: values by those numbers. False: `why`. */
MUST_CHECK bool expr_eval(const struct expr *e, const struct value *row, struct arena *arena,
                          struct value *out, struct buf *why);
/* Call it before each row. If `on`, the row's calls of expr_eval() share one limit of work. */
void expr_meter_row(bool on);

/* ---- functions (functions.c) */
struct call_args {
    const struct value *v;
    uint32_t count;
    struct arena *arena;
    struct buf *why;
};
typedef bool expr_function(const struct call_args *a, struct value *out);
struct function {
    const char *name;
    expr_function *run;
    uint8_t min, max; /* arguments */
    bool takes_null;  /* else one that is null makes the result null */
};
const struct function *function_find(struct bytes name);

#endif
