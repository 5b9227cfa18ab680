/* Connections that wait for a key. What waits is one shared record, struct blocked: it belongs to the worker of the
 * connection (its home) and to each shard on which it is registered. One atomic says who answers it
 * (exec/block.h); the others find it taken and let go.
 *
 * Notes. Workers tell each other of it by notes that lie in the record itself, so that telling never fails and
 * needs no room: a list per worker, pushed by compare-and-swap, taken whole. A note says "look at it", no more; it is
 * in a list once at most:
 *
 *   part's note   to a shard: your turn to try (walk), or, if it is taken: forget it
 *   home's note   to the connection's worker: the answer is in the record
 *
 * A worker that leaves a note for a sleeping shard reads it there itself, on the borrowed shard. Each note on its way and each registration holds the record.
 *
 * The walk. Shards are visited one after the other in the order of the keys: each tries those of its keys that
 * come next, and if there is nothing registers them and passes the record on. So the first key that has something
 * is served, and a push to an earlier key while a later one is tried claims the record first or comes after.
 *
 * A move between two shards (BLMOVE) waits on that of its source, and runs while both are held (exec/serve.c).
 *
 * XREAD and XREADGROUP give what all their keys have. If these lie on several shards it runs while those are held,
 * and if there is nothing it is registered on all of them before they go on.
 *
 * A connection that waits is not parsed. Its earlier replies were all given before its command ran. */
#include "node/dispatch/block.h"

#include "node/dispatch/borrow.h"
#include "node/dispatch/dispatch.h"
#include "node/dispatch/dispatch_priv.h"
#include "node/dispatch/gate.h"
#include "node/dispatch/multishard_priv.h"
#include "shard/exec/job.h"

struct block_note {
    struct inbox_link link;
    struct block_note *next; /* in block_work.served_head */
    struct blocked *of;
    atomic_bool posted;
};
struct block_part { /* of one shard; its thread's, but for the note */
    struct waiter_part wp;
    struct block_note note;
    uint32_t shard;
    bool registered;
};
enum { COUNT_NOT_YET, COUNT_YES, COUNT_OVER };
struct blocked {
    struct waiter waiter;
    _Atomic uint32_t holders;
    _Atomic uint32_t counted; /* in node.blocked: registered everywhere, and not taken */
    atomic_bool overdue;      /* its time was over before that: whoever ends the walk lets it go */
    /* Of the home worker. */
    struct conn *conn; /* NULL: gone */
    uint64_t conn_id;
    uint32_t conn_index, home, pend;
    uint16_t user;
    struct timer timer;
    /* Of whoever has the walk. */
    uint32_t from, end; /* argv: keys that were not looked at yet */
    /* Of whoever took it, then of home. */
    struct buf reply;
    struct gate *gate; /* what the reply waits for on several shards; NULL: nothing */
    struct block_note home_note;
    size_t bytes; /* all of it */
    uint32_t parts;
    struct block_part part[]; /* then argv, and what it views */
};

static struct blocked *blocked_of(const struct conn *c) /* with CONN_WAIT_KEYS, else NULL */
{
    return c->part[CONN_PART(block)];
}

static uint32_t shard_of_arg(const struct request *rq, uint32_t i)
{
    return slot_shard(slot_of_key(rq->argv[i]), node.shards);
}

/* ---- life */

static void copy_args(struct request *to, const struct request *from, struct bytes *argv)
{
    uint8_t *data = (uint8_t *)(argv + from->argc);
    for (uint32_t i = 0; i < from->argc; i++) {
        argv[i] = bytes_view(data, from->argv[i].len);
        if (from->argv[i].len > 0) memcpy(data, from->argv[i].data, from->argv[i].len);
        data += from->argv[i].len;
    }
    *to = *from;
    to->argv = argv;
}

static void add_part(struct blocked *b, uint32_t shard)
{
    for (uint32_t i = 0; i < b->parts; i++)
        if (b->part[i].shard == shard) return;
    struct block_part *p = &b->part[b->parts++];
    p->shard = shard;
    p->note.of = b;
    p->wp.waiter = &b->waiter;
}

