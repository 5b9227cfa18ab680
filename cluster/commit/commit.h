/* cluster/commit/commit.h: the claims and the two-phase commit of a transaction over several
 * groups, as two state machines that do no I/O and read no clock. README.md has the protocol.
 *
 * A part is one group's share of a transaction, and lives in the table of that group's primary
 * (part.c). A round is the coordinator's side of one commit or one recovery (round.c). One thread
 * at a time may use a table or a round. */
#ifndef MOON_COMMIT_COMMIT_H
#define MOON_COMMIT_COMMIT_H

#include <stdatomic.h>

#include "shard/base/buf.h"
#include "shard/base/slot.h"

/* A part without a message for this long is dropped if it has not voted, and otherwise recovered.
 * While others wait for its keys, commit_table.lapse_ms is enough. */
#define COMMIT_SILENCE_MS 6000u
#define COMMIT_RECOVERY_PAUSE_MS 100u /* The pause between two attempts to recover a part. */

struct commit_id { /* Names one attempt of a transaction. It is never used again. */
    uint64_t origin, serial;
};

/* The numbers of the next three enums travel between nodes, and those of the stages are stored. */
enum commit_verb {
    COMMIT_NOTHING,
    COMMIT_VOTE,   /* Confirm the reads, and store the writes as PREPARED. */
    COMMIT_DECIDE, /* To the home: apply the writes, and store DECIDED. */
    COMMIT_ASK,    /* To the home: was the transaction decided? If not, it never will be. */
    /* The home's replicas have the decision. Apply the PREPARED writes, and end the claims. */
    COMMIT_APPLY,
    /* The last three verbs have no answer. */
    COMMIT_ABORT,
    COMMIT_END,   /* The replicas have the outcome, so forget the part. */
    COMMIT_LEAVE, /* The coordinator gives up, so recover the part. */
    COMMIT_VERBS
};
enum commit_answer {
    COMMIT_LOST, /* No answer came. The message may have had its effect, or may yet have it. */
    COMMIT_YES,
    COMMIT_NO,
    COMMIT_LATER, /* The message had no effect, because the node cannot act on it now. */
};
enum commit_stage { COMMIT_OPEN, COMMIT_PREPARED, COMMIT_DECIDED, COMMIT_APPLIED };

struct commit_message {
    enum commit_verb verb;
    struct commit_id id;
    uint16_t slot; /* The slot that names the addressed part. */
    /* Slots as uint16_t. For COMMIT_DECIDE they are those of the prepared parts. For COMMIT_VOTE
     * the home's precedes them. */
    struct bytes peers;
};
static inline bool commit_has_answer(enum commit_verb verb)
{
    return verb != COMMIT_NOTHING && verb < COMMIT_ABORT;
}

/* ---- The parts of one primary (part.c) */

struct commit_claim {
    uint64_t hash;
    uint16_t slot;
    uint32_t scope; /* For the host: the workspace of the key. */
};
struct commit_part { /* The host embeds this struct in its own. */
    struct commit_part *next;
    struct commit_id id;
    enum commit_stage stage;
    uint16_t slot; /* One of its slots, which has its record. */
    bool
        is_released; /* It knows that the decision is on the replicas, and its claims have ended. */
    bool is_inherited; /* It was rebuilt from its record. */
    bool writes;       /* The host sets this field when a command has an effect. */
    struct buf claims; /* Each entry is a struct commit_claim. */
    struct buf peers;  /* The peers of the message that made its record. */
    uint64_t due_ms;   /* When the part is dropped or recovered. */
    /* The host's allowance for a large transaction. It adds to `due_ms` while nobody waits. */
    uint32_t grace_ms;
};

enum commit_write { /* What the host logs for a part, as one atomic group. */
                    COMMIT_EFFECTS = 1 << 0, /* Apply the part's writes. */
                    /* Store a record of its stage and peers. A PREPARED record holds the writes too. */
                    COMMIT_STORE = 1 << 1,
                    COMMIT_ERASE = 1 << 2, /* Delete the record. */
                    /* Make the group depend on all earlier writes to the keys that the part has read. */
                    COMMIT_AFTER_READS = 1 << 3,
                    /* The same for the keys that it has only claimed, as a watched key is. */
                    COMMIT_AFTER_CLAIMS = 1 << 4,
};
struct commit_table;
struct commit_host {
    /* Returns true if what the part has read is unchanged, and there is room for its writes. */
    bool (*is_valid)(struct commit_table *t, struct commit_part *p);
    void (*write)(struct commit_table *t, struct commit_part *p, uint32_t what);
    /* Logs something without effect, which only a real primary can get to its replicas. */
    void (*mark)(struct commit_table *t, uint16_t slot);
    void (*lock)(struct commit_table *t, struct commit_claim claim, bool on);
    /* The part's writes can no longer be undone, so the host may tell others about them. */
    void (*announce)(struct commit_table *t, struct commit_part *p);
    /* Returns true if a request may be waiting for the part's keys. */
    bool (*is_awaited)(struct commit_table *t, struct commit_part *p);
    void (*free)(struct commit_table *t, struct commit_part *p);
};

