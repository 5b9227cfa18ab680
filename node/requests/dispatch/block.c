/* Connections that are blocked on keys. A blocked command is one reference-counted struct
 * blocked. It is shared by the connection's worker (its home) and by each shard on which it is
 * registered. One atomic flag decides which thread answers it (shard/exec/block.h), and the
 * others drop it when they see the flag.
 *
 * Notes. Workers signal each other with notes that are embedded in the struct, so sending one
 * never fails and needs no mailbox space. Each worker has a lock-free inbox, which a note is in
 * at most once:
 *
 *   an entry's note   to a shard: try your keys next, or unregister it if it is taken
 *   the home note   to the connection's worker: the answer is in the struct
 *   the baton note   to a shard: the baton that you gave with the answer is passed on
 *
 * A worker that leaves a note for a sleeping shard borrows that shard and processes the note
 * itself. Each note in flight and each registration holds a reference.
 *
 * The walk. Shards are visited one at a time, in the order of the keys. Each tries its next keys
 * and, if there is nothing, registers them and passes the command on. So the first key with data
 * is served. A push to an earlier key while a later one is being tried either claims the command
 * first or counts as later.
 *
 * A move between two shards (BLMOVE) waits on its source's shard, and runs while both are held
 * (shard/exec/serve.c).
 *
 * XREAD and XREADGROUP return data from all their keys. If those are on several shards, the
 * command runs while they are held. If there is nothing, it is registered on all of them before
 * they are released.
 *
 * A blocked connection is not parsed. All its earlier requests were answered before the command
 * ran. */
#include "node/requests/dispatch/block.h"

#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "shard/base/memory/account.h"
#include "shard/exec/job.h"

#define AFTER_EOF_MS 1000u

struct block_note {
    struct inbox_link link;
    struct block_note *next; /* Links block_work.served_head or block_work.parked. */
    struct blocked *of;
    atomic_bool posted;
};
/* The command's registration on one shard. All fields but the note belong to that shard. */
struct block_entry {
    struct waiter_entry wp;
    struct block_note note;
    uint32_t shard;
    bool registered;
};
enum { COUNT_NOT_YET, COUNT_YES, COUNT_OVER };
struct blocked {
    struct waiter waiter;
    _Atomic uint32_t holders;
    /* COUNT_YES while node.blocked counts the command: it is registered on all its shards and
     * not yet claimed. */
    _Atomic uint32_t counted;
    /* The command timed out while its shards were still being tried, so the last of them replies
     * the timeout. */
    atomic_bool overdue;
    bool has_timeout; /* Set before any shard sees the command. */
    /* These fields belong to the connection's worker (the "home" worker). */
    struct conn *conn; /* NULL once the connection has closed or been answered. */
    uint64_t conn_id;
    uint32_t conn_index, home, pend;
    uint16_t user;
    uint16_t eof_checks; /* After EOF, a command that is under way is checked each millisecond. */
    struct ticket ticket;
    struct timer timer;
    /* The keys in argv that are still to be tried. Only the shard that is being tried uses these
     * fields. */
    uint32_t from, end;
    /* The thread that wins the right to answer the command writes the reply here, and then hands it
     * to the connection's worker. */
    struct buf reply;
    uint64_t tenant;
    struct account_charge wasted;    /* The size that a refused reply had reached. */
    struct commit_wait *commit_wait; /* The WAL positions that the reply waits for, or NULL. */
    struct block_note home_note, baton_note;
    /* The entry that was answered with a baton, or NULL. The connection then keeps its reference. */
    struct block_entry *baton;
    size_t bytes; /* Size of the whole allocation. */
    uint32_t entries;
    struct block_entry entry[]; /* Followed by argv and the arguments' bytes. */
};

/* Returns the command in which c is blocked, or NULL unless c has WAIT_BLOCKED. */
static struct blocked *blocked_of(const struct conn *c)
{
    struct blocked *b = c->module[CONN_MODULE(block)];
    return b != NULL && b->conn != NULL ? b : NULL;
}

