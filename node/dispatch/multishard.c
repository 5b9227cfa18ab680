/* Carries multi-shard transactions between workers. The protocol is in shard/exec/multishard.h.
 * This file supplies its transport and runs the parts. The connection's worker coordinates.
 *
 * - SCHED is a message in the request ring, so it stays in order with the connection's earlier
 *   commands. It takes credit, which its answer returns.
 * - RUN, CANCEL and RELEASE are posts: the part itself is linked into the target worker's inbox.
 *   A post needs no mailbox space, so it never has to wait.
 * - The answer is a message in the answer ring, where the SCHED's credit guarantees space.
 *
 * A transaction is one allocation. Its arguments are copied into it once and read in place by
 * all parts, and the parts' replies go to its merge. The coordinator frees it when all parts
 * have answered, whether or not the connection is still open.
 *
 * Conflicts with other clients never refuse a transaction (shard/exec/sched.h). It is retried
 * with a new ticket only if its connection's requests are being sent back, or if it would
 * overtake one of them. */
#include "node/dispatch/multishard_priv.h"

#include "shard/base/log.h"

/* The most transactions in flight per connection. The window starts at OPEN_FIRST, and large
 * replies shrink it. */
#define OPEN_MAX 256u
#define OPEN_FIRST 32u
/* Guessed size of one value in a reply, to allocate the buffer only once. */
#define GATHER_GUESS_BYTES 80u
/* Reply bytes in flight per connection, estimated from the last reply. */
#define OPEN_REPLY_BYTES (2u << 20)
/* Request bytes in flight per worker. The last request may exceed it. */
#define OPEN_BYTES_MAX (8u << 20)

struct open_key { /* A key of a transaction in flight, chained in w->txn.keys. */
    struct open_key *next;
    uint64_t hash, conn_id;
};
struct part {
    struct tx_part part; /* Must be first. */
    const struct bytes *argv;
    struct exec_known known;
    uint32_t argc;
    const struct multishard_call *call; /* For a write batch: one command per key. */
    uint64_t commit_lsn; /* The position in the part's WAL that its reply waits for. */
};
struct multishard {
    struct tx tx;                /* Must be first. */
    const struct cmd_spec *spec; /* NULL for a barrier. */
    struct multishard *retry_next;
    uint64_t conn_id, txid, mask, counted;
    size_t bytes; /* Size of the whole allocation. */
    struct merge *merge;
    struct open_key *keys;
    struct part *part;
    /* The `calls` commands of a write batch, or NULL for a single command. */
    struct multishard_call *call;
    multishard_alone *work; /* The callback of a barrier from multishard_when_alone(). */
    uint32_t conn_index, pend, keys_count, calls, wire_bytes, round;
    uint16_t user;
    uint8_t db, proto;
    uint8_t access; /* Bits of enum exec_access. */
    bool global;
};

static struct worker *worker_of(void *ctx)
{
    return ctx;
}

static struct part *part_of(struct tx_part *p)
{
    return (struct part *)(void *)p;
}

static struct multishard *multishard_of(const struct tx_part *p)
{
    return (struct multishard *)(void *)p->tx;
}

static struct conn *conn_of(const struct worker *w, const struct multishard *t)
{
    return dispatch__conn(w, t->conn_index, t->conn_id);
}

/* ---- Running one shard's part of a transaction */

static int64_t now_ms(void *ctx)
{
    return worker_of(ctx)->shard.run.now_ms;
}

static size_t log_bytes(const struct multishard *t, const struct part *p)
{
    struct request rq = {.argc = p->argc, .wire_bytes = t->wire_bytes};
    return shard_log_bytes(&rq);
}

static enum rc admit(void *ctx, struct tx_part *p)
{
    assert_slow(worker_is_held(worker_of(ctx)) && p->shard == worker_of(ctx)->index);
    const struct multishard *t = multishard_of(p);
    if (t->spec == NULL) return RC_OK;
    /* In a write batch, each command checks maxmemory itself. */
    uint32_t flags = t->call != NULL ? CMD_WRITE : t->spec->flags;
    enum rc rc = shard_may_run(&worker_of(ctx)->shard, flags, log_bytes(t, part_of(p)));
    /* Earlier changes to the transaction's keys must precede it in the replication stream too. */
    dispatch_flush_feed();
    return rc;
}

static int64_t time_of(const struct multishard *t)
{
    return atomic_load_explicit(&t->tx.now_ms, memory_order_relaxed);
}

