/* MULTI, EXEC and DISCARD. WATCH and UNWATCH are in watch.c.
 *
 * The connection's worker queues commands in one block: a struct body, then a struct entry and
 * the arguments for each command. EXEC runs the block on the shard of its keys, including the
 * watched ones. That is this shard, or another that gets the block in one message. The data
 * commands run in order with nothing in between, and their effects form one atomic group in the
 * WAL. If the keys are on several shards, or their shard sleeps, EXEC runs here while it holds
 * them (cross.c).
 *
 * Connection commands run afterwards on the connection's worker, and take their places in the
 * reply. Their effect on later data commands (SELECT, HELLO, CLIENT NO-TOUCH) is worked out in
 * advance.
 *
 * Queries, such as searches, are connection commands that read all shards. EXEC holds all shards
 * for them, and runs them in their places among the data commands (ask_held.h). In a cluster
 * they may need other nodes. They then run afterwards, and EXEC is refused if that could change
 * their answers. */
#include "node/commands.h"
#include "node/config/config.h"
#include "node/dispatch/ask_held.h"
#include "node/dispatch/borrow.h"
#include "node/dispatch/commit_wait.h"
#include "node/dispatch/multi_priv.h"
#include "node/dispatch/multishard_priv.h"
#include "node/push.h"
#include "shard/base/log.h"
#include "shard/base/planted.h"
#include "shard/resp/value.h"

#define KEEP_BYTES 4096u /* A queue buffer up to this size is kept for the next transaction. */
#define ABORTED "EXECABORT Transaction discarded because of"
#define NO_MEMORY_TO_WAIT "OOM no memory to let the transaction wait for its keys. Retry later"
#define QUERY_BEFORE_WRITE                                                                         \
    ABORTED ": in a cluster, %s runs after the writes of its transaction, and the later %s could " \
            "change its answer. Send it outside MULTI, or after the writes"

struct body {
    size_t log_bytes;
    uint64_t watcher;
    uint32_t count, data_count; /* All queued commands, and the data commands among them. */
    uint32_t queries;
    uint32_t flags; /* The flags of all queued commands, or-ed. */
    uint8_t proto;
    bool watches, scripts;
};
struct entry {
    const struct cmd_spec *spec;
    /* The error to reply if the user lost the right to run the command after it was queued. */
    const char *denied;
    uint64_t hash;
    uint32_t argc, wire_bytes;
    /* Distance to the next entry. The arguments follow, as message__write_args() writes them. */
    size_t bytes;
    uint16_t slot;
    uint8_t db, proto;
    uint8_t access; /* Bits of enum exec_access. */
    bool is_data;   /* It is a data command, or a query that runs among them. */
};
static_assert(sizeof(struct body) % 8 == 0 && sizeof(struct entry) % 8 == 0,
              "what lies behind is aligned");

/* Assembles an EXEC reply from the replies of data commands and connection commands. */
struct join {
    struct buf body;
    uint32_t count, left;
    uint32_t next; /* The connection commands before this index have run. */
    size_t from;   /* Offset in `body` of the entry at `next`. */
    bool busy, dropped;
    bool after_query; /* The last connection command that was begun is a query. */
    bool waits;       /* The next one waits until all earlier ones have replied. */
    struct buf element[];
};

static struct body *body_of(struct buf *queue)
{
    return (struct body *)(void *)queue->data;
}

static struct entry *entry_at(const struct buf *queue, size_t at)
{
    return (struct entry *)(void *)(queue->data + at);
}

struct multi *multi__state(struct conn *c)
{
    if (multi_of(c) != NULL) return multi_of(c);
    struct multi *m = mem_zalloc(MEM_CONN, sizeof *m);
    /* The buffer may become a message's block, so it uses the memory tag of those blocks. */
    buf_init(&m->queue, MEM_REPLY);
    return c->part[CONN_PART(multi)] = m;
}

/* ---- Ending a transaction */

static void end_multi(struct conn *c)
{
    c->flags &= ~(uint32_t)CONN_MULTI;
    multi_of(c)->queue.len = 0;
    if (multi_of(c)->queue.cap > KEEP_BYTES) buf_free(&multi_of(c)->queue);
}

void multi_reset(struct conn *c)
{
    if (multi_of(c) == NULL) return;
    watch__forget(c);
    end_multi(c);
}

static void leave_resting(struct conn *c)
{
    assert(multi_of(c)->rests);
    struct conn **link = &work_of(c->worker)->resting;
    while (*link != c)
        link = &(*link)->room_next;
    *link = c->room_next;
    multi_of(c)->rests = false;
}

static void conn_closed(struct conn *c)
{
    struct multi *m = multi_of(c);
    if (m == NULL) return;
    watch__forget(c);
    if (m->rests) leave_resting(c);
    buf_free(&m->queue);
    mem_free(MEM_CONN, m, sizeof *m);
    c->part[CONN_PART(multi)] = NULL;
}

int64_t multi_queued(const struct conn *c)
{
    if (!(c->flags & CONN_MULTI)) return -1;
    return body_of(&multi_of(c)->queue)->count;
}

uint32_t multi_watched(const struct conn *c)
{
    const struct multi *m = multi_of(c);
    return m == NULL || m->watched == 0 ? 0 : m->watched_keys;
}

size_t multi_bytes(const struct conn *c)
{
    return multi_of(c) == NULL ? 0 : sizeof *multi_of(c) + multi_of(c)->queue.cap;
}

/* ---- Queueing commands after MULTI */