static uint32_t shard_of_arg(const struct request *rq, uint32_t i)
{
    return slot_shard(slot_of_key(rq->argv[i]), node.shards);
}

/* ---- Creating and freeing a blocked command */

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

static void add_entry(struct blocked *b, uint32_t shard)
{
    for (uint32_t i = 0; i < b->entries; i++)
        if (b->entry[i].shard == shard) return;
    struct block_entry *p = &b->entry[b->entries++];
    p->shard = shard;
    p->note.of = b;
    p->wp.waiter = &b->waiter;
}

/* Creates the state of a command that blocks on the keys argv[first, end). Returns NULL if
 * memory runs out. */
static struct blocked *blocked_try_new(struct conn *c, const struct request *rq, uint32_t first,
                                       uint32_t end)
{
    assert(first <= end && end <= rq->argc);
    module_use(MODULE_block);
    uint32_t keys = end - first, most = keys < node.shards ? keys : node.shards;
    size_t bytes = sizeof(struct blocked) + most * sizeof(struct block_entry) +
                   rq->argc * sizeof(struct bytes);
    for (uint32_t i = 0; i < rq->argc; i++)
        bytes += rq->argv[i].len;
    struct blocked *b = mem_try_zalloc(MEM_CONN, bytes);
    if (b == NULL) return NULL;
    b->bytes = bytes;
    b->waiter.proto = c->session.proto;
    b->holders = 1; /* This first reference belongs to the connection's worker. */
    b->home = c->worker->index;
    b->conn_id = c->id;
    b->tenant = c->unread.tenant;
    b->conn_index = c->index;
    b->user = c->session.user;
    b->ticket = receipt_ticket(c, rq->spec->flags);
    b->from = first;
    b->end = end;
    b->home_note.of = b->baton_note.of = b;
    buf_init(&b->reply, MEM_REPLY);
    copy_args(&b->waiter.rq, rq, (struct bytes *)(void *)(b->entry + most));
    for (uint32_t i = first; i < end; i++)
        add_entry(b, shard_of_arg(rq, i));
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
    if (b->wasted.bytes > 0) account_set_charge(&b->wasted, b->tenant, 0);
    block_kept_free(&b->waiter.kept);
    mem_free(MEM_REPLY, b->commit_wait, sizeof *b->commit_wait);
    mem_free(MEM_CONN, b, b->bytes);
}

/* INFO and CLIENT LIST show a client as blocked only once it is registered on all its shards.
 * From then on any push serves it, and it is no longer shown by the time that push gets its
 * reply. */
static void count(struct blocked *b)
{
    if (atomic_exchange_explicit(&b->counted, COUNT_YES, memory_order_seq_cst) == COUNT_NOT_YET)
        node_count_blocked(1, b->has_timeout);
}

static void count_off(struct blocked *b)
{
    if (atomic_exchange_explicit(&b->counted, COUNT_OVER, memory_order_acq_rel) == COUNT_YES)
        node_count_blocked(-1, b->has_timeout);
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

struct bytes block_kept(const struct conn *c)
{
    return blocked_of(c)->waiter.kept;
}

static struct block_entry *part_of(struct blocked *b, uint32_t shard)
{
    struct block_entry *p = b->entry;
    while (p->shard != shard)
        p++;
    assert(p < b->entry + b->entries);
    return p;
}

/* ---- Notes: the messages about a blocked command between workers */

/* True if only the target worker's own thread may process this message. An answer needs the
 * connection's thread, and a job's stack belongs to one thread. */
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

/* Unregisters a blocked command from one shard: directly if that is this shard, or else by a
 * message to it. */
static void forget(struct worker *w, struct block_entry *p)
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
    for (uint32_t i = 0; i < b->entries; i++)
        forget(w, &b->entry[i]);
}

/* ---- Reporting to the slow log */

static struct for_conn asker(const struct blocked *b)
{
    return (struct for_conn){
        .id = b->conn_id, .index = b->conn_index, .home = (uint16_t)b->home, .user = b->user};
}

