/* node/cluster/across/across_priv.h: declarations shared by the files of this folder. */
#ifndef MOON_NODE_CLUSTER_ACROSS_ACROSS_PRIV_H
#define MOON_NODE_CLUSTER_ACROSS_ACROSS_PRIV_H

#include "cluster/commit/commit.h"
#include "engines/txn/draft.h"
#include "node/cluster/placement/families.h"
#include "node/cluster/proxy/proxy_priv.h"
#include "node/core/cluster_hooks.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/dispatch/forward.h"
#include "shard/resp/value.h"

/* ---- The messages (wire.c). */

enum head_flag {
    HEAD_FIRST = 1 << 0,     /* These are the part's first items, which may create it. */
    HEAD_MAY_WAIT = 1 << 1,  /* The items wait for claimed keys instead of being refused. */
    HEAD_PEEKS = 1 << 2,     /* The part only reads, and claims nothing. */
    HEAD_ALONE = 1 << 3,     /* The request is one group's (commit_is_alone()). */
    HEAD_MAY_BLOCK = 1 << 4, /* The items read offloaded values at once, instead of STATUS_COLD. */
    /* The items run on the draft of the peer's open TXN, and there is no part. */
    HEAD_IN_TXN = 1 << 5,
    HEAD_OF_CLIENT = 1
        << 6, /* That TXN is a client's on the same worker. `id` has its id and index. */
    /* The claims are for the peer's next requests. With HEAD_PEEKS, from LEVEL_0_4 on, the reads are a batch's. */
    HEAD_PIPELINE = 1 << 7,
};
struct head { /* The first argument of @PART. The second has the items or the peers. */
    struct commit_id id;
    uint16_t slot;
    uint8_t verb; /* An enum commit_verb. COMMIT_NOTHING means that items follow. */
    uint8_t flags;
    /* For a verb: the low bits of the transaction's time in history, or 0. For items: the part's
     * `grace_ms`. */
    uint32_t time;
};
enum item_kind {
    ITEM_CLAIM, /* Claims the keys that are its arguments. */
    ITEM_CALL,  /* Runs a command on the draft. It has one result, the reply. */
    ITEM_FETCH, /* Has two results: a key's DUMP and its PEXPIRETIME. */
    /* Lends the draft a key of another group, a guest: its name, and its dump and expiry if any. */
    ITEM_GUEST,
    ITEM_RETURN,  /* Like ITEM_FETCH for a guest. Both results are empty if it is unchanged. */
    ITEM_DISMISS, /* Drops the guests and the effects on them. */
    ITEM_WATCH,   /* Checks the watched keys. Its argument is a struct watch_proof. */
    /* Makes a TXN's draft the part's. Its argument is empty for the peer's own TXN, and otherwise
     * the struct for_conn of a client on the same worker. Its result has the TXN's messages. */
    ITEM_ADOPT,
    /* Claims all keys, or those of the peer's workspace. In a part that peeks or a TXN it only allows
     * commands about all keys. Its argument is the coordinator's peer__layout(). */
    ITEM_ALL,
    /* The first has a guest's keyspace events as its result. The second raises them
     * on the key's own node, and has the key and that result as its arguments. */
    ITEM_EVENTS,
    ITEM_NOTIFY,
    /* No item follows, so a part other than the home may vote early. Its arguments
     * are the peers of a COMMIT_VOTE and the version of the coordinator's map. */
    ITEM_VOTE,
    ITEM_KINDS
};
/* How a call is to run. On the wire these bits share a byte with the protocol. */
enum item_flag {
    ITEM_IN_SCRIPT = 1 << 2,
    ITEM_ALLOWS_OOM = 1 << 3,
    ITEM_DECLARES_WRITES = 1 << 4, /* The script's flags say that it writes. */
    /* Nothing is written yet, so a refusal for lack of memory is a reply like any other. */
    ITEM_MAY_BE_REFUSED = 1 << 5,
    /* The call is a piece of another command, and is neither counted, logged nor tracked. */
    ITEM_IS_HELPER = 1 << 6,
    ITEM_IS_SILENT = 1 << 7, /* It raises no keyspace event. */
    /* With HEAD_PIPELINE: the request of this claim may list the whole value, or may write. */
    ITEM_LISTS = 1 << 2,
    ITEM_WRITES = 1 << 3,
};
struct item {
    uint8_t kind, db, proto, flags;
    uint32_t argc;
    const struct bytes *argv;
};
struct watch_proof {
    struct watch_ticket ticket; /* The watch of a client on the same node, if `keys` is 0. */
    uint64_t keys;              /* How many keys the peer itself must be watching. */
};
/* The reply is one string: a status, a byte of enum part_flag bits, and then chunks. A node that keeps
 * history adds its time as a chunk after the results. */
