/* engines/txn/draft.h: what an open transaction has read and written. Nobody else sees any of it until draft_commit().
 *
 * One thread at a time uses a draft. The caller holds the shards that a call is about; if they are several, all of them.
 *
 * A key of a draft is watched from its first use. It is read in place, or has a partial or a whole
 * copy (enum copy_kind). Commands run on the copies, and their effects are saved. The commit admits
 * the writes, checks for conflicts, and applies the effects, all without releasing a shard.
 *
 * Invariants:
 * - Every key with an effect is watched. A commit fails if a watched key has changed or expired,
 *   or if a change could have altered the answer to a predicate.
 * - Effects contain no clock reading and no random choice, so the commit writes what the commands
 *   replied.
 * - The effects on all shards form one transaction in the WAL. */
#ifndef MOON_TXN_DRAFT_H
#define MOON_TXN_DRAFT_H

#include "shard/base/budget.h"
#include "shard/base/scope.h"
#include "shard/engine.h"
#include "shard/exec/shard.h"

extern const struct engine txn_engine;

struct txn_settings {
    _Atomic int64_t keys_max, bytes_max;
    _Atomic int64_t idle_s; /* 0 means no limit. */
};
extern struct txn_settings txn_settings;

/* What a draft has to know of queues. */
struct draft_queues {
    const struct cmd_spec *push;
    /* Returns true if the push would succeed after `ahead` other messages, or else replies with the
     * error. */
    bool (*may_push)(struct exec *x, uint32_t ahead);
};

struct draft {
    struct shard *const *shard; /* All shards of the node. */
    const struct draft_queues *queues;
    struct scope scope; /* The client's workspace. The remaining fields start zeroed. */
    struct overlay *overlay[SHARDS_MAX];
    /* Bit sets of the shards with an overlay, and of those with something to commit. */
    uint64_t shards, written;
    uint32_t flags;     /* It has CMD_DENYOOM if the commit may need memory. */
    uint32_t documents; /* The number of written keys that an index covers. */
    int64_t keys, bytes;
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
/* Keeps an MQ PUBLISH, which the commit runs as a push. The queue is not watched. False as above. */
bool draft_keep_push(struct draft *d, const struct request *rq, struct reply *reply);
/* Keeps a PUBLISH for the caller, who sends it after the commit. No shard is held. False as above. */
bool draft_keep_message(struct draft *d, const struct request *rq, struct reply *reply);
void draft_each_message(const struct draft *d, void (*each)(void *ctx, const struct request *rq),
                        void *ctx);

/* A read that names no keys. */
struct predicate {
    enum { PREDICATE_NAMES, PREDICATE_INDEX, PREDICATE_DATABASE } kind;
    uint8_t db;
    struct bytes
        text; /* The pattern of the names after the draft's scope, or the name of the index. */
};
struct predicate predicate_of(const struct draft *d, const struct request *rq);
bool draft_watches(const struct draft *d, const struct predicate *p); /* No shard is held. */
void draft_watch(struct draft *d, const struct predicate *p);
/* Replies to KEYS, SCAN or DBSIZE: `committed`, their reply outside of the transaction, with the draft's changes. */
void draft_list_keys(const struct draft *d, const struct request *rq, struct bytes committed,
                     struct reply *reply);

/* True if the search reads a key that the draft has written. Only `own` is held. */
bool draft_changes_search(const struct draft *d, struct shard *own, const struct request *rq);
/* True if the request reads series or graphs that it does not name, and the draft has written one
 * that could change the answer. No shard is held. */
bool draft_is_hidden_from(const struct draft *d, const struct request *rq);
/* Between these two calls, the search's index shows the draft's versions of its documents. All
 * shards are held. The first returns false after replying an error; the second must still follow. */
MUST_CHECK bool draft_show_documents(struct draft *d, const struct request *rq,
                                     struct reply *reply);
void draft_withdraw_documents(const struct draft *d, const struct request *rq);

/* Visits its keys until `each` says false, and returns that. No shard is held. */
bool draft_each_key(const struct draft *d, bool (*each)(void *ctx, const struct db_key *key),
                    void *ctx);
/* What the commit would add. A partial copy counts whole, so the bytes may be some too many. */
void draft_growth(const struct draft *d, int64_t *keys_out, int64_t *bytes_out);
/* Returns false after an error reply. */
MUST_CHECK bool draft_commit(struct draft *d, uint64_t txid, struct reply *reply);

/* Empties the draft. No shard is held: each frees its part in draft_collect(). */
void draft_discard(struct draft *d);
void draft_collect(struct shard *s);

#endif
