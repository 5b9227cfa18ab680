/* node/data/cdc/slots.h: this node's CDC slots. A CDC slot is a named, persistent cursor that keeps
 * the WAL after it from being deleted; it is unrelated to hash slots. These functions run on the
 * reader thread. Those that return text return NULL or an error reply. */
#ifndef MOON_NODE_DATA_CDC_SLOTS_H
#define MOON_NODE_DATA_CDC_SLOTS_H

#include "node/data/cdc/feed.h"
#include "shard/resp/reply.h"

/* CDC slots whose names begin with this byte are hidden. They retain the WAL on behalf of the
 * group's CDC slots (member.c). */
#define CDC_BASE_SLOT "\x01"
#define ERR_NO_SLOT "ERR no such slot: CDC.SLOT LIST names them, CDC.SLOT CREATE makes one"
#define ERR_BUSY_SLOT "BUSYSLOT a slot of that name exists: read from it by @name, or drop it first"
#define ERR_CURSOR_TOO_OLD                                                                         \
    "CURSORTOOOLD this node's WAL does not have that position any more: empty your copy and read " \
    "again from cursor 0; CDC.SLOT CREATE keeps the WAL for a consumer"

extern _Atomic uint64_t cdc_max_lag_bytes;

MUST_CHECK bool cdc_slots_load(const struct cdc_log *log);
/* Marks CDC slots that lag too far as broken, and saves any changes. Returns false if saving
 * failed; the next call tries again. */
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
    int64_t lag_ms; /* -1 if unknown. */
    struct bytes cursor;
};
void cdc_slot_reply(struct reply *r, const struct slot_facts *f);
/* Appends the visible CDC slots to a reply, and returns their number. */
uint32_t cdc_slots_reply(const struct cdc_log *log, struct reply *r);
/* Publishes the INFO figures: those given for the group's CDC slots, combined with this node's. */
void cdc_slots_publish(uint32_t slots_count, uint32_t broken, uint64_t lag_bytes, uint64_t lag_ms);

#endif