enum part_flag { PART_WRITES = 1 << 0, PART_HAS_VOTED = 1 << 1 };
enum status {
    STATUS_LOST = COMMIT_LOST,
    STATUS_YES = COMMIT_YES,     /* The chunks are the results. */
    STATUS_NO = COMMIT_NO,       /* Another attempt may succeed. */
    STATUS_LATER = COMMIT_LATER, /* The node does not serve those keys now. */
    STATUS_BUSY,                 /* A key is claimed. */
    STATUS_FINAL,                /* No attempt will succeed. The one chunk is the client's reply. */
    STATUS_COLD, /* Nothing has run, because values are being loaded. Send the items again. */
};
struct answer {
    enum status status;
    uint8_t flags;
    struct bytes chunks; /* Its data is NULL if the reply is not a part's. */
};

void wire__add_chunk(struct buf *out, struct bytes chunk);
/* These two take from the start of *in. They return false at its end, or if it is malformed. */
MUST_CHECK bool wire__take_chunk(struct bytes *in, struct bytes *out);
MUST_CHECK bool wire__take_item(struct bytes *in, struct arena *arena, struct item *out);
void wire__add_item(struct buf *out, const struct item *item);
void wire__add_request(void *buf, const struct request *rq); /* Adds its arguments as an item. */
struct answer wire__answer(const struct buf *reply); /* Has STATUS_LOST for an error or no reply. */
/* Returns the command of an ITEM_CALL, or NULL. */
const struct cmd_spec *wire__command(const struct bytes *argv, uint32_t argc);

/* ---- This node's parts (store.c). A part belongs to the thread that holds the shard of its slot. */

struct part {
    struct commit_part commit;
    struct draft draft;
    struct key_locks own; /* The hashes that the part has claimed. */
    uint64_t shards;      /* The shards of its record, claims and draft. */
    uint64_t claimed;     /* The shards of its claims. */
    uint64_t since_ms;
    int64_t time_ms; /* The time of its writes in history, or 0 for the time of the node. */
    uint64_t layout; /* If not 0, the part is valid only while the slots have these owners. */
    uint32_t scope;  /* The key_locks_scope() of its client's workspace. A rebuilt part has 0. */
    uint32_t origin; /* The mux_origin_of() its coordinator's node, or 0 if it was rebuilt. */
    uint32_t gaps_asked; /* claims.gaps_asked when it began. */
    bool lingers;        /* The sweep timer has seen it with its claims released. */
    bool peeks;
    bool claims_all;     /* It has the wide claim of its scope. */
    atomic_bool has_run; /* It is a pipeline's, and one of its requests has run. */
    bool is_in_doubt;    /* Requests for its keys are refused instead of waiting. */
    struct buf doubted;  /* The claims that are marked as in doubt. */
    /* While others may know of writes that it has yet to apply: its number among such parts, and its
     * neighbours on its shard. The number is otherwise 0. */
    uint64_t pending;
    struct part *older, *newer;
};
struct store_shard {
    struct commit_table table;
    struct timer sweep_timer;
    struct part *oldest, *newest;   /* The pending parts. */
    _Atomic uint64_t first_pending; /* The number of the oldest, or 0. */
};
extern struct across_store {
    struct store_shard shard[SHARDS_MAX];
    bool is_primary;
    atomic_bool awaits_gap; /* A claim of all keys waits, so no other part may take the next gap. */
    _Atomic uint32_t wide_claims;
    /* The numbers of the last part that has become pending, and of the last that a read awaits. */
    _Atomic uint64_t last_pending, last_awaited;
    _Atomic uint32_t pending_in[1 << 16]; /* Counts pending parts by the low bits of the scope. */
} store;
/* The error for which this thread has just found a part invalid, or empty. */
extern _Thread_local struct buf store__refusal;

#define EACH_STORE(s) for (struct store_shard *s = store.shard; s < store.shard + node.shards; s++)
#define EACH_PART_OF(p, s)                                                                         \
    for (uint32_t bucket = 0; bucket < COMMIT_BUCKETS; bucket++)                                   \
        for (struct commit_part *p = (s)->table.bucket[bucket]; p != NULL; p = p->next)
