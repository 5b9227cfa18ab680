/* GRAPH.SLOWLOG: the slowest statements of a graph. It is neither saved nor replicated. */
#include <pthread.h>

#include "engines/graph/commands.h"
#include "engines/workspace/workspace.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/pin.h"

#define ENTRIES 10u
#define SLOW_NS 10000000u
#define TEXT_BYTES 2048u
#define PROCESS_PARTS 64u
#define CANDIDATES 64u

struct entry {
    int64_t time_s;
    uint64_t took_ns;
    const char *command;
    size_t len;
    uint8_t text[TEXT_BYTES];
};
#define LOG_BYTES (ENTRIES * sizeof(struct entry))

struct gslowlog {
    struct engine_link link;        /* Its place in the pool. */
    struct workspace_totals *payer; /* NULL unless it is in the pool. */
    struct pin pin; /* The log is no part of the value, so it counts as working memory. */
    uint32_t count;
    struct entry *entries; /* NULL once they have given way to another log. */
};

/* The logs of all workspaces with a quota share a fixed part of the process. Any shard may empty any of
 * them, so the lock guards the logs too. */
static struct {
    pthread_mutex_t lock;
    struct engine_link ring;
    uint64_t count;
} pool = {.lock = PTHREAD_MUTEX_INITIALIZER, .ring = {&pool.ring, &pool.ring}};

/* Returns the slow log entry to use: that of the same statement, an empty one, or else the
 * fastest. */
static struct entry *entry_for(struct gslowlog *log, struct bytes text)
{
    struct entry *fastest = log->entries;
    for (struct entry *e = log->entries; e < log->entries + log->count; e++) {
        if (bytes_equal(bytes_view(e->text, e->len), text)) return e;
        if (e->took_ns < fastest->took_ns) fastest = e;
    }
    return log->count < ENTRIES ? &log->entries[log->count++] : fastest;
}

static void link_last(struct engine_link *l)
{
    *l = (struct engine_link){.next = &pool.ring, .prev = pool.ring.prev};
    l->prev->next = pool.ring.prev = l;
}

static void take_out(const struct engine_link *l)
{
    l->prev->next = l->next;
    l->next->prev = l->prev;
}

static void empty(struct gslowlog *log)
{
    if (log->payer != NULL) {
        take_out(&log->link);
        pool.count--;
        log->payer->graph_slowlogs--;
        workspace_release_totals(log->payer);
    }
    pin_release(&log->pin);
    mem_free(MEM_ENGINE, log->entries, LOG_BYTES);
    *log = (struct gslowlog){.count = 0};
}

/* In a full pool, it empties a log of the workspace that has the most, among the next few in turn.
 * Returns false if none has more than `payer`. */
static bool make_room(const struct workspace_totals *payer)
{
    if (pool.count <= memory_budget.process_bytes / PROCESS_PARTS / LOG_BYTES) return true;
    struct gslowlog *victim = NULL;
    for (uint32_t i = 0; i < CANDIDATES; i++) {
        struct gslowlog *log = container_of(pool.ring.next, struct gslowlog, link);
        take_out(&log->link);
        link_last(&log->link);
        if (log->payer->graph_slowlogs > (victim != NULL ? victim->payer : payer)->graph_slowlogs)
            victim = log;
    }
    if (victim != NULL) empty(victim);
    return victim != NULL;
}

/* Returns false if the workspace has no memory to spare, or has its part of the pool. */
static bool open_log(struct graph_value *v, uint64_t tenant)
{
    if (v->slowlog != NULL && v->slowlog->entries != NULL) return true;
    if (!account_has_spare(tenant)) return false;
    struct workspace_totals *payer =
        account_quota(tenant) != 0 ? workspace_retain_totals(tenant) : NULL;
    if (payer != NULL && !make_room(payer)) {
        workspace_release_totals(payer);
        return false;
    }
    if (v->slowlog == NULL) v->slowlog = mem_alloc(MEM_ENGINE, sizeof *v->slowlog);
    *v->slowlog = (struct gslowlog){.payer = payer, .entries = mem_zalloc(MEM_ENGINE, LOG_BYTES)};
    pin_add(&v->slowlog->pin, tenant, LOG_BYTES);
    if (payer == NULL) return true;
    link_last(&v->slowlog->link);
    pool.count++;
    payer->graph_slowlogs++;
    return true;
}

void gslowlog_note(struct graph_value *v, const struct exec *x, uint64_t took_ns)
{
    struct bytes text = x->argv[2];
    if (took_ns < SLOW_NS) return;
    if (text.len > TEXT_BYTES) /* Truncate at a character boundary. */
        for (text.len = TEXT_BYTES; text.len > 0 && (text.data[text.len] & 0xC0) == 0x80;)
            text.len--;
    pthread_mutex_lock(&pool.lock);
    struct entry *e =
        open_log(v, work_memory_for(x->argv[1]).tenant) ? entry_for(v->slowlog, text) : NULL;
    if (e != NULL && e->took_ns < took_ns) {
        *e = (struct entry){.time_s = x->now_ms / 1000,
                            .took_ns = took_ns,
                            .command = x->spec->name,
                            .len = text.len};
        memcpy(e->text, text.data, text.len);
    }
    pthread_mutex_unlock(&pool.lock);
}

void gslowlog_reset(struct graph_value *v)
{
    if (v->slowlog == NULL) return;
    pthread_mutex_lock(&pool.lock);
    empty(v->slowlog);
    pthread_mutex_unlock(&pool.lock);
    mem_free(MEM_ENGINE, v->slowlog, sizeof *v->slowlog);
    v->slowlog = NULL;
}

static void reply_entry(struct reply *r, const struct entry *e)
{
    char ms[NUM_DOUBLE_TEXT_MAX];
    reply_array(r, 4);
    reply_bulk_i64(r, e->time_s);
    reply_bulk_text(r, e->command);
    reply_bulk(r, bytes_view(e->text, e->len));
    reply_bulk(r, bytes_view(ms, num_format_double(ms, (double)e->took_ns / 1e6)));
}

void graph__run_slowlog(struct exec *x)
{
    struct graph_value *v = graph__require(x);
    if (v == NULL) return;
    if (x->argc == 2) {
        pthread_mutex_lock(&pool.lock);
        uint32_t count = v->slowlog != NULL ? v->slowlog->count : 0;
        reply_array(x->reply, count);
        for (uint32_t i = 0; i < count; i++)
            reply_entry(x->reply, &v->slowlog->entries[i]);
        pthread_mutex_unlock(&pool.lock);
    } else if (x->argc == 3 && bytes_is(x->argv[2], "RESET")) {
        gslowlog_reset(v);
        reply_ok(x->reply);
    } else {
        reply_error(x->reply, ERR_SYNTAX);
    }
}
