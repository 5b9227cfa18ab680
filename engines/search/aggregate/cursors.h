/* engines/search/aggregate/cursors.h: ends the cursors that clients have not read to their end. Any
 * thread may call these. */
#ifndef MOON_SEARCH_AGGREGATE_CURSORS_H
#define MOON_SEARCH_AGGREGATE_CURSORS_H

#include "shard/base/bytes.h"

void search_sweep_cursors(void);             /* Ends the cursors that were idle for too long. */
void search_end_cursors(struct bytes scope); /* Ends all cursors of one workspace. */
/* Ends those for which `must_end` returns true. It gets each cursor's workspace and size, under a lock. */
void search_end_cursors_if(bool (*must_end)(void *ctx, uint64_t tenant, size_t bytes), void *ctx);

/* In a cluster, a cursor's id begins with a number for its node, so that any member finds it. Ids stay
 * below 2^53, which JavaScript holds exactly. */
#define SEARCH_CURSOR_ORIGIN_BITS 29u
extern _Atomic uint32_t search_cursor_origin;
/* Returns that number for the cursor that the request continues or deletes, or 0. */
struct request;
uint64_t search_cursor_origin_of(const struct request *rq);

#endif