#define EACH_PART(p) EACH_STORE(each_store) EACH_PART_OF(p, each_store) /* All shards are held. */

static inline struct store_shard *store__of(uint16_t slot)
{
    return &store.shard[slot_shard(slot, node.shards)];
}
static inline struct shard *store__shard(uint16_t slot)
{
    return &node.workers[slot_shard(slot, node.shards)]->shard;
}
static inline _Atomic uint32_t *store__pending_in(uint32_t scope)
{
    return &store.pending_in[scope % COUNT_OF(store.pending_in)];
}
void store__init(void);
struct part *store__open(struct worker *w, const struct head *h, struct bytes scope);
/* Returns true if the key has a lock that is not a claim of p, which may be NULL. */
bool store__is_locked(const struct part *p, const struct db_key *key);
void store__claim(struct part *p, const struct db_key *key);
void store__claim_all(struct part *p); /* All shards are held, and it has no rival. */
/* Returns the oldest part that is in the way of a wide claim of the scope, other than `except`, or NULL. */
const struct part *store__rival(uint32_t scope, const struct part *except);
/* Applies an effect, and leaves the thread with the allocator of the key's shard. */
MUST_CHECK bool store__apply(const struct db_key *key, uint32_t opcode, const struct bytes *args,
                             uint32_t argc);
/* Claims the keys that the draft has used without a claim. Returns false if one is locked. */
bool store__claim_draft(struct part *p);
bool store__has_written_claims(const struct part *p);
void store__set_pending(struct part *p, bool on);
/* Drops all parts, and on a primary rebuilds them from their records. All shards are held. */
void store__reset(bool is_primary);
/* For a node outside a cluster that has replayed a primary's WAL. Applies the PREPARED records whose
 * ids are in `committed`, counts the others, and appends the ids of the DECIDED records. Returns
 * false if memory runs out. */
MUST_CHECK bool store__finish(struct bytes committed, struct buf *decided, uint32_t *prepared);
void store__note_doubt(struct part *p);

/* ---- Serving @PART (serve.c). */

struct across_conn { /* The state of a connection. */
    struct attempt *attempt;
    uint64_t left_ticks; /* If its script was undone and runs again across nodes: when it began. */
    uint32_t pop_depth;  /* How many keys its last pop has had to try. */
    struct served {      /* For a peer: a part that it has left behind. One may still be applied. */
        struct head head;
        uint64_t shards; /* The part's shards, or 0 if the entry is free. */
    } served[2];
    struct contender *waiter; /* Its place among those that wait for a claimed key, or NULL. */
    /* The last pending part that its request number `awaits_for` has to wait for. */
    uint64_t awaits, awaits_for;
    /* For a peer: the part of a pipeline's batch. It may have been freed (pipeline.c). */
    struct part *batch;
    struct commit_id batch_id;
    uint64_t claimed_ms; /* When a pipeline last asked for claims. */
};
struct across_conn *across__conn(struct conn *c);
extern const struct cmd_spec *serve__keyless; /* A step with this command waits for no lock. */
void serve__init(void);
/* Returns that connection of w, or NULL if it has closed. */
struct conn *serve__find_conn(const struct worker *w, struct for_conn of);

/* ---- Pipelines that run as batches (pipeline.c). */
bool pipeline__takes(const struct conn *c, const struct request *rq);
void pipeline__offer(struct proxy_job *j,
                     const struct request *rq); /* For a request that it takes. */
bool pipeline__has_claim(const struct conn *c,
                         const struct request *rq); /* For a peer's request. */
admit_step pipeline__admit; /* Runs a peer's admitted request, if that belongs to a batch. */
/* The caller of these two holds the shards of the keys. */
bool pipeline__may_claim(struct conn *c, struct bytes items);
void pipeline__open(struct conn *c, struct part *p);

/* ---- The order of those that wait (order.c), on their connection's worker. */
void order__init(void);
/* Returns the first of the keys for which somebody has waited longer than c, or NULL. */
const struct db_key *order__first_awaited(struct conn *c, const struct buf *keys);
bool order__postpones(struct conn *c, const struct buf *keys); /* Makes c wait for such a key. */
/* A part of that node has lapsed. Its other claims that wait now would each keep their key as long. */
void order__note_silence(uint32_t origin);
bool order__is_forsaken(struct conn *c); /* Returns true for such a claim of a peer. */
void order__leave(struct across_conn *own);
void order__tidy(struct worker *w); /* Call it at the end of each iteration. */

