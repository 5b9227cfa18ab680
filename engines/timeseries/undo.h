/* engines/timeseries/undo.h: the inverse of a change of samples, so that history need not copy a
 * large series. It runs on the thread of the key's shard. */
#ifndef MOON_TIMESERIES_UNDO_H
#define MOON_TIMESERIES_UNDO_H

#include "shard/exec/engine_key.h"

struct series_operation {
    uint8_t op; /* An enum series_op, or 0 for none. */
    struct bytes payload;
};
#define SERIES_ANY_CHANGE ((struct series_operation){.op = 0})
/* The operation for which a command is opening a series, while it does so. */
extern _Thread_local struct series_operation series_next_operation;

bool series_may_undo(const struct record *r); /* True for a time series. */
/* Appends an effect that restores the value that `x` is opening, whether or not the change then
 * succeeds. Returns false if the value is no series, or there is no short effect. */
bool series_undo(const struct exec *x, const struct engine_value *v, struct buf *out);
/* Returns true if a series has such an effect for this operation. */
bool series_has_undo(const struct engine_value *v, struct series_operation next);
/* True for the commands that ask for room in history before each change of a series. */
bool series_command_judges_history(const struct cmd_spec *spec);

#endif
