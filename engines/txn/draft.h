/* engines/txn/draft.h: what an open transaction has read and written. Nobody else sees any of it until draft_commit().
 *
 * One thread at a time uses a draft. The caller holds the shards that a call is about; if they are several, all of them.
 *
 * A key of a draft is watched from its first use. It is read in place, or has a partial or a whole
 * copy (enum copy_kind). Commands run on the copies, and their effects are saved. The commit admits
 * the writes, checks for conflicts, and applies the effects, all without releasing a shard.
 *
 * Invariants:
 * - Every key with an effect is watched. A commit fails if a watched key has expired, if one has
 *   changed and its commands would now reply otherwise (redo.c), or if a change
 *   could have altered the answer to a predicate.
 * - Effects contain no clock reading and no random choice, so the commit writes what the commands
 *   replied.
 * - The effects on all shards form one transaction in the WAL. */
#ifndef MOON_TXN_DRAFT_H
#define MOON_TXN_DRAFT_H

#include "shard/base/memory/budget.h"
#include "shard/base/scope.h"
#include "shard/engine.h"
#include "shard/exec/shard.h"

extern const struct engine txn_engine;

struct txn_settings {
    _Atomic int64_t keys_max, bytes_max;
    _Atomic int64_t idle_s; /* 0 means no limit. */
};
extern struct txn_settings txn_settings;

/* The queue functions that a transaction needs for MQ PUBLISH. */
struct draft_queues {
    const struct cmd_spec *push;
    /* Returns true if the push would succeed after `ahead` other messages, or else replies with the
     * error. */
    bool (*may_push)(struct exec *x, int64_t ahead);
};

/* A workspace may keep thousands of transactions open, so each asks the work budget in steps of this
 * size. */
#define DRAFT_TENANT_STEP_BYTES (8u << 10)

struct draft {
    struct shard *const *shard; /* All shards of the node. */
    const struct draft_queues *queues;
    struct scope scope;  /* The client's workspace. The remaining fields start zeroed. */
    bool is_interactive; /* It belongs to a TXN. */
    bool sees_expired;   /* Its client has sent CLIENT IMPORT-SOURCE ON. */
    /* The draft is a part of a transaction across nodes, and so has no limit on its keys. */
    bool is_part;
    /* Nobody else can change its keys, so the writes of other clients need not be watched. */
    bool is_alone;
    /* The next command is called by a script, and that script has the flag allow-oom. */
    bool is_in_script, allows_oom;
    /* The next command is a piece of another, so that no statistics and no slow log show it. */
    bool is_helper;
    bool is_silent; /* The next command raises no keyspace event. */
    int64_t now_ms; /* If not 0, the time at which all its commands run, as those of a script do. */
    bool has_run;   /* The last command ran, even if its reply was an error. */
    bool has_no_limit; /* Only the work budget limits its size, and txn-max-bytes does not. */
    struct overlay *overlay[SHARDS_MAX];
    /* Bit sets of shards: those on which the transaction has state (an overlay), and those with
     * writes to commit. */
    uint64_t shards, written;
    uint32_t flags;     /* Includes CMD_DENYOOM if the commit may need memory. */
    bool may_grow;      /* It has written more than deletions, perhaps without CMD_DENYOOM. */
    uint32_t documents; /* The number of written keys that an index covers. */
    int64_t keys, bytes;
    /* The offloaded values that its running command has loaded, or all commands of a part. */
    size_t loaded_bytes;
    struct work_memory memory;
    struct saved_list {
        struct saved_args *first, *last;
    } messages; /* The messages of PUBLISH. */
};

/* Runs a command whose keys are on `shards`. Returns false if it replied with an error after which
 * the draft must not be committed. */
bool draft_run(struct draft *d, uint64_t shards, const struct request *rq, struct reply *reply);
/* During draft_run(), returns true if this is one of the command's keys. */
bool draft_is_mounted(const struct draft *d, const struct db_key *key);
/* Buffers an MQ PUBLISH, which the commit runs as MQ PUSH. The queue is not watched for conflicts.
 * Returns false in the same cases as draft_run(). */
bool draft_keep_push(struct draft *d, const struct request *rq, struct reply *reply);
/* Buffers a PUBLISH, which the caller sends after the commit. No shard needs to be held. Returns
 * false in the same cases as draft_run(). */
bool draft_keep_message(struct draft *d, const struct request *rq, struct reply *reply);
void draft_each_message(const struct draft *d, void (*each)(void *ctx, const struct request *rq),
                        void *ctx);

/* A read that names no keys, such as KEYS or a search. It is checked for conflicts like a predicate
 * lock. */
struct predicate {
    enum { PREDICATE_NAMES, PREDICATE_INDEX, PREDICATE_DATABASE } kind;
    uint8_t db;
    struct bytes
        text; /* The key pattern (without the workspace prefix), or the name of the index. */
};
struct predicate predicate_of(const struct draft *d, const struct request *rq);
/* No shard needs to be held. */
bool draft_watches(const struct draft *d, const struct predicate *p);
void draft_watch(struct draft *d, const struct predicate *p);
/* Replies to KEYS, SCAN or DBSIZE inside a transaction. `committed` is the command's reply on the
 * committed data, to which the transaction's own changes are applied. */
void draft_list_keys(const struct draft *d, const struct request *rq, struct bytes committed,
                     struct reply *reply);