/* Reports a command that was served or timed out. Its duration is 0, because time spent blocked
 * does not make it slow. */
static void report_slowlog(struct worker *w, const struct blocked *b, size_t reply_bytes)
{
    assert(worker_is_held(w));
    const struct conn *running = w->running;
    struct for_conn running_for = w->running_for;
    worker_runs_for(w, asker(b));
    worker_note_call(w, &b->waiter.rq, 0, reply_bytes);
    w->running = running;
    w->running_for = running_for;
}

/* ---- On the connection's worker (the "home" worker) */

/* Detaches c from its blocked command. The reference that c's worker holds is released
 * elsewhere. */
static void detach(struct conn *c)
{
    struct worker *w = c->worker;
    struct blocked *b = blocked_of(c);
    assert(worker_is_held(w) && b->conn == c && block_work(w)->count > 0);
    if (timer_armed(&b->timer)) timer_cancel(w->shard.reactor.timers, &b->timer);
    b->conn = NULL;
    c->module[CONN_MODULE(block)] = NULL;
    block_work(w)->count--;
}

/* Answers with the command's own reply, unless `wire` is given. */
static void finish(struct conn *c, const struct bytes *wire)
{
    struct blocked *b = blocked_of(c);
    assert((c->waits & WAIT_BLOCKED) && waiter_is_taken(&b->waiter));
    detach(c);
    if (wire == NULL)
        conn_answer_from(c, b->pend, &b->reply);
    else
        conn_answer(c, b->pend, *wire);
    conn_resume(c, WAIT_BLOCKED);
}

bool block_let_go(struct conn *c, struct bytes wire)
{
    struct blocked *b = blocked_of(c);
    if (b == NULL || !waiter_take(&b->waiter)) return false;
    if (wire.len > 0) report_slowlog(c->worker, b, wire.len);
    finish(c, &wire);
    forget_all(c->worker, b);
    release(b);
    return true;
}

static void release_with_baton(struct blocked *b)
{
    if (b->baton != NULL) post(b->baton->shard, &b->baton_note);
    release(b);
}

void block_pass_baton(struct conn *c)
{
    struct blocked *b = c->module[CONN_MODULE(block)];
    if (b == NULL || b->conn != NULL) return;
    c->module[CONN_MODULE(block)] = NULL;
    release_with_baton(b);
}

static void conn_closed(struct conn *c)
{
    block_pass_baton(c);
    struct blocked *b = blocked_of(c);
    if (b == NULL) return;
    detach(c);
    /* The answer is already on its way, and its arrival releases the reference. */
    if (!waiter_take(&b->waiter)) return;
    forget_all(c->worker, b);
    release(b);
}

/* Replies the timeout, unless the shards are still being tried: every key is tried once, however
 * short the timeout. */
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
    /* Flush now, because the next loop iteration may be far off. */
    if (block_let_go(c, buf_bytes(&text))) conn_flush(c);
    buf_free(&text);
}

static void on_eof_timeout(struct timer *t)
{
    conn_close_now(container_of(t, struct blocked, timer)->conn);
}

static void check_eof_again(struct timer *t)
{
    conn__close_if_drained(container_of(t, struct blocked, timer)->conn);
}

bool block_is_under_way(const struct conn *c)
{
    const struct blocked *b = blocked_of(c);
    return b != NULL && b->waiter.rq.spec->spread != SPREAD_JOB && !block_shown(c);
}

/* A closed socket looks the same as a half-closed one whose client still reads. So after EOF, a
 * running job (such as GRAPH.QUERY) gets another second to finish, and a pop to try its keys. */