/* ---- Recovery (recover.c), on worker 0. */
void recover__note_part(uint16_t slot); /* Starts the sweeps. The caller holds the slot's shard. */
/* Reports that a part's coordinator is gone. Any worker may call it. */
void recover__leave(struct worker *w, const struct head *part);
void recover__close(struct worker *w);

/* ---- The coordinator (attempt.c). A request runs on a fiber, as a series of attempts. */

struct member { /* One group of an attempt. */
    struct member *next;
    uint16_t group, slot;
    int32_t rank;
    struct topo_id node;
    bool has_part, writes, has_voted;
    bool may_write;   /* One of the items that are yet to be sent may write. */
    bool is_named;    /* ITEM_VOTE has named it as a part that writes. */
    bool is_due;      /* It gets the next message. One without items keeps its part from lapsing. */
    struct buf items; /* The items that are yet to be sent. */
    struct buf targets; /* For each of their results, the struct buf * that takes it. */
    struct buf reply;
};
struct queued_call {
    struct request rq;
    uint8_t proto;
    const char *denied; /* The error of a command that the user may no longer run, or NULL. */
    struct buf *reply;  /* In the current attempt. */
    struct condition condition; /* Such calls come first, and have no place in the reply. */
};
enum failure { FAILED_NOT, FAILED_RETRY, FAILED_FINAL };
struct attempt {
    struct worker *worker;
    struct conn *conn; /* NULL once the client has gone. */
    struct runner *runner;
    void (*run)(struct attempt *a);
    struct attempt *next_ready;
    bool is_ready, has_begun, is_done;
    struct proxy_job *job; /* The job that the fiber waits for. */
    struct timer timer;
    struct arena arena;
    /* The request: one command, or the data commands of an EXEC. Each is a struct queued_call. */
    struct buf calls;
    uint32_t conditions; /* So many of the calls are conditions of EXEC. */
    uint32_t pend;
    bool is_exec, is_blocking;
    bool was_unblocked; /* CLIENT UNBLOCK has ended the wait. */
    bool was_killed;    /* SCRIPT KILL has ended its script. */
    bool has_receipt;   /* Another node has forwarded the request with a ticket. */
    bool commits_txn;   /* The request is TXN COMMIT, whose client handles a conflict. */
    bool is_in_txn;     /* The request is one command of an open TXN. */
    bool is_orderly;    /* It has met others, and so asks the groups one after the other. */
    bool replies_early; /* It may end at the decision, and leave the rest to a job. */
    bool has_socket;
    bool wants_all; /* The next attempt claims all keys before it begins. */
    /* The line that it leads, waits in or runs (batch.c), or NULL. */
    struct line *line;
    struct attempt *next_in_batch;
    struct family_use use; /* The keys that the request has used in the last attempt. */
    /* A batch is running its commands, has written its reply, or has failed. */
    enum { BATCH_NONE, BATCH_RUNS, BATCH_DONE, BATCH_FAILED } batch;
    struct draft *draft; /* For a TXN: its share on this node, until a part has adopted that. */
    uint8_t item_flags;  /* The enum item_flag bits of the items that are queued now. */
    struct work_memory memory; /* The copies of the request and the replies count as work. */
    size_t request_bytes, result_bytes, item_bytes;
    size_t fetched_bytes; /* The largest `result_bytes` of its earlier tries. */
    struct buf wanted;    /* The names, as chunks, that the next attempt claims before it begins. */
    struct buf batons;    /* The ids of the nodes that have woken it, while it has their batons. */
    uint64_t began_ticks; /* When the request began, or its script did in place. */
    uint64_t resumed_ms;  /* When its fiber last began to run, or 0. */
    uint64_t script_since_ms; /* When its script began, plus the time that others made it wait. */
    struct buf reply;
    /* The remaining fields belong to the current attempt. */
    struct commit_id id;
    struct slotmap *map;
    struct member *members;  /* In the order of their ranks. */
    struct attempt *running; /* Whose commands run: this attempt's, or a member's of its batch. */
    struct buf messages;     /* What the scripts have published, as items. */
    struct scratch *scratch;
    struct gathering *gatherings; /* The commands whose replies are yet to be merged. */
    uint64_t touched_ms;          /* When all its parts last got a message. */
    int64_t time_ms;              /* The latest time that a part has reported, or 0. */
    bool names_several;           /* A command names keys of several groups. */
    bool peeks;
    bool is_complete;    /* All its items are queued. */
    bool has_met_others; /* It has failed because of another transaction. */
    bool meets_cut;      /* It needs a node whose link is cut, and so claims nothing more. */
    bool is_unknown;     /* Its commit may or may not have happened. */
    enum failure failure;
    struct buf error;          /* With a failure: the reply if there is no further attempt. */
    struct commit_round round; /* Only a recovery keeps its round here. */
};
#define EACH_MEMBER(m, a) for (struct member *m = (a)->members; m != NULL; m = m->next)
#define EACH_REQUEST(of, batch) for (struct attempt *of = batch; of != NULL; of = of->next_in_batch)
#define ACROSS_OOM_ERROR                                                                           \
    "OOM out of memory: too many requests across nodes are under way. Retry with fewer at once"
