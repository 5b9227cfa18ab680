/* node/dispatch/multishard_priv.h: what multishard.c, split.c and wait.c offer to the files about requests and answers. */
#ifndef MOON_NODE_DISPATCH_MULTISHARD_PRIV_H
#define MOON_NODE_DISPATCH_MULTISHARD_PRIV_H

#include "node/dispatch/dispatch_priv.h"

struct multishard_call { /* one of several commands that go together: write_batch.c */
    const struct cmd_spec *spec;
    uint32_t argc, wire_bytes;
};
/* For a command that is dealt to several shards. Arguments and keys are views, copied here; shard_of: by element, as
 * merge; hashes of the keys by shard, in their order. */
struct multishard_plan {
    const struct request *rq;
    struct bytes *const *argv; /* by shard; argc 0: no part there */
    const uint32_t *argc;
    uint64_t *const *hashes; /* NULL: about all keys */
    uint16_t *const *slots;
    const uint32_t *keys;
    struct merge *merge;                /* taken */
    const uint32_t *pend;               /* its place in the order of replies; NULL: a new one */
    uint64_t counted;                   /* bits: shards that have counted what it finds there */
    const struct multishard_call *call; /* by shard, with one key each; NULL: it is one command */
    uint32_t calls;
};
void multishard__start(struct worker *w, struct conn *c, const struct multishard_plan *plan);
/* SCHED of a peer's, in the order of its other requests. */
void multishard__prefetch(const struct tx_part *p);
void multishard__arrive(struct worker *w, const struct queued *q);
void multishard__answered(struct worker *w, struct multishard *t);
/* The log failed while a part's answer waited for it. */
void multishard__outcome_unknown(struct multishard *t, uint32_t shard);
void multishard__publish(struct worker *w); /* wakes those that were posted to */
/* Until a transaction of c is answered it may be refused and come back, so what shares a key with it waits. */
bool multishard__has_key(const struct worker *w, const struct conn *c, uint64_t hash);
COLD bool multishard__holds_back(struct worker *w, struct conn *c, const struct request *rq);
bool multishard__is_full(const struct worker *w,
                         const struct conn *c);  /* enough of c's are under way */
uint32_t multishard__room(const struct conn *c); /* until they are */
void multishard__adapt_window(struct conn *c,
                              size_t reply_bytes); /* by the size of the last reply */

/* For requests that run on held shards (cross.c). Does c have the locks of all keys? */
bool multishard__is_alone(const struct worker *w, const struct conn *c);
/* Asks for them: c is stalled, and its request comes again with everything to itself, until the end of that pass. */
void multishard__make_alone(struct worker *w, struct conn *c);

/* ---- split.c: where the keys of a command lie */
/* True: done, the request runs (or waits) as a transaction, or c stalls. False: all of it belongs to *shard_out. */
__attribute__((noinline)) bool split__keys(struct worker *w, struct conn *c, struct request *rq,
                                           uint32_t *shard_out);
__attribute__((noinline)) bool split__everywhere(struct worker *w, struct conn *c,
                                                 struct request *rq);

struct
    deal { /* a command's elements (a key, and what belongs to it) among the shards; in w->args */
    struct bytes *argv[SHARDS_MAX];
    uint64_t *hashes[SHARDS_MAX];
    uint16_t *slots[SHARDS_MAX];
    uint32_t argc[SHARDS_MAX], keys[SHARDS_MAX];
    uint8_t *shard_of; /* by element */
    uint16_t *slot_of;
    uint64_t *hash_of;             /* NULL: not known */
    uint64_t shards;               /* bits: those with any */
    uint32_t elements, used, only; /* used: shards with any; only: one of them */
};
void split__count(struct worker *w, const struct request *rq, struct deal *d); /* not dealt */
/* As a transaction, at a place that c has already. counted: as in struct multishard_plan. */
COLD void split__again(struct worker *w, struct conn *c, const struct request *rq, uint32_t pend,
                       uint64_t counted);

/* ---- gather.c: reads over several shards, without intents while nothing interferes */
/* False: such a request is for a transaction. d: counted, not dealt. */
bool gather__may(const struct request *rq);
/* rq: a read of one key, of a struct queued of the batch. True: done; it goes with those behind it, or ends behind those
 * that are under way. False: it would be alone. */
bool gather__glance(struct worker *w, struct conn *c, struct request *rq);
/* rq: of a struct queued of the batch. together: those behind it that are of its kind come along. */
void gather__start(struct worker *w, struct conn *c, struct request *rq, const struct deal *d,
                   bool together);
COLD bool gather__has_key(const struct conn *c, uint64_t hash);
void gather__take(struct worker *w, uint32_t from, const struct msg_request *m);
void gather__serve(struct worker *w, struct queued *q);
struct gather;
/* True: its block is taken. Its bytes in the ring are looked at until gather__settle(), which comes soon. */
bool gather__part(struct worker *w, struct conn *c, struct gather *k, uint32_t from,
                  const struct msg_answer *a);
void gather__settle(struct worker *w);
void gather__drop_all(struct conn *c); /* it closes */
/* One of c's that came again has ended, at that time. */
COLD void gather__go_on(struct worker *w, struct conn *c, int64_t now_ms);
/* The answer of a part that says so; good until the next call. */
struct bytes gather__failed(struct bytes error);

/* ---- write_batch.c: writes of one pipeline as one transaction */
bool write_batch__may(const struct worker *w, const struct request *rq);
/* rq: of a struct queued of the batch. True: done, with those behind it, or c stalls. False: it goes alone. */
bool write_batch__start(struct worker *w, struct conn *c, struct request *rq);
/* A transaction of them; for keys that others had. */
void write_batch__ended(const struct worker *w, bool waited);
void write_batch__rest(
    const struct worker *w); /* somebody wants to find no transactions: none for a while */

/* ---- wait.c: commands of one shard that meet a transaction */
/* Runs job when it is granted; refused: there was no memory to wait in. Takes job. */
typedef void wait_run(struct worker *w, void *job, bool refused);
struct wait {
    enum sched_mode mode;
    const uint64_t *hashes; /* in w->args */
    uint32_t count;
    uint64_t conn_id; /* whose order it keeps */
};
uint64_t wait__order(uint64_t conn_id); /* its name in the scheduler */
void wait__add_keys(struct worker *w, struct wait *wait, const struct request *rq);
bool wait__must(const struct worker *w, const struct wait *wait);
void wait__queue(struct worker *w, const struct wait *wait, wait_run *run, void *job);
void wait__granted(struct worker *w, struct sched_entry *e);
/* True: the request waits, or c stalls. Ask only while the scheduler is not empty. */
COLD bool wait__here(struct worker *w, struct conn *c, const struct request *rq);
COLD bool wait__peer(struct worker *w, const struct queued *q);

#endif