bool block_outlasts_eof(struct conn *c)
{
    struct blocked *b = blocked_of(c);
    if (block_is_under_way(c) && b->eof_checks++ < AFTER_EOF_MS) {
        if (timer_armed(&b->timer)) timer_cancel(c->worker->shard.reactor.timers, &b->timer);
        b->timer.fire = check_eof_again;
        reactor_arm(&c->worker->shard.reactor, &b->timer, 1);
        return true;
    }
    if (b == NULL || b->waiter.rq.spec->spread != SPREAD_JOB) return false;
    b->timer.fire = on_eof_timeout;
    if (!timer_armed(&b->timer)) reactor_arm(&c->worker->shard.reactor, &b->timer, AFTER_EOF_MS);
    return true;
}

/* Delivers a blocked command's answer, on the connection's worker. */
static void arrive(struct blocked *b)
{
    assert(worker_is_self(node.workers[b->home]) && waiter_is_taken(&b->waiter));
    struct conn *c = b->conn;
    if (c != NULL && b->commit_wait != NULL) commit_wait_begin_all(c, c->out.len, b->commit_wait);
    if (c != NULL) finish(c, NULL);
    if (c != NULL && b->baton != NULL && !(c->flags & CONN_CLOSING))
        c->module[CONN_MODULE(block)] = b;
    else
        release_with_baton(b);
}

static void start(struct conn *c, struct blocked *b)
{
    assert(blocked_of(c) == NULL && c->pends_count == 0 && b->home == c->worker->index);
    struct worker *w = c->worker;
    const struct request *rq = &b->waiter.rq;
    int64_t ms;
    block_pass_baton(c);
    b->conn = c;
    b->pend = conn_pend(c);
    c->module[CONN_MODULE(block)] = b;
    conn_wait(c, WAIT_BLOCKED);
    block_work(w)->count++;
    b->timer.fire = on_timeout;
    const char *error = block_timeout_of(rq, reactor_now_ms(&w->shard.reactor), &ms);
    /* The command itself reports a bad timeout. The clock was read up to 1 ms ago, so add 1 ms
     * to never fire early. */
    b->has_timeout = error == NULL && ms > 0;
    if (b->has_timeout) reactor_arm(&w->shard.reactor, &b->timer, (uint64_t)ms + 1);
}

/* ---- On the shard of a key that the command waits for */

/* A refusal is written into the buffer that the reply had grown, which must not wait for the client. The
 * workspace is charged for it meanwhile, or each of its other reads would build as much in vain. */
static void take_reply(struct blocked *b, struct buf *reply)
{
    if (reply->cap > SMALL_OUTPUT_BYTES && reply->len < reply->cap / 4) {
        buf_add_bytes(&b->reply, buf_bytes(reply));
        size_t bytes = reply->cap;
        buf_free(reply);
        account_set_charge(&b->wasted, b->tenant, bytes);
        return;
    }
    b->reply = *reply;
    buf_init(reply, MEM_REPLY);
}

/* Delivers the reply after this shard has won the right to answer the blocked command. The reply
 * waits until the current writes of `shards` are committed. */
