/* shard/base/steady.h: the node's view of a wall clock that may be set. It notices a step of more than a second by comparing with
 * the monotonic clock. Any thread may call these. Until steady_start() they return the wall clock's time.
 *
 * A stamp is the time that the WAL records. It follows a step forward, but after a step back it keeps running, and then leads the
 * clock. So stamps order all changes and keep their distances. All times are microseconds. */
#ifndef MOON_BASE_STEADY_H
#define MOON_BASE_STEADY_H

#include "shard/base/buf.h"

struct steady_memory { /* This state must survive a restart. */
    int64_t lead_us;   /* Stamps are this far ahead of the clock. */
    int64_t since_us;  /* That lead applies from this stamp on. */
    /* The clock has shown these times twice, or has shown them before it was believed. */
    int64_t doubt_from_us, doubt_until_us;
};
void steady_start(struct steady_memory remembered, void (*remember)(struct steady_memory));
struct steady_memory steady_recall(void);
/* Tells that the WAL has this stamp. */
void steady_reach(int64_t stamp_us);

/* Converts a recent reading of the wall clock. */
int64_t steady_stamp(int64_t wall_us);
int64_t steady_stamp_now(void);
/* Returns the time of a stamp by the clock as it is set now. */
int64_t steady_time_of(int64_t stamp_us);
/* Converts a recent reading into the time of a clock that follows a step only once it has lasted ten minutes. */
int64_t steady_believed(int64_t wall_us);
/* Returns true if the clock shows times from *from_out to *until_out that are not believed yet. */
bool steady_is_pending(int64_t *from_out, int64_t *until_out);
/* Lowers a time to the present of any setting that the clock has had within the last span_us. What is kept for that long is
 * then not lost to a step forward. */
int64_t steady_cautious(int64_t now_us, int64_t span_us);

struct steady_report {
    int64_t from_us; /* The times of earlier stamps are not known. */
    /* When the clock got its present setting, or 0 if it had that at the start; and by how much it moved. */
    int64_t step_us, step_by_us;
};
/* Appends a line "stamp ahead" for each stretch from since_us on. Its stamps are so far ahead of the clock as it is set now. */
struct steady_report steady_describe(int64_t since_us, struct buf *out);

#endif