static bool check(void *ctx, struct tx_part *tp)
{
    struct worker *w = worker_of(ctx);
    const struct multishard *t = multishard_of(tp);
    struct part *p = part_of(tp);
    assert(t->tx.kind == TX_CHECKED && tp->shard == w->index);
    uint32_t first = (uint32_t)t->spec->keys.first;
    bool any = shard_has_any(&w->shard, time_of(t), t->db, p->argv + first, p->argc - first,
                             (uint32_t)t->spec->keys.step);
    p->commit_lsn = w->shard.commit_lsn;
    return !any;
}

static struct for_conn asker_of_txn(const struct multishard *t)
{
    return (struct for_conn){.id = t->conn_id,
                             .index = t->conn_index,
                             .home = (uint16_t)t->tx.coordinator,
                             .user = t->user};
}

/* Runs a retried optimistic read. Its first attempt has already counted and touched the keys. */
static COLD void run_again(struct shard *s, struct request *rq, int64_t now_ms, struct reply *reply,
                           bool part)
{
    assert(!(rq->spec->flags & CMD_WRITE));
    uint64_t hits = s->stats.hits, misses = s->stats.misses;
    rq->access |= ACCESS_NO_TOUCH;
    shard_run_admitted(s, rq, now_ms, reply, part);
    stat_set(&s->stats.hits, hits);
    stat_set(&s->stats.misses, misses);
}

static void load_some(struct keyspace *ks, const struct multishard *t, const struct part *p,
                      uint32_t from)
{
    struct db_key keys[EXEC_KEYS_AHEAD];
    uint32_t n = 0;
    for (; n < EXEC_KEYS_AHEAD && from + n < p->part.count; n++)
        keys[n] = (struct db_key){
            .hash = p->known.hashes[from + n], .slot = p->known.slots[from + n], .db = t->db};
    exec_load(ks, keys, n, true);
}

/* Runs a write batch's commands on this shard. Each is admitted and logged by itself, but all
 * see the same time. */
static void run_calls(struct worker *w, const struct multishard *t, struct part *p)
{
    struct shard *s = &w->shard;
    int64_t own_ms = s->run.now_ms, now_ms = time_of(t);
    struct buf *out = &t->merge->part[p->part.shard];
    const struct bytes *argv = p->argv;
    s->run.now_ms = now_ms;
    for (uint32_t i = 0; i < p->part.count; i++) {
        const struct multishard_call *call = &p->call[i];
        struct reply reply = {.out = out, .proto = t->proto};
        struct request rq = {.spec = call->spec,
                             .argv = argv,
                             .argc = call->argc,
                             .wire_bytes = call->wire_bytes,
                             .access = t->access,
                             .key = {.name = argv[1],
                                     .hash = p->known.hashes[i],
                                     .slot = p->known.slots[i],
                                     .db = t->db}};
        size_t start = out->len;
        if (i % EXEC_KEYS_AHEAD == 0) load_some(s->ks, t, p, i);
        shard_run(s, &rq, &reply);
        if (unlikely(reply.errored)) shard_count_error(s, out->data + start, out->len - start);
        if (unlikely(s->commit_lsn > p->commit_lsn)) p->commit_lsn = s->commit_lsn;
        argv += call->argc;
    }
    assert_slow(argv == p->argv + p->argc);
    s->run.now_ms = now_ms > own_ms ? now_ms : own_ms;
}

static void run_together(struct worker *w, struct multishard *t, struct part *p)
{
    worker_runs_for(w, asker_of_txn(t));
    if (unlikely(dispatch_feed != NULL)) dispatch_feed->part_begin(&w->shard);
    run_calls(w, t, p);
    if (unlikely(dispatch_feed != NULL)) dispatch_feed->part_end(&w->shard, &t->tx);
    worker_runs_for_nobody(w);
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
}

