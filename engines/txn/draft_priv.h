/* engines/txn/draft_priv.h: declarations shared by the files of the transaction engine. */
#ifndef MOON_TXN_DRAFT_PRIV_H
#define MOON_TXN_DRAFT_PRIV_H

#include "engines/graph/graph.h"
#include "engines/graph/store/ids.h"
#include "engines/txn/draft.h"
#include "shard/base/buf_array.h"
#include "shard/exec/engines.h"
#include "shard/exec/inverse.h"

#define EACH_SHARD(i, mask)                                                                        \
    for (uint64_t left = (mask), i; left != 0 && ((i) = (uint64_t)__builtin_ctzll(left), true);    \
         left &= left - 1)

/* An effect, a keyspace event or a request, kept for the commit. */
struct saved_args {
    struct saved_args *next;
    struct txn_key *key;
    union {
        uint32_t opcode;
        const struct cmd_spec *spec;
        struct {
            enum notify_class cls;
            const char *event;
        };
    };
    size_t bytes;
    uint32_t argc;
    struct bytes argv[];
};

enum copy_kind {
    COPY_NONE,    /* The stored value is read in place. */
    COPY_PARTIAL, /* See partial.c. */
    COPY_WHOLE,
};

/* A key that a transaction has named. */
struct txn_key {
    struct db_key key;
    struct overlay *overlay;
    /* `next` links the overlay's keys. `same_name` links all transactions' keys of this name in
     * engine_state.keys. */
    struct txn_key *next, *same_name;
    enum copy_kind kind;
    struct record *copy; /* In a whole copy, NULL means that the key is missing. */
    int64_t bytes;       /* The bytes that are counted for the copy. */
    size_t stored_bytes; /* The size in memory of the value that was read. */
    int64_t due_ms;      /* When the value that was read expires, or -1. */
    /* True if the key is checked for conflicts. False for a queue that only receives MQ PUBLISH
     * messages. */
    bool watched;
    uint8_t type_before; /* The key's enum value_type when it was first read. */
    bool was_absent, written, mounted;
    bool is_guest;    /* The key belongs to another node. */
    bool changed;     /* Another client has changed the key since it was first read. */
    bool stale;       /* Another client has changed the key since the partial copy was made. */
    bool needs_image; /* The commit makes history copy the value. */
    uint32_t pushes;
    struct partial {
        struct record *fetched; /* A set of the names of the elements that were copied. */
        /* The number of the value's elements that the partial copy lacks. */
        int64_t omitted;
        /* The copy has only the type and the expiry right, because a loan has changed elements. */
        bool is_outdated;
        uint64_t loan_steps; /* What the loans have cost so far. */
        size_t note_bytes;   /* The size of the last loan's inverse, which the next has too. */
        int64_t growth;      /* The bytes by which the value had grown in the last loan. */
        /* The RENAME that has brought the value here. It is still stored under that effect's key. */
        const struct saved_args *renamed;
    } partial;
    struct loan *loan; /* Set while the stored value itself is mounted (loan.c). */
    struct { /* What is needed to run the transaction's commands on this key again (redo.c). */
        struct saved_list commands;
        struct graph_new_ids new_ids;
        uint64_t cpu_ns;
        bool is_ruled_out;
        bool has_failed; /* A reply differed, and the transaction's changes to the key are gone. */
    } redo;
    uint8_t name[];
};

struct peek {            /* A key that was read without a txn_key (peek.c). */
    uint64_t hash, seen; /* `seen` is engine_state.changes at that time. */
    uint16_t slot;
};

/* The part of a transaction's draft that belongs to one shard, allocated in that shard's memory. */
struct overlay {
    struct inbox_link discarded;
    struct scope scope;
    struct shard *shard;
    struct engine_state *engine;
    struct txn_key *keys;
    struct saved_list effects, events, pushes;
    struct buf peeks;
    int64_t peeks_due_ms; /* When the first of their values expires. */
    size_t log_bytes;
    struct watched_predicate *predicates;
    uint32_t predicates_count;
    bool listens; /* It needs the engine to receive changes. */
    bool sees_expired;
    /* The databases that the transaction has emptied. All overlays have the same values. */
    bool has_flushed, has_flushed_all;
    uint64_t flushed[DATABASES_MAX / 64];
    bool swaps; /* The commit swaps the databases `swapped`. */
    uint8_t swapped[2];
};