/* Keys: argv[first … end). NULL: no memory. */
static struct blocked *blocked_try_new(struct conn *c, const struct request *rq, uint32_t first,
                                       uint32_t end)
{
    assert(first <= end && end <= rq->argc);
    uint32_t keys = end - first, most = keys < node.shards ? keys : node.shards;
    size_t bytes =
        sizeof(struct blocked) + most * sizeof(struct block_part) + rq->argc * sizeof(struct bytes);
    for (uint32_t i = 0; i < rq->argc; i++)
        bytes += rq->argv[i].len;
    struct blocked *b = mem_try_zalloc(MEM_CONN, bytes);
    if (b == NULL) return NULL;
    b->bytes = bytes;
    b->waiter.proto = c->session.proto;
    b->holders = 1; /* home's */
    b->home = c->worker->index;
    b->conn_id = c->id;
    b->conn_index = c->index;
    b->user = c->session.user;
    b->from = first;
    b->end = end;
    b->home_note.of = b;
    buf_init(&b->reply, MEM_REPLY);
    copy_args(&b->waiter.rq, rq, (struct bytes *)(void *)(b->part + most));
    for (uint32_t i = first; i < end; i++)
        add_part(b, shard_of_arg(rq, i));
    return b;
}

static void keep(struct blocked *b)
{
    assert(atomic_load_explicit(&b->holders, memory_order_relaxed) > 0);
    atomic_fetch_add_explicit(&b->holders, 1, memory_order_relaxed);
}

static void release(struct blocked *b)
{
    assert(atomic_load_explicit(&b->holders, memory_order_relaxed) > 0);
    if (atomic_fetch_sub_explicit(&b->holders, 1, memory_order_acq_rel) > 1) return;
    buf_free(&b->reply);
    block_kept_free(&b->waiter.kept);
    mem_free(MEM_REPLY, b->gate, sizeof *b->gate);
    mem_free(MEM_CONN, b, b->bytes);
}

/* INFO and CLIENT LIST say that it waits when it does so on all its shards: from then on whoever pushes serves it,
 * and until the reply to that push. */
static void count(struct blocked *b)
{
    if (atomic_exchange_explicit(&b->counted, COUNT_YES, memory_order_seq_cst) == COUNT_NOT_YET)
        atomic_fetch_add_explicit(&node.blocked, 1, memory_order_relaxed);
}

static void count_off(struct blocked *b)
{
    if (atomic_exchange_explicit(&b->counted, COUNT_OVER, memory_order_acq_rel) == COUNT_YES)
        atomic_fetch_sub_explicit(&node.blocked, 1, memory_order_relaxed);
}

bool block_shown(const struct conn *c)
{
    return blocked_of(c) != NULL &&
           atomic_load_explicit(&blocked_of(c)->counted, memory_order_relaxed) == COUNT_YES;
}

bool block_waits(const struct conn *c)
{
    return blocked_of(c) != NULL && !waiter_is_taken(&blocked_of(c)->waiter);
}

const struct request *block_request(const struct conn *c)
{
    return blocked_of(c) != NULL ? &blocked_of(c)->waiter.rq : NULL;
}

static struct block_part *part_of(struct blocked *b, uint32_t shard)
{
    struct block_part *p = b->part;
    while (p->shard != shard)
        p++;
    assert(p < b->part + b->parts);
    return p;
}

/* ---- notes */

/* Answers need the connection's thread, and a job runs on the stack of one thread. */
static bool needs_thread(const struct block_note *n)
{
    return n == &n->of->home_note || n->of->waiter.rq.spec->spread == SPREAD_JOB;
}

static void deliver(struct worker *to, struct block_note *n)
{
    bool wakes = needs_thread(n);
    inbox_add(&block_work(to)->notes, &n->link);
    if (wakes)
        reactor_wake(&to->shard.reactor);
    else if (!worker_is_self(to))
        block_work(worker_self())->visits |= shard_bit(to->index);
}

