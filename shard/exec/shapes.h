/* shard/exec/shapes.h: the costliest shapes of queries and transactions, for QUERY STATS. A shape is a text
 * without its values. Any thread may call these functions. */
#ifndef MOON_EXEC_SHAPES_H
#define MOON_EXEC_SHAPES_H

#include "shard/base/buf.h"
#include "shard/base/scope.h"
#include "shard/exec/spec.h"

struct shape { /* Longer texts are cut. The unused bytes are zero. */
    struct scope scope;
    uint8_t name_len, text_len;
    char command[16], name[64], text[240];
};
struct shape_row {
    struct shape shape;
    uint64_t calls, total_us, max_us, errors, conflicts;
};
enum shape_outcome { SHAPE_OK, SHAPE_ERROR, SHAPE_CONFLICT };

/* argv[1] is an index or a graph, and argv[2] the query. Does nothing for a command of another form. */
void shapes_note_query(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                       uint64_t ns, bool failed);
/* Adds a command of a transaction to its shape. */
void shape_add_command(struct shape *s, const struct cmd_spec *spec, const struct bytes *argv,
                       uint32_t argc);
void shapes_note(const struct shape *s, uint64_t ns, enum shape_outcome outcome);

/* These two see only the workspace `scope`, and with an empty one all. The first appends struct shape_row. */
void shapes_list(struct bytes scope, struct buf *rows);
void shapes_reset(struct bytes scope);
/* Adds up the rows of equal shapes, and replies them with the costliest first. It reorders `rows`. */
void shapes_reply(struct buf *rows, struct reply *reply);

#endif
