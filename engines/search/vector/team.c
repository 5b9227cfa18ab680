/* engines/search/vector/team.c: how members (shards) join and leave a shared graph, and how they
 * coordinate: epochs, wake-ups and queued work ("chores"). Each function runs on the thread of the
 * member that it is called for. */
#include "engines/search/vector/team.h"

#include <sys/random.h>

#include "engines/search/vector/graph.h"
#include "engines/search/vector/inspect.h"
#include "shard/base/mem.h"
#include "shard/base/memory/budget.h"

#define LINKS_MAX 1024u /* The limit for m, the links per node. More would not improve recall. */
/* Scanning this many vectors takes as long as one graph search. */
#define FEW 2000u
/* Two vectors are too close for their codes ("blurred") if 1 - cosine is below BLUR_LOSSES times
 * the quantization loss. That loss is capped at LOSS_MAX, because codes of less than 4 bits are
 * chosen to save memory and should not get floats more often. */
#define BLUR_LOSSES 4.0f
#define LOSS_MAX 0.01f
#define QUERY_LOSS 0.0003f

/* `waiting` lists the graphs that still lack members and have lost none, oldest first. Lock order:
 * this lock is taken before a graph's. */
static pthread_mutex_t waiting_lock = PTHREAD_MUTEX_INITIALIZER;
static struct graph *waiting;

/* ---- Joining a team. */

static size_t graph_bytes(uint32_t seats)
{
    return sizeof(struct graph) + seats * sizeof(struct vectors *);
}

static struct graph *graph_new(const struct vector_opts *opts, uint32_t seats)
{
    static _Atomic uint64_t made;
    const struct kernels *usable[KERNELS_MAX];
    struct graph *g = mem_zalloc(MEM_ENGINE, graph_bytes(seats));
    uint32_t drawn = 0;
    if (seats > 1 && getrandom(&drawn, sizeof drawn, GRND_NONBLOCK) < 0) drawn = 0;
    g->id = ++made << 24 | drawn >> 8;
    g->seats = seats;
    g->entry = g->heir = NO_NODE;
    g->is_centred = opts->bits == 0;
    g->name.tag = MEM_ENGINE;
    pthread_mutex_init(&g->lock, NULL);
    directory_init(&g->directory);
    (void)kernels_usable(usable);
    codec_init(&g->codec, opts->dim, opts->bits, opts->seed, usable[0]);
    return g;
}

static struct vectors *member_new(struct graph *g, const struct vector_opts *opts, uint32_t seat)
{
    struct vectors *v = mem_zalloc(MEM_ENGINE, sizeof *v);
    v->opts = *opts;
    v->opts.m = opts->m < 2 ? 2 : opts->m < LINKS_MAX ? opts->m : LINKS_MAX;
    if (v->opts.ef_construction < v->opts.m) v->opts.ef_construction = v->opts.m;
    v->graph = g;
    v->codec = g->codec;
    store_init(&v->store, &g->directory, seat, v->codec.bytes, links_most(v, 0));
    v->store.grows_gently = v->opts.grows_gently;
    v->floats_width = (opts->dim + 7) & ~7u;
    float loss = v->codec.error * (float)v->codec.width + QUERY_LOSS;
    v->blur = 2 * BLUR_LOSSES * (loss < LOSS_MAX ? loss : LOSS_MAX);
    v->is_centred = v->codec.bits == 0;
    v->few = FEW;
    v->insert.id = NO_NODE;
    v->build = (struct walk){.v = v, .beam.is_of_index = true, .seen.is_of_index = true};
    v->chores.tag = MEM_ENGINE;
    pthread_mutex_lock(&g->lock);
    g->members[seat] = v;
    g->users++;
    g->joined++;
    pthread_mutex_unlock(&g->lock);
    return v;
}

struct vectors *vectors_new(const struct vector_opts *opts)
{
    return member_new(graph_new(opts, 1), opts, 0);
}

struct vectors *vectors_join(const struct vector_opts *opts, struct bytes name, uint32_t seat,
                             uint32_t seats)
{
    assert(seat < seats && seats <= SEATS_MAX);
    struct graph **link = &waiting;
    pthread_mutex_lock(&waiting_lock);
    while (*link != NULL &&
           !(bytes_equal(buf_bytes(&(*link)->name), name) && (*link)->members[seat] == NULL))
        link = &(*link)->next;
    if (*link == NULL) {
        *link = graph_new(opts, seats);
        buf_add_bytes(&(*link)->name, name);
    }
    struct graph *g = *link;
    struct vectors *v = member_new(g, opts, seat);
    if (g->joined == seats) *link = g->next;
    pthread_mutex_unlock(&waiting_lock);
    return v;
}

bool vectors_team_is_closed(const struct vectors *v)
{
    return v->graph->is_closed;
}

bool vectors_team_is_whole(const struct vectors *v)
{
    return v->graph->joined == v->graph->seats && !v->graph->is_closed;
}

uint32_t vectors_seat(const struct vectors *v)
{
    return v->store.seat;
}

uint32_t vectors_seats(const struct vectors *v)
{
    return v->graph->seats;
}

uint64_t vectors_team_id(const struct vectors *v)
{
    return v->graph->id;
}

uint64_t vectors_team_count(const struct vectors *v)
{
    return v->graph->count;
}

uint32_t member_few(const struct vectors *v)
{
    return (v->few + v->graph->seats - 1) / v->graph->seats;
}

/* ---- Leaving a team. */