static void post(uint32_t to, struct block_note *n)
{
    if (atomic_exchange_explicit(&n->posted, true, memory_order_acq_rel)) return;
    keep(n->of);
    deliver(node.workers[to], n);
}

/* Forgets it on this shard, or tells the other to. */
static void forget(struct worker *w, struct block_part *p)
{
    assert(worker_is_held(w));
    if (p->shard != w->index) {
        post(p->shard, &p->note);
        return;
    }
    if (!p->registered) return;
    shard_unwait(&w->shard, &p->wp);
    p->registered = false;
    release(p->note.of);
}

static void forget_all(struct worker *w, struct blocked *b)
{
    assert(waiter_is_taken(&b->waiter));
    count_off(b);
    for (uint32_t i = 0; i < b->parts; i++)
        forget(w, &b->part[i]);
}

/* ---- whose it is */

static struct for_conn asker(const struct blocked *b)
{
    return (struct for_conn){
        .id = b->conn_id, .index = b->conn_index, .home = (uint16_t)b->home, .user = b->user};
}

/* Its wait is over, by somebody else's command or by its time. How long it waited does not make it slow. */
static void tell_slowlog(struct worker *w, const struct blocked *b, size_t reply_bytes)
{
    assert(worker_is_held(w));
    const struct conn *running = w->running;
    struct for_conn running_for = w->running_for;
    worker_runs_for(w, asker(b));
    worker_note_call(w, &b->waiter.rq, 0, reply_bytes);
    w->running = running;
    w->running_for = running_for;
}

/* ---- at home */

/* The wait is over; b is held by the caller. */
static void detach(struct conn *c)
{
    struct worker *w = c->worker;
    struct blocked *b = blocked_of(c);
    assert(worker_is_held(w) && b->conn == c && block_work(w)->count > 0);
    if (timer_armed(&b->timer)) timer_cancel(w->shard.reactor.timers, &b->timer);
    b->conn = NULL;
    c->part[CONN_PART(block)] = NULL;
    block_work(w)->count--;
}

static void finish(struct conn *c, struct bytes wire)
{
    assert((c->flags & CONN_WAIT_KEYS) && waiter_is_taken(&blocked_of(c)->waiter));
    uint32_t pend = blocked_of(c)->pend;
    detach(c);
    conn_answer(c, pend, wire);
    conn_unblock(c, CONN_WAIT_KEYS);
}

bool block_let_go(struct conn *c, struct bytes wire)
{
    struct blocked *b = blocked_of(c);
    if (b == NULL || !waiter_take(&b->waiter)) return false;
    if (wire.len > 0) tell_slowlog(c->worker, b, wire.len);
    finish(c, wire);
    forget_all(c->worker, b);
    release(b);
    return true;
}

static void conn_closed(struct conn *c)
{
    struct blocked *b = blocked_of(c);
    if (b == NULL) return;
    detach(c);
    if (!waiter_take(&b->waiter)) return; /* the answer is on its way, and releases it */
    forget_all(c->worker, b);
    release(b);
}

/* Every key is tried once, however short the time. */
static void on_timeout(struct timer *t)
{
    struct blocked *b = container_of(t, struct blocked, timer);
    struct conn *c = b->conn;
    assert(worker_is_self(c->worker) && blocked_of(c) == b);
    atomic_store_explicit(&b->overdue, true, memory_order_seq_cst);
    if (atomic_load_explicit(&b->counted, memory_order_seq_cst) == COUNT_NOT_YET) return;
    struct buf text;
    buf_init(&text, MEM_REPLY);
    struct reply reply = {.out = &text, .proto = b->waiter.proto};
    reply_null_array(&reply);
    if (block_let_go(c, buf_bytes(&text))) conn_flush(c); /* no pass may come for long */
    buf_free(&text);
}

static void on_eof_timeout(struct timer *t)
{
    conn_close_now(container_of(t, struct blocked, timer)->conn);
}

