/* engines/graph/udf/udf.h: user-defined functions in JavaScript, which run in child processes of
 * the node. The node stores their libraries together with the Lua ones, and exposes them here
 * through `gudf_source`. */
#ifndef MOON_GRAPH_UDF_H
#define MOON_GRAPH_UDF_H

#include "engines/graph/value/value.h"

struct gudf_library {
    struct bytes name, code;
    struct bytes functions; /* The names of the library's functions, separated by commas. */
    uint64_t order;         /* Libraries share one global scope, and are evaluated in this order. */
};
typedef void gudf_visit(void *arg, const struct gudf_library *l);

/* The node's store of libraries. It is set at startup, and any thread may use it. While it is NULL,
 * there are no libraries. */
extern const struct gudf_source {
    /* Returns a number that changes whenever the libraries do, and is never 0. */
    uint64_t (*version)(void);
    bool (*has)(struct bytes function);
    void (*each)(gudf_visit *visit, void *arg); /* `visit` runs under a lock. */
} *gudf_source;

/* The built-in function that implements a call of `library.name(…)`. Its first argument is that
 * name. */
extern const struct gfunction gudf_call;
/* Returns the libraries as a list of [order, name, code, functions]. */
bool gudf_libraries(struct gctx *c, struct gvalue *out);
/* Evaluates a new library among the others, in a process of its own. Returns the list of the names that it registers. */
bool gudf_try(struct gctx *c, const struct gudf_library *l, struct gvalue *out);
/* Ends the processes that are idle. */
void gudf_stop_idle(void);

/* The node starts its own program with this argument, followed by the memory limit in bytes. */
#define GUDF_ENGINE_FLAG "--graph-udf-engine"

#endif
