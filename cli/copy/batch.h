/* cli/copy/batch.h: chooses which of a source's events a standby applies next, so that it never has
 * a part of a transaction. A pure function. */
#ifndef MOON_CLI_COPY_BATCH_H
#define MOON_CLI_COPY_BATCH_H

#include "cli/copy/place.h"

/* True for an event that is no write to keys. No later event passes it. */
static inline bool event_stands_alone(const struct standby_event *e)
{
    return e->kind >= EVENT_FUNCTIONS;
}

/* Moves the writes that are ready from `held` to `batch`. A transaction across nodes stays until all
 * its parts are there, and so does whatever follows it on its keys. Returns false if a flush or swap
 * covers only some of the source's slots, which a target with other slots cannot repeat. */
MUST_CHECK bool batch_take(struct buf *held, struct buf *batch);

#endif
