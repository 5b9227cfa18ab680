/* cli/copy/commits.h: keeps the source's transactions across nodes whole in the target, although each
 * part arrives in the stream of another follower.
 *
 * A stream names the steps of its parts in landmarks (shard/rdb/landmark.h). Each follower has a gate
 * that lets the steps pass in the order of the commit: the home's writes wait until the other parts'
 * prepared writes have arrived, and the other parts' writes wait for the home's. Wherever the streams
 * end, the cutover can then finish every transaction that has begun to appear. The gates share one
 * table, under a lock.
 *
 * A copy of keys shows no steps. After one, the table is incomplete until the source has applied
 * every part that was prepared by then, and the target has caught up with that. The gates are open
 * meanwhile, and a cutover cannot promise whole transactions. */
#ifndef MOON_CLI_COPY_COMMITS_H
#define MOON_CLI_COPY_COMMITS_H

#include "cli/copy/sink.h"

struct gate { /* It starts as zero. Only commits.c uses its fields. */
    struct gate *next;
    struct gate_step *first, *last;
    double waits_s; /* Since when the first step has waited, or 0. */
    double heard_s; /* When the stream last brought anything. */
};

/* Queues a landmark, which is in the MULTI or command that begins at `offset` of the stream. That
 * must have been received whole. `owned` has the slots of the stream's group. */
void gate_add(struct gate *g, uint64_t offset, const struct slot_set *owned, struct bytes landmark);
/* Returns the offset up to which the follower must apply its stream, or UINT64_MAX for all that it has
 * received. */
uint64_t gate_limit(struct gate *g, double heard_s);
/* Returns the last limit, and drops the steps that still wait. */
uint64_t gate_close(struct gate *g);
/* Reports that the follower skips a part of its stream, and copies the keys instead. */
void gate_note_copy(const struct gate *g);
/* Opens all gates while a follower waits for another's stream, which might wait at its gate. */
void gates_give_way(bool on);

/* Returns when a follower last copied keys. */
double commits_copied_s(void);
/* Reports that at that time no group had a prepared part from before the last copy. */
void commits_note_applied(double asked_s);
/* Reports that the target has all of the source's data as of that time. */
void commits_note_equal(double equal_s);
/* True if the table has every transaction of which the target has only a part. */
bool commits_are_known(void);

/* Applies the prepared parts of the transactions that the target has a part of. Appends a report to
 * `said`. Call it when all followers have ended. Returns false if the target has failed. */
MUST_CHECK bool commits_finish(const struct peer *target, uint64_t epoch, struct buf *said);

#endif