void vectors_leave(struct vectors *v)
{
    struct graph *g = v->graph, **link = &waiting;
    insert_stop(v);
    pthread_mutex_lock(&waiting_lock);
    if (g->joined < g->seats && !g->is_closed) {
        while (*link != g)
            link = &(*link)->next;
        *link = g->next;
    }
    pthread_mutex_lock(&g->lock);
    v->opts.wake = NULL;
    if (!atomic_exchange(&g->is_closed, true)) graph_wake_all(g);
    pthread_mutex_unlock(&g->lock);
    pthread_mutex_unlock(&waiting_lock);
}

uint64_t vectors_refund_when_freed(struct vectors *v, vector_refund *refund, void *payer)
{
    assert(v->refund == NULL && !v->is_freed);
    v->refund = refund;
    v->payer = payer;
    v->left_bytes = (int64_t)vectors_bytes(v);
    return (uint64_t)v->left_bytes;
}

static void member_free(struct vectors *v)
{
    if (v->refund != NULL)
        v->refund(v->payer, (uint64_t)v->left_bytes);
    else
        budget_count_as_work(-v->left_bytes);
    insert_free(v);
    seen_free(&v->spare);
    store_clear(&v->store);
    buf_free(&v->chores);
    mem_free(MEM_ENGINE, v->tail, sizeof *v->tail * v->tail_cap);
    mem_free(MEM_ENGINE, v, sizeof *v);
}

static void graph_free(struct vectors *last)
{
    struct graph *g = last->graph;
    mem_free(MEM_ENGINE, g->centre, sizeof *g->centre * last->floats_width);
    member_free(last);
    restore_free(g);
    repair_free(&g->repair);
    directory_free(&g->directory);
    codec_free(&g->codec);
    buf_free(&g->name);
    pthread_mutex_destroy(&g->lock);
    mem_free(MEM_ENGINE, g, graph_bytes(g->seats));
}

/* Releases the member's reference to the graph. Returns true if it was the last. Otherwise another
 * thread may free `v` at any moment. */
static bool give_up_share(struct vectors *v)
{
    struct graph *g = v->graph;
    assert(v->searches == 0);
    vectors_leave(v);
    v->is_freed = true;
    if (v->refund == NULL) {
        /* No quota counts this memory any more, so it must not refuse or evict the keys of others. */
        v->left_bytes = (int64_t)vectors_bytes(v);
        budget_count_as_work(v->left_bytes);
    }
    if (atomic_fetch_sub(&g->users, 1) > 1) return false;
    if (v->refund == NULL) {
        budget_count_as_work(-v->left_bytes);
        v->left_bytes = 0;
    }
    sample_stop(v);
    return true;
}

/* Frees the upper links and floats of up to `max` of the member's nodes. Returns true when all are
 * done. */
static bool strip_some(struct vectors *v, uint32_t *cursor, uint32_t max)
{
    for (; *cursor < store_own_count(&v->store); ++*cursor) {
        if (max-- == 0) return false;
        graph_strip(v, store_node(&v->store, store_own(&v->store, *cursor)));
    }
    *cursor = 0;
    return true;
}

bool vectors_free_slice(struct vectors *v, uint32_t *cursor, uint32_t max)
{
    if (!v->is_freed && !give_up_share(v)) return true;
    struct graph *g = v->graph;
    for (uint32_t seat = 0; seat < g->seats; seat++) {
        struct vectors *other = g->members[seat];
        if (other == NULL || other == v) continue;
        if (!strip_some(other, cursor, max)) return false;
        member_free(other);
        g->members[seat] = NULL;
        return false;
    }
    if (!strip_some(v, cursor, max)) return false;
    graph_free(v);
    return true;
}

void vectors_free(struct vectors *v)
{
    for (uint32_t cursor = 0; v != NULL && !vectors_free_slice(v, &cursor, UINT32_MAX);)
        continue;
}

/* ---- epochs */

uint32_t graph_enter(struct graph *g)
{
    while (true) {
        uint32_t epoch = g->epoch;
        g->readers[epoch % 2]++;
        if (g->epoch == epoch) return epoch;
        graph_leave(g, epoch);
    }
}

void graph_leave(struct graph *g, uint32_t epoch)
{
    if (--g->readers[epoch % 2] > 0) return;
    uint32_t awaits = g->awaits;
    if (awaits == 0 || g->epoch % 2 == epoch % 2) return;
    pthread_mutex_lock(&g->lock);
    graph_wake(g, awaits - 1);
    pthread_mutex_unlock(&g->lock);
}

/* ---- Waking members and queueing work for them */

void graph_wake(struct graph *g, uint32_t seat)
{
    const struct vectors *v = g->members[seat];
    if (v != NULL && v->opts.wake != NULL) v->opts.wake(v->opts.ctx);
}

void graph_wake_all(struct graph *g)
{
    for (uint32_t seat = 0; seat < g->seats; seat++)
        graph_wake(g, seat);
}

void chore_add(struct vectors *v, uint32_t id)
{
    uint32_t seat = store_seat(&v->store, id);
    struct vectors *owner = v->graph->members[seat];
    buf_add(&owner->chores, &id, sizeof id);
    if (!atomic_exchange(&owner->has_chores, true) && owner != v) graph_wake(v->graph, seat);
}

uint32_t chore_take(struct vectors *v)
{
    uint32_t id;
    pthread_mutex_lock(&v->graph->lock);
    v->chores.len -= sizeof id;
    memcpy(&id, v->chores.data + v->chores.len, sizeof id);
    v->has_chores = v->chores.len > 0;
    pthread_mutex_unlock(&v->graph->lock);
    return id;
}