static void run_request(struct worker *w, struct multishard *t, struct part *p)
{
    assert(p->part.shard == w->index && (t->mask >> w->index & 1));
    struct request rq = {.spec = t->spec,
                         .argv = p->argv,
                         .argc = p->argc,
                         .wire_bytes = t->wire_bytes,
                         .key = {.db = t->db},
                         .access = t->access};
    if (p->part.count > 0) {
        rq.key = (struct db_key){.name = p->argv[t->spec->keys.first],
                                 .hash = p->known.hashes[0],
                                 .slot = p->known.slots[0],
                                 .db = t->db};
        w->shard.run.known = &p->known;
    }
    struct buf *out = &t->merge->part[p->part.shard];
    struct reply reply = {.out = out, .proto = t->proto};
    if (t->spec->spread == SPREAD_GATHER) (void)buf_room(out, p->argc * (size_t)GATHER_GUESS_BYTES);
    bool writes = t->spec->flags & CMD_WRITE;
    worker_runs_for(w, asker_of_txn(t));
    if (writes && unlikely(dispatch_feed != NULL)) dispatch_feed->part_begin(&w->shard);
    if (writes) shard_tx_begin(&w->shard, t->txid, t->mask);
    if (unlikely(t->counted >> p->part.shard & 1))
        run_again(&w->shard, &rq, time_of(t), &reply, p != t->part);
    else
        shard_run_admitted(&w->shard, &rq, time_of(t), &reply, p != t->part);
    worker_runs_for_nobody(w);
    w->shard.run.known = NULL;
    if (writes) shard_tx_end(&w->shard);
    if (writes && unlikely(dispatch_feed != NULL)) dispatch_feed->part_end(&w->shard, &t->tx);
    if (w->shard.commit_lsn > p->commit_lsn) p->commit_lsn = w->shard.commit_lsn;
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
}

/* A barrier has all keys locked. Keep them, and resume the connection that asked for them. */
static void hold_for_conn(struct worker *w, struct multishard *t)
{
    assert(t->tx.kind == TX_BARRIER && t->tx.coordinator == w->index);
    struct conn *c = conn_of(w, t);
    if (c == NULL && t->work == NULL) return;
    assert(w->txn.alone == NULL);
    t->tx.held = true;
    w->txn.alone = t;
    w->txn.alone_iterations = 0;
    if (c != NULL) conn_answer(c, t->pend, bytes_view(NULL, 0));
}

static void run(void *ctx, struct tx_part *p)
{
    assert_slow(worker_is_held(worker_of(ctx)) && p->shard == worker_of(ctx)->index);
    struct multishard *t = multishard_of(p);
    if (t->spec == NULL)
        hold_for_conn(worker_of(ctx), t);
    else if (t->call != NULL)
        run_together(worker_of(ctx), t, part_of(p));
    else
        run_request(worker_of(ctx), t, part_of(p));
}

static void post(void *ctx, struct tx_part *p)
{
    struct worker *w = worker_of(ctx);
    assert_slow(worker_is_held(w));
    inbox_add(&node.workers[p->shard]->txn.posts, &p->post_link);
    w->txn.posted |= UINT64_C(1) << p->shard;
}

static void answer(void *ctx, struct tx_part *p)
{
    struct worker *w = worker_of(ctx);
    struct multishard *t = multishard_of(p);
    if (t->tx.coordinator == w->index)
        multishard__answered(w, t);
    else
        answer__part(w, t->tx.coordinator, t, part_of(p)->commit_lsn);
}

static void lone(void *ctx, struct sched_entry *e)
{
    wait__granted(worker_of(ctx), e);
}

static void serve(void *ctx, struct sched_entry *e)
{
    struct shard *home = shard_kept(e);
    if (home != &worker_of(ctx)->shard) reactor_wake(&home->reactor);
}

static const struct tx_ops ops = {.now_ms = now_ms,
                                  .admit = admit,
                                  .check = check,
                                  .run = run,
                                  .post = post,
                                  .answer = answer,
                                  .lone = lone,
                                  .serve = serve};

static bool open_part(struct worker *w)
{
    sched_init(&w->shard.sched);
    w->shard.sched.stamps = w->shard.stamps;
    tx_shard_init(&w->txn.shard, w->index, &w->shard.sched, &ops, w);
    w->shard.parts = &w->txn.shard;
    w->txn.retry_tail = &w->txn.retry;
    buf_init(&w->txn.joined, MEM_REPLY);
    return true;
}

/* Another thread has just written this data, so none of it is in our cache. */
void multishard__prefetch(const struct tx_part *p)
{
    const struct part *part = (const struct part *)(const void *)p;
    __builtin_prefetch(p->tx, 1);
    __builtin_prefetch((const uint8_t *)p->tx + 64, 1);
    __builtin_prefetch(p->fingerprints);
    __builtin_prefetch(part->argv);
    __builtin_prefetch(part->argv + 4);
}

void multishard__arrive(struct worker *w, const struct queued *q)
{
    const struct multishard *t = multishard_of(q->part_here);
    assert_slow(q->part_here->shard == w->index && t->tx.coordinator == q->from);
    if (unlikely(w->peers[q->from].over > 0) &&
        answer__gives_back(w, q->from, t->conn_index, t->conn_id, t->round))
        tx_turn_away(&w->txn.shard, q->part_here);
    else
        tx_arrive(&w->txn.shard, q->part_here);
}