static void answer(struct worker *w, struct blocked *b, struct buf *reply, uint64_t shards)
{
    assert(b->reply.len == 0 && b->commit_wait == NULL);
    struct block_work *work = block_work(w);
    struct commit_wait wait UNINITIALIZED;
    wait.shards = 0;
    if (shards != 0) receipt_issue(b->ticket, shards, reply, 0);
    EACH_SHARD (i, shards)
        commit_wait_add(&wait, &node.workers[i]->shard);
    if (wait.shards != 0)
        b->commit_wait = memcpy(mem_alloc(MEM_REPLY, sizeof wait), &wait, sizeof wait);
    take_reply(b, reply);
    forget_all(w, b);
    /* Only the connection's own worker thread may touch its socket. */
    if (b->home == w->index && worker_self() == w) {
        arrive(b);
        return;
    }
    *work->served_tail = &b->home_note;
    b->home_note.next = NULL;
    work->served_tail = &b->home_note.next;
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

static void on_served(struct shard *shard, struct waiter_entry *wp, struct buf *reply)
{
    struct worker *w = container_of(shard, struct worker, shard);
    struct block_entry *p = container_of(wp, struct block_entry, wp);
    struct blocked *b = p->note.of;
    assert(worker_is_held(w) && p->shard == shard->index);
    p->registered = false;
    if (wp->baton != NULL) b->baton = p;
    if (reply != NULL) {
        report_slowlog(w, b, reply->len);
        answer(w, b, reply, shard_bit(w->index));
    }
    release(b);
}

/* ---- Blocked commands that run on several held shards, such as BLMOVE */

static void run_apart(struct worker *w, uint64_t shards, const struct request *rq,
                      struct block_run *run, struct reply *reply)
{
    assert((shards & ~w->cross.held) == 0 && !w->cross.in_tx);
    struct cross *s = &w->cross;
    uint64_t mask = s->mask;
    enum shard_pressure pressure = w->shard.pressure;
    s->mask = shards;
    if (run->waiter != NULL) /* A blocked client is served even at maxmemory, as on one shard. */
        w->shard.pressure = PRESSURE_NONE;
    cross_tx_begin(s, node_txid(w));
    cross_run_waiter(s, rq, run, reply);
    cross_tx_end(s);
    s->mask = mask;
    w->shard.pressure = pressure;
}

static size_t on_apart(struct shard *shard, struct waiter_entry *wp)
{
    struct worker *w = worker_self(), *owner = container_of(shard, struct worker, shard);
    struct block_entry *p = container_of(wp, struct block_entry, wp);
    struct blocked *b = p->note.of;
    assert(w->hold.on && p->shard == shard->index);
    struct request rq = b->waiter.rq;
    struct block_run run = {.waiter = &b->waiter};
    struct arena_mark mark = arena_mark(&w->args);
    uint64_t shards = dispatch__shards_of(w, &rq);
    struct buf out;
    buf_init(&out, MEM_REPLY);
    struct reply reply = {.out = &out, .proto = b->waiter.proto};
    uint32_t *at = arena_alloc(&w->args, rq.argc * sizeof *at);
    (void)spec_key_positions(rq.spec, rq.argv, rq.argc, at);
    rq.key = db_key(rq.key.db, rq.argv[at[0]]); /* It also tells which workspace pays. */
    run_apart(w, shards, &rq, &run, &reply);
    arena_rewind(&w->args, mark);
    if (run.waits) {
        /* Other commands always succeed once a key has a value of their type. */
        assert(rq.spec->spread == SPREAD_WAIT_READ);
        buf_free(&out);
        return 0;
    }
    size_t bytes = out.len;
    shard_unwait(shard, wp);
    p->registered = false;
    if (!run.lost) {
        if (reply.errored) shard_count_error(&w->shard, out.data, out.len);
        answer(owner, b, &out, shards);
    }
    buf_free(&out);
    release(b);
    return bytes;
}

/* Called when a key is locked for a blocked move that needs shard `other`. The thread that made the
 * key ready serves the move before its next command, so that other requests seldom meet the
 * lock. */
static void on_kept(struct shard *shard, uint32_t other)
{
    assert_slow(other != shard->index && other < node.shards);
    struct worker *w = worker_self();
    block_work(w)->kept |= shard_bit(shard->index);
    block_work(w)->kept_for |= shard_bit(other);
    worker_due_by(w, 0);
}

void block_serve_kept(struct worker *w)
{
    assert_slow(worker_is_self(w) && !w->hold.on && block_has_kept(w));
    struct block_work *work = block_work(w);
    uint64_t sources = work->kept, shards = sources | work->kept_for;
    work->kept = work->kept_for = 0;
    w->in_turn = NULL;
    worker_runs_for_nobody(w);
    if (cross__serve_kept(w, sources, shards) != HOLD_BUSY) return;
    work->kept |= sources;
    work->kept_for |= shards;
}

/* Answers with `error`, or with the null array of a timeout if that is NULL. */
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
    if (error == NULL) report_slowlog(w, b, text.len);
    answer(w, b, &text, 0);
}

