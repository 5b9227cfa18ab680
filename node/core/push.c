/* Carries push messages between workers. A push is a heap block that moves from list to list:
 * `made` during the loop iteration, held if the WAL must come first, `ready`, and then the inbox
 * of the target worker.
 *
 * A push leaves after the answers of the same iteration are published, and is delivered after
 * all answers that had arrived when it was taken in. So it never overtakes an earlier answer. */
#include "node/core/push.h"

#include "node/requests/dispatch/commit_wait.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"

#define SHARED_BYTES_MIN 256u

struct shared_body {
    _Atomic uint32_t readers;
    size_t len;
    uint8_t bytes[];
};

struct push {
    struct inbox_link link;
    struct push *next;
    push_hear *hear;
    uint32_t from, to;
    struct shared_body *shared; /* If it is set, `body` is empty. */
    size_t len;
    uint8_t body[];
};

_Atomic uint64_t push_channels;

/* ---- Creating pushes */

static void count_in(struct worker *w, size_t bytes)
{
    if (atomic_fetch_add_explicit(&push_work(w)->ahead, bytes, memory_order_relaxed) + bytes >
        PUSH_AHEAD_BYTES)
        w->pushes_behind = true;
}

/* A MULTI or a script gets an error before its workspace is overrun (allowance.h). Ordinary
 * traffic passes PUSH_AHEAD_BYTES a little, which must cost no message even on a full node. */
bool push_has_room(const struct worker *w, size_t bytes)
{
    size_t ahead = atomic_load_explicit(&push_work(w)->ahead, memory_order_relaxed) + bytes;
    if (likely(ahead <= PUSH_AHEAD_BYTES)) return true;
    return !account_must_stop(account_payer(), 0) &&
           (ahead <= 2 * PUSH_AHEAD_BYTES || headroom_has(2 * bytes + headroom_reserve() / 2));
}

static struct push *make(struct worker *w, uint32_t to, push_hear *hear, size_t len)
{
    struct push_work *work = push_work(w);
    struct push *p = mem_alloc(MEM_REPLY, sizeof *p + len);
    *p = (struct push){.hear = hear, .from = w->index, .to = to, .len = len};
    module_use(MODULE_push);
    *work->made_tail = p;
    work->made_tail = &p->next;
    count_in(w, sizeof *p + len);
    w->publish_due = true;
    return p;
}

void worker_notify(struct worker *w, uint32_t to, push_hear *hear, struct bytes body)
{
    struct push *p = make(w, to, hear, body.len);
    if (body.len > 0) memcpy(p->body, body.data, body.len);
}

void workers_notify(struct worker *w, uint64_t to, push_hear *hear, struct bytes body)
{
    uint32_t readers = (uint32_t)__builtin_popcountll(to);
    if (readers < 2 || body.len < SHARED_BYTES_MIN) {
        EACH_SHARD (i, to)
            worker_notify(w, i, hear, body);
        return;
    }
    struct shared_body *shared = mem_alloc(MEM_REPLY, sizeof *shared + body.len);
    *shared = (struct shared_body){.readers = readers, .len = body.len};
    memcpy(shared->bytes, body.data, body.len);
    count_in(w, body.len);
    EACH_SHARD (i, to)
        make(w, i, hear, 0)->shared = shared;
}

void worker_post(uint32_t to, push_hear *hear, struct bytes body)
{
    struct worker *w = node.workers[to];
    struct push *p = mem_alloc(MEM_REPLY, sizeof *p + body.len);
    *p = (struct push){.hear = hear, .from = to, .to = to, .len = body.len};
    memcpy(p->body, body.data, body.len);
    atomic_fetch_add_explicit(&push_work(w)->ahead, sizeof *p + body.len, memory_order_relaxed);
    module_use(MODULE_push);
    inbox_add(&push_work(w)->in, &p->link);
    reactor_wake(&w->shard.reactor);
}

static void hear_conn(struct worker *w, struct bytes body)
{
    struct for_conn to;
    memcpy(&to, body.data, sizeof to);
    struct conn *c = to.index < w->conns_cap ? w->conns[to.index] : NULL;
    if (c == NULL || c->id != to.id) return;
    conn_push_here(c, bytes_view(body.data + sizeof to, body.len - sizeof to));
}

