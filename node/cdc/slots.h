/* node/cdc/slots.h: named cursors that hold the log. On the reader's thread. What returns text returns NULL or the error. */
#ifndef MOON_NODE_CDC_SLOTS_H
#define MOON_NODE_CDC_SLOTS_H

#include "node/cdc/feed.h"
#include "shard/resp/reply.h"

#define CDC_NAME_MAX 64u
#define ERR_CURSOR_TOO_OLD                                                                         \
    "CURSORTOOOLD this node's log does not have that position any more: empty your copy and read " \
    "again from cursor 0; CDC.SLOT CREATE keeps the log for a consumer"

extern _Atomic uint64_t cdc_max_lag_bytes;

MUST_CHECK bool cdc_slots_load(const struct cdc_log *log);
/* Breaks those that lag too far, and saves what has changed. False: that failed, and is tried again by the next call. */
bool cdc_slots_upkeep(const struct cdc_log *log);
const char *cdc_slot_cursor(const char *name, struct cdc_cursor *out);
const char *cdc_slot_create(const struct cdc_log *log, const char *name,
                            const struct cdc_cursor *at);
const char *cdc_slot_advance(const struct cdc_log *log, const char *name,
                             const struct cdc_cursor *to);
const char *cdc_slot_drop(const struct cdc_log *log, const char *name);
void cdc_slots_reply(const struct cdc_log *log, struct reply *r);

#endif