/* Tries the keys argv[b->from, until), which are all on this shard. Returns true if there was
 * nothing and they are now registered. */
static bool try_here(struct worker *w, struct blocked *b, uint32_t until)
{
    assert(b->from < until && until <= b->end);
    struct block_entry *p = part_of(b, w->index);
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
        answer(w, b, out, shard_bit(w->index));
        return false;
    }
    if (!p->registered) keep(b);
    p->registered = shard_wait(&w->shard, &p->wp, &rq, &run);
    if (p->registered) return true;
    release(b);
    answer_nothing(w, b, ERR_WAIT_NOMEM);
    return false;
}

/* If one of the keys argv[b->from, until) is locked, parks the command until a lock is released, and
 * returns true. */
static COLD bool is_parked(struct worker *w, struct blocked *b, uint32_t until)
{
    assert_slow(b->from < until && until <= b->end);
    struct block_work *work = block_work(w);
    const struct request *rq = &b->waiter.rq;
    uint32_t i = b->from;
    until += rq->spec->spread == SPREAD_WAIT_MOVE; /* The destination is on this shard too. */
    while (i < until && !key_locks_hold(&w->shard.locks, hash_bytes(rq->argv[i]), rq->argv[i]))
        i++;
    if (i == until) return false;
    struct block_note *n = &part_of(b, w->index)->note;
    keep(b);
    n->next = NULL;
    *work->parked_tail = n;
    work->parked_tail = &n->next;
    unlock_wait_add(&work->locks, shard_await_unlock(&w->shard, w->index));
    return true;
}

/* Tries the blocked command's next keys that are on this shard. The command visits its shards one
 * at a time, in key order. */
static void walk(struct worker *w, struct blocked *b)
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
        if (key_locks_any(&w->shard.locks) && is_parked(w, b, until)) return;
        if (!try_here(w, b, until)) return;
        b->from = until;
    }
    count(b);
    if (atomic_load_explicit(&b->overdue, memory_order_seq_cst)) answer_nothing(w, b, NULL);
}

static void look(struct worker *w, struct block_entry *p)
{
    assert(p->shard == w->index);
    struct blocked *b = p->note.of;
    if (waiter_is_taken(&b->waiter))
        forget(w, p);
    else
        walk(w, b);
}

void block_take(struct worker *w)
{
    assert(worker_is_held(w));
    struct inbox_link *link = inbox_take(&block_work(w)->notes);
    while (link != NULL) {
        struct block_note *n = container_of(link, struct block_note, link);
        struct blocked *b = n->of;
        assert(atomic_load_explicit(&n->posted, memory_order_relaxed));
        link = link->next; /* Advance first, because n may be posted again or freed. */
        if (!worker_is_self(w) && needs_thread(n)) {
            deliver(w, n);
            continue;
        }
        (void)atomic_exchange_explicit(&n->posted, false, memory_order_acq_rel);
        if (n == &b->home_note)
            arrive(b);
        else if (n == &b->baton_note)
            shard_end_baton(&b->baton->wp);
        else
            look(w, container_of(n, struct block_entry, note));
        if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
        release(b);
    }
}

/* Processes the messages about blocked commands that this thread has left for other shards. It
 * borrows each shard to do so, or else wakes the shard's thread. */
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
        /* Answer the clients that those shards have served, still in this iteration. */
        block_take(w);
}

/* ---- Starting a blocking command */

/* Hands the data that the command saved with exec_keep() to its blocked state b. If b is NULL,
 * frees the data and releases the job. */
static void take_kept(struct blocked *b, struct block_run *run)
{
    if (b == NULL && run->job != NULL) run->job->release(run->job);
    if (b == NULL)
        block_kept_free(&run->kept);
    else
        b->waiter.kept = run->kept;
}