static void meet_keys(struct worker *w, struct multi *m, const struct request *rq)
{
    switch (rq->spec->spread) {
    case SPREAD_CONN:
        return;
    case SPREAD_EVERY_SUM:
    case SPREAD_EVERY_CONCAT:
    case SPREAD_EVERY_OK:
    case SPREAD_ANY:
        m->keys |= UINT64_MAX >> (64 - w->shard.count);
        return;
    case SPREAD_FIRST:
        m->keys |= 1;
        return;
    case SPREAD_CURSOR:
        m->keys |= (UINT64_MAX >> (64 - w->shard.count)) &
                   (UINT64_MAX << dispatch__shard_of_cursor(w, rq));
        return;
    case SPREAD_SCRIPT: {
        /* A script without declared keys may use any shard. */
        uint64_t shards = dispatch__shards_of(w, rq);
        m->keys |= shards != 0 ? shards : UINT64_MAX >> (64 - w->shard.count);
        return;
    }
    case SPREAD_KEY:
    case SPREAD_WAIT: /* Blocking commands do not block inside EXEC. */
    case SPREAD_WAIT_MOVE:
    case SPREAD_JOB:
    case SPREAD_WAIT_READ:
    case SPREAD_SUM:
    case SPREAD_GATHER:
    case SPREAD_ALL_OK:
    case SPREAD_ALL_NEW:
        break;
    }
    m->keys |= dispatch__shards_of(w, rq);
}

static void append(struct multi *m, const struct request *rq)
{
    assert(m->queue.len >= sizeof(struct body) && !m->aborted);
    size_t args = message__args_bytes(rq->argv, rq->argc);
    size_t bytes = sizeof(struct entry) + ((args + 7) & ~(size_t)7);
    struct entry *e = buf_room(&m->queue, bytes);
    *e = (struct entry){.spec = rq->spec,
                        .hash = rq->spec->keys.first > 0 ? rq->key.hash : 0,
                        .slot = rq->spec->keys.first > 0 ? rq->key.slot : 0,
                        .argc = rq->argc,
                        .wire_bytes = rq->wire_bytes,
                        .bytes = bytes,
                        .is_data = rq->spec->spread != SPREAD_CONN};
    message__write_args((uint8_t *)(e + 1), rq->argv, rq->argc);
    m->queue.len += bytes;
    struct body *b = body_of(&m->queue);
    b->count++;
    b->flags |= rq->spec->flags;
    b->queries += ask_is_query(rq->spec);
    if (!e->is_data) return;
    b->data_count++;
    b->scripts |= rq->spec->spread == SPREAD_SCRIPT;
    b->log_bytes += shard_log_bytes(rq);
}

static bool is_over_limit(const struct conn *c, const struct request *rq)
{
    if (multi_of(c)->queue.len + rq->wire_bytes <= config.client_query_buffer_limit) return false;
    log_warning(
        "net",
        "closing client id=%llu{client_id} addr=%s{peer}: the commands of its transaction are over "
        "client-query-buffer-limit (%llu{limit_bytes})",
        (unsigned long long)c->id, c->peer, (unsigned long long)config.client_query_buffer_limit);
    return true;
}

/* As in Redis, a command that could not run now is refused when queued, which aborts the
 * transaction. */
static bool may_queue(struct worker *w, const struct request *rq, struct reply *reply)
{
    if (rq->spec->flags & CMD_NO_MULTI) {
        reply_error(reply, "ERR Command not allowed inside a transaction");
        return false;
    }
    if ((rq->spec->flags & CMD_ONE_IN_MULTI) && rq->argc > 2) {
        reply_error(reply, "ERR Inside a transaction this command takes one channel, because each "
                           "channel gets its own reply. Queue one command per channel");
        return false;
    }
    if (shard_admit(&w->shard, rq->spec->flags | CMD_DENYOOM, shard_log_bytes(rq), reply))
        return true;
    stat_bump(&w->shard.cmd_stats[rq->spec->id].rejected, 1);
    return false;
}

void multi__queue(struct conn *c, const struct request *rq)
{
    assert(worker_is_self(c->worker) && (c->flags & CONN_MULTI));
    struct worker *w = c->worker;
    struct multi *m = multi_of(c);
    if (is_over_limit(c, rq)) {
        conn_close_now(c);
        return;
    }
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    if (may_queue(w, rq, &reply)) {
        if (!m->aborted) {
            if (w->shard.count > 1) meet_keys(w, m, rq);
            append(m, rq);
        }
        reply_status(&reply, "QUEUED");
    } else {
        m->aborted = true;
        shard_count_error(&w->shard, reply.out->data + start, reply.out->len - start);
    }
    conn_reply_end(c, &reply, start);
}

void multi__abort(struct conn *c)
{
    if (multi_of(c) != NULL) multi_of(c)->aborted = true;
}

bool multi__is_aborted(const struct conn *c)
{
    return multi_of(c)->aborted;
}

bool multi__writes(const struct conn *c)
{
    assert(c->flags & CONN_MULTI);
    return body_of(&multi_of(c)->queue)->flags & MAY_WRITE;
}

static struct request request_of(struct worker *w, const struct entry *e);

void multi_each_of_exec(struct conn *c, const struct request *rq, multi_visit *each, void *ctx)
{
    struct worker *w = c->worker;
    if (!(c->flags & CONN_MULTI) || rq->spec->run_conn != multi__exec || multi_of(c)->aborted)
        return;
    const struct buf *queue = &multi_of(c)->queue;
    for (size_t at = sizeof(struct body); at < queue->len; at += entry_at(queue, at)->bytes) {
        struct arena_mark mark = arena_mark(&w->args);
        struct request queued = request_of(w, entry_at(queue, at));
        each(c, &queued, ctx);
        arena_rewind(&w->args, mark);
    }
}

/* ---- running the data commands, on their shard */

/* A script's spec does not say whether it writes. If a write would be refused now, the
 * transaction is not admitted for writes, and each script is checked at its first write. */
static bool admits_writes(struct shard *shard, const struct body *b)
{
    return (b->flags & CMD_WRITE) ||
           (b->scripts && shard_may_run(shard, CMD_WRITE | CMD_DENYOOM, 0) == RC_OK);
}

/* Admits the transaction as a whole, on the shards of `cross`, or if that is NULL on `shard`.
 * The caller clears shard->runs_to_end after the last command. */