/* A client that has closed its socket looks like one that only sends no more and still reads. */
bool block_outlasts_eof(struct conn *c)
{
    struct blocked *b = blocked_of(c);
    if (b == NULL || b->waiter.rq.spec->spread != SPREAD_JOB) return false;
    b->timer.fire = on_eof_timeout;
    if (!timer_armed(&b->timer)) reactor_arm(&c->worker->shard.reactor, &b->timer, 1000);
    return true;
}

/* As finish(); what the connection sent behind it is not parsed before it is answered. */
static void finish_later(struct conn *c, const struct gate *gate, struct bytes wire)
{
    assert((c->flags & CONN_WAIT_KEYS) && waiter_is_taken(&blocked_of(c)->waiter));
    uint32_t pend = blocked_of(c)->pend;
    detach(c);
    c->flags = (c->flags & ~(uint32_t)CONN_WAIT_KEYS) | CONN_WAIT_ORDER;
    gate_answer(c, pend, gate, wire);
}

/* The answer is here. */
static void arrive(struct blocked *b)
{
    assert(worker_is_self(node.workers[b->home]) && waiter_is_taken(&b->waiter));
    if (b->conn != NULL && b->gate != NULL)
        finish_later(b->conn, b->gate, buf_bytes(&b->reply));
    else if (b->conn != NULL)
        finish(b->conn, buf_bytes(&b->reply));
    release(b);
}

static void start(struct conn *c, struct blocked *b)
{
    assert(blocked_of(c) == NULL && c->pends_count == 0 && b->home == c->worker->index);
    struct worker *w = c->worker;
    const struct request *rq = &b->waiter.rq;
    int64_t ms;
    b->conn = c;
    b->pend = conn_pend(c, 1, NULL);
    c->part[CONN_PART(block)] = b;
    c->flags |= CONN_WAIT_KEYS;
    block_work(w)->count++;
    b->timer.fire = on_timeout;
    const char *error = block_timeout_of(rq, reactor_now_ms(&w->shard.reactor), &ms);
    /* An error is the command's to reply. The turn began up to a millisecond after its reading: never early. */
    if (error == NULL && ms > 0) reactor_arm(&w->shard.reactor, &b->timer, (uint64_t)ms + 1);
}

/* ---- on a shard */

/* This shard took it; what it replied is in `reply`, and waits for shard.gate_lsn. */
static void answer(struct worker *w, struct blocked *b, struct buf *reply)
{
    assert(b->reply.len == 0);
    b->reply = *reply;
    buf_init(reply, MEM_REPLY);
    forget_all(w, b);
    if (b->home == w->index && worker_self() == w) { /* who works in its place has no sockets */
        if (b->conn != NULL && w->shard.gate_lsn > b->conn->gate_lsn)
            b->conn->gate_lsn = w->shard.gate_lsn;
        arrive(b);
    } else if (!answer__hold_served(w, b->home, b)) {
        block__answer(w, b);
    }
}

void block__answer(struct worker *w, struct blocked *b)
{
    assert(worker_is_held(w) && *block_work(w)->served_tail == NULL);
    struct block_work *work = block_work(w);
    *work->served_tail = &b->home_note;
    b->home_note.next = NULL;
    work->served_tail = &b->home_note.next;
}

void block__fail(struct blocked *b, struct bytes error)
{
    assert(waiter_is_taken(&b->waiter));
    b->reply.len = 0;
    buf_add_bytes(&b->reply, error);
}

void block__publish(struct worker *w)
{
    assert(worker_is_held(w));
    struct block_work *work = block_work(w);
    struct block_note *n = work->served_head;
    work->served_head = NULL;
    work->served_tail = &work->served_head;
    while (n != NULL) {
        struct block_note *next = n->next;
        post(n->of->home, n);
        n = next;
    }
}

void block_on_served(struct shard *shard, struct waiter_part *wp, struct buf *reply)
{
    struct worker *w = container_of(shard, struct worker, shard);
    struct block_part *p = container_of(wp, struct block_part, wp);
    struct blocked *b = p->note.of;
    assert(worker_is_held(w) && p->shard == shard->index);
    p->registered = false;
    if (reply != NULL) {
        tell_slowlog(w, b, reply->len);
        answer(w, b, reply);
    }
    release(b);
}

