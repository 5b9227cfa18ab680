/* node/cdc/feed.h: the changes behind a cursor, transaction by transaction. On the reader's thread. */
#ifndef MOON_NODE_CDC_FEED_H
#define MOON_NODE_CDC_FEED_H

#include "node/cdc/change.h"
#include "node/cdc/cursor.h"

struct cdc_log { /* of this node */
    struct journal_set *set;
    struct io *io;
    uint64_t (*visible)(
        uint32_t log); /* of the generation being written: recovery keeps all below it */
};

/* Where the stream begins: with the checkpoint, or behind it. */
void cdc_origin(const struct cdc_log *log, bool with_snapshot, struct cdc_cursor *out);
/* Bytes of log behind the cursor. False: it does not lie in the logs that are known. */
MUST_CHECK bool cdc_lag(const struct cdc_log *log, const struct cdc_cursor *c, uint64_t *bytes_out);

struct cdc_feed;
/* RC_NOTFOUND, of both: that part of the log is gone. After an error but RC_AGAIN the feed can only be closed. */
MUST_CHECK enum rc cdc_feed_open(const struct cdc_log *log, const struct cdc_cursor *from,
                                 struct cdc_feed **out);
/* The changes of the next transaction, perhaps none; the caller's to change until the next call. RC_AGAIN: none is whole yet. */
MUST_CHECK enum rc cdc_feed_next(struct cdc_feed *f, struct buf **changes_out);
const struct cdc_cursor *cdc_feed_cursor(const struct cdc_feed *f); /* behind what was given out */
void cdc_feed_close(struct cdc_feed *f);

#endif