#define COMMIT_BUCKETS 256u
struct commit_table { /* All but `host` starts as zero. */
    const struct commit_host *host;
    struct commit_part *bucket[COMMIT_BUCKETS];
    uint32_t lapse_ms; /* The host sets this field, to about a lease. */
    struct buf denied; /* The last struct commit_id of each origin to which COMMIT_ASK said no. */
    /* Any thread may read the remaining fields. */
    _Atomic uint32_t unconfirmed, inherited; /* The homes that have decided and are not released. */
    _Atomic uint32_t count[COMMIT_APPLIED + 1]; /* The number of parts in each stage. */
    _Atomic uint32_t pins[SLOT_COUNT];
};

struct commit_part *commit_find(const struct commit_table *t, struct commit_id id);
/* Returns true if a command of the transaction may create its part. Only the first may: a later one
 * would go on without the claims and writes that were lost. */
bool commit_may_open(bool is_first);
/* Returns true if the home of a transaction whose other parts vote early may be created. One of them
 * may have asked for it already: here, or at another owner if the host's map is newer than the
 * coordinator's was. */
bool commit_may_open_home(const struct commit_table *t, struct commit_id id, bool has_newer_map);
/* Returns true if a part may vote before the others have their claims. Its record keeps only the keys
 * that it has written through a failover. */
bool commit_may_vote_early(bool has_written_all_claims);
/* Adds a part, whose id and slot the caller has set. */
void commit_open(struct commit_table *t, struct commit_part *p, uint64_t now_ms);
/* Claims a key for an open part. The caller has seen that nobody has claimed it. */
void commit_claim(struct commit_table *t, struct commit_part *p, struct commit_claim claim);
/* Adds a part from its record, before a new primary serves. The caller has set all fields but
 * `next` and `due_ms`. */
void commit_rebuild(struct commit_table *t, struct commit_part *p);
/* Forgets all parts, because the node is no longer the primary. The records stay. */
void commit_clear(struct commit_table *t);

struct commit_reply {
    enum commit_answer answer;
    bool awaits_replicas; /* The answer may leave only when the replicas have all writes so far. */
};
/* Returns true if the message makes its part one that writes, even without effects. */
bool commit_names_writer(const struct commit_message *m);
/* Returns true if a primary may answer for a part that it does not have. Once it has let a slot go, the
 * next owner may get the part before this one learns of the move. */
bool commit_may_answer_absent(bool owns_slot, bool slot_may_have_left);
/* The caller is the primary, and has the message's part or may answer without it. */
struct commit_reply commit_take(struct commit_table *t, const struct commit_message *m,
                                uint64_t now_ms);
bool commit_is_due(struct commit_table *t, struct commit_part *p, uint64_t now_ms);
/* Drops the open parts that are due, and calls `recover` for the others that are. */
void commit_sweep(struct commit_table *t, uint64_t now_ms,
                  void (*recover)(void *ctx, struct commit_part *p), void *ctx);
/* Returns true if a reply may show a decision that the replicas lack, and so has to wait for them.
 * Claims hide such a decision, but not from a read that names no key, and a home that was rebuilt
 * has no claims. Any thread may call it. */
bool commit_may_leak(const struct commit_table *t, bool names_no_key);
/* Returns true while the slot must not change its owner. Any thread may call it. */
bool commit_holds_slot(const struct commit_table *t, uint16_t slot);
/* While no group takes COMMIT_VOTE or COMMIT_DECIDE, the data of groups for which this function
 * has returned true holds only whole transactions. Any thread may call it. */
bool commit_is_settled(const struct commit_table *t);

/* ---- The coordinator (round.c) */

