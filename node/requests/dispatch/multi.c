/* MULTI, EXEC and DISCARD. WATCH and UNWATCH are in watch.c.
 *
 * The connection's worker queues commands in one block: a struct body, then a struct entry and
 * the arguments for each command. EXEC holds the shards of its keys, including the watched ones
 * (cross.c). The data commands run in order with nothing in between, and their effects form one
 * transaction in the WALs.
 *
 * Connection commands run afterwards on the connection's worker, and take their places in the
 * reply. Their effect on later data commands (SELECT, HELLO, CLIENT NO-TOUCH) is worked out in
 * advance.
 *
 * Queries, such as searches, are connection commands that read all shards. EXEC holds all shards
 * for them, and runs them in their places among the data commands (ask_held.h). In a cluster
 * they may need other nodes. They then run afterwards, and EXEC is refused if that could change
 * their answers. */
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "node/requests/dispatch/multi_priv.h"
#include "shard/base/hash.h"
#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/planted.h"
#include "shard/exec/log_value.h"
#include "shard/resp/scan.h"
#include "shard/script/script.h"

#define KEEP_BYTES 4096u /* A queue buffer up to this size is kept for the next transaction. */
/* The replies of an EXEC may take this much without asking the work budget. */
#define FREE_REPLY_BYTES (4u << 20)
#define ABORTED "EXECABORT Transaction discarded because of"
#define QUERY_BEFORE_WRITE                                                                         \
    ABORTED ": in a cluster, %s runs after the writes of its transaction, and the later %s could " \
            "change its answer. Send it outside MULTI, or after the writes"
#define ERR_LATE                                                                                   \
    "ERR this MULTI has run for longer than busy-reply-threshold, so the rest is skipped. Its "    \
    "earlier writes stay. Send fewer commands at once"
#define ERR_UNREAD                                                                                 \
    "OOM this MULTI might change a key that it had no working memory to read, so its remaining "   \
    "writes are skipped. Its earlier writes stay. Ask for less at once"

/* Assembles an EXEC reply from the replies of data commands and connection commands. */
struct join {
    struct buf body;
    uint32_t count, left;
    uint32_t next; /* The connection commands before this index have run. */
    size_t from;   /* Offset in `body` of the entry at `next`. */
    size_t bytes;  /* The size of the replies so far. */
    /* What the first `checked` replies say: the error for all later writes, and whether one lacked memory. */
    uint32_t checked;
    const char *cut;
    bool has_unread;
    bool busy, dropped;
    /* The last connection command that was started must reply before the next one starts. */
    bool awaits_last;
    /* The data commands ran on other shards, so a queued PUBLISH must wait until their writes are
     * committed. */
    bool awaits_commit;
    bool waits; /* The next connection command waits until all earlier ones have replied. */
    struct buf element[];
};

struct multi *multi__state(struct conn *c)
{
    if (multi_of(c) != NULL) return multi_of(c);
    module_use(MODULE_multi);
    struct multi *m = mem_zalloc(MEM_CONN, sizeof *m);
    /* The buffer may become a message's block, so it uses the memory tag of those blocks. */
    buf_init(&m->queue, MEM_REPLY);
    return c->module[CONN_MODULE(multi)] = m;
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
        link = &multi_of(*link)->resting_next;
    *link = multi_of(c)->resting_next;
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
    c->module[CONN_MODULE(multi)] = NULL;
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

static uint64_t shards_of(struct worker *w, const struct request *rq)
{
    enum cmd_spread spread = rq->spec->spread;
    if (spread == SPREAD_CONN) return 0;
    if (spread == SPREAD_FIRST) return shard_bit(0);
    /* At the one address, the cursor may be of an older slot map, and the scan then starts over. */
    if (spread == SPREAD_CURSOR) return shards_all();
    uint64_t shards = spread_is_everywhere(rq->spec) ? shards_all() : dispatch__shards_of(w, rq);
    /* A script without declared keys may use any shard. */
    if (shards == 0) return spread == SPREAD_SCRIPT ? shards_all() : shard_bit(w->index);
    return shards;
}

struct entry *multi__add_entry(struct multi *m, const struct request *rq)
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
    return e;
}