/* ---- moves between two shards */

static void run_apart(struct worker *w, uint64_t shards, const struct request *rq,
                      struct block_run *run, struct reply *reply)
{
    assert((shards & ~w->cross.held) == 0 && !w->cross.in_tx);
    struct cross *s = &w->cross;
    uint64_t mask = s->mask;
    enum shard_pressure pressure = w->shard.pressure;
    s->mask = shards;
    if (run->waiter != NULL)
        w->shard.pressure = PRESSURE_NONE; /* who waited is served, as on one shard */
    cross_tx_begin(s, node_txid(w));
    cross_run_waiter(s, rq, run, reply);
    cross_tx_end(s);
    s->mask = mask;
    w->shard.pressure = pressure;
}

static void gate_on(struct worker *w, struct blocked *b, uint64_t shards)
{
    assert(b->gate == NULL);
    struct gate gate;
    cross__hold(w, shards, &gate);
    if (gate.shards == 0) return;
    b->gate = mem_alloc(MEM_REPLY, sizeof gate);
    *b->gate = gate;
}

void block_on_apart(struct shard *shard, struct waiter_part *wp)
{
    struct worker *w = worker_self(), *owner = container_of(shard, struct worker, shard);
    struct block_part *p = container_of(wp, struct block_part, wp);
    struct blocked *b = p->note.of;
    assert(w->hold.on && p->shard == shard->index);
    struct request rq = b->waiter.rq;
    struct block_run run = {.waiter = &b->waiter};
    struct arena_mark mark = arena_mark(&w->args);
    uint64_t shards = dispatch__shards_of(w, &rq);
    struct buf out;
    buf_init(&out, MEM_REPLY);
    struct reply reply = {.out = &out, .proto = b->waiter.proto};
    rq.key = db_key(rq.key.db, rq.argv[1]);
    run_apart(w, shards, &rq, &run, &reply);
    assert(!run.waits); /* there is an element, and all keep away from it */
    shard_unwait(shard, wp);
    p->registered = false;
    if (!run.lost) {
        if (reply.errored) shard_count_error(&w->shard, out.data, out.len);
        gate_on(w, b, shards);
        shard->gate_lsn = 0;
        answer(owner, b, &out);
    }
    buf_free(&out);
    arena_rewind(&w->args, mark);
    release(b);
}

/* Keys that were kept for those who wait may go on now. */
static COLD void serve_kept(struct worker *w)
{
    assert(worker_is_self(w) && !w->hold.on);
    uint64_t targets = shard_serves_apart(&w->shard);
    if (targets != 0 && cross__serve_kept(w, targets)) return;
    shard_serve_kept(&w->shard);
}

/* NULL: a null array, its time is over. */
static void answer_nothing(struct worker *w, struct blocked *b, const char *error)
{
    assert(worker_is_held(w));
    struct buf text;
    if (!waiter_take(&b->waiter)) return;
    buf_init(&text, MEM_REPLY);
    struct reply reply = {.out = &text, .proto = b->waiter.proto};
    if (error == NULL)
        reply_null_array(&reply);
    else
        reply_error(&reply, error);
    if (error != NULL) shard_count_error(&w->shard, text.data, text.len);
    if (error == NULL) tell_slowlog(w, b, text.len);
    w->shard.gate_lsn = 0;
    answer(w, b, &text);
}