/* Claims are awaited only in the order of the groups' ranks, which rules out deadlocks. `highest`
 * is the highest rank in which the transaction has a part, or -1. */
bool commit_may_wait(int32_t highest, int32_t rank);

/* The parts that are asked at once do not wait. Returns true if one that was refused may then do so.
 * `highest` is the highest rank that was not refused, or -1. */
bool commit_may_wait_after_all(int32_t highest, int32_t rank);

/* Returns true if the request is one group's, and so only as durable as any request there. */
bool commit_is_alone(uint32_t parts, bool names_several_groups);

struct commit_member {
    uint16_t slot;
    bool writes, has_voted;
    enum commit_verb verb;     /* What to send in this step. */
    enum commit_answer answer; /* The caller stores the answer here. */
};
enum commit_outcome { COMMIT_UNKNOWN, COMMIT_COMMITTED, COMMIT_ABORTED };
struct commit_round {
    struct commit_id id;
    struct commit_member *members;
    uint32_t count, home; /* `home` is an index, or `count` if no member writes. */
    enum { ROUND_NEW, ROUND_ASKS, ROUND_VOTES, ROUND_DECIDES, ROUND_APPLIES, ROUND_OVER } stage;
    bool is_recovery;
    bool knows_all; /* The members include every prepared part. */
    enum commit_outcome outcome;
    struct buf peers;
};
void commit_round_begin(struct commit_round *r, struct commit_id id);
/* Adds a part whose commands have all been answered. If any part has voted early, exactly those write
 * that its peers have named. */
void commit_round_add(struct commit_round *r, uint16_t slot, bool writes, bool has_voted);
void commit_round_recover(struct commit_round *r, const struct commit_part *p);
/* Takes the answers of the last step, and sets each member's next verb. The caller sends those,
 * waits for their answers and calls again. Returns false when the round is over. */
bool commit_round_step(struct commit_round *r);
struct commit_message commit_round_message(const struct commit_round *r, uint32_t member);
void commit_round_free(struct commit_round *r);

/* ---- The rules of the protocol. The simulation breaks each in turn, and must then fail. */

// clang-format off
#define COMMIT_RULES(X) \
    X(VOTE, "a part votes only when its replicas have PREPARED") \
    X(READS, "a part that only read votes only when its replicas have what it read") \
    X(MARKS, "the decision is atomic with the writes that the home has read") \
    X(DECIDE, "nobody hears of a commit before the home's replicas have DECIDED") \
    X(DONE, "a part reports its writes as applied only when its replicas have them") \
    X(ABSENCE, "an answer that rests on a missing record waits for the replicas") \
    X(FENCE, "a replaced primary cannot give such an answer") \
    X(HOLD, "a slot stays until the replicas have the outcome of its parts") \
    X(DRAIN, "a slot stays while it has claims") \
    X(REBUILD, "a new primary claims the keys of PREPARED records before it serves") \
    X(CONFIRM, "a part that only read is confirmed after the last command") \
    X(ONCE, "a part that was lost is never opened again") \
    X(KILL, "a home that answers 'aborted' aborts") \
    X(ORDER, "claims are awaited only in the order of the groups") \
    X(SETTLE, "a backup waits until no part is prepared") \
    X(HIDE, "the home keeps its claims until its replicas have DECIDED") \
    X(LEAK, "a reply that no claim guards waits for the replicas while they may lack DECIDED") \
    X(WATCH, "a watched key counts as read") \
    X(NAMES, "a request that names several groups waits for replicas, wherever its effects fall") \
    X(LAPSE, "a silent part gives way to those who wait for it") \
    X(EARLY, "a part votes early only if it has written every key that it has claimed") \
    X(DENIED, "a home that has answered 'aborted' is never opened afterwards") \
    X(RETURN, "a home is not opened if another owner may have answered for it") \
    X(REFUSED, "a part that was refused waits only if it outranks all that were not") \
    X(LEFT, "a primary that has let a slot go answers for no missing part of it")
// clang-format on
enum commit_rule {
#define COMMIT_RULE(name, text) RULE_##name,
    COMMIT_RULES(COMMIT_RULE)
#undef COMMIT_RULE
        COMMIT_RULE_COUNT
};
#ifdef MOON_TEST
extern uint32_t commit_broken_rules;
#define commit_keeps(name) (!(commit_broken_rules >> RULE_##name & 1u))
#else
#define commit_keeps(name) true
#endif

#endif