static void append(struct multi *m, const struct request *rq)
{
    const struct entry *e = multi__add_entry(m, rq);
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
 * transaction. Reads and deletions need no free memory: fits_budget() bounds the queue. */
static bool may_queue(const struct conn *c, const struct request *rq, struct reply *reply)
{
    struct worker *w = c->worker;
    if (rq->spec->flags & CMD_NO_MULTI) {
        reply_error(reply, "ERR Command not allowed inside a transaction");
        return false;
    }
    if ((rq->spec->flags & CMD_ONE_IN_MULTI) && rq->argc > 2) {
        reply_error(reply, "ERR Inside a transaction this command takes one channel, because each "
                           "channel gets its own reply. Queue one command per channel");
        return false;
    }
    uint32_t flags = rq->spec->flags;
    if (rq->spec->spread == SPREAD_SCRIPT && shard_is_full(&w->shard) && script_says_writes(rq) &&
        !script_allows_oom(rq))
        flags |= CMD_DENYOOM;
    if (shard_admit(&w->shard, flags, shard_log_bytes(rq), reply)) return true;
    stat_bump(&w->shard.cmd_stats[rq->spec->id].rejected, 1);
    return false;
}

/* A queue takes its turn while its account is full, so only its own size can refuse it. */
static bool fits_budget(const struct conn *c, const struct request *rq, struct reply *reply)
{
    struct multi *m = multi_of(c);
    size_t bytes = sizeof(struct entry) + message__args_bytes(rq->argv, rq->argc) + 7;
    if (m->aborted || likely(m->queue.len + bytes < WORK_STEP_BYTES)) return true;
    size_t more = m->queue.cap - m->queue.len >= bytes ? 0 : bytes;
    uint64_t limit = account_limit(c->unread.tenant);
    if ((limit == 0 || (m->queue.len + bytes) / ACCOUNT_STOP_LIMITS <= limit) &&
        (more == 0 || (headroom_has(m->queue.len / 4 + more) && buf_try_room(&m->queue, more))))
        return true;
    memory_budget.refusals++;
    reply_error(reply, ERR_BUDGET);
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
    if (may_queue(c, rq, &reply) && fits_budget(c, rq, &reply)) {
        if (!m->aborted) {
            m->keys |= shards_of(w, rq);
            append(m, rq);
        }
        reply_status(&reply, "QUEUED");
    } else {
        multi__abort(c);
        shard_count_error(&w->shard, reply.out->data + start, reply.out->len - start);
    }
    conn_reply_end(c, &reply, start);
}

/* A workspace gets the memory of a long queue back at once, because its other requests may wait for that. */
void multi__abort(struct conn *c)
{
    struct multi *m = multi_of(c);
    if (m == NULL) return;
    m->aborted = true;
    if (c->unread.tenant == 0 || m->queue.len <= KEEP_BYTES || c->worker->hold.on) return;
    const struct body head = *body_of(&m->queue);
    buf_free(&m->queue);
    buf_add(&m->queue, &head, sizeof head);
}

static void conn_refused(struct conn *c, const struct cmd_spec *spec)
{
    if (spec != NULL && spec->run_conn == watch__run) multi_note_refused_watch(c);
    multi__abort(c);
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

void multi_each_of_exec(struct conn *c, const struct request *rq, multi_visit *each, void *ctx)
{
    struct worker *w = c->worker;
    if (!(c->flags & CONN_MULTI) || rq->spec->run_conn != multi__exec || multi_of(c)->aborted)
        return;
    const struct buf *queue = &multi_of(c)->queue;
    for (size_t at = sizeof(struct body); at < queue->len; at += entry_at(queue, at)->bytes) {
        struct arena_mark mark = arena_mark(&w->args);
        struct request queued = multi__request_of(w, entry_at(queue, at));
        each(c, &queued, ctx);
        arena_rewind(&w->args, mark);
    }
}

void multi_readdress(struct conn *c)
{
    struct worker *w = c->worker;
    struct multi *m = multi_of(c);
    if (!(c->flags & CONN_MULTI) || m->aborted) return;
    for (size_t at = sizeof(struct body); at < m->queue.len; at += entry_at(&m->queue, at)->bytes) {
        struct arena_mark mark = arena_mark(&w->args);
        struct request rq = multi__request_of(w, entry_at(&m->queue, at));
        if (request_has_key(&rq))
            entry_at(&m->queue, at)->slot = rq.key.slot = slot_of_key(rq.key.name);
        m->keys |= shards_of(w, &rq);
        arena_rewind(&w->args, mark);
    }
}

/* ---- Running the data commands on held shards */

/* True if the transaction is admitted as a write. A script's spec does not say whether it writes.
 * So if a write would be refused now, a transaction with scripts is not admitted for writes, and
 * each script is checked at its first write. A deletion beside it gives it no right to memory. */
static bool admits_writes(struct shard *shard, const struct body *b)
{
    if (b->scripts && shard_is_full(shard)) return false;
    return (b->flags & CMD_WRITE) ||
           (b->scripts && shard_may_run(shard, CMD_WRITE | CMD_DENYOOM, 0) == RC_OK);
}

/* The writes store their arguments once, and the WAL and each replica's stream copy them. Nothing
 * asks for that memory once the transaction has begun. */
static bool fits_process(const struct shard *shard, const struct body *b, size_t queue_bytes)
{
    if (!((b->flags & CMD_DENYOOM) || b->scripts)) return true;
    if (account_payer() != 0 && !b->scripts && headroom_is_spent()) return false;
    if (likely(queue_bytes < WORK_STEP_BYTES)) return true;
    return headroom_fits_pages(queue_bytes *
                               (shard_has_effects(shard) ? shard_log_copies(shard) : 1));
}

/* Admits the transaction as a whole. The caller clears runs_to_end after the last command. */
static bool admit_all(struct cross *cross, struct buf *queue, struct reply *reply)
{
    struct shard *shard = cross->home;
    const struct body *b = body_of(queue);
    assert(!shard->runs_to_end);
    if (!fits_process(shard, b, queue->len)) {
        memory_budget.refusals++;
        reply_error(reply, ABORTED ": " ERR_BUDGET);
        return false;
    }
    struct buf why = {.tag = MEM_REPLY};
    struct reply refusal = {.out = &why, .proto = 2};
    /* Each WAL reserves an equal share of the transaction's space. A command that needs more
     * reserves it when it runs. */
    size_t logs = cross->mask == 0 ? 1 : (size_t)__builtin_popcountll(cross->mask);
    bool ok = cross_admit(cross, b->flags, b->log_bytes / logs, &refusal);
    assert(ok || (why.len >= 3 && why.data[0] == '-'));
    if (!ok) reply_errorf(reply, ABORTED ": %.*s", (int)why.len - 3, (const char *)why.data + 1);
    buf_free(&why);
    shard->runs_to_end = ok && admits_writes(shard, b);
    return ok;
}

/* Rebuilds a queued request. Its argv is in w->args until the caller rewinds that. */
struct request multi__request_of(struct worker *w, const struct entry *e)
{
    const uint8_t *lengths = (const uint8_t *)(e + 1);
    struct bytes *argv = arena_alloc(&w->args, e->argc * sizeof *argv);
    message__read_args(lengths, argv, e->argc);
    struct request rq = {.spec = e->spec,
                         .argv = argv,
                         .argc = e->condition != NO_CONDITION ? 2 : e->argc,
                         .wire_bytes = e->wire_bytes,
                         .key = {.hash = e->hash, .slot = e->slot, .db = e->db},
                         .access = e->access};
    if (e->spec->keys.first > 0 && (uint32_t)e->spec->keys.first < e->argc)
        rq.key.name = argv[e->spec->keys.first];
    return rq;
}

/* Returns false if the replies of the running EXEC have used up the work budget, so that a read must not run. */
static bool has_room_for_reply(const struct conn *c, const struct entry *e, size_t bytes,
                               size_t buffer_bytes)
{
    if (likely(bytes < FREE_REPLY_BYTES) || !(e->spec->flags & CMD_READONLY)) return true;
    budget_reply_tenant = c->unread.tenant;
    bool has_room = budget_takes_reply(bytes, buffer_bytes);
    budget_reply_tenant = 0;
    return has_room;
}

#define UNTIMED_NS 1000000u /* Reading the thread's CPU time is too slow for a short EXEC. */

struct exec_run {
    uint64_t begun_ticks, begun_cpu_ns;
    struct key_locks unread; /* The set of keys whose commands lacked working memory. */
    const char *cut;         /* The error for all remaining writes, or NULL. */
};

/* Under a quota, an EXEC ends as a script does, but a quarter later. It must have computed for
 * half of that time, so that a pause of the process cuts no transaction in two. */
static bool is_out_of_time(const struct conn *c, struct exec_run *t)
{
    uint64_t limit_ns = min_u64(node.shared.script_ms_max, UINT32_MAX) * 1250000;
    uint64_t took_ns = clock_ticks_to_ns(clock_ticks() - t->begun_ticks);
    if (likely(took_ns < UNTIMED_NS) || limit_ns == 0) return false;
    if (t->begun_cpu_ns == 0) t->begun_cpu_ns = clock_thread_cpu_ns();
    return took_ns >= limit_ns && account_quota(c->unread.tenant) != 0 &&
           clock_thread_cpu_ns() - t->begun_cpu_ns >= limit_ns / 2;
}

static bool lacked_memory(struct bytes reply)
{
    return bytes_begins(reply, "-" ERR_BUDGET) || bytes_begins(reply, "-" ERR_OVERRUN);
}

/* A query, a script or a pattern of SORT may have been about any key. */
static COLD void note_unread(struct worker *w, const struct request *rq, struct exec_run *run)
{
    const struct cmd_spec *spec = rq->spec;
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(spec, rq->argv, rq->argc, at);
    if (count == 0 || spec->spread == SPREAD_SCRIPT || spec->any_key != NULL) run->cut = ERR_UNREAD;
    for (uint32_t i = 0; i < count; i++) {
        uint64_t hash = hash_bytes(rq->argv[at[i]]);
        if (!key_locks_has(&run->unread, hash)) key_locks_add(&run->unread, hash, LOCK_CLAIM);
    }
}

/* A client that queues LRANGE and DEL relies on the read, which cannot fail for memory in Redis. */
static COLD bool changes_unread(struct worker *w, const struct request *rq,
                                const struct key_locks *unread)
{
    if (!(rq->spec->flags & MAY_WRITE)) return false;
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    for (uint32_t i = 0; i < count; i++)
        if (key_locks_has(unread, hash_bytes(rq->argv[at[i]]))) return true;
    return count == 0 || rq->spec->spread == SPREAD_SCRIPT;
}

/* Returns the error for a data command that must not run, or NULL. */
static const char *refusal_of(const struct conn *c, const struct entry *e, const struct request *rq,
                              struct exec_run *run, size_t buffer_bytes)
{
    if (unlikely(e->denied != NULL)) return e->denied;
    if (unlikely(run->cut != NULL) && (e->spec->flags & MAY_WRITE)) return run->cut;
    if (unlikely(key_locks_any(&run->unread)) && changes_unread(c->worker, rq, &run->unread))
        return run->cut = ERR_UNREAD;
    if (!has_room_for_reply(c, e, budget_earlier_replies, buffer_bytes)) return ERR_BUDGET;
    if (likely(c->unread.tenant == 0)) return NULL;
    if ((e->spec->flags & MAY_WRITE) && !allowance_takes_effects(c->unread.tenant))
        return ERR_EFFECTS;
    return is_out_of_time(c, run) ? run->cut = ERR_LATE : NULL;
}

static void run_data(struct worker *w, struct conn *c, const struct entry *e, struct exec_run *run,
                     struct buf *out)
{
    assert(e->is_data);
    struct arena_mark mark = arena_mark(&w->args);
    struct request rq = multi__request_of(w, e);
    size_t start = out->len, cap = out->cap;
    struct reply reply = {.out = out, .proto = e->proto};
    const char *error = refusal_of(c, e, &rq, run, cap);
    if (unlikely(error != NULL)) {
        reply_error(&reply, error);
    } else if (unlikely(e->spec->spread == SPREAD_CONN)) {
        ask_run_held(c, &rq, &reply);
    } else {
        (void)module_steps.admit_call[CALL_TRACKING](w, &rq, false);
        if (unlikely(e->spec->proxy == VIA_SCAN) && (rq.access & ACCESS_ONE_ADDRESS))
            one_address.scan_in_place(&w->shard, &w->cross, &rq, &reply);
        else
            dispatch_run_held(&w->cross, &rq, &reply);
    }
    if (unlikely(reply.errored)) {
        struct bytes said = bytes_view(out->data + start, out->len - start);
        shard_count_error(&w->shard, said.data, said.len);
        if (lacked_memory(said)) note_unread(w, &rq, run);
    }
    if (unlikely(out->cap > cap) && (e->spec->flags & CMD_READONLY))
        allowance_excuse_buffer(cap, out->cap);
    budget_earlier_replies += out->len - start;
    arena_rewind(&w->args, mark);
}

static void run_all_data(struct conn *c, const struct buf *queue, struct buf *out)
{
    struct exec_run run = {.begun_ticks = unlikely(c->unread.tenant != 0) ? clock_ticks() : 0};
    for (size_t at = sizeof(struct body); at < queue->len; at += entry_at(queue, at)->bytes) {
        const struct entry *e = entry_at(queue, at);
        if (e->is_data) run_data(c->worker, c, e, &run, out);
    }
    if (unlikely(key_locks_any(&run.unread))) key_locks_free(&run.unread);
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

static void run_body(struct conn *c, struct multi *m, struct reply *reply)
{
    struct worker *w = c->worker;
    assert(((m->keys | m->watched) & ~w->cross.mask) == 0);
    struct cross *s = &w->cross;
    const struct body *b = body_of(&m->queue);
    s->mask = m->keys;
    bool changed = watched_changed(s, m->watched, m->watcher) || (m->watched != 0 && m->is_spoiled);
    if (changed && !planted(WATCH_UNCHECKED)) {
        reply_null_array(reply);
    } else if (multi__conditions_hold(c, reply) && admit_all(s, &m->queue, reply)) {
        reply_array(reply, b->data_count);
        bool is_tenant = c->unread.tenant != 0;
        if (unlikely(is_tenant)) allowance_begin_effects();
        if (b->flags & MAY_WRITE) cross__tx_begin(w, b->scripts);
        run_all_data(c, &m->queue, reply->out);
        if (unlikely(is_tenant)) allowance_end_effects();
        budget_earlier_replies = 0;
        s->home->runs_to_end = false;
        if (b->flags & MAY_WRITE) cross__tx_end(w);
    }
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

void multi__join_drop(struct join *j)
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

/* Counts one finished piece of the EXEC reply, and writes the whole reply after the last piece. */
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

/* Postpones the remaining connection commands to a later loop iteration. */
static void rest(struct conn *c)
{
    assert(!multi_of(c)->rests);
    struct conn **link = &work_of(c->worker)->resting;
    while (*link != NULL)
        link = &multi_of(*link)->resting_next;
    *link = c;
    multi_of(c)->resting_next = NULL;
    multi_of(c)->rests = true;
}

void multi__element(struct conn *c, uint32_t number, uint32_t element, struct bytes wire)
{
    struct join *j = conn_pend_at(c, number)->join;
    assert(element < j->count);
    buf_add_bytes(&j->element[element], wire);
    j->bytes += wire.len;
    if (j->waits && j->left == 2) {
        j->waits = false;
        rest(c);
    }
    step(c, number, j);
}

void multi__element_due(struct conn *c, uint32_t *number_out, uint32_t *element_out)
{
    assert(c->in_exec);
    *number_out = multi_of(c)->place;
    *element_out = multi_of(c)->element;
    conn_pend_at(c, *number_out)->join->left++;
}

bool multi_neighbour(struct conn *c, int32_t distance, struct request *out)
{
    if (!c->in_exec) return false;
    const struct join *j = conn_pend_at(c, multi_of(c)->place)->join;
    int64_t place = (int64_t)multi_of(c)->element + distance;
    size_t at = sizeof(struct body);
    if (place < 0 || place >= j->count) return false;
    while (place-- > 0)
        at += entry_at(&j->body, at)->bytes;
    *out = multi__request_of(c->worker, entry_at(&j->body, at));
    return true;
}

/* The EXECs of a workspace on all workers share its limit. A SELECT or its like always runs, because
 * the data commands have already followed it. */
static bool may_reply(const struct conn *c, const struct entry *e, const struct join *j)
{
    if (likely(j->bytes < WORK_STEP_BYTES) || e->spec->follow != NULL) return true;
    /* Replies that other nodes have sent are not charged once they are joined. */
    return !account_must_stop(c->unread.tenant, j->bytes) &&
           has_room_for_reply(c, e, j->bytes, 4 * j->bytes);
}

/* Returns the error for a connection command that must not run, or NULL. The data commands may have
 * run on another node, so only their replies tell. */
static const char *conn_refusal_of(const struct conn *c, const struct entry *e, struct join *j)
{
    uint32_t flags = commands_by_id(e->spec->id)->flags;
    if (unlikely(e->denied != NULL)) return e->denied;
    for (; (flags & MAY_WRITE) && j->checked < j->next; j->checked++) {
        struct bytes said = buf_bytes(&j->element[j->checked]);
        if (likely(!bytes_begins(said, "-"))) continue;
        j->has_unread |= lacked_memory(said);
        if (bytes_begins(said, "-" ERR_UNREAD)) j->cut = ERR_UNREAD;
        if (bytes_begins(said, "-" ERR_LATE)) j->cut = ERR_LATE;
    }
    if (j->has_unread && (flags & CMD_WRITE)) return ERR_UNREAD;
    if (j->cut != NULL && (flags & MAY_WRITE)) return j->cut;
    return may_reply(c, e, j) ? NULL : ERR_BUDGET;
}

static void run_conn(struct conn *c, uint32_t number, uint32_t i, const struct entry *e)
{
    assert_slow(i < conn_pend_at(c, number)->join->count);
    assert(!c->in_exec && e->spec->spread == SPREAD_CONN && !c->worker->hold.on);
    struct worker *w = c->worker;
    struct join *j = conn_pend_at(c, number)->join;
    struct reply reply = {.out = &j->element[i], .proto = c->session.proto};
    struct arena_mark mark = arena_mark(&w->args);
    struct request rq = multi__request_of(w, e);
    multi_of(c)->element = i;
    c->in_exec = true;
    w->running = c;
    const char *error = conn_refusal_of(c, e, j);
    if (unlikely(error != NULL))
        reply_error(&reply, error);
    else
        dispatch__call(w, c, &rq, &reply);
    j->bytes += j->element[i].len;
    w->running = NULL;
    c->in_exec = false;
    if (reply.errored && !j->dropped)
        shard_count_error(&w->shard, j->element[i].data, j->element[i].len);
    arena_rewind(&w->args, mark);
}

static bool may_run_conns(const struct conn *c, const struct join *j)
{
    return !(j->awaits_commit && c->marks != NULL) &&
           backpressure__any_full(c->worker) == SHARDS_MAX;
}

/* True for a query, such as a search. A quota must also see each definition and each reply before
 * the next command starts. Messages are limited where they are delivered. */
static bool runs_alone(const struct conn *c, const struct cmd_spec *spec)
{
    const struct cmd_spec *own = commands_by_id(spec->id);
    return ask_is_query(spec) || (account_quota(c->unread.tenant) != 0 &&
                                  (own->proxy == VIA_CATALOG || !(own->flags & MAY_WRITE)));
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
        if (!e->is_data && !conn_pend_at(c, number)->failed) {
            j->waits = j->left > 1 && j->awaits_last;
            if (unlikely(j->waits || !may_run_conns(c, j))) {
                j->busy = false;
                if (!j->waits) rest(c);
                return;
            }
            j->awaits_commit = false;
            j->awaits_last = runs_alone(c, e->spec);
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

static struct conn *next_to_go_on(const struct worker *w)
{
    struct conn *c = work_of(w)->resting;
    while (c != NULL && !may_run_conns(c, conn_pend_at(c, multi_of(c)->place)->join))
        c = multi_of(c)->resting_next;
    return c;
}

static void go_on(struct worker *w)
{
    for (struct conn *c; (c = next_to_go_on(w)) != NULL;) {
        leave_resting(c);
        run_conns(c, multi_of(c)->place, conn_pend_at(c, multi_of(c)->place)->join);
    }
}

/* Takes the array of the data commands' replies, and then runs the connection commands. */
static void join_replies(struct conn *c, uint32_t number, struct join *j, struct bytes wire)
{
    assert_slow(j->next == 0 && j->left == 0 && wire.data[0] == '*');
    int64_t count;
    multi_of(c)->place = number;
    conn_pend_at(c, number)->join = j;
    size_t at = dispatch_wire_head(wire, &count), from = sizeof(struct body);
    for (uint32_t i = 0; i < j->count; i++) {
        const struct entry *e = entry_at(&j->body, from);
        from += e->bytes;
        if (!e->is_data && !e->runs_twice) continue;
        int64_t len = resp_scan(&RESP_SCAN_ONE, bytes_view(wire.data + at, wire.len - at));
        assert(len > 0);
        if (e->is_data) buf_add(&j->element[i], wire.data + at, (size_t)len);
        at += (size_t)len;
    }
    assert_slow(at == wire.len);
    j->left = 1;
    j->bytes = wire.len;
    run_conns(c, number, j);
    /* Later requests may depend on a queued SELECT that has not run yet. */
    if (c->pends_count > 0) conn_wait(c, WAIT_ORDER);
}

/* ---- Running EXEC */

/* Applies a connection command's effect on the session in advance, for the data commands after
 * it. */
static void follow_session(struct conn *c, struct entry *e, struct session *s)
{
    if (e->spec->follow == NULL) return;
    struct arena_mark mark = arena_mark(&c->worker->args);
    struct request rq = multi__request_of(c->worker, e);
    struct reply muted = {.muted = true};
    struct call call = {
        .spec = rq.spec, .argv = rq.argv, .argc = rq.argc, .reply = &muted, .conn = c};
    e->spec->follow(&call, s);
    arena_rewind(&c->worker->args, mark);
}

/* Checks the ACL again, because rights may have changed since the command was queued. */
void multi__check_again(struct conn *c, struct entry *e, const struct session *s)
{
    struct arena_mark mark = arena_mark(&c->worker->args);
    struct request rq = multi__request_of(c->worker, e);
    e->denied = authority->recheck(c, s->user, &rq);
    arena_rewind(&c->worker->args, mark);
}

static void fill_in(struct conn *c, struct multi *m)
{
    assert(c->flags & CONN_MULTI);
    struct session s = c->session;
    struct body *b = body_of(&m->queue);
    for (size_t at = sizeof *b; at < m->queue.len; at += entry_at(&m->queue, at)->bytes) {
        struct entry *e = entry_at(&m->queue, at);
        if (e->condition != NO_CONDITION) break;
        e->db = s.db;
        e->proto = s.proto;
        e->access = s.access;
        if (unlikely(!acl_may_all(s.user))) multi__check_again(c, e, &s);
        if (e->spec->spread == SPREAD_CONN && e->denied == NULL) follow_session(c, e, &s);
    }
}

/* Runs EXEC on the shards that multi__prepare_exec() holds, and releases them. */
static void run_exec(struct conn *c, struct multi *m, struct reply *reply)
{
    struct worker *w = c->worker;
    const struct body *b = body_of(&m->queue);
    assert(w->hold.on && c->pends_count == 0 && !m->aborted && b->data_count <= b->count);
    struct buf out = {.tag = MEM_REPLY};
    struct reply apart = {.out = &out, .proto = reply->proto};
    size_t start = reply->out->len;
    bool joins = b->count > b->data_count;
    run_body(c, m, joins ? &apart : reply);
    /* With connection commands to follow, the reply is not written yet, and the receipt lacks it. */
    receipt_issue(receipt_ticket(c, b->flags),
                  w->cross.mask != 0 ? w->cross.mask : shard_bit(w->index), reply->out, start);
    /* After an error, or if a watched key has changed, the connection commands do not run. */
    struct join *j = joins && out.data[0] == '*' && out.data[1] != '-' ? join_new(&m->queue) : NULL;
    uint64_t shards = w->cross.mask | m->watched;
    m->watched = 0;
    watch__forget(c);
    end_multi(c);
    cross__end(w, c, shards, start);
    if (j != NULL && !(c->flags & CONN_CLOSING)) {
        /* Writing the WALs usually ends the commit wait. */
        borrow__give_back(w);
        j->awaits_commit = (shards & ~shard_bit(w->index)) != 0;
        uint32_t number = conn_pend(c);
        join_replies(c, number, j, buf_bytes(&out));
    } else if (joins) {
        if (j != NULL) join_free(j);
        reply_raw(reply, buf_bytes(&out));
        reply->errored = apart.errored;
    }
    buf_free(&out);
}

/* In cluster mode, checks that this node still serves all keys. Returns
 * false after replying an error. */
static bool is_served_here(const struct worker_module *by, struct conn *c, struct multi *m,
                           struct reply *reply)
{
    struct worker *w = c->worker;
    uint16_t slot = UINT16_MAX /* No key has been seen yet. */;
    bool served = true;
    for (size_t at = sizeof(struct body); served && at < m->queue.len;) {
        struct entry *e = entry_at(&m->queue, at);
        struct arena_mark mark = arena_mark(&w->args);
        struct request rq = multi__request_of(w, e);
        served = by->admit_exec(c, &rq, &slot, reply);
        arena_rewind(&w->args, mark);
        at += e->bytes;
    }
    return served;
}

/* ---- An EXEC whose data commands run on other nodes */

void multi_aim_at_one_node(struct conn *c, bool with_waits)
{
    struct buf *queue = &multi_of(c)->queue;
    for (size_t at = sizeof(struct body); at < queue->len; at += entry_at(queue, at)->bytes) {
        struct entry *e = entry_at(queue, at);
        bool needs_data =
            !e->is_data && (ask_is_query(e->spec) || (with_waits && e->spec->proxy == VIA_WAIT));
        body_of(queue)->data_count += needs_data;
        e->is_data |= needs_data;
        e->runs_twice = e->spec->follow != NULL;
    }
}

uint32_t multi_send_away(struct conn *c, multi_taker *each, void *ctx)
{
    struct multi *m = multi_of(c);
    const struct body *b = body_of(&m->queue);
    uint32_t number = conn_pend(c);
    fill_in(c, m);
    for (size_t at = sizeof *b; at < m->queue.len; at += entry_at(&m->queue, at)->bytes) {
        const struct entry *e = entry_at(&m->queue, at);
        struct arena_mark mark = arena_mark(&c->worker->args);
        struct request rq = multi__request_of(c->worker, e);
        if (e->is_data || e->runs_twice) each(ctx, &rq, e->proto, e->denied);
        arena_rewind(&c->worker->args, mark);
    }
    if (b->count > b->data_count) conn_pend_at(c, number)->join = join_new(&m->queue);
    end_multi(c);
    return number;
}

void multi_come_back(struct conn *c, uint32_t pend, struct bytes wire)
{
    struct join *j = conn_pend_at(c, pend)->join;
    watch__forget(c);
    if (j != NULL && wire.data[0] == '*' && wire.data[1] != '-') {
        join_replies(c, pend, j, wire);
        return;
    }
    conn_pend_at(c, pend)->join = NULL;
    if (j != NULL) join_free(j);
    conn_answer(c, pend, wire);
}

/* ---- Queries among the queued commands */

/* GRAPH.LIST is the one query that asks only this node's shards. */
static bool asks_other_nodes(const struct worker *w, const struct buf *queue)
{
    for (size_t at = sizeof(struct body); at < queue->len; at += entry_at(queue, at)->bytes) {
        const struct cmd_spec *spec = entry_at(queue, at)->spec;
        if (ask_is_query(spec) && spec->txn != IN_TXN_NAMES)
            return one_address.searches_other_nodes(w);
    }
    return false;
}

/* Decides whether the transaction's queries (such as searches) run in order with its data commands,
 * on held shards. Returns true if so. A query that is the only command and has no watched keys need
 * not. */
static bool place_queries(const struct worker *w, struct multi *m)
{
    struct body *b = body_of(&m->queue);
    bool in_place = (b->count > 1 || m->watched != 0) && !asks_other_nodes(w, &m->queue);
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

/* True if a queued query needs an index that is still being built. EXEC should not hold the shards
 * while it waits for that. */
static bool awaits_index(struct conn *c, const struct buf *queue)
{
    struct worker *w = c->worker;
    bool waits = false;
    for (size_t at = sizeof(struct body); at < queue->len; at += entry_at(queue, at)->bytes) {
        if (!ask_is_query(entry_at(queue, at)->spec)) continue;
        struct arena_mark mark = arena_mark(&w->args);
        struct request rq = multi__request_of(w, entry_at(queue, at));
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
        struct request rq = multi__request_of(w, e);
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
    if (c->worker->hold.on) cross__end(c->worker, NULL, 0, 0);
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
        FOR_MODULES(p, admit_exec)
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
    run_exec(c, m, call->reply);
}

bool multi__prepare_exec(struct conn *c, const struct request *rq)
{
    struct worker *w = c->worker;
    struct multi *m = multi_of(c);
    if (!(c->flags & CONN_MULTI) || m->aborted) return true;
    bool asks = unlikely(body_of(&m->queue)->queries > 0) && place_queries(w, m);
    if ((asks && awaits_index(c, &m->queue)) ||
        (body_of(&m->queue)->scripts && !script__take_right_soon(w))) {
        conn_postpone(c, WAIT_TURN);
        return false;
    }
    if (!(c->flags & CONN_CLOSING) && cross__begin(c, rq, m->keys | m->watched, multi__writes(c)))
        return true;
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
    m->has_conditions = false;
    m->aborted = m->lacks_watch;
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
    {.name = "EXEC", .run_conn = multi__exec, .arity = -1, .flags = FLAGS | CMD_SKIP_SLOWLOG | CMD_AT_ONCE, ROW, .preset = PRESET_SESSION, .proxy = VIA_EXEC, .traits = TRAIT_RUNS_MULTI | TRAIT_ENDS_MULTI, .since = "1.2.0", .complexity = "Depends on the commands in the transaction", .summary = "Runs the queued commands, unless a watched key changed or a condition is false.", .syntax = "[<IFEQ key value | IFNE key value | NX key | XX key> [<IFEQ key value | IFNE key value | NX key | XX key> ...]]"},
    {.name = "MULTI", .run_conn = run_multi, .arity = 1, .flags = QUICK | CMD_AT_ONCE, ROW, .preset = PRESET_SESSION, .txn = IN_TXN_NESTED, .traits = TRAIT_BEGINS_MULTI | TRAIT_KEEPS_CACHING, .since = "1.2.0", .complexity = "O(1)", .summary = "Begins a transaction: commands are queued until EXEC.", .syntax = ""},
    {.name = "UNWATCH", .run_conn = watch__run_unwatch, .arity = 1, .flags = QUICK, ROW, .preset = PRESET_SESSION, .proxy = VIA_UNWATCH, .since = "2.2.0", .complexity = "O(1)", .summary = "Unwatches all keys.", .syntax = ""},
    {.name = "WATCH", .run_conn = watch__run, .arity = -2, .flags = CMD_NO_VALUE | QUICK | CMD_AT_ONCE, ROW, .keys = {1, -1, 1}, .key_flags = KEY_RO, .preset = PRESET_ADMIN, .txn = IN_TXN_NESTED, .workspace = IN_WS_KEYS, .proxy = VIA_WATCH, .traits = TRAIT_ASKS_SHARDS, .since = "2.2.0", .complexity = "O(1) for every key", .summary = "Makes the next EXEC abort if one of the keys changes first.", .syntax = "key [key ...]"},
};
// clang-format on

const struct cmd_table multi_cmds = {.rows = rows, .count = COUNT_OF(rows)};

/* ---- Hooks that the worker calls (node/core/module.h) */

static bool open_module(struct worker *w)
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
    return next_to_go_on(w) != NULL;
}

const struct worker_module multi_module = {.on_demand = true,
                                           .state_bytes = sizeof(struct multi_work),
                                           .open = open_module,
                                           .go_on = go_on,
                                           .iteration_end = watch__end_iteration,
                                           .pending = pending,
                                           .conn_closed = conn_closed,
                                           .conn_refused = conn_refused,
                                           .conn_may_move = conn_may_move,
                                           .conn_describe = watch__describe,
                                           .conn_bytes = multi_bytes};