void multishard__outcome_unknown(struct multishard *t, uint32_t shard)
{
    if (t->merge == NULL) return;
    assert(t->mask >> shard & 1);
    struct buf *out = &t->merge->part[shard];
    out->len = 0;
    buf_add(out, OUTCOME_UNKNOWN, sizeof OUTCOME_UNKNOWN - 1);
}

void multishard_take_posts(struct worker *w)
{
    assert_slow(worker_is_self(w));
    shard_let_go(&w->shard);
    if (tx_is_owed(&w->txn.shard)) tx_settle(&w->txn.shard);
    struct inbox_link *link = inbox_take(&w->txn.posts);
    while (link != NULL) {
        struct tx_part *p = container_of(link, struct tx_part, post_link);
        assert_slow(p->shard == w->index);
        link = link->next; /* Advance first, because p may be freed. */
        tx_posted(&w->txn.shard, p);
    }
}

void multishard__publish(struct worker *w)
{
    assert_slow(worker_is_held(w));
    for (uint64_t left = w->txn.posted; left != 0; left &= left - 1)
        reactor_wake(&node.workers[__builtin_ctzll(left)]->shard.reactor);
    w->txn.posted = 0;
}

/* ---- The keys that a connection's own transactions in flight use */

/* The chain depends on the connection as well as the key. Otherwise 1,000 connections that use
 * one key would share a long chain. */
static struct open_key **chain_of(const struct worker *w, uint64_t hash, uint64_t conn_id)
{
    uint64_t at = (hash >> 8) + conn_id;
    return (struct open_key **)(uintptr_t)&w->txn.keys[at & (MULTISHARD_KEY_CHAINS - 1)];
}

bool multishard__has_key(const struct worker *w, const struct conn *c, uint64_t hash)
{
    for (const struct open_key *k = *chain_of(w, hash, c->id); k != NULL; k = k->next)
        if (k->hash == hash && k->conn_id == c->id) return true;
    return c->txns_global > 0 || (c->gathers_count > 0 && gather__has_key(c, hash));
}

bool multishard__holds_back(struct worker *w, struct conn *c, const struct request *rq)
{
    if (c->txns_global > 0) return true;
    struct wait keys = {.count = 0};
    wait__add_keys(w, &keys, rq);
    for (uint32_t i = 0; i < keys.count; i++)
        if (multishard__has_key(w, c, keys.hashes[i])) return true;
    return false;
}

uint32_t multishard__room(const struct conn *c)
{
    uint32_t window = c->multishard_window == 0 ? OPEN_FIRST : c->multishard_window;
    return c->txns < window ? window - c->txns : 0;
}

bool multishard__is_full(const struct worker *w, const struct conn *c)
{
    /* A connection with nothing in flight may always start one. */
    if (c->pends_count == 0) return false;
    return multishard__room(c) == 0 || w->txn.bytes > OPEN_BYTES_MAX;
}

static void open_keys(struct worker *w, struct multishard *t)
{
    for (uint32_t i = 0; i < t->keys_count; i++) {
        struct open_key **chain = chain_of(w, t->keys[i].hash, t->conn_id);
        t->keys[i].conn_id = t->conn_id;
        t->keys[i].next = *chain;
        *chain = &t->keys[i];
    }
}

/* Unlinks in reverse order, so that each key is near the head of its chain. Forward order would
 * be quadratic. */
static void close_keys(struct worker *w, struct multishard *t)
{
    for (uint32_t i = t->keys_count; i-- > 0;) {
        struct open_key **link = chain_of(w, t->keys[i].hash, t->conn_id);
        while (*link != &t->keys[i])
            link = &(*link)->next;
        *link = t->keys[i].next;
    }
}

/* ---- finishing a transaction */

static void free_txn(struct worker *w, struct multishard *t)
{
    assert(w->txn.open > 0 && w->txn.bytes >= t->bytes && w->txn.alone != t);
    close_keys(w, t);
    w->txn.open--;
    w->txn.bytes -= t->bytes;
    if (t->merge != NULL) dispatch_merge_drop(t->merge);
    mem_free(MEM_REPLY, t, t->bytes);
}

