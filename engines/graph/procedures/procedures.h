/* engines/graph/procedures/procedures.h: the interface of the procedures that Cypher's CALL
 * invokes. */
#ifndef MOON_GRAPH_PROCEDURES_H
#define MOON_GRAPH_PROCEDURES_H

#include "engines/graph/value/value.h"

#define GPROCEDURE_COLUMNS_MAX 12

struct gprocedure_call {
    const struct gvalue *args;
    uint32_t count;
    uint32_t wanted; /* Bit i is set if column i is yielded. The others may be left null. */
    /* Runs the rest of the query for one row, and may suspend it. What the procedure allocated
     * before stays valid. If it returns false, after an error or because LIMIT has enough, the
     * procedure must clean up and return false. */
    bool (*yield)(struct gprocedure_call *call, const struct gvalue *columns);
};
struct gprocedure {
    const char *name;
    uint8_t args_min, args_max; /* A maximum of 255 means any number. */
    bool writes;
    const char *columns[GPROCEDURE_COLUMNS_MAX + 1]; /* The list ends at the first NULL. */
    bool (*run)(struct gctx *c, struct gprocedure_call *call);
};
const struct gprocedure *gprocedure_find(struct bytes name); /* The name may be in any case. */

#endif
