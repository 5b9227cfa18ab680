/* engines/search/aggregate/expr.h: expressions of APPLY and FILTER: "upper(@name)", "@price > 10 && exists(@tag)". */
#ifndef MOON_SEARCH_AGGREGATE_EXPR_H
#define MOON_SEARCH_AGGREGATE_EXPR_H

#include "engines/search/aggregate/value.h"

#define EXPR_DEPTH_MAX 128u
/* Evaluating a long sum recurses as deep as it is long, so the parts are limited. */
#define EXPR_PARTS_MAX 1024u

#define MATCHED_TERMS "__matched_terms" /* The name by which matched_terms() asks for them. */

struct expr;
/* Returns the number that stands for a name, or UINT32_MAX with an error in `why` if it is
 * unknown. */
typedef uint32_t expr_name(void *ctx, struct bytes name, struct buf *why);
/* Parses an expression into the arena; it borrows from the text. Returns NULL with an error in
 * `why`. */
MUST_CHECK struct expr *expr_read(struct bytes text, expr_name *name, void *ctx,
                                  struct arena *arena, struct buf *why);
/* Evaluates it for a row of values, indexed by the numbers of their names. Returns false with an
 * error in `why`. */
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
    uint8_t min, max; /* The number of its arguments. */
    bool takes_null;  /* Without this, a null argument makes the result null. */
};
const struct function *function_find(struct bytes name);

#endif
