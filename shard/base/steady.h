/* shard/base/steady.h: protects the node against steps of the wall clock. A step of more than a
 * second is detected by comparing with the monotonic clock. Any thread may call these functions.
 * Until steady_start() they return the wall clock's time.
 *
 * A stamp is a timestamp as the WAL records it. Stamps follow a step forward. After a step back
 * they keep running, and are then ahead of the clock. So stamps order all changes and preserve the
 * intervals between them. All times are in microseconds. */
#ifndef MOON_BASE_STEADY_H
#define MOON_BASE_STEADY_H

#include "shard/base/buf.h"

struct steady_memory { /* This state must survive a restart. */
    int64_t lead_us;   /* How far WAL timestamps are ahead of the clock. */
    int64_t since_us;  /* The first timestamp to which lead_us applies. */
    /* A range of unreliable wall clock times: the clock showed them twice, or showed them after a
     * step that was not trusted yet. */
    int64_t doubt_from_us, doubt_until_us;
};
void steady_start(struct steady_memory remembered, void (*remember)(struct steady_memory));
struct steady_memory steady_recall(void);
/* Reports a timestamp found in the WAL, so that new timestamps do not fall behind it. */
void steady_reach(int64_t stamp_us);

/* Converts a recent reading of the wall clock to a WAL timestamp. */
int64_t steady_stamp(int64_t wall_us);
int64_t steady_stamp_now(void);
/* Converts a WAL timestamp to wall clock time, under the clock's current setting. */
int64_t steady_time_of(int64_t stamp_us);
/* Converts a recent wall clock reading to trusted time, which follows a clock step only after the
 * new setting has lasted ten minutes. */
int64_t steady_believed(int64_t wall_us);
/* Returns true if the clock's last step is not trusted yet. The times that it has shown since then
 * are *from_out to *until_out. */
bool steady_is_pending(int64_t *from_out, int64_t *until_out);
/* Returns the earliest current time under any setting that the clock has had in the last span_us,
 * but at most now_us. Use it for retention periods, so that a step forward does not expire data
 * early. */
int64_t steady_cautious(int64_t now_us, int64_t span_us);

struct steady_report {
    int64_t from_us; /* Timestamps before this one cannot be converted to wall clock time. */
    /* When the clock stepped to its current setting, and by how much. step_us is 0 if it has had
     * that setting since startup. */
    int64_t step_us, step_by_us;
};
/* Appends a line "stamp ahead" for each period between clock steps, from since_us on. `stamp` is
 * the period's first timestamp, and `ahead` is how far its timestamps are ahead of the current
 * clock. */
struct steady_report steady_describe(int64_t since_us, struct buf *out);

#endif
