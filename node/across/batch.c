/* node/across/batch.c: commits the requests on a hot key in batches, on their clients' worker. A
 * request that shares a key with one that is under way would only wait for its claim. It joins that
 * request's line instead, and all that have joined run one after the other in one transaction.
 *
 * A line talks to the primaries as a client without a socket, so it does not depend on any member's
 * connection. The members of a batch that fails go on alone. */
#include "node/across/across_priv.h"
#include "node/pubsub/tracking.h"
#include "node/replication/group/client.h"

#define LINE_KEYS 8u /* Only the first keys of a request are compared. */
#define REQUEST_BYTES_MAX (16u << 10)
#define BATCH_BYTES_MAX (256u << 10)
/* A request leaves its line after this long, because the line may be waiting for an unrelated key. */
#define WAIT_MS_MAX 100u

struct line {
    uint64_t hash[LINE_KEYS];
    uint32_t keys;
    struct attempt *first, **tail; /* The requests that wait for the next batch. */
    struct conn *conn;             /* NULL until the line runs its first batch. */
};

static _Thread_local struct line_entry { /* The keys of the worker's requests that are under way. */
    uint64_t hash;
    struct line *line;
} entries[1024];

/* A batch runs with default options, which its members must have too. */
static bool may_join(const struct attempt *a)
{
    const struct conn *c = a->conn;
    const struct flow_client *fc = c->part[CONN_PART(flow)];
    EACH_IN (struct queued_call, call, &a->calls)
        if (call->rq.spec->spread == SPREAD_SCRIPT || route__covers_all_keys(call->rq.spec) ||
            (a->is_blocking && call->rq.spec->spread == SPREAD_WAIT_READ))
            return false;
    return a->request_bytes <= REQUEST_BYTES_MAX && c->session.access == ACCESS_ONE_ADDRESS &&
           tracking_of(c) == NULL && (fc == NULL || fc->durability == 0) &&
           !(a->is_exec && proxy_watches(c));
}

static struct line_entry *entry_of(uint64_t hash)
{
    return &entries[hash % COUNT_OF(entries)];
}

static void find_keys(struct attempt *a, struct line *l)
{
    struct arena_mark mark = arena_mark(&a->arena);
    EACH_IN (struct queued_call, call, &a->calls) {
        uint32_t *at, keys = l->keys < LINE_KEYS ? route__keys(&a->arena, &call->rq, &at) : 0;
        for (uint32_t k = 0; k < keys && l->keys < LINE_KEYS; k++)
            l->hash[l->keys++] = hash_bytes(call->rq.argv[at[k]]);
    }
    arena_rewind(&a->arena, mark);
}

static void close_line(struct line *l)
{
    for (uint32_t k = 0; k < l->keys; k++)
        if (entry_of(l->hash[k])->line == l) entry_of(l->hash[k])->line = NULL;
    for (struct attempt *member = l->first; member != NULL; member = member->next_in_batch) {
        member->line = NULL;
        attempt__wake(member);
    }
    if (l->conn != NULL) {
        attempt__forget(l->conn);
        proxy__forget(l->conn);
        mem_free(MEM_CONN, l->conn, sizeof *l->conn);
    }
    mem_free(MEM_CONN, l, sizeof *l);
}

/* ---- The line's own fiber */

static struct attempt *take_batch(struct line *l)
{
    struct attempt *batch = l->first, **end = &l->first;
    for (size_t bytes = 0; *end != NULL && bytes < BATCH_BYTES_MAX; end = &(*end)->next_in_batch) {
        bytes += (*end)->request_bytes + 64;
        (*end)->line = NULL;
        (*end)->is_in_batch = true;
        timer_cancel((*end)->worker->shard.reactor.timers, &(*end)->timer);
    }
    l->first = *end;
    if (l->first == NULL) l->tail = &l->first;
    if (end != &l->first) *end = NULL;
    return batch;
}

static void run_line(struct attempt *a)
{
    struct line *l = a->line;
    if (a->conn != NULL) proxy__of(a->conn)->writes = true;
    while (l->first != NULL && a->conn != NULL) {
        struct attempt *batch = take_batch(l);
        bool is_committed = request__try_batch(a, batch);
        for (struct attempt *member = batch; member != NULL; member = member->next_in_batch) {
            member->is_in_batch = false;
            member->was_batched = is_committed || a->is_unknown;
            if (!is_committed) member->reply.len = 0;
            if (a->is_unknown) buf_add_bytes(&member->reply, buf_bytes(&a->error));
            if (a->conn != NULL && member->conn != NULL)
                EACH_IN (const struct topo_id, group, &proxy__of(a->conn)->written)
                    proxy__note_write(proxy__of(member->conn), *group);
            across_stats.commits += is_committed;
            across_stats.batched += is_committed;
            attempt__wake(member);
        }
    }
    close_line(l);
}

/* ---- A request's fiber */

static bool wait_in_line(struct attempt *a, struct line *l)
{
    a->line = l;
    a->next_in_batch = NULL;
    a->was_batched = false;
    *l->tail = a;
    l->tail = &a->next_in_batch;
    attempt__sleep(a, WAIT_MS_MAX);
    /* The line may have taken the request between the end of its wait and its turn to run. */
    while (a->is_in_batch)
        attempt__suspend(a);
    if (a->line == NULL) return a->was_batched;
    struct attempt **link = &l->first;
    while (*link != a)
        link = &(*link)->next_in_batch;
    if ((*link = a->next_in_batch) == NULL) l->tail = link;
    a->line = NULL;
    return false;
}

bool batch__join(struct attempt *a)
{
    struct line own = {.keys = 0};
    if (a->conn == NULL || !may_join(a)) return false;
    find_keys(a, &own);
    for (uint32_t k = 0; k < own.keys; k++) {
        const struct line_entry *e = entry_of(own.hash[k]);
        if (e->line != NULL && e->hash == own.hash[k]) return wait_in_line(a, e->line);
    }
    struct line *l = a->line = memcpy(mem_alloc(MEM_CONN, sizeof own), &own, sizeof own);
    l->tail = &l->first;
    for (uint32_t k = 0; k < l->keys; k++)
        if (entry_of(l->hash[k])->line == NULL)
            *entry_of(l->hash[k]) = (struct line_entry){l->hash[k], l};
    return false;
}

void batch__hand_over(struct attempt *a)
{
    struct line *l = a->line;
    struct attempt *runner = NULL;
    if (l == NULL) return;
    a->line = NULL;
    if (l->first != NULL && !node.stopping) {
        l->conn = mem_alloc(MEM_CONN, sizeof *l->conn);
        *l->conn =
            (struct conn){.worker = a->worker,
                          .session = {.proto = 2, .user = ACL_NODE, .access = ACCESS_ONE_ADDRESS}};
        runner = attempt__new(l->conn, run_line);
    }
    if (runner != NULL)
        runner->line = l;
    else
        close_line(l);
}

void batch__close(void)
{
    for (const struct line_entry *e = entries; e < entries + COUNT_OF(entries); e++)
        if (e->line != NULL && e->line->conn != NULL) attempt__forget(e->line->conn);
}