static bool admit_all(struct shard *shard, struct cross *cross, const struct body *b,
                      struct reply *reply)
{
    assert(!shard->runs_to_end);
    struct buf why;
    buf_init(&why, MEM_REPLY);
    struct reply refusal = {.out = &why, .proto = 2};
    /* Each WAL reserves an equal share. A command that needs more asks when it runs. */
    size_t logs = cross == NULL || cross->mask == 0 ? 1 : (size_t)__builtin_popcountll(cross->mask);
    bool ok = cross != NULL ? cross_admit(cross, b->flags, b->log_bytes / logs, &refusal)
                            : shard_admit(shard, b->flags, b->log_bytes, &refusal);
    assert(ok || (why.len >= 3 && why.data[0] == '-'));
    if (!ok) reply_errorf(reply, ABORTED ": %.*s", (int)why.len - 3, (const char *)why.data + 1);
    buf_free(&why);
    shard->runs_to_end = ok && admits_writes(shard, b);
    return ok;
}

/* Rebuilds a queued request. Its argv is in w->args until the caller rewinds that. */
static struct request request_of(struct worker *w, const struct entry *e)
{
    const uint8_t *lengths = (const uint8_t *)(e + 1);
    struct bytes *argv = arena_alloc(&w->args, e->argc * sizeof *argv);
    message__read_args(lengths, argv, e->argc);
    struct request rq = {.spec = e->spec,
                         .argv = argv,
                         .argc = e->argc,
                         .wire_bytes = e->wire_bytes,
                         .key = {.hash = e->hash, .slot = e->slot, .db = e->db},
                         .access = e->access};
    if (e->spec->keys.first > 0 && (uint32_t)e->spec->keys.first < e->argc)
        rq.key.name = argv[e->spec->keys.first];
    return rq;
}

/* Runs one data command on the shards that c's EXEC holds, or on w's shard if c is NULL. */
static void run_data(struct worker *w, struct conn *c, const struct entry *e, struct buf *out)
{
    assert(e->is_data);
    struct arena_mark mark = arena_mark(&w->args);
    struct request rq = request_of(w, e);
    size_t start = out->len;
    struct reply reply = {.out = out, .proto = e->proto};
    if (unlikely(e->denied != NULL)) {
        reply_error(&reply, e->denied);
    } else if (unlikely(e->spec->spread == SPREAD_CONN)) {
        ask_run_held(c, &rq, &reply);
    } else {
        (void)part_steps.admit_call[CALL_TRACKING](w, &rq, false);
        if (c != NULL)
            multi_run_spread(&w->cross, &rq, &reply);
        else
            shard_run(&w->shard, &rq, &reply);
    }
    if (unlikely(reply.errored)) shard_count_error(&w->shard, out->data + start, out->len - start);
    arena_rewind(&w->args, mark);
}

/* Runs a queue's data commands on w's shard. Afterwards shard.commit_lsn is what the reply waits
 * for. */
static void run_body(struct worker *w, struct buf *queue, struct reply *reply)
{
    assert(worker_is_held(w) && !w->script.widened);
    struct shard *shard = &w->shard;
    const struct body *b = body_of(queue);
    uint64_t commit_wait = 0;
    /* Other threads may work on this shard during the call. */
    if (b->scripts) script__take_right(w);
    if (b->watches && shard_unwatch_changed(shard, b->watcher, shard->run.now_ms) &&
        !planted(WATCH_UNCHECKED)) {
        reply_null_array(reply);
        commit_wait = shard_commit_lsn(shard);
    } else if (admit_all(shard, NULL, b, reply)) {
        reply_array(reply, b->data_count);
        if (b->flags & MAY_WRITE) shard_tx_begin(shard, 0, 0);
        for (size_t at = sizeof *b; at < queue->len; at += entry_at(queue, at)->bytes) {
            if (!entry_at(queue, at)->is_data) continue;
            run_data(w, NULL, entry_at(queue, at), reply->out);
            if (shard->commit_lsn > commit_wait) commit_wait = shard->commit_lsn;
        }
        shard->runs_to_end = false;
        if ((b->flags & MAY_WRITE) && !w->script.widened) shard_tx_end(shard);
    }
    if (b->scripts && script__end_here(w)) commit_wait = shard_commit_lsn(shard);
    shard->commit_lsn = shard->waits ? commit_wait : 0;
    assert(!w->script.widened);
}

/* ---- running the data commands on held shards */

/* Runs a command about all keys on every shard, and merges the replies. */
static void run_everywhere(struct cross *s, const struct request *rq, struct reply *reply)
{
    struct merge *m = merge__new(rq->spec->spread, s->count, 0, reply->proto);
    m->db = rq->key.db;
    for (uint32_t i = 0; i < s->count; i++) {
        struct reply part = {.out = &m->part[i], .proto = reply->proto};
        cross_run_on(s, i, rq, &part, i > 0);
        reply->errored |= part.errored;
    }
    merge__finish(m, reply);
}

void multi_run_spread(struct cross *s, const struct request *rq, struct reply *reply)
{
    assert_slow(worker_self()->hold.on);
    struct worker *w = container_of(s, struct worker, cross);
    switch (rq->spec->spread) {
    case SPREAD_EVERY_SUM:
    case SPREAD_EVERY_CONCAT:
    case SPREAD_EVERY_OK:
    case SPREAD_ANY:
        run_everywhere(s, rq, reply);
        return;
    case SPREAD_FIRST:
        cross_run_on(s, 0, rq, reply, false);
        return;
    case SPREAD_CURSOR:
        scan__run_all(s, rq, dispatch__shard_of_cursor(w, rq), reply);
        return;
    case SPREAD_CONN:
    case SPREAD_KEY:
    case SPREAD_WAIT:
    case SPREAD_WAIT_MOVE:
    case SPREAD_JOB:
    case SPREAD_WAIT_READ:
    case SPREAD_SCRIPT:
    case SPREAD_SUM:
    case SPREAD_GATHER:
    case SPREAD_ALL_OK:
    case SPREAD_ALL_NEW:
        break;
    }
    cross_run(s, rq, reply);
}

static bool watched_changed(struct cross *s, uint64_t watched, uint64_t watcher)
{
    assert((watched & ~s->held) == 0);
    bool changed = false;
    for (uint64_t left = watched; left != 0; left &= left - 1)
        changed |=
            shard_unwatch_changed(s->shard[__builtin_ctzll(left)], watcher, s->home->run.now_ms);
    return changed;
}