/* Replies may be of any size, so the last one serves as the estimate. */
void multishard__adapt_window(struct conn *c, size_t reply_bytes)
{
    uint32_t window = c->multishard_window == 0 ? OPEN_FIRST : c->multishard_window;
    size_t fit = OPEN_REPLY_BYTES / (reply_bytes + 1);
    window = window >= OPEN_MAX / 2 ? OPEN_MAX : window * 2;
    if (window > fit) window = fit == 0 ? 1 : (uint32_t)fit;
    assert_slow(window > 0 && window <= OPEN_MAX);
    c->multishard_window = window;
}

/* Counts an MSETNX that found an existing key, since none of its parts ran. */
static void count_forbidden(struct worker *w, const struct multishard *t)
{
    if (!atomic_load_explicit(&t->tx.forbidden, memory_order_relaxed)) return;
    shard_count_call_only(&w->shard, t->spec);
}

/* The barrier found no memory. The connection's request is retried, and cross__begin() then
 * replies the error. */
static void refuse_alone(struct worker *w, const struct multishard *t)
{
    assert(t->tx.kind == TX_BARRIER);
    struct conn *c = conn_of(w, t);
    if (c == NULL) return;
    c->alone_refused = c->commands + 1;
    conn_answer(c, t->pend, bytes_view(NULL, 0));
}

static void refuse_call(struct worker *w, const struct multishard *t, const struct cmd_spec *spec,
                        struct reply *reply)
{
    size_t start = reply->out->len;
    shard_refuse(&w->shard, spec, (enum rc)atomic_load_explicit(&t->tx.error, memory_order_relaxed),
                 reply);
    shard_count_error(&w->shard, reply->out->data + start, reply->out->len - start);
}

static void write_reply(struct worker *w, const struct multishard *t, bool ran, struct reply *reply)
{
    assert_slow(reply->out->len == 0);
    if (!ran) {
        if (t->call == NULL) refuse_call(w, t, t->spec, reply);
        for (uint32_t i = 0; i < t->calls; i++)
            refuse_call(w, t, t->call[i].spec, reply);
    } else if (t->call != NULL) {
        merge__replies(t->merge, reply); /* Errors were counted on the shards that ran them. */
    } else {
        merge__reply(t->merge, reply);
        if (reply->out->len > 0 && unlikely(reply->out->data[0] == '-'))
            /* One error counts for all parts. */
            shard_count_error(&w->shard, reply->out->data, reply->out->len);
    }
}

static void finish(struct worker *w, struct multishard *t, bool ran)
{
    if (t->spec == NULL && !ran) refuse_alone(w, t);
    if (t->work != NULL && !ran) t->work(w, false);
    struct conn *c = t->spec != NULL ? conn_of(w, t) : NULL;
    if (ran && t->spec != NULL) count_forbidden(w, t);
    if (c != NULL) {
        assert(c->txns > 0 && c->txns_global >= t->global && c->due >= (t->call != NULL));
        struct buf *joined = &w->txn.joined;
        struct reply reply = {.out = joined, .proto = t->proto};
        write_reply(w, t, ran, &reply);
        if (t->call != NULL) {
            c->due--;
            write_batch__ended(w, atomic_load_explicit(&t->tx.waited, memory_order_relaxed));
        }
        for (uint32_t i = 0; i < t->tx.count; i++) {
            const struct part *p = &t->part[i];
            if (p->part.shard == w->index && p->commit_lsn > c->commit_lsn)
                c->commit_lsn = p->commit_lsn;
        }
        c->txns--;
        c->txns_global -= t->global;
        multishard__adapt_window(c, joined->len);
        conn_answer(c, t->pend, buf_bytes(joined));
        joined->len = 0;
        buf_shrink(joined, JOINED_KEEP_BYTES);
    }
    bool redone = c != NULL && unlikely(c->redoing) && c->redo_pend == t->pend;
    int64_t at_ms = time_of(t);
    free_txn(w, t);
    if (redone) gather__go_on(w, c, at_ms);
}

/* ---- Rounds: each is one attempt to lock a transaction's keys on all its shards */

static void try_later(struct worker *w, struct multishard *t)
{
    assert(*w->txn.retry_tail == NULL && t->tx.coordinator == w->index);
    t->retry_next = NULL;
    *w->txn.retry_tail = t;
    w->txn.retry_tail = &t->retry_next;
}

static void refused(struct worker *w, struct multishard *t)
{
    stat_bump(&w->refused, 1);
    try_later(w, t);
}

void multishard__answered(struct worker *w, struct multishard *t)
{
    assert_slow(worker_is_held(w) && t->tx.coordinator == w->index);
    switch (tx_answered(&t->tx)) {
    case TX_OPEN:
        return;
    case TX_RAN:
        finish(w, t, true);
        return;
    case TX_FAILED:
        finish(w, t, false);
        return;
    case TX_AGAIN:
        refused(w, t);
        return;
    }
}

