/* engines/graph/udf/udf.h: user-defined functions in JavaScript, which run in child processes of the node. The node stores their
 * libraries with those of Lua, and shows them here through `gudf_source`. */
#ifndef MOON_GRAPH_UDF_H
#define MOON_GRAPH_UDF_H

#include "engines/graph/value/value.h"

struct gudf_library {
    struct bytes name, code;
    struct bytes functions; /* Their names, separated by commas. */
    uint64_t order;         /* Libraries share one global scope, and are evaluated in this order. */
};
typedef void gudf_visit(void *arg, const struct gudf_library *l);

/* It is set at startup, and any thread may call it. While it is NULL, there are no libraries. */
extern const struct gudf_source {
    uint64_t (*version)(void); /* It changes with the libraries, and is never 0. */
    bool (*has)(struct bytes function);
    void (*each)(gudf_visit *visit, void *arg); /* `visit` runs under a lock. */
} * gudf_source;

/* The function that a call of `library.name(…)` becomes. Its first argument is that name. */
extern const struct gfunction gudf_call;
/* Returns the libraries as a list of [order, name, code, functions]. */
bool gudf_libraries(struct gctx *c, struct gvalue *out);
/* Evaluates a new library among the others, in a process of its own. Returns the list of the names that it registers. */
bool gudf_try(struct gctx *c, const struct gudf_library *l, struct gvalue *out);
/* Ends the processes that are idle. */
void gudf_stop_idle(void);

/* The node starts its own program with this argument, followed by the memory limit in bytes. */
#define GUDF_ENGINE_FLAG "--graph-udf-engine"
int gudf_engine_main(const char *memory_limit);

#endif
