/* node/cdc/reader.h: the thread that reads the log, and the jobs that workers give it. */
#ifndef MOON_NODE_CDC_READER_H
#define MOON_NODE_CDC_READER_H

#include "node/cdc/event.h"
#include "node/cdc/slots.h"
#include "node/worker.h"

enum cdc_verb {
    CDC_READ,
    CDC_SUBSCRIBE,
    CDC_SLOT_CREATE,
    CDC_SLOT_ADVANCE,
    CDC_SLOT_DROP,
    CDC_SLOT_LIST,
    CDC_PART_FIND, /* These two only in CDC.PART. */
    CDC_PART_ARRIVAL
};
enum cdc_start { CDC_FROM_CURSOR, CDC_FROM_ORIGIN, CDC_FROM_END, CDC_FROM_SLOT };

enum cdc_route {
    CDC_OF_NODE,   /* this node's log and slots */
    CDC_OF_STREAM, /* the stream of a group or a cluster: coordinator.h */
    CDC_OF_MEMBER  /* this node's part in that: member.h */
};

struct cdc_request {
    enum cdc_route route;
    struct stream_cursor stream; /* of the last two routes; `cursor` then is its local part */
    uint32_t group, node;        /* this node's, in cluster mode */
    uint64_t until_tick;         /* not 0: a replica is asked, up to there */
    enum cdc_verb verb;          /* CDC_SUBSCRIBE only finds and checks the cursor */
    enum cdc_start start;
    struct cdc_cursor cursor; /* afterwards: behind the events */
    char slot[CDC_NAME_MAX + 1];
    struct cdc_view view;
    int64_t limit, block_ms; /* block_ms -1: no wait; 0: for ever */
};

struct cdc_job {
    struct cdc_request rq;
    atomic_bool hurried; /* by the worker: end it now */
    /* The result. */
    const char *error;
    struct buf out; /* events, or the list of slots */
    uint64_t events;
    bool moved, has_more;
    char text[300]; /* may hold the error */
    /* The worker's. */
    void (*done)(struct worker *w, struct cdc_job *job);
    struct conn *conn; /* NULL: nobody waits for it any more */
    uint32_t home;
    /* The reader's. */
    struct cdc_job *next;
    struct cdc_feed *feed;
    uint64_t until_ms, ticket;
};
enum progress { JOB_DONE, JOB_WAITS, JOB_GOES_ON };

/* On a worker. Starts the thread if need be, and gives it the node's log. NULL, or why there is nothing to read. */
const char *cdc_reader_start(struct worker *w);
/* After a start. `done` is called on worker `home`, in a later pass. */
void cdc_reader_submit(struct cdc_job *job);
void cdc_job_return(struct cdc_job *job); /* to its worker, from any other thread */

/* ---- on the reader's thread */
MUST_CHECK enum rc cdc_reader_feed(const struct cdc_cursor *cursor, struct cdc_feed **out);
enum progress cdc_reader_fail(struct cdc_job *job, enum rc rc);

#endif
