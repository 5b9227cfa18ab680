/* cli/copy/sink.h: a sink is a running node or cluster that data is written into. It has one
 * pipeline (a lane) to each primary, and routes commands by slot. The first failure is kept, and
 * nothing is sent twice. One thread uses a sink. */
#ifndef MOON_CLI_COPY_SINK_H
#define MOON_CLI_COPY_SINK_H

#include "cli/copy/snapshot.h"
#include "cli/members.h"
#include "cli/slot_set.h"

struct lane {
    struct peer *peer;
    uint32_t db, unanswered;
    /* For error messages, each unanswered command has an entry here: whether it is a batch, a
     * length, and the start of its key. */
    struct buf keys;
    size_t keys_read;
    uint16_t first_slot;
    /* For place.c: the highest database that is known to exist, and a hash tag of this primary. */
    uint32_t last_db, receipt_tag;
    bool awaits_disk;
    uint64_t sum; /* The sum of the numbers with which queued commands were answered. */
};
struct batch {       /* The keys of one slot and database that sink_load() has not sent yet. */
    struct buf text; /* The arguments of BACKUP.LOAD, in RESP. */
    size_t first_key_at, first_key_len; /* The first key's position in `text`, for errors. */
    uint32_t db, slot, keys;
};
struct sink {
    struct peer entry; /* The initial connection. The failures of all lanes are also stored here. */
    struct members members;
    bool has_databases; /* False for a cluster that has only database 0. */
    struct lane *lanes;
    size_t count;
    uint16_t lane_of[SLOT_COUNT];
    struct buf payload;
    struct batch batch;
    /* A command that the target refuses is counted in `refused`, instead of failing the sink. */
    bool skips_refused;
    /* The failure may be transient: a lost connection, a failover, or a slot that has moved. */
    bool may_pass;
    /* The number of keys that sink_load() found already existing, and of commands that were
     * skipped. */
    uint64_t kept, refused;
    void (*tick)(void *ctx); /* If not NULL, it is called from time to time during long work. */
    void *tick_ctx;
};
/* Connects to the same, already resolved, address as `like`. Never returns NULL. */
struct sink *sink_open(const struct peer *like);
void sink_close(struct sink *s);
static inline bool sink_is_ok(const struct sink *s)
{
    return s->entry.failure == CLI_OK;
}
#define EACH_LANE(l, s) for (struct lane *l = (s)->lanes; l < (s)->lanes + (s)->count; l++)

/* Queues a command for the primary of the key's slot. sink_send_to() queues it for a given
 * connection. */
void sink_send(struct sink *s, uint32_t db, struct bytes key, const struct bytes *argv,
               uint32_t argc);
void sink_send_to(struct sink *s, struct lane *l, uint32_t db, const struct bytes *argv,
                  uint32_t argc);
/* Queues a command that is in RESP already. `what` names it in an error. */
void sink_send_encoded(struct sink *s, struct lane *l, struct bytes what, struct bytes command);
/* Both functions queue the snapshot's current key. sink_replace() overwrites an existing key.
 * sink_load() keeps it, and batches consecutive keys of one slot into one command, which is much
 * faster; only sink_drain() makes sure that they are sent. */
void sink_replace(struct sink *s, const struct snapshot *from);
void sink_load(struct sink *s, const struct snapshot *from, uint32_t slot);
/* Queues a WAL record, which must concern a key. */
void sink_apply(struct sink *s, const struct wal_record *u);
bool sink_drain(struct sink *s); /* Waits for all replies. */
/* Waits for the connection's outstanding replies, sends one command and returns its reply, which
 * may be an error. The reply is valid until the next call on that connection. */
const struct resp_value *sink_call(struct sink *s, struct lane *l, uint32_t db,
                                   const struct bytes *argv, uint32_t argc);
/* Reads the reply to a command that the caller has sent on a drained connection. */
const struct resp_value *sink_read(struct sink *s, struct lane *l);
#define SINK_CALL(s, l, db, ...)                                                                   \
    sink_call(s, l, db, (const struct bytes[]){__VA_ARGS__},                                       \
              sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes))
struct lane *sink_lane(struct sink *s, struct bytes key);
/* Tells whether an error is about the command itself, and not about the state of the target or the rights of the user. */
bool sink_error_is_final(struct bytes error);
/* If the reply is an error, makes it the sink's failure. `what` names the key or the definition. */
void sink_expect(struct sink *s, const struct resp_value *reply, struct bytes what);

uint64_t sink_count_keys(struct sink *s);
/* Counts the keys with this prefix, and deletes those for which `deletes`, which may be NULL, is true. */
typedef bool sink_deletes(void *ctx, uint32_t db, struct bytes key);
uint64_t sink_scan(struct sink *s, struct bytes prefix, sink_deletes *deletes, void *ctx);
uint64_t sink_scan_matching(struct sink *s, struct bytes pattern, sink_deletes *deletes, void *ctx);
/* Sets a bit for each database that has keys according to the INFO text. */
void databases_of(struct bytes info, uint64_t out[static 4]);

struct keys_text {
    char text[32];
};
struct keys_text keys_text(uint64_t count); /* Returns "1 key", "2 keys" and so on. */

struct bytes number_text(char text[static 24], int64_t n);
#define NUMBER(n) number_text((char[24]){0}, (int64_t)(n))

#endif