/* Returns true if the search covers a key that the transaction has written. Only the shard `own`
 * needs to be held. */
bool draft_changes_search(const struct draft *d, struct shard *own, const struct request *rq);
/* Returns true if the request reads series or graphs without naming them, and would miss a write of
 * this transaction that could change its answer. No shard needs to be held. */
bool draft_is_hidden_from(const struct draft *d, const struct request *rq);
/* Makes the search's index show the transaction's own versions of documents, until
 * draft_withdraw_documents(). All shards must be held. Returns false after an error reply; the
 * withdrawal is required even then. */
MUST_CHECK bool draft_show_documents(struct draft *d, const struct request *rq,
                                     struct reply *reply);
void draft_withdraw_documents(const struct draft *d, const struct request *rq);

/* Calls `each` for the transaction's keys. Stops and returns false if `each` does. No shard needs
 * to be held. */
bool draft_each_key(const struct draft *d, bool (*each)(void *ctx, const struct db_key *key),
                    void *ctx);
/* Computes the keys and bytes that the commit would add. A partial copy is counted in full, so the
 * bytes may be overestimated. */
void draft_growth(const struct draft *d, int64_t *keys_out, int64_t *bytes_out);
/* Runs the transaction's commands again on the graphs, vector sets and queues that others have
 * changed (redo.c). draft_commit() begins with this. */
void draft_catch_up(struct draft *d);
/* Returns false after an error reply. */
MUST_CHECK bool draft_commit(struct draft *d, uint64_t txid, struct reply *reply);

/* ---- The parts of a transaction across nodes (node/cluster/across). */

/* Like draft_run(), but a command's own error is a reply like any other. */
MUST_CHECK bool draft_try(struct draft *d, uint64_t shards, const struct request *rq,
                          struct reply *reply);
/* Makes the commit check keys that the caller has just read outside the draft. draft_each_key() visits
 * them without their names. */
void draft_note_peeks(struct draft *d, const struct db_key *keys, size_t count);
/* Returns the number of the draft's keys if it has written all, and all in one database. Otherwise 0. */
int64_t draft_count_if_all_written(const struct draft *d);
/* The two halves of draft_commit(). The keys must stay locked between them, and the caller opens
 * the transaction in the WALs. The first returns false after an error reply, and the second if the
 * allocator refused a value. */
MUST_CHECK bool draft_may_commit(struct draft *d, struct reply *reply);
MUST_CHECK bool draft_apply(const struct draft *d, bool announces);
/* Sends the keyspace events that draft_apply() has held back. */
void draft_announce(const struct draft *d);
/* Visits what draft_apply() would log, in order. */
typedef void draft_effect(void *ctx, const struct db_key *key, uint32_t opcode,
                          const struct bytes *args, uint32_t argc);
void draft_each_effect(const struct draft *d, draft_effect *each, void *ctx);
/* Turns the buffered MQ PUBLISH messages into effects. Their queues must be locked. Returns false after
 * an error reply. */
MUST_CHECK bool draft_run_pushes(struct draft *d, struct reply *reply);
bool draft_has_predicates(const struct draft *d);
/* Returns true if committing `writer` could change what the predicates of `d` have read. All shards
 * must be held. */
bool draft_is_threatened_by(const struct draft *d, const struct draft *writer);
bool draft_has_key(const struct draft *d, const struct db_key *key);
/* Empties a database in the draft, or all databases if `db` is -1. All shards must be held, and all
 * keys locked until the commit. */
void draft_flush(struct draft *d, int32_t db);
bool draft_has_flushed(const struct draft *d, uint8_t db);
/* Makes the commit swap two databases, under the same conditions. The draft must have nothing else. */
void draft_swap(struct draft *d, uint8_t a, uint8_t b);
/* Returns true for the effect of a flush or a swap. Only the database of its key is set. */
static inline bool draft_is_about_all_keys(uint32_t opcode)
{
    return opcode == OP_FLUSHDB || opcode == OP_FLUSHALL || opcode == OP_SWAPDB;
}
/* A draft_effect that applies such an effect to one shard. */
void draft_apply_to_all_keys(void *shard, const struct db_key *key, uint32_t opcode,
                             const struct bytes *args, uint32_t argc);
/* A guest is a key of another node that exists only in the draft. It begins as absent. Returns false
 * after an error reply. */
MUST_CHECK bool draft_add_guest(struct draft *d, const struct db_key *key, struct reply *reply);
/* Takes the guest's current value as its original one. */
void draft_settle_guest(struct draft *d, const struct db_key *key);
/* These two carry the keyspace events of a key from one draft to another that has written the key. */
typedef void draft_event(void *ctx, uint32_t cls, const char *name, const struct bytes *fields,
                         uint32_t count);
void draft_each_event(const struct draft *d, const struct db_key *key, draft_event *each,
                      void *ctx);
void draft_add_event(struct draft *d, const struct db_key *key, uint32_t cls, struct bytes name,
                     const struct bytes *fields, uint32_t count);
bool draft_has_written(const struct draft *d, const struct db_key *key);
void draft_drop_guests(struct draft *d); /* Also drops their effects. */

/* Empties the draft without holding any shard. Each shard frees its own part later, in
 * draft_collect(). */
void draft_discard(struct draft *d);
void draft_collect(struct shard *s);

#endif