#define ACROSS_TOO_LARGE                                                                           \
    "ERR transaction too large: one node's share is over txn-max-bytes. Split it, or raise that "  \
    "setting"
#define BUSY_ERROR "TRYAGAIN The command did not run, because other transactions kept its keys"
#define ACROSS_PATIENCE_MS 10000u /* A request is retried for this long. */

extern struct across_stats {
    _Atomic uint64_t commits, retries, waits, refusals, recoveries, batched, undos, trips,
        pipeline_trips;
} across_stats;
enum shortcut { /* Each saves round trips, and changes no reply. DEBUG WITHOUT-SHORTCUT turns one off. */
                SHORTCUT_NONE,
                SHORTCUT_BATCH,       /* A pipeline goes to all its nodes at once. */
                SHORTCUT_PEEK,        /* Reads are validated instead of claimed. */
                SHORTCUT_LINE,        /* The requests on a hot key commit together. */
                SHORTCUT_IN_PLACE,    /* A script that may need other nodes begins on one. */
                SHORTCUT_EARLY_VOTE,  /* Parts vote with their last items. */
                SHORTCUT_EARLY_REPLY, /* The client has its reply before the parts have applied. */
};
extern _Atomic enum shortcut across_lacks;
static inline bool across_uses(enum shortcut s)
{
    return likely(across_lacks != s);
}
extern _Atomic enum commit_verb across_held_verb; /* Set by DEBUG HOLD-COMMITS. */
#define HOLD_BATCH                                                                                 \
    COMMIT_VERBS /* That value holds the batches of pipelines once they have their claims. */

/* Returns NULL if memory runs out. `run` starts in the next loop iteration. */
struct attempt *attempt__new(struct conn *c, void (*run)(struct attempt *a));
/* Counts the request and its results against the work budget. Returns false if they do not fit. */
MUST_CHECK bool attempt__fits(struct attempt *a);
/* Charges its stack and Lua state to its workspace. The allocator charges all else. */
void attempt__charge_runner(struct attempt *a);
/* Frees c's state. Its attempt, if it has one, runs to its end without it. */
void attempt__forget(struct conn *c);
uint64_t attempt__now_ms(const struct attempt *a);
void attempt__sleep(struct attempt *a, uint32_t ms);
void attempt__suspend(struct attempt *a); /* Sleeps without a time limit. */
void attempt__yield(struct attempt *a);   /* Gives other clients a turn while a script computes. */
void attempt__wake(struct attempt *a);    /* Ends its sleep. */
/* Submits the job, and suspends the fiber until it is done or the client has gone. The reply of
 * each fragment is then in its `taker`. */
void attempt__await(struct attempt *a, struct proxy_job *j);
/* Sends a command to the primary of a slot, or with NO_SLOT to this node. Its reply replaces `out`. */
void attempt__ask(struct attempt *a, uint16_t slot, const struct bytes *argv, uint32_t argc,
                  struct buf *out);
struct shard *attempt__script_shard(struct attempt *a);
struct attempt *attempt__of_script(const struct shard *s);

/* ---- A client's request (request.c). */
/* Returns an attempt with a copy of the request, or NULL after refusing it. */
struct attempt *request__take(struct conn *c, const struct request *rq,
                              void (*run_fiber)(struct attempt *a));
/* Runs the requests of a batch in one transaction. Returns true if it is committed. */
bool request__try_batch(struct attempt *a, struct attempt *batch, bool is_retry);