static bool has_room(const struct worker *w, const struct multishard *t)
{
    for (uint32_t i = 0; i < t->tx.count; i++) {
        uint32_t s = t->tx.parts[i]->shard;
        if (s != w->index && !backpressure__has(w, s)) return false;
    }
    return true;
}

static bool may_begin(const struct worker *w, const struct multishard *t)
{
    const struct conn *c = conn_of(w, t);
    /* The client has gone, so retry() only has to free the transaction. */
    if (t->spec != NULL && c == NULL) return true;
    /* The connection's returned requests must be resent first. */
    return (c == NULL || c->returned_count == 0) && has_room(w, t);
}

static void send_sched(struct worker *w, struct tx_part *part)
{
    assert_slow(part->shard != w->index && backpressure__has(w, part->shard));
    uint32_t to = part->shard;
    struct peer *p = &w->peers[to];
    struct msg_request *m = mailbox_reserve(p->requests_out, sizeof *m);
    assert(m != NULL); /* The caller has checked for space. */
    *m = (struct msg_request){.kind = MSG_TXN, .tx_part = part};
    message__push(w, p, sizeof *m);
    p->outstanding++;
    w->outstanding++;
}

static void begin(struct worker *w, struct multishard *t)
{
    assert_slow(t->tx.coordinator == w->index && w->txn.alone != t);
    const struct conn *c = conn_of(w, t);
    uint32_t count = t->tx.count;
    bool all_here = count == 1 && t->tx.parts[0]->shard == w->index;
    uint64_t ticket = atomic_fetch_add_explicit(&node.tickets, 1, memory_order_relaxed) + 1;
    if (c != NULL) t->round = c->round;
    if (!tx_begin(&w->txn.shard, &t->tx, ticket)) {
        if (atomic_load_explicit(&t->tx.error, memory_order_relaxed) == RC_OK)
            refused(w, t);
        else
            finish(w, t, false);
        return;
    }
    if (all_here) return; /* The transaction may already be finished and freed. */
    for (uint32_t i = 0; i < count; i++)
        if (t->tx.parts[i]->shard != w->index) send_sched(w, t->tx.parts[i]);
}

/* Starts the rounds that were refused or had to wait for mailbox space. */
static void retry(struct worker *w)
{
    struct multishard *list = w->txn.retry;
    if (likely(list == NULL)) return;
    assert(worker_is_self(w));
    w->txn.retry = NULL;
    w->txn.retry_tail = &w->txn.retry;
    while (list != NULL) {
        struct multishard *t = list;
        list = t->retry_next;
        if (!may_begin(w, t))
            try_later(w, t);
        else if (t->spec != NULL && conn_of(w, t) == NULL)
            free_txn(w, t); /* The client has gone, and no part has run. */
        else
            begin(w, t);
    }
}

static bool pending(const struct worker *w)
{
    if (inbox_pending(&w->txn.posts) || inbox_pending(&w->shard.serving.let_go)) return true;
    if (tx_is_owed(&w->txn.shard)) return true;
    if (w->txn.alone != NULL || w->txn.gathered != NULL) return true;
    for (const struct multishard *t = w->txn.retry; t != NULL; t = t->retry_next)
        if (may_begin(w, t)) return true;
    return false;
}

/* ---- building a transaction */

static size_t aligned(size_t bytes)
{
    return (bytes + 7) & ~(size_t)7;
}

struct layout {
    uint32_t parts, views, keys, calls;
    size_t data; /* Bytes of the arguments, each counted once. */
};

static struct layout measure(const struct worker *w, const struct multishard_plan *plan)
{
    struct layout l = {.calls = plan->calls};
    for (uint32_t i = 0; plan->call == NULL && i < plan->rq->argc; i++)
        l.data += plan->rq->argv[i].len;
    for (uint32_t s = 0; s < w->shard.count; s++) {
        if (plan->argc[s] == 0) continue;
        for (uint32_t i = 0; plan->call != NULL && i < plan->argc[s]; i++)
            l.data += plan->argv[s][i].len;
        l.parts++;
        l.keys += plan->keys[s];
        l.views += plan->argc[s];
    }
    return l;
}

