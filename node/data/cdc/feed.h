/* node/data/cdc/feed.h: a feed reads the changes after a cursor, merging the WALs of the node's shards
 * into whole transactions. It runs on the reader thread. */
#ifndef MOON_NODE_DATA_CDC_FEED_H
#define MOON_NODE_DATA_CDC_FEED_H

#include "node/data/cdc/change.h"
#include "node/data/cdc/cursor.h"

struct cdc_log { /* This node's WAL. */
    struct journal_set *set;
    struct io *io;
    /* Returns the LSN up to which a WAL that is still being written may be read. Recovery keeps
     * everything below that LSN. */
    uint64_t (*visible)(uint32_t log);
};

/* Returns the start of the stream: the beginning of the checkpoint if `with_snapshot`, otherwise
 * the WAL just after it. */
void cdc_origin(const struct cdc_log *log, bool with_snapshot, struct cdc_cursor *out);
/* Computes the WAL bytes after the cursor. Returns false if the cursor is not within the known WAL
 * files. */
MUST_CHECK bool cdc_lag(const struct cdc_log *log, const struct cdc_cursor *c, uint64_t *bytes_out);

struct cdc_feed;
/* This and cdc_feed_next() return RC_NOTFOUND if that part of the WAL is gone. After any error
 * except RC_AGAIN, the feed can only be closed. */
MUST_CHECK enum rc cdc_feed_open(const struct cdc_log *log, const struct cdc_cursor *from,
                                 struct cdc_feed **out);
/* Returns the changes of the next transaction, possibly none. The caller may modify them until
 * the next call. RC_AGAIN means that no complete transaction is available yet. */
MUST_CHECK enum rc cdc_feed_next(struct cdc_feed *f, struct buf **changes_out);
/* Returns the position after the changes returned so far. */
const struct cdc_cursor *cdc_feed_cursor(const struct cdc_feed *f);
/* Call it when a feed is kept for later. All those share a part of the process's memory, beyond
 * which this one frees its buffers, and reads its frames again when it goes on. */
void cdc_feed_rest(struct cdc_feed *f);
void cdc_feed_close(struct cdc_feed *f);

#endif