/* Tries the keys from b->from on that lie together on this shard. True: there was nothing, and it is registered. */
static bool try_here(struct worker *w, struct blocked *b, uint32_t until)
{
    assert(b->from < until && until <= b->end);
    struct block_part *p = part_of(b, w->index);
    struct request rq = b->waiter.rq;
    struct block_run run = {.waiter = &b->waiter, .from = b->from, .until = until};
    struct buf *out = &w->shard.served;
    out->len = 0;
    struct reply reply = {.out = out, .proto = b->waiter.proto};
    rq.key = db_key(rq.key.db, rq.argv[b->from]);
    worker_runs_for(w, asker(b));
    shard_run_waiter(&w->shard, &rq, &run, &reply);
    worker_runs_for_nobody(w);
    if (run.lost) return false;
    if (!run.waits) {
        if (reply.errored) shard_count_error(&w->shard, out->data, out->len);
        answer(w, b, out);
        return false;
    }
    if (!p->registered) keep(b);
    p->registered = shard_wait(&w->shard, &p->wp, &rq, &run);
    if (p->registered) return true;
    release(b);
    answer_nothing(w, b, ERR_WAIT_NOMEM);
    return false;
}

static void walk(struct worker *w, struct blocked *b, bool granted);

static void walk_on(struct worker *w, void *arg, bool refused)
{
    struct blocked *b = arg;
    if (refused)
        answer_nothing(w, b, ERR_WAIT_NOMEM);
    else if (!waiter_is_taken(&b->waiter))
        walk(w, b, true);
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
    release(b);
}

/* True: a transaction has spoken for its keys, and the walk goes on behind it. */
static COLD bool waits_for_transaction(struct worker *w, struct blocked *b)
{
    struct arena_mark mark = arena_mark(&w->args);
    struct wait wait = {.conn_id = b->conn_id};
    wait__add_keys(w, &wait, &b->waiter.rq);
    bool must = wait__must(w, &wait);
    keep(b);
    if (must)
        wait__queue(w, &wait, walk_on, b);
    else
        release(b);
    arena_rewind(&w->args, mark);
    return must;
}

/* granted: the keys that come next here are its own now. */
static void walk(struct worker *w, struct blocked *b, bool granted)
{
    assert(worker_is_held(w) && b->from <= b->end);
    while (b->from < b->end) {
        uint32_t shard = shard_of_arg(&b->waiter.rq, b->from), until = b->from + 1;
        if (shard != w->index) {
            post(shard, &part_of(b, shard)->note);
            return;
        }
        while (until < b->end && shard_of_arg(&b->waiter.rq, until) == shard)
            until++;
        if (!granted && !sched_is_empty(&w->shard.sched) && waits_for_transaction(w, b)) return;
        granted = false;
        if (!try_here(w, b, until)) return;
        b->from = until;
    }
    count(b);
    if (atomic_load_explicit(&b->overdue, memory_order_seq_cst)) answer_nothing(w, b, NULL);
}

static void look(struct worker *w, struct block_part *p)
{
    assert(p->shard == w->index);
    struct blocked *b = p->note.of;
    if (waiter_is_taken(&b->waiter))
        forget(w, p);
    else
        walk(w, b, false);
}

void block_take(struct worker *w)
{
    assert(worker_is_held(w));
    struct inbox_link *link = inbox_take(&block_work(w)->notes);
    while (link != NULL) {
        struct block_note *n = container_of(link, struct block_note, link);
        struct blocked *b = n->of;
        assert(atomic_load_explicit(&n->posted, memory_order_relaxed));
        link = link->next; /* before n is posted again, or gone */
        if (!worker_is_self(w) && needs_thread(n)) {
            deliver(w, n);
            continue;
        }
        (void)atomic_exchange_explicit(&n->posted, false, memory_order_acq_rel);
        if (n == &b->home_note)
            arrive(b);
        else
            look(w, container_of(n, struct block_part, note));
        if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
        release(b);
    }
}

/* Reads the notes that this thread has left for other shards, or wakes their threads. */
static void visit(struct worker *w)
{
    assert(worker_is_self(w) && !w->hold.on);
    uint64_t *visits = &block_work(w)->visits;
    while (*visits != 0) {
        struct worker *owner = node.workers[__builtin_ctzll(*visits)];
        *visits &= *visits - 1;
        if (!borrow__take(w, owner->index)) {
            reactor_wake(&owner->shard.reactor);
            continue;
        }
        struct slab *own = borrow__enter(w, owner);
        block_take(owner);
        borrow__leave(w, owner, own);
    }
}

