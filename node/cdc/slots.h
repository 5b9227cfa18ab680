/* node/cdc/slots.h: named cursors that hold the log. On the reader's thread. What returns text returns NULL or the error. */
#ifndef MOON_NODE_CDC_SLOTS_H
#define MOON_NODE_CDC_SLOTS_H

#include "node/cdc/feed.h"
#include "shard/resp/reply.h"

/* Slots whose names begin so are hidden: they hold the log for the slots of the group (member.c). */
#define CDC_BASE_SLOT "\x01"
#define ERR_NO_SLOT "ERR no such slot: CDC.SLOT LIST names them, CDC.SLOT CREATE makes one"
#define ERR_BUSY_SLOT "BUSYSLOT a slot of that name exists: read from it by @name, or drop it first"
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
bool cdc_slot_exists(const char *name);
void cdc_slots_drop_hidden(const struct cdc_log *log, bool (*is_needed)(const char *name));

struct slot_facts {
    const char *name, *scope;
    bool broken, in_snapshot;
    uint64_t lag_bytes;
    int64_t lag_ms; /* -1: not known */
    struct bytes cursor;
};
void cdc_slot_reply(struct reply *r, const struct slot_facts *f);
uint32_t cdc_slots_reply(const struct cdc_log *log, struct reply *r); /* returns how many */
/* For INFO: these figures of the group's slots, together with those of the node's. */
void cdc_slots_publish(uint32_t slots_count, uint32_t broken, uint64_t lag_bytes, uint64_t lag_ms);

#endif
