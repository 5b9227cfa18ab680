/* engines/graph/args.h: the arguments of a native command, from left to right. After a mistake c->failed is set and what is
 * returned is harmless, so a command checks once: gargs_end(). */
#ifndef MOON_GRAPH_ARGS_H
#define MOON_GRAPH_ARGS_H

#include "engines/graph/store/store.h"

#define GARGS_SHOWN(word)                                                                          \
    (int)((word).len < 64 ? (word).len : 64), (const char *)(word).data /* for %.*s */

struct gargs {
    struct gctx *c;
    const char *command; /* its name in the table */
    const struct bytes *argv;
    uint32_t argc, at;
};

bool gargs_more(struct gargs *a);
bool gargs_take(struct gargs *a, const char *word); /* if it comes next */
/* `what` names it in errors. */
struct bytes gargs_text(struct gargs *a, const char *what);
int64_t gargs_integer(struct gargs *a, const char *what, int64_t min, int64_t max);
double gargs_float(struct gargs *a, const char *what);
struct gvalue gargs_entity(struct gargs *a, bool edge); /* which need not exist */
struct gvalue gargs_existing(struct gargs *a, bool edge);
struct gvalue gargs_vector(struct gargs *a);
MUST_CHECK bool gargs_end(struct gargs *a);

#endif