static void run_body_cross(struct conn *c, struct multi *m, struct reply *reply)
{
    struct worker *w = c->worker;
    assert(((m->keys | m->watched) & ~w->cross.mask) == 0);
    struct cross *s = &w->cross;
    const struct body *b = body_of(&m->queue);
    s->mask = m->keys;
    if (watched_changed(s, m->watched, m->watcher) && !planted(WATCH_UNCHECKED)) {
        reply_null_array(reply);
    } else if (admit_all(s->home, s, b, reply)) {
        reply_array(reply, b->data_count);
        if (b->flags & MAY_WRITE) cross__tx_begin(w, b->scripts);
        for (size_t at = sizeof *b; at < m->queue.len; at += entry_at(&m->queue, at)->bytes)
            if (entry_at(&m->queue, at)->is_data)
                run_data(w, c, entry_at(&m->queue, at), reply->out);
        s->home->runs_to_end = false;
        if (b->flags & MAY_WRITE) cross__tx_end(w);
    }
}

/* ---- an EXEC that waits for the key locks of multi-shard transactions */

struct exec_job {
    struct queued q; /* Identifies the connection and its reply placeholder. */
    struct buf queue;
};

/* Drops an EXEC that will not run, and unwatches its keys, which running it would have done. */
static void forget_job(struct worker *w, struct exec_job *j)
{
    const struct body *b = body_of(&j->queue);
    if (b->watches) shard_unwatch(&w->shard, b->watcher);
    buf_free(&j->queue);
}

static void run_job(struct worker *w, struct exec_job *j, bool refused)
{
    assert(w->part_reply.len == 0);
    struct reply reply = {.out = &w->part_reply, .proto = j->q.proto};
    w->shard.commit_lsn = 0;
    if (refused) {
        reply_error(&reply, ABORTED ": " NO_MEMORY_TO_WAIT);
        forget_job(w, j);
        return;
    }
    worker_runs_for(w, asker_of(&j->q));
    run_body(w, &j->queue, &reply);
    worker_runs_for_nobody(w);
    buf_free(&j->queue);
}

static void exec_of_peer(struct worker *w, void *job, bool refused)
{
    struct exec_job *j = job;
    assert(j->q.from != w->index);
    run_job(w, j, refused);
    answer__send(w, &j->q, &w->part_reply);
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
    mem_free(MEM_REPLY, j, sizeof *j);
}

static void exec_of_ours(struct worker *w, void *job, bool refused)
{
    struct exec_job *j = job;
    assert(j->q.from == w->index && w->txn.waits > 0);
    struct conn *c = dispatch__conn(w, j->q.conn_index, j->q.conn_id);
    if (c != NULL) {
        run_job(w, j, refused);
        if (w->shard.commit_lsn > c->commit_lsn) c->commit_lsn = w->shard.commit_lsn;
        /* Take the buffer, because the connection commands may need w->part_reply. */
        struct buf out = w->part_reply;
        buf_init(&w->part_reply, MEM_REPLY);
        if (conn_pend_at(c, j->q.pend)->join != NULL)
            multi__join(c, j->q.pend, buf_bytes(&out));
        else
            conn_answer(c, j->q.pend, buf_bytes(&out));
        buf_free(&out);
        if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
    } else {
        forget_job(w, j); /* The client has gone, and nothing has run yet. */
    }
    w->txn.waits--;
    mem_free(MEM_REPLY, j, sizeof *j);
}

static bool must_wait(struct worker *w, const struct buf *queue, uint64_t conn_id,
                      struct wait *wait)
{
    *wait = (struct wait){.conn_id = conn_id};
    if (sched_is_empty(&w->shard.sched)) return false;
    if (((const struct body *)(const void *)queue->data)->scripts) {
        wait->mode = SCHED_ALL_WRITE; /* Scripts may use keys that they have not declared. */
        return true;
    }
    for (size_t at = sizeof(struct body); at < queue->len; at += entry_at(queue, at)->bytes) {
        struct request rq = request_of(w, entry_at(queue, at));
        if (rq.spec->spread != SPREAD_CONN) wait__add_keys(w, wait, &rq);
    }
    return wait__must(w, wait);
}

/* First runs this shard's pending shares of multi-shard transactions, because the client may
 * have seen their effects on other shards. EXEC waits for the locks on its own keys, but not on
 * its watched keys. */
static void hear_of_transactions(struct worker *w)
{
    multishard_take_posts(w);
}

void multi__take_exec(struct worker *w, uint32_t from, const struct msg_request *r)
{
    assert(worker_is_self(w) && r->hash >= sizeof(struct body) && r->hash <= r->block_bytes);
    struct queued q = {.conn_id = r->conn_id,
                       .conn_index = r->conn_index,
                       .pend = r->pend,
                       .from = from,
                       .user = r->user,
                       .taken = r->taken,
                       .round = r->round,
                       .proto = r->proto};
    struct buf queue = {
        .data = r->block, .len = (size_t)r->hash, .cap = r->block_bytes, .tag = MEM_REPLY};
    struct exec_job *j = mem_alloc(MEM_REPLY, sizeof *j);
    struct arena_mark mark = arena_mark(&w->args);
    struct wait wait;
    *j = (struct exec_job){.q = q, .queue = queue};
    hear_of_transactions(w);
    if (must_wait(w, &queue, q.conn_id, &wait))
        wait__queue(w, &wait, exec_of_peer, j);
    else
        exec_of_peer(w, j, false);
    arena_rewind(&w->args, mark);
}

/* ---- joining the replies of data commands and connection commands */

static void join_free(struct join *j)
{
    assert(!j->busy);
    for (uint32_t i = 0; i < j->count; i++)
        buf_free(&j->element[i]);
    buf_free(&j->body);
    mem_free(MEM_REPLY, j, sizeof *j + j->count * sizeof *j->element);
}

void multi_join_drop(struct join *j)
{
    if (j->busy)
        j->dropped = true;
    else
        join_free(j);
}

