/* engines/queue/queue.h: the message queue value type. It never reads a clock: a message is ready
 * once its deadline has passed, and no state has to change for that. Only effects (effects.h)
 * change a queue. */
#ifndef MOON_QUEUE_QUEUE_H
#define MOON_QUEUE_QUEUE_H

#include "shard/ds/idtree.h"
#include "shard/engine.h"

/* An id is a time in milliseconds, followed by this many bits of a sequence number. */
#define QUEUE_SEQ_BITS 20
#define QUEUE_NEVER INT64_MAX
/* Leases, delays and windows last at most ten years. */
#define QUEUE_SPAN_MAX_MS INT64_C(315360000000)
#define QUEUE_TRIGGER_BYTES_MAX (64u << 10)
#define QUEUE_BODY_BYTES_MAX (512u << 20)
#define QUEUE_ALARM_BYTES 128u /* The most that a struct queue_alarm takes, without its key. */

enum message_state {                   /* These numbers are logged, so they must never change. */
                     MESSAGE_DELAYED,  /* Never delivered; ready at due_ms. */
                     MESSAGE_RETURNED, /* Returned by NACK; ready at due_ms. */
                     MESSAGE_LEASED,   /* Leased to a consumer; ready again at due_ms. */
                     /* On its last allowed lease; becomes a dead letter at due_ms. */
                     MESSAGE_LAST_LEASE,
                     /* Never delivered; ready since it was pushed. */
                     MESSAGE_FRESH,
};
#define TIMED_STATES MESSAGE_FRESH

/* Copied verbatim into effects, so this layout is part of the WAL format. */
struct __attribute__((packed)) message_head {
    uint64_t id;
    int64_t due_ms;
    uint32_t deliveries;
    uint8_t state;
};
struct message {
    /* The number of the newest snapshot that has saved this message or does not need it. */
    uint32_t snapshot;
    uint32_t len;
    struct message_head head;
    uint8_t body[]; /* The fields and values, as a string list (see effects.h). */
};

struct dedup_head { /* Copied verbatim into effects, so this layout is part of the WAL format. */
    struct stream_id hash;
    uint64_t id; /* The message's id, which gives the time of its push. */
};
struct dedup {
    struct dedup_head head;
    uint32_t snapshot;
};

/* Copied verbatim into effects, so this layout is part of the WAL format. */
struct queue_settings {
    int64_t max_deliveries, max_len; /* 0 means no limit. */
    int64_t lease_ms, debounce_ms, dedup_window_ms;
};
extern const struct queue_settings queue_defaults;

struct queue {
    struct engine_value value;
    struct queue_settings settings;
    uint64_t last_id;
    struct idtree fresh, timed;         /* The messages by id. Each is in one of the two trees. */
    struct idtree by_due[TIMED_STATES]; /* The timed messages by {due_ms, id}. */
    struct idtree dedup_by_hash, dedup_by_id;
    size_t item_bytes;
    /* The trigger as a string list: either a message, or a user, a command and its arguments. Empty
     * if the queue has no trigger. */
    struct buf trigger;
    int64_t trigger_debounce_ms, trigger_due_ms;

    uint32_t snapshot;
    bool frozen, header_saved;
    uint64_t frozen_last_id;

    /* The remaining fields are local to this process. */
    struct queue_alarm *alarm;
    struct trigger_run *trigger_run;
    uint32_t trigger_depth; /* The length of the chain of triggers that caused the pending one. */
};
extern const struct engine_type queue_type;
extern const struct engine queue_engine;

/* Timers and triggers need a thread and connections, so the node supplies them (node/requests/queue). */
struct queue_edit;
struct queue_hooks {
    void (*committed)(struct queue *q, const struct exec *x, const struct db_key *key);
    /* A message that is ready at ready_ms was pushed to a queue with a trigger. */
    void (*pushed)(struct queue_edit *e, int64_t ready_ms);
    void (*freeing)(struct queue *q);
    /* Compaction has visited the queue, which may have a new address. */
    void (*compacted)(struct queue *q);
    /* Returns NULL, or the error that says why this queue's dead letters may be elsewhere. */
    const char *(*dead_doubt)(struct bytes key);
};
/* Set before data is loaded. It stays NULL in programs that only read queues. */
extern const struct queue_hooks *queue_hooks;
/* For a command on a draft: true if that is a TXN's, and not that of a MULTI or script across nodes.
 * engines/txn sets it. */
extern bool (*_Atomic queue_is_in_txn)(const struct exec *x);

static inline struct queue *queue_of(struct engine_value *v)
{
    return (struct queue *)(void *)v;
}
static inline uint64_t queue_len(const struct queue *q)
{
    return q->fresh.count + q->timed.count;
}
static inline bool queue_is_full(const struct queue *q, uint64_t more)
{
    return q->settings.max_len > 0 && queue_len(q) + more >= (uint64_t)q->settings.max_len;
}
static inline int64_t queue_id_ms(uint64_t id)
{
    return (int64_t)(id >> QUEUE_SEQ_BITS);
}
static inline struct stream_id queue_id_split(uint64_t id)
{
    return (struct stream_id){id >> QUEUE_SEQ_BITS, id & ((1u << QUEUE_SEQ_BITS) - 1)};
}
static inline struct bytes message_body(const struct message *m)
{
    return bytes_view(m->body, m->len);
}

/* ---- Reading. A function returns NULL if there is no such message. */

static inline void *queue_first(const struct idtree *t)
{
    return t->count > 0 ? t->first->entries[0].item : NULL;
}
void *queue_item_from(const struct idtree *by_id, uint64_t id);
struct message *queue_find(const struct queue *q, uint64_t id);
struct message *queue_message_from(const struct queue *q, uint64_t id);
struct message *queue_due_after(const struct queue *q, enum message_state state, int64_t now_ms);
uint64_t queue_count_due(const struct queue *q, enum message_state state, int64_t now_ms);
/* Finds up to `max` ready messages in delivery order: redeliveries first, then by the time they
 * became ready. */
uint32_t queue_ready(const struct queue *q, int64_t now_ms, struct message **out, uint32_t max);
int64_t queue_dedup_end_ms(const struct queue *q, const struct dedup *d);

/* ---- Changes, for effects.c. These return false, with nothing changed, if memory runs out. */

MUST_CHECK bool queue_try_add(struct queue *q, struct message_head head, struct bytes body);
MUST_CHECK bool queue_try_move(struct queue *q, struct message *m, struct message_head to);
void queue_remove(struct queue *q, struct message *m);
MUST_CHECK bool queue_try_remember(struct queue *q, struct dedup_head head);
void queue_forget(struct queue *q, struct dedup *d);

#endif