static struct multishard *multishard_new(struct worker *w, const struct layout *l)
{
    assert(l->parts > 0 && l->parts <= w->shard.count);
    size_t head = aligned(sizeof(struct multishard)),
           parts = aligned(l->parts * sizeof(struct part)),
           list = l->parts * sizeof(struct tx_part *),
           calls = l->calls * sizeof(struct multishard_call),
           keys = l->keys * sizeof(struct open_key), hashes = l->keys * sizeof(uint64_t),
           slots = l->keys * sizeof(uint16_t), views = l->views * sizeof(struct bytes);
    size_t bytes = head + parts + list + calls + keys + hashes + views + slots + l->data;
    uint8_t *block = mem_alloc(MEM_REPLY, bytes);
    struct multishard *t = (struct multishard *)(void *)block;
    memset(block, 0, head + parts);
    t->bytes = bytes;
    t->part = (struct part *)(void *)(block + head);
    t->tx.parts = (struct tx_part **)(void *)(block + head + parts);
    if (calls > 0) t->call = (struct multishard_call *)(void *)(block + head + parts + list);
    t->calls = l->calls;
    t->keys = (struct open_key *)(void *)(block + head + parts + list + calls);
    t->keys_count = l->keys;
    t->tx.count = l->parts;
    t->tx.coordinator = w->index;
    w->txn.open++;
    w->txn.bytes += bytes;
    return t;
}

static struct bytes keep(uint8_t **data, struct bytes from)
{
    uint8_t *at = *data;
    if (from.len > 0) memcpy(at, from.data, from.len);
    *data += from.len;
    return bytes_view(at, from.len);
}

/* The positions at which to write next, in the block that multishard_new() has laid out. */
struct filling {
    uint64_t *hash;
    struct bytes *view;
    uint16_t *slot;
    uint8_t *data;
    struct open_key *key;
    /* The arguments before the first key are the same for all parts, and are stored once.
     * Without keys, that is all arguments. */
    const struct bytes *common;
    uint32_t common_count;
};

static struct filling begin_filling(const struct worker *w, const struct multishard *t,
                                    const struct multishard_plan *plan)
{
    struct filling f = {.hash = (uint64_t *)(void *)(t->keys + t->keys_count), .key = t->keys};
    uint32_t views = 0;
    for (uint32_t s = 0; s < w->shard.count; s++)
        views += plan->argc[s];
    f.view = (struct bytes *)(void *)(f.hash + t->keys_count);
    f.slot = (uint16_t *)(void *)(f.view + views);
    f.data = (uint8_t *)(f.slot + t->keys_count);
    f.common = f.view;
    if (plan->call == NULL)
        f.common_count =
            plan->hashes != NULL ? (uint32_t)plan->rq->spec->keys.first : plan->rq->argc;
    return f;
}

static void fill_args(struct filling *f, struct part *p, const struct bytes *argv, uint32_t argc)
{
    bool first = f->view == f->common;
    p->argv = f->view;
    p->argc = argc;
    for (uint32_t i = 0; i < argc; i++)
        f->view[i] = i < f->common_count && !first ? f->common[i] : keep(&f->data, argv[i]);
    f->view += argc;
}

static void fill_keys(struct filling *f, struct part *p, const struct multishard_plan *plan)
{
    uint32_t shard = p->part.shard;
    p->part.fingerprints = f->hash;
    p->part.count = plan->keys[shard];
    p->known = (struct exec_known){.hashes = f->hash, .slots = f->slot};
    for (uint32_t k = 0; k < plan->keys[shard]; k++) {
        *f->hash++ = f->key++->hash = plan->hashes[shard][k];
        *f->slot++ = plan->slots[shard][k];
    }
}

static void fill_parts(const struct worker *w, struct multishard *t,
                       const struct multishard_plan *plan)
{
    struct filling f = begin_filling(w, t, plan);
    const struct multishard_call *call = t->call;
    uint32_t n = 0;
    if (call != NULL) memcpy(t->call, plan->call, t->calls * sizeof *call);
    for (uint32_t s = 0; s < w->shard.count; s++) {
        if (plan->argc[s] == 0) continue;
        struct part *p = &t->part[n];
        t->tx.parts[n++] = &p->part;
        t->mask |= UINT64_C(1) << s;
        p->part = (struct tx_part){.tx = &t->tx, .shard = s};
        fill_args(&f, p, plan->argv[s], plan->argc[s]);
        fill_keys(&f, p, plan);
        p->call = call;
        if (call != NULL) call += p->part.count;
    }
    assert_slow(n == t->tx.count && f.key == t->keys + t->keys_count);
    assert_slow(f.data <= (uint8_t *)t + t->bytes);
}