static struct join *join_new(const struct buf *queue)
{
    uint32_t count = ((const struct body *)(const void *)queue->data)->count;
    struct join *j = mem_zalloc(MEM_REPLY, sizeof *j + count * sizeof *j->element);
    j->count = count;
    j->from = sizeof(struct body);
    buf_init(&j->body, MEM_REPLY);
    buf_add(&j->body, queue->data, queue->len);
    for (uint32_t i = 0; i < count; i++)
        buf_init(&j->element[i], MEM_REPLY);
    return j;
}

/* Counts one finished piece of the reply. The last one writes the reply. */
static void step(struct conn *c, uint32_t number, struct join *j)
{
    assert(j->left > 0);
    if (--j->left > 0) return;
    struct buf out;
    buf_init(&out, MEM_REPLY);
    struct reply reply = {.out = &out, .proto = 2};
    reply_array(&reply, j->count);
    for (uint32_t i = 0; i < j->count; i++)
        buf_add_bytes(&out, buf_bytes(&j->element[i]));
    conn_pend_at(c, number)->join = NULL;
    join_free(j);
    conn_answer(c, number, buf_bytes(&out));
    buf_free(&out);
}

static void rest(struct conn *c, uint32_t number);
static void wait_behind(struct conn *c);

void multi__element(struct conn *c, uint32_t number, uint32_t element, struct bytes wire)
{
    struct join *j = conn_pend_at(c, number)->join;
    assert(element < j->count);
    buf_add_bytes(&j->element[element], wire);
    if (j->waits && j->left == 2) {
        j->waits = false;
        rest(c, number);
    }
    step(c, number, j);
}

void multi__element_due(struct conn *c)
{
    assert(c->in_exec);
    conn_pend_at(c, c->exec_pend)->join->left++;
}

bool multi_neighbour(struct conn *c, int32_t distance, struct request *out)
{
    if (!c->in_exec) return false;
    const struct join *j = conn_pend_at(c, c->exec_pend)->join;
    int64_t place = (int64_t)c->exec_element + distance;
    size_t at = sizeof(struct body);
    if (place < 0 || place >= j->count) return false;
    while (place-- > 0)
        at += entry_at(&j->body, at)->bytes;
    *out = request_of(c->worker, entry_at(&j->body, at));
    return true;
}

static void run_conn(struct conn *c, uint32_t number, uint32_t i, const struct entry *e)
{
    assert(!c->in_exec && e->spec->spread == SPREAD_CONN && !c->worker->hold.on);
    struct worker *w = c->worker;
    struct join *j = conn_pend_at(c, number)->join;
    struct reply reply = {.out = &j->element[i], .proto = c->session.proto};
    struct arena_mark mark = arena_mark(&w->args);
    struct request rq = request_of(w, e);
    c->exec_pend = number;
    c->exec_element = i;
    c->in_exec = true;
    w->running = c;
    if (likely(e->denied == NULL))
        dispatch__call(w, c, &rq, &reply);
    else
        reply_error(&reply, e->denied);
    w->running = NULL;
    c->in_exec = false;
    if (reply.errored && !j->dropped)
        shard_count_error(&w->shard, j->element[i].data, j->element[i].len);
    arena_rewind(&w->args, mark);
}

static void rest(struct conn *c, uint32_t number)
{
    assert(!multi_of(c)->rests);
    struct conn **link = &work_of(c->worker)->resting;
    /* Without CONN_WAIT_ROOM, room_next is free for this list. */
    assert(!(c->flags & CONN_WAIT_ROOM));
    while (*link != NULL)
        link = &(*link)->room_next;
    *link = c;
    c->room_next = NULL;
    multi_of(c)->rests = true;
    multi_of(c)->place = number;
}

/* Runs the connection commands. Any of them may call worker_everywhere() or worker_ask(), which
 * need mailbox space. If one EXEC uses that up, it pauses until there is more. It also
 * waits for each query, because the next command may change that query's index. */
static void run_conns(struct conn *c, uint32_t number, struct join *j)
{
    assert(!j->busy && j->left > 0 && j->next <= j->count);
    j->busy = true;
    for (; j->next < j->count && !j->dropped; j->next++) {
        const struct entry *e = entry_at(&j->body, j->from);
        if (!e->is_data) {
            j->waits = j->left > 1 && j->after_query;
            if (unlikely(j->waits || !backpressure__has_all(c->worker))) {
                j->busy = false;
                j->waits ? wait_behind(c) : rest(c, number);
                return;
            }
            j->after_query = ask_is_query(e->spec);
            run_conn(c, number, j->next, e);
        }
        j->from += e->bytes;
    }
    j->busy = false;
    if (j->dropped)
        join_free(j);
    else
        step(c, number, j);
}

static bool may_go_on(const struct worker *w)
{
    return unlikely(work_of(w)->resting != NULL) && backpressure__has_all(w);
}

static void go_on(struct worker *w)
{
    while (may_go_on(w)) {
        struct conn *c = work_of(w)->resting;
        assert(multi_of(c)->rests && conn_pend_at(c, multi_of(c)->place) != NULL);
        uint32_t number = multi_of(c)->place;
        leave_resting(c);
        run_conns(c, number, conn_pend_at(c, number)->join);
    }
}

void multi__join(struct conn *c, uint32_t number, struct bytes wire)
{
    struct join *j = conn_pend_at(c, number)->join;
    assert(j->next == 0 && j->left == 0 && wire.len > 2);
    const uint8_t *line_end = memchr(wire.data, '\n', wire.len);
    if (wire.data[0] != '*' || wire.data[1] == '-') { /* An error, or a watched key has changed. */
        conn_pend_at(c, number)->join = NULL;
        join_free(j);
        conn_answer(c, number, wire);
        return;
    }
    size_t at = (size_t)(line_end - wire.data) + 1, from = sizeof(struct body);
    for (uint32_t i = 0; i < j->count; i++) {
        const struct entry *e = entry_at(&j->body, from);
        from += e->bytes;
        if (!e->is_data) continue;
        int64_t len = resp_value_skip(wire.data + at, wire.len - at);
        assert(len > 0);
        buf_add(&j->element[i], wire.data + at, (size_t)len);
        at += (size_t)len;
    }
    assert_slow(at == wire.len);
    j->left = 1;
    run_conns(c, number, j);
}

