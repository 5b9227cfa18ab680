/* WATCH and UNWATCH. Each shard records changes to its watched keys under the watcher's number,
 * and EXEC asks those shards (multi.c). The connection's worker borrows a sleeping shard to
 * register keys, and sends a message to a busy one. */
#include "node/dispatch/borrow.h"
#include "node/dispatch/multi_priv.h"
#include "node/dispatch/multishard_priv.h"

#define NO_MEMORY "OOM out of memory: the allocator refused to watch these keys"

/* ---- Dropping a connection's watches */

/* Queues an unwatch for another shard, to be sent when there is mailbox space. A delay is
 * harmless, because watcher numbers are never reused. */
static void unwatch_there(struct worker *w, uint32_t shard, uint64_t watcher)
{
    assert(shard != w->index && watcher % SHARDS_MAX == w->index);
    struct multi_work *work = work_of(w);
    buf_add(&work->unwatch[shard], &watcher, sizeof watcher);
    work->unwatch_on |= UINT64_C(1) << shard;
}

void watch__forget(struct conn *c)
{
    struct multi *m = multi_of(c);
    struct worker *w = c->worker;
    if (m == NULL) return;
    assert(worker_is_held(w));
    for (uint64_t left = m->watched; left != 0; left &= left - 1) {
        uint32_t s = (uint32_t)__builtin_ctzll(left);
        if (s == w->index)
            shard_unwatch(&w->shard, m->watcher);
        else
            unwatch_there(w, s, m->watcher);
    }
    m->watched = 0;
}

static void send_unwatch(struct worker *w, uint32_t to)
{
    struct multi_work *work = work_of(w);
    struct buf *numbers = &work->unwatch[to];
    assert(numbers->len > 0 && numbers->len % sizeof(uint64_t) == 0);
    struct peer *p = &w->peers[to];
    size_t sent = 0;
    for (; sent < numbers->len; sent += sizeof(uint64_t)) {
        uint64_t watcher;
        memcpy(&watcher, numbers->data + sent, sizeof watcher);
        if (borrow__take(w, to)) {
            shard_unwatch(borrow__core(w, to), watcher);
            continue;
        }
        if (!backpressure__has(w, to)) break;
        struct msg_request *r = mailbox_reserve(p->requests_out, sizeof *r);
        assert(r != NULL);
        *r = (struct msg_request){.kind = MSG_UNWATCH, .hash = watcher};
        message__push(w, p, sizeof *r);
    }
    if (sent > 0) buf_consume(numbers, sent);
    if (numbers->len == 0) work->unwatch_on &= ~(UINT64_C(1) << to);
}

void watch__end_iteration(struct worker *w)
{
    for (uint64_t left = work_of(w)->unwatch_on; left != 0; left &= left - 1)
        send_unwatch(w, (uint32_t)__builtin_ctzll(left));
    borrow__give_back(w);
}

bool watch__may_send(const struct worker *w)
{
    for (uint64_t left = work_of(w)->unwatch_on; left != 0; left &= left - 1)
        if (backpressure__has(w, (uint32_t)__builtin_ctzll(left))) return true;
    return false;
}

/* ---- Registering watched keys on their shards */

static struct bytes watch_here(struct worker *w, uint64_t watcher, uint8_t db,
                               const struct bytes *keys, uint32_t count)
{
    return shard_watch(&w->shard, watcher, db, keys, count) ? BYTES_LIT("+OK\r\n")
                                                            : BYTES_LIT("-" NO_MEMORY "\r\n");
}

void multi__take_watch(struct worker *w, uint32_t from, const struct msg_request *r)
{
    assert(worker_is_self(w) && r->argc > 0 && r->hash % SHARDS_MAX == from);
    struct arena_mark mark = arena_mark(&w->args);
    struct bytes *keys = arena_alloc(&w->args, r->argc * sizeof *keys);
    /* First run this shard's pending shares of multi-shard transactions, because the client may
     * have seen their effects on other shards. */
    multishard_take_posts(w);
    message__read_args(r->block, keys, r->argc);
    struct bytes answer = watch_here(w, r->hash, r->db, keys, r->argc);
    arena_rewind(&w->args, mark);
    mem_free(MEM_REPLY, r->block, r->block_bytes);
    struct msg_answer a = {.conn_id = r->conn_id,
                           .conn_index = r->conn_index,
                           .pend = r->pend,
                           .part = r->part,
                           .len = answer.len};
    answer__push(w, from, &a, answer);
}

static struct bytes watch_in_place(struct conn *c, struct worker *owner, const struct bytes *keys,
                                   uint32_t count)
{
    assert(count > 0 && (multi_of(c)->watched >> owner->index & 1));
    struct slab *own = borrow__enter(c->worker, owner);
    struct bytes answer = watch_here(owner, multi_of(c)->watcher, c->session.db, keys, count);
    borrow__leave(c->worker, owner, own);
    return answer;
}

static void watch_there(struct conn *c, uint32_t shard, uint32_t pend, const struct bytes *keys,
                        uint32_t count)
{
    assert(count > 0 && (multi_of(c)->watched >> shard & 1));
    size_t bytes = message__args_bytes(keys, count);
    struct msg_request r = {.kind = MSG_WATCH,
                            .db = c->session.db,
                            .argc = count,
                            .hash = multi_of(c)->watcher,
                            .pend = pend,
                            .part = shard,
                            .block = mem_alloc(MEM_REPLY, bytes),
                            .block_bytes = bytes};
    message__write_args(r.block, keys, count);
    message__send_part(c, shard, &r);
}

/* Copies the keys of a WATCH that belong to one shard into `keys`, and returns their number. */
static uint32_t keys_of_shard(struct worker *w, const struct call *call, uint32_t shard,
                              struct bytes *keys)
{
    uint32_t n = 0;
    for (uint32_t i = 1; i < call->argc; i++)
        if (slot_shard(slot_of_key(call->argv[i]), w->shard.count) == shard)
            keys[n++] = call->argv[i];
    return n;
}

void watch__run(struct call *call)
{
    struct conn *c = call_conn(call);
    struct worker *w = c->worker;
    assert(c->pends_count == 0 && !c->in_exec);
    if (c->flags & CONN_MULTI) {
        reply_error(call->reply, "ERR WATCH inside MULTI is not allowed");
        return;
    }
    struct multi *m = multi__state(c);
    if (m->watched == 0) {
        m->watcher = ++work_of(w)->watchers * SHARDS_MAX + w->index;
        m->watched_keys = 0;
    }
    m->watched_keys += call->argc - 1;
    struct bytes *keys = arena_alloc(&w->args, call->argc * sizeof *keys);
    uint64_t shards = 0;
    for (uint32_t i = 1; i < call->argc; i++)
        shards |= UINT64_C(1) << slot_shard(slot_of_key(call->argv[i]), w->shard.count);
    m->watched |= shards;
    /* The shards start watching at different moments. That is safe, because each key is watched
     * before the reply leaves. */
    struct merge *merge = merge__new(SPREAD_ALL_OK, w->shard.count, 0, c->session.proto);
    merge->left = (uint32_t)__builtin_popcountll(shards);
    uint32_t pend = conn_pend(c, merge->left, merge);
    EACH_SHARD (s, shards) {
        uint32_t n = keys_of_shard(w, call, s, keys);
        if (s == w->index || borrow__take(w, s))
            merge__part(c, pend, merge, s, watch_in_place(c, node.workers[s], keys, n));
        else
            watch_there(c, s, pend, keys, n);
    }
}

void watch__run_unwatch(struct call *call)
{
    watch__forget(call_conn(call));
    reply_ok(call->reply);
}