/* ---- Batches on hot keys (batch.c). */
/* Returns true if a batch has run the request. Otherwise the caller makes an attempt of its own, and
 * then calls batch__hand_over(), which starts the requests that have joined it. */
bool batch__join(struct attempt *a);
void batch__hand_over(struct attempt *a);
void batch__close(void);

/* ---- The steps of an attempt (steps.c). After a failure they do nothing. */
struct commit_id steps__new_id(void);
struct fragment *steps__add_message(struct proxy_job *j, struct topo_id to, struct head head,
                                    struct bytes body);
/* Sends a verb that has no answer. If the channel is gone, the part recovers by itself. */
void steps__tell(const struct proxy_client *p, struct topo_id to, struct head head);
void steps__begin(struct attempt *a);
void steps__fail(struct attempt *a, enum failure failure, const char *error);
void steps__fail_with(struct attempt *a, enum failure failure, struct bytes wire);
struct member *steps__member(struct attempt *a, uint16_t slot);
/* Queues an item for the group of `slot`. steps__flush() appends its results to `first` and
 * `second`, of which as many are set as it has results. */
void steps__queue(struct attempt *a, uint16_t slot, const struct item *item, struct buf *first,
                  struct buf *second);
bool steps__have_written(const struct attempt *a);
/* Returns the time that the request gets in addition for moving so many bytes. */
uint32_t steps__grace_ms(size_t bytes);
/* Returns true if the next steps__flush() will keep idle parts from lapsing. */
bool steps__touch(struct attempt *a);
bool steps__flush(struct attempt *a); /* Returns false if the attempt has failed. */
/* Commits the attempt and publishes its messages, or aborts it. Returns true for a commit. */
bool steps__commit(struct attempt *a);
void steps__end(struct attempt *a);
/* Drives a round to its end. of[i] is the group of the round's member i. */
void steps__run_round(struct attempt *a, struct commit_round *r, struct member **of);

/* ---- The outcome of a commit whose home was lost (outcome.c). */
extern struct cmd_spec outcome__command; /* @OUTCOME */
void outcome__init(void);
void outcome__remember(struct commit_id id, enum commit_outcome outcome);
/* Asks a prepared part until it knows, or the time is up. */
enum commit_outcome outcome__find(struct attempt *a, struct member *prepared);

/* ---- Running one command in an attempt (command.c). */
void command__init(void);
/* Sends what is queued, and completes the replies. Returns false if the attempt has failed. */
bool command__finish(struct attempt *a);
/* Begins a reply that command__finish() merges from those of up to `most` calls. */
struct proxy_job *command__gather(struct attempt *a, job_merge *merge, uint32_t most,
                                  const struct reply *reply);
void command__gather_from(struct attempt *a, struct proxy_job *j, uint16_t slot, struct item call);
/* Returns true if the command uses the keys that it names and no others, in one database. */
bool command__fits_draft(const struct request *rq);
/* `out` has the command's reply after the next command__finish(), until which rq must stay valid. */
void command__run(struct attempt *a, const struct request *rq, uint8_t proto, struct buf *out);
/* Returns the item of a command that serves `like`. One of another name is a helper. `how` is the
 * protocol and any enum item_flag bits. */
struct item command__call(const struct request *like, uint8_t how, const struct bytes *argv,
                          uint32_t argc);
/* Queues a command whose key is argv[1], in the database of `like`. Returns a scratch buffer for its reply. */
#define COMMAND_QUEUE(a, like, flags, ...)                                                         \
    command__queue(a, like, 2 | (flags), command__scratch(a), 1,                                   \
                   (const struct bytes[]){__VA_ARGS__},                                            \
                   COUNT_OF(((const struct bytes[]){__VA_ARGS__})))
struct buf *command__queue(struct attempt *a, const struct request *like, uint8_t how,
                           struct buf *out, uint32_t key, const struct bytes *argv, uint32_t argc);
/* Sends what is queued. An error in `reply` then ends the attempt. */
void command__must_succeed(struct attempt *a, const struct buf *reply);
bool command__is_pop(const struct cmd_spec *spec);
bool command__is_null(const struct buf *reply);
struct bytes command__text(const struct buf *reply); /* Returns the content of a bulk string. */
struct resp_value command__parse(struct arena *arena, const struct buf *reply);
/* Returns an empty buffer. command__free_scratch() frees those made since a->scratch was `until`. */
struct buf *command__scratch(struct attempt *a);
void command__free_scratch(struct attempt *a, const struct scratch *until);