static enum sched_mode mode_of(const struct cmd_spec *spec, bool global)
{
    if (spec->flags & CMD_WRITE) return global ? SCHED_ALL_WRITE : SCHED_WRITE;
    return global ? SCHED_ALL_READ : SCHED_READ;
}

void multishard__start(struct worker *w, struct conn *c, const struct multishard_plan *plan)
{
    assert_slow(worker_is_held(w) && c->worker == w);
    const struct cmd_spec *spec = plan->rq->spec;
    struct layout l = measure(w, plan);
    struct multishard *t = multishard_new(w, &l);
    t->spec = spec;
    t->merge = plan->merge;
    t->global = plan->hashes == NULL;
    t->tx.kind = spec->spread == SPREAD_ALL_NEW ? TX_CHECKED : TX_PLAIN;
    t->tx.mode = mode_of(spec, t->global);
    t->tx.order = wait__order(c->id);
    t->conn_id = c->id;
    t->conn_index = c->index;
    t->db = c->session.db;
    t->user = c->session.user;
    t->proto = c->session.proto;
    t->access = c->session.access;
    t->wire_bytes = plan->rq->wire_bytes;
    t->counted = plan->counted;
    t->txid = node_txid(w);
    fill_parts(w, t, plan);
    open_keys(w, t);
    c->txns++;
    c->txns_global += t->global;
    /* Counts a write batch as in flight, so that conn_flush() can send its replies together with
     * earlier ones. */
    c->due += t->call != NULL;
    if (plan->pend == NULL) {
        t->pend = conn_pend(c, 1, NULL);
        begin(w, t);
    } else {
        t->pend = *plan->pend;
        try_later(w, t); /* The transaction starts once there is mailbox space. */
    }
}

static struct multishard *barrier_new(struct worker *w)
{
    struct layout l = {.parts = w->shard.count};
    struct multishard *t = multishard_new(w, &l);
    t->tx.kind = TX_BARRIER;
    t->tx.mode = SCHED_ALL_WRITE;
    for (uint32_t s = 0; s < l.parts; s++) {
        t->part[s].part = (struct tx_part){.tx = &t->tx, .shard = s};
        t->tx.parts[s] = &t->part[s].part;
    }
    return t;
}

/* ---- barriers: locking all keys for one request */

bool multishard__is_alone(const struct worker *w, const struct conn *c)
{
    return w->txn.alone != NULL && w->txn.alone->conn_id == c->id;
}

void multishard__make_alone(struct worker *w, struct conn *c)
{
    assert(worker_is_self(w) && !w->hold.on);
    struct multishard *t = barrier_new(w);
    write_batch__rest(w);
    uint8_t mode = c->session.reply_mode;
    t->conn_id = c->id;
    t->conn_index = c->index;
    t->pend = conn_pend(c, 1, NULL);
    /* The barrier's placeholder is not a reply, so it must not use up CLIENT REPLY SKIP. */
    c->session.reply_mode = mode;
    dispatch__stall(w, c, CONN_WAIT_ORDER);
    try_later(w, t);
}

void multishard_when_alone(struct worker *w, multishard_alone *work)
{
    assert(worker_is_held(w));
    struct multishard *t = barrier_new(w);
    t->work = work;
    try_later(w, t);
}

/* True if the barrier's connection is ready, but this loop iteration did not reach it. */
static bool has_its_turn_yet(const struct worker *w, const struct multishard *t)
{
    const struct conn *c = conn_of(w, t);
    return c != NULL && (c->flags & CONN_READY) && c->iteration_commands == 0;
}

/* Releases a barrier. One whole loop iteration is enough to parse and run the request again. If
 * its connection had to wait for something else, it asks for a new barrier. */
static void end_iteration(struct worker *w)
{
    struct multishard *t = w->txn.alone;
    if (likely(t == NULL)) return;
    assert(worker_is_self(w) && t->tx.held && t->spec == NULL);
    if (t->work != NULL)
        t->work(w, true);
    else if (++w->txn.alone_iterations < 2 || has_its_turn_yet(w, t))
        return;
    assert(!w->hold.on);
    w->txn.alone = NULL;
    tx_end_barrier(&w->txn.shard, t->tx.parts[w->index]);
}

static bool owes(const struct worker *w)
{
    return w->txn.open > 0 || w->txn.waits > 0;
}

/* This module's state is in w->txn, because other files of this folder read it for every
 * request. */
const struct worker_part multishard_part = {.open = open_part,
                                            .go_on = retry,
                                            .iteration_end = end_iteration,
                                            .pending = pending,
                                            .conn_closed = gather__drop_all,
                                            .owes = owes};