/* Runs a command whose keys are all on this shard. Its blocked state is allocated only if it has
 * to wait. */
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
        if (b != NULL && shard_wait(&w->shard, &b->entry[0].wp, &b->waiter.rq, &run)) {
            b->from = end;
            b->entry[0].registered = true;
            keep(b);
            start(c, b);
            count(b);
            return;
        }
        if (b != NULL) release(b);
        reply_error(&reply, ERR_WAIT_NOMEM);
    }
    receipt_issue(receipt_ticket(c, rq->spec->flags), shard_bit(w->index), reply.out, begin);
    dispatch__reply_end(c, &w->shard, &reply, begin);
}

/* Tries a job (a command that runs in slices) on a borrowed shard, since most jobs finish in their
 * first slice. Returns false if the job must start on that shard's own thread. */
static bool ran_borrowed(struct worker *w, struct conn *c, const struct request *rq)
{
    assert(rq->spec->spread == SPREAD_JOB);
    uint32_t shard = slot_shard(rq->key.slot, node.shards);
    struct worker *owner = node.workers[shard];
    if (owner == w || !borrow__take(w, shard) || key_locks_any(&owner->shard.locks)) return false;
    size_t begin;
    struct reply reply = conn__reply_begin(c, &begin);
    struct block_run run = {.waiter = NULL};
    struct slab *own = borrow__enter(w, owner);
    shard_run_waiter(&owner->shard, rq, &run, &reply);
    if (!run.waits) {
        receipt_issue(receipt_ticket(c, rq->spec->flags), shard_bit(shard), reply.out, begin);
        dispatch__reply_end(c, &owner->shard, &reply, begin);
    }
    if (shard_has_ready(&owner->shard)) shard_serve_waiters(&owner->shard);
    borrow__leave(w, owner, own);
    if (run.waits) take_kept(NULL, &run);
    borrow__keep(w);
    return !run.waits;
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
    walk(w, b);
    visit(w);
    release(b);
}

/* Registers a blocking move (such as BLMOVE) on the shard of its source key, which is held. Returns
 * NULL if memory runs out. */
static struct blocked *wait_there(struct conn *c, const struct request *rq,
                                  const struct block_run *run)
{
    assert(c->worker->hold.on && run->waits);
    struct blocked *b = blocked_try_new(c, rq, 1, 2);
    if (b == NULL) return NULL;
    struct block_entry *p = &b->entry[0];
    b->from = b->end;
    if (!shard_wait(&node.workers[p->shard]->shard, &p->wp, &b->waiter.rq, run)) {
        release(b);
        return NULL;
    }
    p->registered = true;
    keep(b);
    return b;
}

/* Registers a blocking read on the shards of all its keys, which are held. Returns NULL if memory
 * runs out. */
static struct blocked *wait_everywhere(struct conn *c, const struct request *rq,
                                       struct block_run *run)
{
    assert(c->worker->hold.on && run->waits);
    struct blocked *b = blocked_try_new(c, rq, run->first, run->first + run->count);
    take_kept(b, run);
    if (b == NULL) return NULL;
    b->from = b->end;
    for (uint32_t i = run->first; i < run->first + run->count; i++) {
        struct block_entry *p = part_of(b, shard_of_arg(rq, i));
        struct block_run one = *run;
        one.first = i;
        one.count = 1;
        if (!shard_wait(&node.workers[p->shard]->shard, &p->wp, &b->waiter.rq, &one)) goto out;
        if (!p->registered) keep(b);
        p->registered = true;
    }
    return b;
out:
    for (uint32_t i = 0; i < b->entries; i++) {
        struct block_entry *p = &b->entry[i];
        if (p->registered) {
            shard_unwait(&node.workers[p->shard]->shard, &p->wp);
            release(b);
        }
    }
    release(b);
    return NULL;
}

/* Runs a blocking move (such as BLMOVE), stream read or job whose keys are on several shards, while
 * holding those shards. Blocks c if there is no data yet. */
