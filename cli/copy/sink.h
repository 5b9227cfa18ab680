/* cli/copy/sink.h: a running node or cluster that data is written into: a pipeline to each primary, and commands routed by slot.
 * The first failure sticks, and nothing is sent twice. One thread uses a sink. */
#ifndef MOON_CLI_COPY_SINK_H
#define MOON_CLI_COPY_SINK_H

#include "cli/copy/snapshot.h"
#include "cli/members.h"
#include "cli/slot_set.h"

struct lane {
    struct peer *peer;
    uint32_t db, unanswered;
    /* For each unanswered command: whether it is a batch, a length, and the start of its key, for errors. */
    struct buf keys;
    size_t keys_read;
};
struct batch {       /* The keys of one slot and database that sink_load() has not sent yet. */
    struct buf text; /* The arguments of BACKUP.LOAD, in RESP. */
    size_t first_key_at, first_key_len; /* The first key's position in `text`, for errors. */
    uint32_t db, slot, keys;
};
struct sink {
    struct peer entry; /* The failures of all lanes stick to this one. */
    struct members members;
    bool has_databases; /* False for a cluster that has only database 0. */
    struct lane *lanes;
    size_t count;
    uint16_t lane_of[SLOT_COUNT];
    struct buf payload;
    struct batch batch;
    bool skips_refused; /* A command that the target does not take is counted instead. */
    bool
        may_pass; /* The failure may be over at the next try: a lost connection, a failover, a slot that has moved. */
    /* The keys of sink_load() that existed already, and the commands that were skipped. */
    uint64_t kept, refused;
    void (*tick)(void *ctx); /* If not NULL, it is called from time to time during long work. */
    void *tick_ctx;
};
/* Connects to the target of `like`, which was resolved. Never NULL. */
struct sink *sink_open(const struct peer *like);
void sink_close(struct sink *s);
static inline bool sink_is_ok(const struct sink *s)
{
    return s->entry.failure == CLI_OK;
}
#define EACH_LANE(l, s) for (struct lane *l = (s)->lanes; l < (s)->lanes + (s)->count; l++)

/* Queues a command for the primary of the key's slot, or for a lane. */
void sink_send(struct sink *s, uint32_t db, struct bytes key, const struct bytes *argv,
               uint32_t argc);
void sink_send_to(struct sink *s, struct lane *l, uint32_t db, const struct bytes *argv,
                  uint32_t argc);
/* Both queue the last key of a snapshot. The first replaces a key that exists. The second keeps it, and sends runs of one slot as
 * one command, which is much faster; only sink_drain() makes sure that they are sent. */
void sink_replace(struct sink *s, const struct snapshot *from);
void sink_load(struct sink *s, const struct snapshot *from, uint32_t slot);
void sink_apply(struct sink *s, const struct wal_record *u); /* The record must concern a key. */
bool sink_drain(struct sink *s);                             /* Waits for all replies. */
/* Drains the lane, sends one command and returns its reply, which may be an error. It lasts until the lane's next call. */
const struct resp_value *sink_call(struct sink *s, struct lane *l, uint32_t db,
                                   const struct bytes *argv, uint32_t argc);
#define SINK_CALL(s, l, db, ...)                                                                   \
    sink_call(s, l, db, (const struct bytes[]){__VA_ARGS__},                                       \
              sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes))
struct lane *sink_lane(struct sink *s, struct bytes key);
/* Tells whether an error is about the command itself, and not about the state of the target or the rights of the user. */
bool sink_error_is_final(struct bytes error);
/* Makes an error reply the sink's failure. `what` names the key or the definition. */
void sink_expect(struct sink *s, const struct resp_value *reply, struct bytes what);

uint64_t sink_count_keys(struct sink *s);
/* Counts the keys with this prefix, and deletes those for which `deletes`, which may be NULL, is true. */
typedef bool sink_deletes(void *ctx, uint32_t db, struct bytes key);
uint64_t sink_scan(struct sink *s, struct bytes prefix, sink_deletes *deletes, void *ctx);
/* The databases that have keys, by INFO, as bits. */
void databases_of(struct bytes info, uint64_t out[static 4]);

struct keys_text {
    char text[32];
};
struct keys_text keys_text(uint64_t count); /* Returns "1 key", "2 keys" and so on. */

struct bytes number_text(char text[static 24], int64_t n);
#define NUMBER(n) number_text((char[24]){0}, (int64_t)(n))

#endif