/* ---- Running EXEC */

/* Applies a connection command's effect on the session in advance, for the data commands after
 * it. */
static void follow_session(struct conn *c, struct entry *e, struct session *s)
{
    if (e->spec->follow == NULL) return;
    struct arena_mark mark = arena_mark(&c->worker->args);
    struct request rq = request_of(c->worker, e);
    struct reply muted = {.muted = true};
    struct call call = {
        .spec = rq.spec, .argv = rq.argv, .argc = rq.argc, .reply = &muted, .conn = c};
    e->spec->follow(&call, s);
    arena_rewind(&c->worker->args, mark);
}

/* Checks the ACL again, because rights may have changed since the command was queued. */
static void check_again(struct conn *c, struct entry *e, const struct session *s)
{
    struct arena_mark mark = arena_mark(&c->worker->args);
    struct request rq = request_of(c->worker, e);
    e->denied = authority->recheck(c, s->user, &rq);
    arena_rewind(&c->worker->args, mark);
}

static void fill_in(struct conn *c, struct multi *m)
{
    assert(c->flags & CONN_MULTI);
    struct session s = c->session;
    struct body *b = body_of(&m->queue);
    b->proto = s.proto;
    b->watches = m->watched != 0;
    b->watcher = m->watcher;
    for (size_t at = sizeof *b; at < m->queue.len; at += entry_at(&m->queue, at)->bytes) {
        struct entry *e = entry_at(&m->queue, at);
        e->db = s.db;
        e->proto = s.proto;
        e->access = s.access;
        if (unlikely(!acl_may_all(s.user))) check_again(c, e, &s);
        if (e->spec->spread == SPREAD_CONN && e->denied == NULL) follow_session(c, e, &s);
    }
}

/* Pauses c until EXEC is answered. Later requests may depend on a queued SELECT that has not run
 * yet. */
static void wait_behind(struct conn *c)
{
    c->flags |= CONN_WAIT_ORDER | CONN_RAN;
    c->skip_batch = c->worker->batch_id;
}

/* If transactions have locked the EXEC's keys on this shard, queues the EXEC behind them and
 * returns true. */
static bool exec_waits(struct conn *c, struct multi *m, struct join *j)
{
    struct worker *w = c->worker;
    struct wait wait;
    if (!must_wait(w, &m->queue, c->id, &wait)) return false;
    script__drop_right(w);
    struct exec_job *job = mem_alloc(MEM_REPLY, sizeof *job);
    *job = (struct exec_job){.q = {.conn_id = c->id,
                                   .conn_index = c->index,
                                   .from = w->index,
                                   .user = c->session.user,
                                   .proto = c->session.proto},
                             .queue = m->queue};
    buf_init(&m->queue, MEM_REPLY);
    job->q.pend = conn_pend(c, 1, NULL);
    conn_pend_at(c, job->q.pend)->join = j;
    m->watched = 0; /* The job now owns the watches. */
    end_multi(c);
    w->txn.waits++;
    if (j != NULL) wait_behind(c);
    wait__queue(w, &wait, exec_of_ours, job);
    return true;
}

static void exec_here(struct conn *c, struct multi *m, struct join *j, struct reply *reply)
{
    assert(!c->worker->hold.on &&
           ((m->keys | m->watched) & ~(UINT64_C(1) << c->worker->index)) == 0);
    struct worker *w = c->worker;
    if (exec_waits(c, m, j)) return;
    struct buf out;
    buf_init(&out, MEM_REPLY);
    struct reply apart = {.out = &out, .proto = reply->proto};
    run_body(w, &m->queue, j == NULL ? reply : &apart);
    if (w->shard.commit_lsn > c->commit_lsn) c->commit_lsn = w->shard.commit_lsn;
    m->watched = 0; /* run_body() has dropped the watches. */
    end_multi(c);
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
    if (j == NULL) return;
    uint32_t number = conn_pend(c, 1, NULL);
    conn_pend_at(c, number)->join = j;
    multi__join(c, number, buf_bytes(&out));
    buf_free(&out);
}

static void exec_there(struct conn *c, struct multi *m, struct join *j, uint32_t shard)
{
    assert((m->keys | m->watched) == UINT64_C(1) << shard);
    struct msg_request r = {.kind = MSG_EXEC,
                            .proto = c->session.proto,
                            .hash = m->queue.len,
                            .block = m->queue.data,
                            .block_bytes = m->queue.cap};
    buf_init(&m->queue, MEM_REPLY); /* The message now owns the queue's memory. */
    message__send(c, shard, &r);
    conn_pend_at(c, r.pend)->join = j;
    m->watched = 0;
    end_multi(c);
    if (j != NULL) wait_behind(c);
}

/* Runs EXEC on the shards that multi__prepare_exec() holds, and releases them. */
static void exec_cross(struct conn *c, struct multi *m, struct join *j, struct reply *reply)
{
    assert(c->worker->hold.on && c->pends_count == 0);
    struct worker *w = c->worker;
    struct buf out;
    buf_init(&out, MEM_REPLY);
    struct reply apart = {.out = &out, .proto = reply->proto};
    size_t start = reply->out->len;
    run_body_cross(c, m, j == NULL ? reply : &apart);
    struct commit_wait hold;
    uint64_t shards = w->cross.mask | m->watched;
    m->watched = 0;
    end_multi(c);
    cross__end(w, shards, &hold);
    if (j == NULL) {
        commit_wait_output(c, &hold, start);
        return;
    }
    /* Write the WALs before the connection commands run, as a message would. The commit wait is
     * then usually over already. */
    borrow__give_back(w);
    uint32_t place = conn_pend(c, 1, NULL);
    conn_pend_at(c, place)->join = j;
    hold_answer(c, place, &hold, buf_bytes(&out));
    if (!(c->flags & CONN_CLOSING) && c->pends_count > 0) wait_behind(c);
    buf_free(&out);
}

/* In cluster mode, checks that all keys are in one slot that this node still serves. Returns
 * false after replying an error. */