void block__end_batches(struct worker *w)
{
    visit(w);
    borrow__give_back(w);
    if (block_noted(w))
        block_take(w); /* what was served on those shards is answered in this pass */
}

/* ---- a request */

/* What the run found out goes over to b, which may be NULL. */
static void take_kept(struct blocked *b, struct block_run *run)
{
    if (b == NULL && run->job != NULL) run->job->release(run->job);
    if (b == NULL)
        block_kept_free(&run->kept);
    else
        b->waiter.kept = run->kept;
}

/* All its keys are here: it runs as any command, and only if there is nothing a record is made. */
static void run_or_wait(struct worker *w, struct conn *c, const struct request *rq, uint32_t first,
                        uint32_t end)
{
    assert(c->pends_count == 0);
    size_t begin;
    struct reply reply = conn__reply_begin(c, &begin);
    struct block_run run = {.waiter = NULL};
    shard_run_waiter(&w->shard, rq, &run, &reply);
    if (run.waits) {
        struct blocked *b = blocked_try_new(c, rq, first, end);
        take_kept(b, &run);
        if (b != NULL && shard_wait(&w->shard, &b->part[0].wp, &b->waiter.rq, &run)) {
            b->from = end;
            b->part[0].registered = true;
            keep(b);
            start(c, b);
            count(b);
            return;
        }
        if (b != NULL) release(b);
        reply_error(&reply, ERR_WAIT_NOMEM);
    }
    dispatch__reply_end(w, c, &reply, begin);
}

/* Most jobs end in their first run, so a shard that sleeps is not woken for it. False: it is to begin on that shard's thread. */
static bool ran_borrowed(struct worker *w, struct conn *c, const struct request *rq)
{
    assert(rq->spec->spread == SPREAD_JOB);
    uint32_t shard = slot_shard(rq->key.slot, node.shards);
    if (shard == w->index || !borrow__take(w, shard)) return false;
    size_t begin;
    struct reply reply = conn__reply_begin(c, &begin);
    struct block_run run = {.waiter = NULL};
    borrow__run_waiter(w, shard, rq, &run, &reply);
    if (run.waits) {
        take_kept(NULL, &run);
        return false;
    }
    if (reply.errored)
        shard_count_error(borrow__core(w, shard), reply.out->data + begin, reply.out->len - begin);
    borrow__reply_end(w, c, borrow__core(w, shard), &reply, begin);
    return true;
}

static void wait_apart(struct worker *w, struct conn *c, const struct request *rq, uint32_t first,
                       uint32_t end)
{
    assert(first < end);
    struct blocked *b = blocked_try_new(c, rq, first, end);
    if (b == NULL) {
        dispatch__reply_error(c, ERR_WAIT_NOMEM);
        return;
    }
    start(c, b);
    keep(b);
    walk(w, b, false);
    visit(w);
    release(b);
}

/* Registers it on the shard of its source, which is held. NULL: no memory. */
static struct blocked *wait_there(struct conn *c, const struct request *rq,
                                  const struct block_run *run)
{
    assert(c->worker->hold.on && run->waits);
    struct blocked *b = blocked_try_new(c, rq, 1, 2);
    if (b == NULL) return NULL;
    struct block_part *p = &b->part[0];
    b->from = b->end;
    if (!shard_wait(&node.workers[p->shard]->shard, &p->wp, &b->waiter.rq, run)) {
        release(b);
        return NULL;
    }
    p->registered = true;
    keep(b);
    return b;
}

/* Registers it on the shards of all its keys, which are held. NULL: no memory. */
static struct blocked *wait_everywhere(struct conn *c, const struct request *rq,
                                       struct block_run *run)
{
    assert(c->worker->hold.on && run->waits);
    struct blocked *b = blocked_try_new(c, rq, run->first, run->first + run->count);
    take_kept(b, run);
    if (b == NULL) return NULL;
    b->from = b->end;
    for (uint32_t i = run->first; i < run->first + run->count; i++) {
        struct block_part *p = part_of(b, shard_of_arg(rq, i));
        struct block_run one = *run;
        one.first = i;
        one.count = 1;
        if (!shard_wait(&node.workers[p->shard]->shard, &p->wp, &b->waiter.rq, &one)) goto out;
        if (!p->registered) keep(b);
        p->registered = true;
    }
    return b;
out:
    for (uint32_t i = 0; i < b->parts; i++) {
        struct block_part *p = &b->part[i];
        if (p->registered) {
            shard_unwait(&node.workers[p->shard]->shard, &p->wp);
            release(b);
        }
    }
    release(b);
    return NULL;
}

