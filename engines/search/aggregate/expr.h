/* engines/search/aggregate/expr.h: expressions of APPLY and FILTER: "upper(@name)", "@price > 10 && exists(@tag)". */
#ifndef MOON_SEARCH_AGGREGATE_EXPR_H
#define MOON_SEARCH_AGGREGATE_EXPR_H

#include "engines/search/aggregate/value.h"

#define EXPR_DEPTH_MAX 128u
/* The most nodes in an expression tree. Evaluation is recursive, and a long sum is as deep as it is
 * long. */
#define EXPR_PARTS_MAX 1024u

#define MATCHED_TERMS "__matched_terms" /* The hidden column that matched_terms() reads. */

struct expr;
/* Resolves a name in an expression to its column number. Returns UINT32_MAX with an error in `why`
 * if the name is unknown. */
typedef uint32_t expr_name(void *ctx, struct bytes name, struct buf *why);
/* Parses an expression into the arena. The result points into `text`. Returns NULL with an error in
 * `why`. */
MUST_CHECK struct expr *expr_read(struct bytes text, expr_name *name, void *ctx,
                                  struct arena *arena, struct buf *why);
/* Evaluates the expression for a row of values, indexed by column number. Returns false with an
 * error in `why`. */
MUST_CHECK bool expr_eval(const struct expr *e, const struct value *row, struct arena *arena,
                          struct value *out, struct buf *why);
/* Call this before each row. All calls of expr_eval() for that row share one limit on the text that
 * functions may read. */
void expr_meter_row(void);
/* Call this instead for the FILTER of an index, with the length of the longest value that it names.
 * Only what functions return is limited then, and expr_has_made_too_much() tells if it was. */
void expr_meter_document(size_t longest);
bool expr_has_made_too_much(void);
/* A function whose result can be far larger than an argument asks this first. */
MUST_CHECK bool expr_may_make(size_t bytes, struct buf *why);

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
    uint8_t min, max; /* The allowed number of arguments. */
    bool takes_null;  /* If false, a null argument makes the result null. */
};
const struct function *function_find(struct bytes name);

#endif