static bool is_served_here(const struct worker_part *by, struct conn *c, struct multi *m,
                           struct reply *reply)
{
    struct worker *w = c->worker;
    uint16_t slot = UINT16_MAX /* No key has been seen yet. */;
    bool served = true;
    for (size_t at = sizeof(struct body); served && at < m->queue.len;) {
        struct entry *e = entry_at(&m->queue, at);
        struct arena_mark mark = arena_mark(&w->args);
        struct request rq = request_of(w, e);
        served = by->admit_exec(c, &rq, &slot, reply);
        arena_rewind(&w->args, mark);
        at += e->bytes;
    }
    return served;
}

/* ---- Queries among the queued commands */

/* Decides whether the queries run among the data commands, and returns that. One that is alone
 * need not. */
static bool place_queries(const struct worker *w, struct multi *m)
{
    struct body *b = body_of(&m->queue);
    bool in_place = !ask_reaches_other_nodes(w) && (b->count > 1 || m->watched != 0);
    assert(b->queries > 0 && !w->hold.on);
    b->data_count = 0;
    for (size_t at = sizeof *b; at < m->queue.len; at += entry_at(&m->queue, at)->bytes) {
        struct entry *e = entry_at(&m->queue, at);
        if (ask_is_query(e->spec)) e->is_data = in_place;
        b->data_count += e->is_data;
    }
    if (in_place) m->keys = shards_all();
    return in_place;
}

/* True if an index is still being built, for which EXEC should not hold the shards. */
static bool awaits_index(struct conn *c, const struct buf *queue)
{
    struct worker *w = c->worker;
    bool waits = false;
    for (size_t at = sizeof(struct body); at < queue->len; at += entry_at(queue, at)->bytes) {
        if (!ask_is_query(entry_at(queue, at)->spec)) continue;
        struct arena_mark mark = arena_mark(&w->args);
        struct request rq = request_of(w, entry_at(queue, at));
        rq.key.db = c->session.db;
        waits |= ask_awaits_index(w, &rq);
        arena_rewind(&w->args, mark);
    }
    return waits;
}

/* Adds a query to the list, unless the last one there reads the same data. */
static void note_query(struct buf *list, const struct request *rq)
{
    const struct request *last =
        list->len > 0 ? (const void *)(list->data + list->len - sizeof *rq) : NULL;
    if (last == NULL || last->spec != rq->spec || rq->spec->txn != IN_TXN_INDEX ||
        last->argc != rq->argc || last->key.db != rq->key.db ||
        !bytes_equal(last->argv[1], rq->argv[1]))
        buf_add(list, rq, sizeof *rq);
}

/* Returns false after replying an error, if a query that runs after the data commands would see
 * a write that was queued later. */
static bool keeps_order(struct worker *w, const struct buf *queue, struct reply *reply)
{
    struct arena_mark mark = arena_mark(&w->args);
    struct buf late = {.tag = MEM_REPLY};
    bool kept = true;
    for (size_t at = sizeof(struct body); kept && at < queue->len;) {
        const struct entry *e = entry_at(queue, at);
        at += e->bytes;
        if (e->denied != NULL || (e->is_data ? late.len == 0 : !ask_is_query(e->spec))) continue;
        struct request rq = request_of(w, e);
        const struct request *query = (const void *)late.data;
        for (size_t i = 0; e->is_data && kept && i < late.len / sizeof rq; i++) {
            kept = !ask_may_be_changed(w, &query[i], &rq);
            if (!kept) reply_errorf(reply, QUERY_BEFORE_WRITE, query[i].spec->name, rq.spec->name);
        }
        if (!e->is_data) note_query(&late, &rq);
    }
    buf_free(&late);
    arena_rewind(&w->args, mark);
    return kept;
}

/* ---- Admitting and starting EXEC */

static void give_up(struct conn *c)
{
    assert(c->flags & CONN_MULTI);
    struct commit_wait nothing;
    if (c->worker->hold.on) cross__end(c->worker, 0, &nothing);
    script__drop_right(c->worker);
    multi_reset(c);
}

/* Returns false after replying why EXEC cannot run. The transaction is then over. */
static bool may_exec(struct conn *c, struct multi *m, struct reply *reply)
{
    if (!(c->flags & CONN_MULTI)) {
        reply_error(reply, "ERR EXEC without MULTI");
        return false;
    }
    bool served = true;
    if (unlikely(c->worker->map != NULL)) {
        FOR_PARTS(p, admit_exec)
        served = served && is_served_here(p, c, m, reply);
    }
    if (!served) {
        give_up(c);
        return false;
    }
    if (m->aborted) {
        reply_error(reply, ABORTED " previous errors.");
        multi_reset(c);
        return false;
    }
    return true;
}

static void exec_where_keys_are(struct conn *c, struct multi *m, struct reply *reply)
{
    const struct body *b = body_of(&m->queue);
    assert(!m->aborted && b->data_count <= b->count);
    struct join *j = b->count > b->data_count ? join_new(&m->queue) : NULL;
    uint64_t shards = m->keys | m->watched;
    if (c->worker->hold.on)
        exec_cross(c, m, j, reply);
    else if (shards == 0 || shards == UINT64_C(1) << c->worker->index)
        exec_here(c, m, j, reply);
    else
        exec_there(c, m, j, (uint32_t)__builtin_ctzll(shards));
}

void multi__exec(struct call *call)
{
    struct conn *c = call_conn(call);
    struct multi *m = multi_of(c);
    if (!may_exec(c, m, call->reply)) return;
    fill_in(c, m);
    if (unlikely(body_of(&m->queue)->queries > 0) &&
        !keeps_order(c->worker, &m->queue, call->reply)) {
        give_up(c);
        return;
    }
    exec_where_keys_are(c, m, call->reply);
    assert(!(c->flags & CONN_MULTI));
    if (!(c->flags & CONN_CLOSING) && m->rests) wait_behind(c);
}

