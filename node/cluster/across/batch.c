/* node/cluster/across/batch.c: commits the requests on a hot key in batches, on their clients' worker. A
 * request that shares a key with one that is under way would only wait for its claim. It joins that
 * request's line instead, and all that have joined run one after the other in one transaction.
 *
 * A line talks to the primaries as a client without a socket, so it does not depend on any member's
 * connection. The members of a batch that fails go on alone. */
#include "node/access/acl/acl.h"
#include "node/cluster/across/across_priv.h"
#include "node/data/replication/group/client.h"
#include "node/requests/pubsub/tracking.h"

#define LINE_KEYS 8u /* Only the first keys of a request are compared. */
#define REQUEST_BYTES_MAX (16u << 10)
#define BATCH_BYTES_MAX (256u << 10)
/* A line that is slower than before by this much may be waiting for an unrelated key. Its members then
 * form a new one, which has twice the patience. */
#define WAIT_MS_MAX 100u
#define SLOW_MS 1000u /* A line's patience stops growing here. */

struct line {
    uint64_t hash[LINE_KEYS];
    uint32_t keys;
    struct attempt *first, **tail; /* The requests that wait for the next batch. */
    struct conn *conn;             /* NULL until the line runs its first batch. */
    struct line *next_running;
    uint64_t began_ms;
    uint32_t wait_ms; /* How long a request waits for the next batch. */
};

static _Thread_local struct line_entry { /* The keys of the worker's requests that are under way. */
    uint64_t hash;
    struct line *line;
} entries[1024];
static _Thread_local uint32_t commit_ms;   /* What the last commit of a line took, up to a limit. */
static _Thread_local struct line *running; /* The lines that have a connection. */

/* A batch runs with default options, which its members must have too. It has all rights, and nobody has
 * checked the calls of a script. */