/* Both ways in which a command runs on held shards, and may wait then. */
static void run_held(struct worker *w, struct conn *c, struct request *rq, bool moves)
{
    assert(c->pends_count == 0);
    uint64_t shards = dispatch__shards_of(w, rq);
    const char *why;
    switch (cross__begin(w, c, shards, true, &why)) {
    case CROSS_REFUSED:
        dispatch__reply_error(c, why);
        return;
    case CROSS_WAITS:
        return;
    case CROSS_READY:
        break;
    }
    size_t begin;
    struct reply reply = conn__reply_begin(c, &begin);
    struct block_run run = {.waiter = NULL};
    run_apart(w, shards, rq, &run, &reply);
    struct blocked *b = NULL;
    if (run.waits) b = moves ? wait_there(c, rq, &run) : wait_everywhere(c, rq, &run);
    if (b != NULL) {
        struct gate none;
        cross__end(w, 0, &none);
        start(c, b);
        count(b);
        return;
    }
    if (run.waits) reply_error(&reply, ERR_WAIT_NOMEM);
    cross__reply(w, c, &reply, begin);
}

void block__place(struct worker *w, struct conn *c, struct request *rq)
{
    assert(worker_is_self(w) && blocked_of(c) == NULL);
    if (c->pends_count > 0) {
        dispatch__stall(w, c, CONN_WAIT_ORDER);
        return;
    }
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at), here = 0;
    uint32_t n = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    rq->key = db_key(c->session.db, n > 0 ? rq->argv[at[0]] : rq->argv[0]);
    rq->access = c->session.access;
    for (uint32_t i = 0; i < n; i++)
        here += shard_of_arg(rq, at[i]) == w->index;
    if (n > 0) assert(at[n - 1] - at[0] == n - 1);
    bool moves = rq->spec->spread == SPREAD_WAIT_MOVE;
    uint64_t shards = rq->spec->spread == SPREAD_WAIT_READ ? dispatch__shards_of(w, rq) : 0;
    if (n == 0) /* the command replies why */
        run_or_wait(w, c, rq, 0, 0);
    else if (here == n && sched_is_empty(&w->shard.sched))
        run_or_wait(w, c, rq, at[0], at[0] + (moves ? 1 : n));
    else if ((moves && shard_of_arg(rq, at[0]) != shard_of_arg(rq, at[1])) ||
             (shards & (shards - 1)) != 0)
        run_held(w, c, rq, moves);
    else if (rq->spec->spread != SPREAD_JOB || !ran_borrowed(w, c, rq))
        wait_apart(w, c, rq, at[0], at[0] + (moves ? 1 : n));
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
}

/* ---- the part */

static bool open_part(struct worker *w)
{
    struct block_work *work = block_work(w);
    work->served_tail = &work->served_head;
    w->shard.on_served = block_on_served;
    w->shard.on_apart = block_on_apart;
    return true;
}

static bool serves_later(const struct worker *w)
{
    return shard_serves_later(&w->shard);
}

static bool pending(const struct worker *w)
{
    return serves_later(w) || block_work(w)->visits != 0;
}

static void end_pass(struct worker *w)
{
    if (serves_later(w)) serve_kept(w);
}

static bool owes(const struct worker *w)
{
    return block_work(w)->count > 0;
}

const struct worker_part block_part = {.state_bytes = sizeof(struct block_work),
                                       .open = open_part,
                                       .pass_end = end_pass,
                                       .pending = pending,
                                       .conn_closed = conn_closed,
                                       .owes = owes};
