/* engines/graph/args.h: reads the arguments of a non-Cypher ("native") graph command from left to
 * right. After an error, c->failed is set and further calls return harmless values, so a command
 * checks only once, with gargs_end(). */
#ifndef MOON_GRAPH_ARGS_H
#define MOON_GRAPH_ARGS_H

#include "engines/graph/store/store.h"

/* Expands to the arguments for %.*s. */
#define GARGS_SHOWN(word) (int)((word).len < 64 ? (word).len : 64), (const char *)(word).data

struct gargs {
    struct gctx *c;
    const char *command; /* The command's name, for errors. */
    const struct bytes *argv;
    uint32_t argc, at;
};

bool gargs_more(struct gargs *a);
/* Consumes the next argument if it is this keyword. */
bool gargs_take(struct gargs *a, const char *word);
/* Consumes the next argument. `what` describes it in error messages. */
struct bytes gargs_text(struct gargs *a, const char *what);
int64_t gargs_integer(struct gargs *a, const char *what, int64_t min, int64_t max);
double gargs_float(struct gargs *a, const char *what);
/* Reads a node or an edge, which need not exist. */
struct gvalue gargs_entity(struct gargs *a, bool edge);
struct gvalue gargs_existing(struct gargs *a, bool edge);
struct gvalue gargs_vector(struct gargs *a);
MUST_CHECK bool gargs_end(struct gargs *a);

#endif