static void run_held(struct worker *w, struct conn *c, struct request *rq, bool moves)
{
    assert(c->pends_count == 0);
    uint64_t shards = dispatch__shards_of(w, rq);
    if (!cross__begin(c, rq, shards, true)) return;
    size_t begin;
    struct reply reply = conn__reply_begin(c, &begin);
    struct block_run run = {.waiter = NULL};
    run_apart(w, shards, rq, &run, &reply);
    struct blocked *b = NULL;
    if (run.waits) b = moves ? wait_there(c, rq, &run) : wait_everywhere(c, rq, &run);
    if (b != NULL) {
        cross__end(w, NULL, 0, 0);
        start(c, b);
        count(b);
        return;
    }
    if (run.waits) reply_error(&reply, ERR_WAIT_NOMEM);
    receipt_issue(receipt_ticket(c, rq->spec->flags), shards, reply.out, begin);
    cross__reply(w, c, &reply, begin);
}

bool block_may_wait(const struct request *rq)
{
    if (rq->spec->spread == SPREAD_WAIT_READ) return block_read_place(rq) != 0;
    return !(rq->spec->flags & CMD_SELDOM_JOB) || exec_job_large_values > 0;
}

void block__place(struct worker *w, struct conn *c, struct request *rq)
{
    assert(worker_is_self(w) && blocked_of(c) == NULL);
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at), here = 0;
    uint32_t n = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    rq->key = db_key(c->session.db, n > 0 ? rq->argv[at[0]] : rq->argv[0]);
    for (uint32_t i = 0; i < n; i++)
        here += shard_of_arg(rq, at[i]) == w->index;
    if (n > 0) assert(at[n - 1] - at[0] == n - 1);
    bool moves = rq->spec->spread == SPREAD_WAIT_MOVE;
    bool copies = rq->spec->spread == SPREAD_JOB && n > 1;
    uint64_t shards =
        rq->spec->spread == SPREAD_WAIT_READ || copies ? dispatch__shards_of(w, rq) : 0;
    if (n == 0) /* No keys were found, so the command replies its own error. */
        run_or_wait(w, c, rq, 0, 0);
    else if (here == n && (shards & (shards - 1)) == 0 && !key_locks_any(&w->shard.locks))
        run_or_wait(w, c, rq, at[0], at[0] + (moves ? 1 : n));
    else if (copies || (moves && shard_of_arg(rq, at[0]) != shard_of_arg(rq, at[1])) ||
             (shards & (shards - 1)) != 0)
        run_held(w, c, rq, moves);
    else if (rq->spec->spread != SPREAD_JOB || !ran_borrowed(w, c, rq))
        wait_apart(w, c, rq, at[0], at[0] + (moves ? 1 : n));
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static bool open_module(struct worker *w)
{
    struct block_work *work = block_work(w);
    work->served_tail = &work->served_head;
    w->shard.on_served = on_served;
    w->shard.on_apart = on_apart;
    w->shard.on_kept = on_kept;
    work->parked_tail = &work->parked;
    return true;
}

static bool pending(const struct worker *w)
{
    const struct block_work *work = block_work(w);
    return shard_serves_later(&w->shard) || work->visits != 0 || work->kept != 0 ||
           unlock_wait_is_over(&work->locks, &node.shared);
}

static void end_iteration(struct worker *w)
{
    struct block_work *work = block_work(w);
    if (shard_serves_later(&w->shard)) shard_serve_kept(&w->shard);
    if (block_has_kept(w)) block_serve_kept(w);
    if (!unlock_wait_is_over(&work->locks, &node.shared)) return;
    struct block_note *n = work->parked;
    work->locks.on = false;
    work->parked = NULL;
    work->parked_tail = &work->parked;
    for (struct block_note *next; n != NULL; n = next) {
        next = n->next;
        post(w->index, n);
        release(n->of);
    }
}

static bool has_pending_work(const struct worker *w)
{
    return block_work(w)->count > 0;
}

const struct worker_module block_module = {.on_demand = true,
                                           .state_bytes = sizeof(struct block_work),
                                           .open = open_module,
                                           .iteration_end = end_iteration,
                                           .pending = pending,
                                           .conn_closed = conn_closed,
                                           .has_pending_work = has_pending_work};