static bool prepare(struct worker *w, struct conn *c, uint64_t shards, bool must_hold)
{
    const char *why;
    bool here = (shards & ~shard_bit(w->index)) == 0, several = (shards & (shards - 1)) != 0;
    if (here && !must_hold) return !backpressure__must_wait(w, c);
    /* A script's published messages must leave through this worker to stay in order. */
    bool heard = body_of(&multi_of(c)->queue)->scripts && atomic_load(&push_channels) != 0;
    if (!several && !heard && !must_hold && !borrow__take_all(w, shards)) {
        script__drop_right(w); /* That shard's thread takes the right to roam (script.c) itself. */
        return !backpressure__must_wait(w, c);
    }
    /* Holding the shards needs no mailbox space. The connection commands check for space
     * themselves. */
    enum cross_ready ready = cross__begin(w, c, shards, multi__writes(c), &why);
    if (ready == CROSS_REFUSED) multi__refuse_exec(c, why);
    return ready == CROSS_READY;
}

bool multi__prepare_exec(struct worker *w, struct conn *c)
{
    assert(c->pends_count == 0);
    struct multi *m = multi_of(c);
    if (!(c->flags & CONN_MULTI) || m->aborted) return true;
    bool asks = unlikely(body_of(&m->queue)->queries > 0) && place_queries(w, m);
    if ((asks && awaits_index(c, &m->queue)) ||
        (body_of(&m->queue)->scripts && !script__take_right_soon(w))) {
        /* Serve other clients, and retry in the next loop iteration. */
        c->skip_batch = w->batch_id;
        return false;
    }
    if (!(c->flags & CONN_CLOSING) && prepare(w, c, m->keys | m->watched, asks)) return true;
    script__drop_right(w);
    return false;
}

void multi__refuse_exec(struct conn *c, const char *why)
{
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    reply_errorf(&reply, ABORTED ": %s", why);
    multi_reset(c);
    dispatch__refusal_end(c, &reply, start);
}

/* ---- MULTI, DISCARD and the command specs */

static void run_multi(struct call *call)
{
    struct conn *c = call_conn(call);
    if (c->flags & CONN_MULTI) {
        reply_error(call->reply, "ERR MULTI calls can not be nested");
        return;
    }
    struct multi *m = multi__state(c);
    struct body head = {.count = 0};
    m->queue.len = 0;
    buf_add(&m->queue, &head, sizeof head);
    m->keys = 0;
    m->aborted = false;
    c->flags |= CONN_MULTI;
    reply_ok(call->reply);
}

static void run_discard(struct call *call)
{
    struct conn *c = call_conn(call);
    if (!(c->flags & CONN_MULTI)) {
        reply_error(call->reply, "ERR DISCARD without MULTI");
        return;
    }
    multi_reset(c);
    reply_ok(call->reply);
}

// clang-format off
#define ROW .acl = ACL_TRANSACTION, .group = "transactions"
#define FLAGS (CMD_NOSCRIPT | CMD_LOADING | CMD_STALE)
#define QUICK (FLAGS | CMD_FAST | CMD_ALLOW_BUSY)
static const struct cmd_spec rows[] = {
    {.name = "DISCARD", .run_conn = run_discard, .arity = 1, .flags = QUICK | CMD_AT_ONCE, ROW, .preset = PRESET_SESSION, .proxy = VIA_DISCARD, .traits = TRAIT_ENDS_MULTI, .since = "2.0.0", .complexity = "O(N), N the number of queued commands", .summary = "Discards the queued commands and unwatches all keys.", .syntax = ""},
    {.name = "EXEC", .run_conn = multi__exec, .arity = 1, .flags = FLAGS | CMD_SKIP_SLOWLOG | CMD_AT_ONCE, ROW, .preset = PRESET_SESSION, .proxy = VIA_EXEC, .traits = TRAIT_RUNS_MULTI | TRAIT_ENDS_MULTI, .since = "1.2.0", .complexity = "Depends on the commands in the transaction", .summary = "Runs the queued commands, unless a watched key changed.", .syntax = ""},
    {.name = "MULTI", .run_conn = run_multi, .arity = 1, .flags = QUICK | CMD_AT_ONCE, ROW, .preset = PRESET_SESSION, .txn = IN_TXN_NESTED, .traits = TRAIT_BEGINS_MULTI | TRAIT_KEEPS_CACHING, .since = "1.2.0", .complexity = "O(1)", .summary = "Begins a transaction: commands are queued until EXEC.", .syntax = ""},
    {.name = "UNWATCH", .run_conn = watch__run_unwatch, .arity = 1, .flags = QUICK, ROW, .preset = PRESET_SESSION, .proxy = VIA_UNWATCH, .since = "2.2.0", .complexity = "O(1)", .summary = "Unwatches all keys.", .syntax = ""},
    {.name = "WATCH", .run_conn = watch__run, .arity = -2, .flags = CMD_NO_VALUE | QUICK | CMD_AT_ONCE, ROW, .keys = {1, -1, 1}, .key_flags = KEY_RO, .preset = PRESET_ADMIN, .txn = IN_TXN_NESTED, .workspace = IN_WS_KEYS, .proxy = VIA_WATCH, .traits = TRAIT_ASKS_SHARDS, .since = "2.2.0", .complexity = "O(1) for every key", .summary = "Makes the next EXEC abort if one of the keys changes first.", .syntax = "key [key ...]"},
};
// clang-format on

const struct cmd_table multi_cmds = {.rows = rows, .count = COUNT_OF(rows)};

/* ---- Hooks that the worker calls (node/part.h) */

static bool open_part(struct worker *w)
{
    for (uint32_t i = 0; i < SHARDS_MAX; i++)
        buf_init(&work_of(w)->unwatch[i], MEM_CONN);
    return true;
}

static bool conn_may_move(struct conn *c)
{
    return multi_of(c)->watched == 0 && !multi_of(c)->rests;
}

static bool pending(const struct worker *w)
{
    return may_go_on(w) || watch__may_send(w);
}

const struct worker_part multi_part = {.state_bytes = sizeof(struct multi_work),
                                       .open = open_part,
                                       .go_on = go_on,
                                       .iteration_end = watch__end_iteration,
                                       .pending = pending,
                                       .conn_closed = conn_closed,
                                       .conn_may_move = conn_may_move,
                                       .conn_bytes = multi_bytes};
