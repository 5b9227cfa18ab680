/* node/data/cdc/reader.h: the reader thread, which reads the WAL for all consumers of this node.
 * Workers submit requests as jobs. The thread runs them in slices and posts each result back to
 * its worker. */
#ifndef MOON_NODE_DATA_CDC_READER_H
#define MOON_NODE_DATA_CDC_READER_H

#include "node/core/worker.h"
#include "node/data/cdc/event.h"
#include "node/data/cdc/slots.h"

enum cdc_verb {
    CDC_READ,
    CDC_SUBSCRIBE,
    CDC_SLOT_CREATE,
    CDC_SLOT_ADVANCE,
    CDC_SLOT_DROP,
    CDC_SLOT_LIST,
    /* CDC_PART_FIND and the verb after it occur only in the internal command CDC.PART. */
    CDC_PART_FIND,
    CDC_PART_ARRIVAL
};
enum cdc_start { CDC_FROM_CURSOR, CDC_FROM_ORIGIN, CDC_FROM_END, CDC_FROM_SLOT };

enum cdc_route {
    CDC_OF_NODE,   /* The request is about this node's own WAL and CDC slots. */
    CDC_OF_STREAM, /* The request is about the stream of a group or cluster (coordinator.h). */
    /* A coordinator asks for this node's share of a group's or cluster's stream (member.h). */
    CDC_OF_MEMBER
};

struct cdc_request {
    enum cdc_route route;
    /* The cursor for CDC_OF_STREAM and CDC_OF_MEMBER. `cursor` then holds the progress in a
     * snapshot. */
    struct stream_cursor stream;
    uint32_t group, node; /* This node's group and node numbers, in cluster mode. */
    /* If not 0, this node is asked as a replica, for the changes up to this tick. */
    uint64_t until_tick;
    enum cdc_verb verb; /* CDC_SUBSCRIBE only resolves and validates the cursor. */
    enum cdc_start start;
    struct cdc_cursor cursor; /* When the job is done, this is the position after its events. */
    char slot[CDC_NAME_MAX + 1];
    struct cdc_view view;
    int64_t limit, block_ms; /* block_ms is -1 for no wait and 0 for no timeout. */
};

struct room_wait { /* When the same events first and last found no room. */
    uint64_t first_ms, last_ms;
};

struct cdc_job {
    struct cdc_request rq;
    atomic_bool hurried; /* The worker sets this to make the job finish now. */
    /* The job's result is in this field and the following ones. */
    const char *error;
    struct buf out; /* The events, or the list of CDC slots. */
    uint64_t events;
    bool moved, has_more;
    struct buf text; /* Storage for a formatted `error`. */
    /* The worker sets these fields. */
    void (*done)(struct worker *w, struct cdc_job *job);
    struct conn *conn; /* NULL if the client no longer waits for the job. */
    uint32_t home;
    /* Only the reader thread uses these fields. */
    struct cdc_job *next;
    struct cdc_feed *feed;
    uint64_t until_ms, ticket;
    uint64_t retry_ms; /* It rests until then. */
    struct room_wait room_wait;
    uint64_t fitting_events; /* If not 0, the transaction after so many events does not fit. */
};
enum progress { JOB_DONE, JOB_WAITS, JOB_GOES_ON };
/* True if the job has enough events for one reply. */
bool cdc_job_is_full(const struct cdc_job *job);
/* Makes what was added to job->text the job's error. */
enum progress cdc_job_end_with_text(struct cdc_job *job);
void cdc_request_format_cursor(const struct cdc_request *rq, struct buf *out);
#define CDC_NO_MEMORY "OOM there is no memory to read the WAL: "

/* Starts the reader thread, if necessary, and gives it the node's WAL. Call it on a worker.
 * Returns NULL, or the error if the WAL cannot be read. */
const char *cdc_reader_start(struct worker *w);
/* Submits a job, after cdc_reader_start(). Its `done` is later called on worker `home`. */
void cdc_reader_submit(struct cdc_job *job);
/* Posts a finished job back to its worker, from any other thread. */
void cdc_job_return(struct cdc_job *job);

/* ---- Functions for use on the reader thread. */
MUST_CHECK enum rc cdc_reader_feed(const struct cdc_cursor *cursor, struct cdc_feed **out);
enum progress cdc_reader_fail(struct cdc_job *job, enum rc rc);
/* Call it if a job's first events do not fit. Returns true if it should try again, because batches of other consumers
 * are on their way. It then rests for a moment. */
bool cdc_reader_awaits_room(struct cdc_job *job, struct room_wait *w);
/* Ends a job without events whose next ones cdc_add_events() has refused with rc. job->rq must have the position after them. */
enum progress cdc_reader_refuse_events(struct cdc_job *job, enum rc rc);
/* Handles a failure of cdc_add_events() for the transaction that job->feed has just returned. */
enum progress cdc_reader_step_back(struct cdc_job *job, enum rc rc);

#endif
