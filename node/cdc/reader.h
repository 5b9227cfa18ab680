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
    CDC_SLOT_LIST
};
enum cdc_start { CDC_FROM_CURSOR, CDC_FROM_ORIGIN, CDC_FROM_END, CDC_FROM_SLOT };

struct cdc_request {
    enum cdc_verb verb; /* CDC_SUBSCRIBE only finds and checks the cursor */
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
    bool moved;
    /* The worker's. */
    void (*done)(struct worker *w, struct cdc_job *job);
    struct conn *conn; /* NULL: nobody waits for it any more */
    uint32_t home;
    /* The reader's. */
    struct cdc_job *next;
    struct cdc_feed *feed;
    uint64_t until_ms;
};

/* On a worker. Starts the thread if need be, and gives it the node's log. NULL, or why there is nothing to read. */
const char *cdc_reader_start(struct worker *w);
/* After a start. `done` is called on worker `home`, in a later pass. */
void cdc_reader_submit(struct cdc_job *job);

#endif