static bool may_join(const struct attempt *a)
{
    const struct conn *c = a->conn;
    const struct flow_client *fc = c->module[CONN_MODULE(flow)];
    EACH_IN (struct queued_call, call, &a->calls)
        if ((call->rq.spec->spread == SPREAD_SCRIPT &&
             (a->is_exec || !acl_may_all(c->session.user))) ||
            route__covers_all_keys(call->rq.spec) ||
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

static void note_commit(struct line *l, uint64_t now_ms)
{
    l->wait_ms =
        WAIT_MS_MAX + (now_ms - l->began_ms < SLOW_MS ? (uint32_t)(now_ms - l->began_ms) : SLOW_MS);
    l->began_ms = now_ms;
    commit_ms = l->wait_ms < 3 * WAIT_MS_MAX ? l->wait_ms - WAIT_MS_MAX : 2 * WAIT_MS_MAX;
}

/* Sends the requests that wait away, and lets no others join. */
static void disband(struct line *l)
{
    for (uint32_t k = 0; k < l->keys; k++)
        if (entry_of(l->hash[k])->line == l) entry_of(l->hash[k])->line = NULL;
    for (; l->first != NULL; l->first = l->first->next_in_batch) {
        l->first->line = NULL;
        attempt__wake(l->first);
    }
}

static void close_line(struct line *l)
{
    disband(l);
    if (l->conn != NULL) {
        struct line **link = &running;
        while (*link != l)
            link = &(*link)->next_running;
        *link = l->next_running;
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
        (*end)->batch = BATCH_RUNS;
        timer_cancel((*end)->worker->shard.reactor.timers, &(*end)->timer);
    }
    l->first = *end;
    if (l->first == NULL) l->tail = &l->first;
    if (end != &l->first) *end = NULL;
    return batch;
}

static uint32_t count_of(const struct attempt *batch)
{
    uint32_t count = 0;
    for (; batch != NULL; batch = batch->next_in_batch)
        count++;
    return count;
}

static void run_line(struct attempt *a)
{
    struct line *l = a->line;
    if (a->conn != NULL) proxy__of(a->conn)->writes = true;
    while (l->first != NULL && a->conn != NULL) {
        struct attempt *batch = take_batch(l);
        proxy__of(a->conn)->written.len = 0;
        a->replies_early = true;
        EACH_REQUEST (member, batch)
            a->replies_early &= member->replies_early;
        bool is_committed = request__try_batch(a, batch, false);
        if (!is_committed && a->has_met_others && a->failure == FAILED_RETRY)
            is_committed = request__try_batch(a, batch, true);
        uint32_t members = count_of(batch);
        note_commit(l, attempt__now_ms(a));
        EACH_REQUEST (member, batch) {
            bool gets_error = a->is_unknown || member->was_killed;
            member->batch = is_committed || gets_error ? BATCH_DONE : BATCH_FAILED;
            if (!is_committed) member->reply.len = member->messages.len = 0;
            if (gets_error) buf_add_bytes(&member->reply, buf_bytes(&a->error));
            if (a->conn != NULL && member->conn != NULL)
                EACH_IN (const struct written, group, &proxy__of(a->conn)->written)
                    written__add(proxy__of(member->conn), group);
            across_stats.commits += is_committed;
            across_stats.batched += is_committed;
            attempt__wake(member);
        }
        /* Jobs end in order, so an empty one outlasts the rest of the commit. Meanwhile the members
         * come back, who would miss a batch that the first of them began at once. */
        if (a->conn != NULL && 2 * count_of(l->first) < members)
            attempt__await(a, job__new(a->conn, 0, NULL));
    }
    close_line(l);
}

/* ---- A request's fiber */

static void wait_in_line(struct attempt *a, struct line *l)
{
    a->line = l;
    a->next_in_batch = NULL;
    *l->tail = a;
    l->tail = &a->next_in_batch;
    attempt__sleep(a, l->wait_ms);
    /* The line may have taken the request between the end of its wait and its turn to run. */
    while (a->batch == BATCH_RUNS)
        attempt__suspend(a);
    if (a->line == NULL) return;
    struct attempt **link = &l->first;
    while (*link != a)
        link = &(*link)->next_in_batch;
    if ((*link = a->next_in_batch) == NULL) l->tail = link;
    a->line = NULL;
    if (a->conn != NULL) disband(l);
}

static struct line *find_line(const struct line *own)
{
    for (uint32_t k = 0; k < own->keys; k++) {
        const struct line_entry *e = entry_of(own->hash[k]);
        if (e->line != NULL && e->hash == own->hash[k]) return e->line;
    }
    return NULL;
}

bool batch__join(struct attempt *a)
{
    struct line own = {.wait_ms = WAIT_MS_MAX + commit_ms}, *l;
    if (a->conn == NULL || !may_join(a) || !across_uses(SHORTCUT_LINE)) return false;
    find_keys(a, &own);
    for (a->batch = BATCH_NONE;;) {
        if (a->conn == NULL || a->batch == BATCH_FAILED) return false;
        if ((l = find_line(&own)) == NULL) break;
        own.wait_ms = l->wait_ms < SLOW_MS ? 2 * l->wait_ms : l->wait_ms;
        wait_in_line(a, l);
        if (a->batch != BATCH_DONE) continue;
        scripts__publish(&a->worker->shard, buf_bytes(&a->messages), &a->arena);
        return true;
    }
    l = a->line = memcpy(mem_alloc(MEM_CONN, sizeof own), &own, sizeof own);
    l->tail = &l->first;
    l->began_ms = attempt__now_ms(a);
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
        note_commit(l, attempt__now_ms(a));
        l->conn = mem_alloc(MEM_CONN, sizeof *l->conn);
        *l->conn =
            (struct conn){.worker = a->worker,
                          .last_spec = serve__keyless,
                          .session = {.proto = 2, .user = ACL_NODE, .access = ACCESS_ONE_ADDRESS}};
        l->next_running = running;
        running = l;
        runner = attempt__new(l->conn, run_line);
    }
    if (runner != NULL)
        runner->line = l;
    else
        close_line(l);
}

void batch__close(void)
{
    for (const struct line *l = running; l != NULL; l = l->next_running)
        attempt__forget(l->conn);
}