/* ---- SORT with patterns (sort.c). */
void sort__run(struct attempt *a, const struct request *rq, struct reply *reply);

/* ---- Commands about all keys (all.c). */
void all__claim(struct attempt *a);
void all__run(struct attempt *a, const struct request *rq, struct reply *reply);
/* Runs the command on a group's draft. Returns false if its error must end the attempt. */
bool all__answer(struct worker *w, struct draft *d, const struct request *rq, struct reply *reply);

/* ---- Scripts (script.c, undo.c). */
void undo__init(void);
void undo__close(void);
void scripts__init(void);
/* Returns true if the declared keys, if there are any, share a hash tag. */
bool scripts__have_one_tag(struct worker *w, const struct request *rq);
/* Notes whether that script, hash or function is likely to need other nodes in its next call. */
void scripts__note(struct bytes script, bool roams);
void scripts__run(struct attempt *a, const struct request *rq, uint8_t proto, struct buf *out);
/* Sends the messages that were kept as items. */
void scripts__publish(struct shard *s, struct bytes messages, struct arena *arena);

/* ---- WATCH (watch.c). */
void watched__queue(struct attempt *a); /* Queues the claims and checks of the watched keys. */
void watched__show_to_agent(struct attempt *a);

/* ---- Blocking commands (wake.c). */
void wake__init(void);
const struct cmd_spec *wake__find(struct bytes name); /* Finds a peer's command that waits. */
/* For a read of streams: writes each stream's last ID to `ends`, and puts it in place of a "$". */
void wake__note_ends(struct attempt *a, struct request *rq, struct buf *ends);
/* Waits for at most `ms` until one of the request's keys may have something, and notes the
 * batons that it gets. Returns false if CLIENT UNBLOCK has ended the wait; an
 * error of that is then in a->reply. */
bool wake__await(struct attempt *a, const struct request *rq, struct bytes ends, uint64_t ms);
void wake__pass(struct attempt *a); /* Passes its batons on. */

/* ---- What node/cluster/ways calls. */
/* Returns true for a script that is not to run in place, because it may need other nodes. */
bool across_wants_script(struct conn *c, const struct request *rq);
/* Returns true for a SORT whose patterns may name the keys of any group. */
bool across_wants_sort(const struct conn *c, const struct request *rq);
/* Returns true for a command about all keys that can be a transaction across nodes. */
bool across_covers(const struct conn *c, const struct request *rq);
/* Runs the request, which may be an EXEC, as a transaction across nodes, and answers it later. */
void across_start(struct conn *c, const struct request *rq);
/* Runs a command of c's TXN on the transaction's shares of several nodes, and answers it later. */
void across_run_in_txn(struct conn *c, const struct request *rq);
void across_note_query(struct conn *c, const struct request *rq); /* For each request of a TXN. */
admit_step across_ask_in_txn; /* Takes a peer's request that has that argument. */
/* Commits c's TXN, which has shares on several nodes, and answers rq later. */
void across_commit_txn(struct conn *c, const struct request *rq);
/* Remembers the keys of a WATCH. `is_here` says that c itself watches them. */
void across_note_watch(struct conn *c, const struct request *rq, bool is_here);
/* Sends a WATCH to the primaries of its keys. */
void across_watch(struct conn *c, const struct request *rq);
/* Takes a peer's request if it is one of the commands of node/cluster/across, and otherwise does nothing. */
admit_step across_peer_command;
/* A read that names no key meets no claim. So it waits for the writes that are on their way to this
     * node, and that a client may know of. Returns true if it has been postponed or refused. */
bool across_stops_read(struct conn *c);
bool across_may_span(const struct conn *c);

/* ---- The hooks of `across` (node/core/cluster_hooks.h). */
bool across_is_on(const struct conn *c);
bool across_asks_shares(const struct conn *c, const struct cmd_spec *spec);
bool across_threatens(const struct draft *d);
bool across_may_leak(bool names_no_key);
bool across_holds_slot(uint16_t slot);
bool across_is_settled(void);
bool across_hold(uint64_t token);
bool across_release(uint64_t token);
bool across_is_held(void);
bool across_has_part_of(uint64_t mono_ms);
void across_loaded(struct worker *w);

#endif