void conn_push(struct worker *w, const struct for_conn *to, struct bytes wire)
{
    struct push *p = make(w, to->home, hear_conn, sizeof *to + wire.len);
    memcpy(p->body, to, sizeof *to);
    if (wire.len > 0) memcpy(p->body + sizeof *to, wire.data, wire.len);
}

/* ---- Sending pushes to their target workers */

void push_let_go(struct worker *w, struct push *list)
{
    struct push_work *work = push_work(w);
    *work->ready_tail = list;
    while (*work->ready_tail != NULL)
        work->ready_tail = &(*work->ready_tail)->next;
    w->publish_due = true;
}

/* Each worker gets its pushes in one batch, so that it can merge those of one command into one
 * message (CLIENT TRACKING BCAST). */
static void send_ready(struct push_work *work)
{
    struct inbox_link *first[SHARDS_MAX], *last[SHARDS_MAX];
    uint64_t to = 0;
    for (struct push *p = work->ready; p != NULL; p = p->next) {
        if (to >> p->to & 1)
            p->link.next = last[p->to];
        else
            first[p->to] = &p->link;
        last[p->to] = &p->link;
        to |= UINT64_C(1) << p->to;
    }
    work->ready = NULL;
    work->ready_tail = &work->ready;
    for (; to != 0; to &= to - 1) {
        struct worker *w = node.workers[__builtin_ctzll(to)];
        inbox_add_all(&push_work(w)->in, first[w->index], last[w->index]);
        reactor_wake(&w->shard.reactor);
    }
}

void push_publish(struct worker *w)
{
    struct push_work *work = push_work(w);
    struct push *made = work->made;
    work->batches++;
    work->made = NULL;
    work->made_tail = &work->made;
    if (made != NULL && !commit_wait_hold_pushes(w, made)) push_let_go(w, made);
    if (work->ready != NULL) send_ready(work);
    w->publish_due = false;
}

/* ---- Delivering pushes, on the target worker */

static void take_in(struct worker *w)
{
    struct push_work *work = push_work(w);
    work->arrived = inbox_take(&work->in);
    if (unlikely(w->pushes_behind) &&
        atomic_load_explicit(&work->ahead, memory_order_seq_cst) <= PUSH_AHEAD_BYTES)
        w->pushes_behind = false;
}

/* Subtracts a delivered push message from its sender's undelivered bytes, and wakes the sender if
 * that ends its backpressure. */
static void count_off(struct worker *from, size_t bytes)
{
    size_t before = atomic_fetch_sub_explicit(&push_work(from)->ahead, bytes, memory_order_seq_cst);
    if (before > PUSH_AHEAD_BYTES && before - bytes <= PUSH_AHEAD_BYTES)
        reactor_wake(&from->shard.reactor);
}

static void hear_shared(struct worker *w, const struct push *p)
{
    struct shared_body *shared = p->shared;
    p->hear(w, bytes_view(shared->bytes, shared->len));
    if (--shared->readers > 0) return;
    count_off(node.workers[p->from], shared->len);
    mem_free(MEM_REPLY, shared, sizeof *shared + shared->len);
}

static void deliver(struct worker *w)
{
    struct inbox_link *link = push_work(w)->arrived;
    push_work(w)->arrived = NULL;
    while (link != NULL) {
        struct push *p = container_of(link, struct push, link);
        link = link->next;
        if (p->shared != NULL)
            hear_shared(w, p);
        else
            p->hear(w, bytes_view(p->body, p->len));
        count_off(node.workers[p->from], sizeof *p + p->len);
        mem_free(MEM_REPLY, p, sizeof *p + p->len);
    }
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static bool open_module(struct worker *w)
{
    struct push_work *work = push_work(w);
    work->made_tail = &work->made;
    work->ready_tail = &work->ready;
    return true;
}

static bool pending(const struct worker *w)
{
    const struct push_work *work = push_work(w);
    return inbox_pending(&work->in) || push_waits(w) ||
           (w->pushes_behind &&
            atomic_load_explicit(&work->ahead, memory_order_seq_cst) <= PUSH_AHEAD_BYTES);
}

const struct worker_module push_module = {.on_demand = true,
                                          .state_bytes = sizeof(struct push_work),
                                          .open = open_module,
                                          .iteration_begin = take_in,
                                          .go_on = deliver,
                                          .pending = pending};
