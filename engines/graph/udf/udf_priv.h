/* engines/graph/udf/udf_priv.h: the messages between a query and a JavaScript process, and the pool of those processes. */
#ifndef MOON_GRAPH_UDF_PRIV_H
#define MOON_GRAPH_UDF_PRIV_H

#include "engines/graph/procedures/collections.h"
#include "engines/graph/udf/udf.h"

#define UDF_ERROR "UDF Exception: "
/* The exit statuses of a process that gives up. */
enum { UDF_EXIT_NO_ENGINE = 40, UDF_EXIT_MEMORY };

/* ---- wire.c. A message is one value, and ends with a zero byte. runtime.js has the other side. */

struct udf_wire {
    struct gctx *c;
    /* The deleted nodes and edges that were sent to the process. It may return no other deleted
     * entities. */
    struct gidset deleted[2];
};
bool udf__encode(struct udf_wire *w, struct gvalue v, struct bytes *out);
/* Decodes a message, given without its zero byte. The message is untrusted, since a library can
 * change runtime.js's behaviour. */
bool udf__decode(struct udf_wire *w, struct bytes message, struct gvalue *out);

/* ---- process.c */

struct udf_process {
    struct udf_process *next;
    int pid, to, from; /* The pid is 0 once the process has been reaped. */
    uint64_t version;  /* The version of the libraries that the process has loaded, or 0. */
    int64_t memory_limit;
    uint64_t began_ticks; /* The start of the time limit. */
};
/* Returns an idle process that has loaded this version of the libraries, or a new one that has
 * loaded none. It may wait for a process to become free. */
struct udf_process *udf__borrow(struct gctx *c, uint64_t version);
/* Returns a process to the pool, or ends it if its `version` is 0. */
void udf__give_back(struct gctx *c, struct udf_process *p);
/* Sends a message and waits for the next one. If that fails, it sets the process's version to 0. */
bool udf__exchange(struct gctx *c, struct udf_process *p, struct bytes message, struct bytes *out);

#endif