struct engine_state {
    struct engine_host *host;
    struct table keys; /* The first txn_key of each name, for all open transactions. */
    struct watched_predicate *predicates;
    uint32_t overlays; /* The overlays that listen. */
    uint32_t deaf_overlays;
    struct sandbox *sandbox; /* Created on first use. */
    struct stamp *stamps;    /* Likewise. */
    uint64_t changes,
        flushed; /* The changes that it has counted, and that count at the last flush. */
};

/* ---- draft.c */
struct overlay *draft__overlay(struct draft *d, uint64_t shard);
/* Returns the first of all open transactions' keys with this name, in any database. */
struct txn_key *draft__first_named(const struct engine_state *e, const struct db_key *key);
struct txn_key *draft__find(const struct draft *d, const struct db_key *key);
/* Finds or adds the key, and leaves the thread using the slab allocator of the key's shard. Returns
 * NULL after an error reply. */
struct txn_key *draft__key(struct draft *d, const struct db_key *key, struct reply *reply);
static inline bool draft__is_flushed(const struct overlay *o, uint32_t db)
{
    return o->flushed[db / 64] >> db % 64 & 1;
}
/* The committed value; NULL if it is absent, expired or flushed by the transaction. */
struct record *draft__stored(const struct txn_key *k);
/* True if the key's stored value is on disk, so that draft__stored() would load it. */
bool draft__is_offloaded(const struct txn_key *k);
/* Values that are loaded while shards are held stay in memory meanwhile. Returns false after an error
 * reply if `bytes` of them are too much for the workspace or the process. */
bool draft__affords_loads(const struct draft *d, size_t bytes, struct reply *reply);
/* Returns the time against which the draft checks expiry, like exec_passed_ms(). */
static inline int64_t draft__passed_ms(const struct overlay *o)
{
    return o->sees_expired ? 0 : o->shard->run.now_ms;
}
/* Returns when a value that is read now stops being the same, or -1. */
static inline int64_t draft__due_ms(const struct record *r, int64_t now_ms)
{
    return record_is_due(r, now_ms) ? record_expire_ms(r) : record_due_ms(r);
}
/* Frees the overlay's newest key, if that is k and k is absent and unwritten. */
void draft__forget_absent(struct draft *d, struct txn_key *k);
void draft__drop_copy(struct txn_key *k);
/* Sets k->bytes. Copies count against the work budget, so no key is evicted to make space for
 * them. */
void draft__set_copy_bytes(struct txn_key *k, int64_t bytes);
struct saved_args *draft__save(struct draft *d, struct saved_list *list, const struct bytes *argv,
                               uint32_t argc);
/* Frees the entries of the list that belong to the key. */
void draft__drop_saved(struct draft *d, struct saved_list *list, const struct txn_key *k);
/* Checks that this many more bytes fit. Returns false after an error reply. */
bool draft__fits(struct draft *d, size_t bytes, struct reply *reply);
/* Expands to the two arguments of "%.*s" for an error message, cut to 256 bytes. */
#define SHOWN(text) (int)((text).len < 256 ? (text).len : 256), (const char *)(text).data

/* ---- commit.c */
void draft__reply_conflict(const struct overlay *o, struct reply *reply, const char *what,
                           struct bytes name, const char *how);
MUST_CHECK bool draft__apply(struct shard *s, const struct db_key *key, uint32_t opcode,
                             const struct bytes *args, uint32_t argc);

/* ---- sandbox.c */
void sandbox__free(struct sandbox *b);
/* Swaps *r with the key's record in the sandbox. Returns false if memory runs out. */
bool sandbox__exchange(const struct txn_key *k, struct record **r);
int64_t sandbox__mounted_bytes(const struct txn_key *k); /* 0 if the key is absent. */
/* Applies an effect to a mounted key without keeping it. `overlay` is the key's. */
inverse_effect sandbox__apply;
/* Applies the draft's effects on a mounted key. Returns false if memory runs out. */
bool sandbox__repeat_effects(struct txn_key *k, uint64_t *steps);
/* The circumstances in which a command first ran. */
struct origin {
    int64_t now_ms;
    struct rng rng;
    uint64_t cpu_ns;    /* The thread's CPU clock when the command began. */
    size_t reply_start; /* The offset of the command's reply in its buffer. */
};
/* Runs a command of one key like draft_run(), with the time and the random numbers of its first run. */
bool sandbox__run_again(struct draft *d, const struct request *rq, const struct origin *origin,
                        struct reply *reply);
/* Turns the partial copy of a written key into a whole one. Returns false after an error reply. */
bool sandbox__copy_whole(struct draft *d, struct txn_key *k, struct reply *reply);
/* Checks that the queue, in its state after the transaction, can accept this message and the
 * transaction's other ones. Returns false after an error reply. */
bool sandbox__may_push(struct draft *d, const struct saved_args *push, struct reply *reply);

/* ---- redo.c */
/* Keeps a command that has just run on k and on no other key, if k's type and the limits allow. */
void redo__keep(struct draft *d, struct txn_key *k, const struct request *rq,
                const struct origin *origin, const struct reply *reply);
/* From now on, any change of the key by another client is a conflict. */
void redo__rule_out(struct draft *d, struct txn_key *k);
bool redo__is_possible(const struct txn_key *k);
/* Runs the kept commands on the key's current value. k->changed stays set if a reply differs. */
void redo__run(struct draft *d, struct txn_key *k);
void redo__offer_ids(const struct exec *x, struct bytes name, struct graph_txn *t);

/* ---- loan.c */
/* Returns true if the command can and should run on a loan instead of a whole copy. */
bool loan__prepare(struct draft *d, struct txn_key *k, const struct record *stored,
                   const struct request *rq, int64_t now_ms);
/* Mounts the stored value with the draft's changes. Returns false if memory runs out. */
bool loan__begin(struct txn_key *k, struct arena *arena);
void loan__end(struct txn_key *k);

/* ---- partial.c */
/* Gives k a partial copy without elements, unless it has one. Returns false if none can be made. */
bool partial__begin(struct txn_key *k, const struct record *stored);
/* Makes or extends k's partial copy for this command. Returns false if it needs the whole value. */
bool partial__prepare(struct draft *d, struct txn_key *k, const struct record *stored,
                      const struct request *rq, int64_t now_ms);
/* Checks that k's copy may take this many bytes in all, within txn-max-bytes and the work budget. */
bool partial__may_grow(struct draft *d, const struct txn_key *k, size_t bytes);
/* Call after the command. If it replied with the length of the partial copy, corrects that to the
 * length of the whole value. */
void partial__correct(const struct txn_key *k, const struct request *rq, struct reply *reply);

/* Returns how many messages the transaction has removed from its partial copy of a queue. */
int64_t partial__acknowledged(const struct txn_key *k);

/* ---- partial_stream.c */
struct stream;
void partial__begin_stream(struct stream *copy, const struct stream *stored);
/* Adds to k's partial copy what the command can reach. Returns false if it needs the whole stream. */
bool partial__fetch_stream(struct draft *d, struct txn_key *k, const struct stream *stored,
                           const struct request *rq, int64_t now_ms);

/* ---- peek.c */
void peeks__note_change(struct engine_state *e, uint64_t hash);
bool peeks__hold(const struct overlay *o, struct reply *reply); /* False after an error reply. */
void peeks__close(struct engine_state *e);

/* ---- predicate.c */
/* If `change` is NULL, all keys of the database have changed. */
void predicates__changed(struct engine_state *e, uint8_t db, const struct engine_change *change);
/* Checks that no other client's write has affected the transaction's keyless reads. Returns false
 * after an error reply. */
bool predicates__hold(const struct overlay *o, struct reply *reply);
void predicates__free(struct overlay *o);

#endif
