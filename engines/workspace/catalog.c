/* The workspaces of one shard. A change is a record in the WAL of every shard, all in one transaction. */
#include <pthread.h>

#include "engines/engines.h"
#include "engines/workspace/records.h"
#include "engines/workspace/workspace_priv.h"
#include "shard/base/memory/budget.h"
#include "shard/exec/engines.h"
#include "shard/exec/exec.h"
#include "shard/exec/shard.h"

/* How long a dropped workspace is remembered. A write that was in flight at the drop may still
 * create a key, which is deleted within this time. */
#define REMEMBER_DROPPED_S 600u

/* ---- sorted lists of pointers to structs that begin with their scope */

static_assert(offsetof(struct workspace, def.scope) == 0 &&
                  offsetof(struct workspace_totals, scope) == 0,
              "lists compare them");

static void **items_of(const struct buf *list)
{
    return (void **)(void *)list->data;
}

static size_t count_of(const struct buf *list)
{
    return list->len / sizeof(void *);
}

/* Finds an entry by its workspace prefix. If there is none, returns NULL and sets *at_out to the
 * insertion position. */
static void *list_find(const struct buf *list, struct bytes scope, size_t *at_out)
{
    size_t low = 0, high = count_of(list);
    while (low < high) {
        size_t middle = *at_out = (low + high) / 2;
        struct bytes other = scope_bytes(items_of(list)[middle]);
        int order =
            memcmp(other.data + scope_is_tagged(other), scope.data + scope_is_tagged(scope), 32);
        if (order == 0) return items_of(list)[middle];
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    *at_out = low;
    return NULL;
}

static void list_insert(struct buf *list, size_t at, void *item)
{
    buf_add(list, &item, sizeof item);
    memmove(items_of(list) + at + 1, items_of(list) + at, list->len - (at + 1) * sizeof item);
    items_of(list)[at] = item;
}

static void list_remove(struct buf *list, size_t at)
{
    list->len -= sizeof(void *);
    memmove(items_of(list) + at, items_of(list) + at + 1, list->len - at * sizeof(void *));
    if (list->len == 0) buf_free(list);
}

/* ---- totals */

static pthread_mutex_t totals_lock = PTHREAD_MUTEX_INITIALIZER;
static struct buf all_totals = {.tag = MEM_ENGINE};

static struct workspace_totals *retain_totals(struct bytes scope)
{
    size_t at;
    (void)pthread_mutex_lock(&totals_lock);
    struct workspace_totals *t = list_find(&all_totals, scope, &at);
    if (t == NULL) {
        t = mem_zalloc(MEM_ENGINE, sizeof *t);
        t->scope = scope_copy(scope);
        t->tenant = work_memory_for(scope).tenant;
        list_insert(&all_totals, at, t);
    }
    t->references++;
    (void)pthread_mutex_unlock(&totals_lock);
    return t;
}

struct workspace_totals *workspace_retain_totals(uint64_t tenant)
{
    struct workspace_totals *found = NULL;
    (void)pthread_mutex_lock(&totals_lock);
    for (size_t i = 0; i < count_of(&all_totals) && found == NULL; i++) {
        struct workspace_totals *t = items_of(&all_totals)[i];
        if (t->tenant == tenant) found = t;
    }
    if (found != NULL) found->references++;
    (void)pthread_mutex_unlock(&totals_lock);
    return found;
}

int64_t workspace_quotas_in_use(void)
{
    int64_t sum = 0;
    (void)pthread_mutex_lock(&totals_lock);
    for (size_t i = 0; i < count_of(&all_totals); i++) {
        const struct workspace_totals *t = items_of(&all_totals)[i];
        if (t->keys > 0 && __builtin_add_overflow(sum, (int64_t)t->quota, &sum)) sum = INT64_MAX;
    }
    (void)pthread_mutex_unlock(&totals_lock);
    return sum;
}

void workspace_release_totals(struct workspace_totals *t)
{
    size_t at;
    (void)pthread_mutex_lock(&totals_lock);
    if (--t->references == 0) {
        (void)list_find(&all_totals, scope_bytes(&t->scope), &at);
        list_remove(&all_totals, at);
        workspace__set_quota(t, 0);
        mem_free(MEM_ENGINE, t, sizeof *t);
    }
    (void)pthread_mutex_unlock(&totals_lock);
}

/* ---- workspaces */

struct workspace *workspace__at(const struct engine_state *e, uint32_t i)
{
    return e != NULL && i < count_of(&e->workspaces) ? items_of(&e->workspaces)[i] : NULL;
}

struct workspace *workspace_at(const struct shard *s, uint32_t i)
{
    return workspace__at(engine_state_on(s, &workspace_engine), i);
}

__attribute__((noinline)) static struct workspace *search(struct engine_state *e,
                                                          struct bytes scope)
{
    size_t at;
    return e->found_last = list_find(&e->workspaces, scope, &at);
}

static inline struct workspace *find(struct engine_state *e, struct bytes scope)
{
    struct workspace *last = e->found_last;
    return likely(last != NULL && scope_equal(&last->def.scope, scope)) ? last : search(e, scope);
}

struct workspace *workspace_find(const struct shard *s, struct bytes scope)
{
    struct engine_state *e = engine_state_on(s, &workspace_engine);
    return e == NULL || scope.len == 0 ? NULL : find(e, scope);
}

struct workspace *workspace_active(const struct shard *s, struct bytes scope)
{
    struct workspace *ws = workspace_find(s, scope);
    return ws != NULL && ws->state == WORKSPACE_ACTIVE ? ws : NULL;
}

struct workspace *workspace__get(struct engine_state *e, struct bytes scope)
{
    size_t at;
    struct workspace *ws = find(e, scope);
    if (ws != NULL) return ws;
    (void)list_find(&e->workspaces, scope, &at);
    ws = mem_zalloc(MEM_ENGINE, sizeof *ws);
    ws->def.scope = scope_copy(scope);
    ws->totals = retain_totals(scope);
    list_insert(&e->workspaces, at, ws);
    e->has_inactive = true;
    return ws;
}

static void forget(struct engine_state *e, size_t at)
{
    struct workspace *ws = items_of(&e->workspaces)[at];
    list_remove(&e->workspaces, at);
    e->found_last = NULL;
    workspace_release_totals(ws->totals);
    mem_free(MEM_ENGINE, ws->usage, ws->databases * sizeof *ws->usage);
    mem_free(MEM_ENGINE, ws, sizeof *ws);
}

static bool is_in_use(const struct workspace_totals *t)
{
    return t->keys > 0 || t->history_bytes > 0 || t->index_bytes > 0 || t->connections > 0;
}

bool workspaces_sweep(const struct shard *s)
{
    struct engine_state *e = engine_state_on(s, &workspace_engine);
    if (e == NULL || !e->has_inactive) return false;
    e->has_inactive = false;
    for (size_t i = count_of(&e->workspaces); i-- > 0;) {
        struct workspace *ws = items_of(&e->workspaces)[i];
        if (ws->state == WORKSPACE_ACTIVE) continue;
        e->has_inactive = true;
        ws->empty_s = is_in_use(ws->totals) ? 0 : ws->empty_s + 1;
        if (ws->empty_s > REMEMBER_DROPPED_S) forget(e, i);
    }
    return e->has_inactive;
}

/* ---- WAL records */

static void start_counting(struct engine_state *e)
{
    e->counts = true;
    engine_listen(e->host, true);
}

static void define(struct engine_state *e, const struct workspace_definition *def,
                   enum workspace_state state)
{
    struct workspace *ws = workspace__get(e, scope_bytes(&def->scope));
    ws->def = *def;
    int64_t quota = state == WORKSPACE_ACTIVE ? def->quota[QUOTA_BYTES] : 0;
    account_set_quota(ws->totals->tenant, (uint64_t)quota);
    workspace__set_quota(ws->totals, quota);
    /* A full sync or a restore may have loaded the keys first. */
    workspace__note_growth(engine_shard(e->host), ws->totals, true);
    ws->state = state;
    ws->empty_s = 0;
    e->has_inactive |= state != WORKSPACE_ACTIVE;
    start_counting(e);
}

static uint32_t record_of(enum workspace_state state)
{
    return state == WORKSPACE_ACTIVE ? WORKSPACE_RECORD_DEFINE : WORKSPACE_RECORD_DROP;
}

static void log_record(void *host, const struct engine_record *u)
{
    engine_log(host, u);
}

void workspace_put(struct exec *x, const struct workspace_definition *def,
                   enum workspace_state state)
{
    struct engine_state *e = engine_state_of(x, &workspace_engine);
    workspace_write(def, record_of(state), log_record, e->host);
    define(e, def, state);
}

static void undefine_all(struct engine_state *e)
{
    struct workspace *ws;
    for (uint32_t i = 0; (ws = workspace__at(e, i)) != NULL; i++)
        ws->state = WORKSPACE_UNDEFINED;
    e->has_inactive = true;
}

static enum rc apply(struct engine_state *e, const struct engine_record *u)
{
    struct workspace_definition def;
    switch (u->kind) {
    case WORKSPACE_RECORD_DEFINE:
    case WORKSPACE_RECORD_DROP:
        if (workspace_parse(u->args, u->argc, &def) != NULL || def.scope.len == 0)
            return RC_CORRUPT;
        define(e, &def, u->kind == WORKSPACE_RECORD_DEFINE ? WORKSPACE_ACTIVE : WORKSPACE_DROPPED);
        return RC_OK;
    case WORKSPACE_RECORD_COUNT:
        if (!e->counts) workspace__count_all(e);
        start_counting(e);
        return RC_OK;
    case WORKSPACE_RECORD_CLEAR:
        undefine_all(e);
        return RC_OK;
    default:
        return RC_UNSUPPORTED;
    }
}

static void restate(const struct engine_state *e, engine_put *put, void *to)
{
    const struct workspace *ws;
    for (uint32_t i = 0, reported = 0; (ws = workspace__at(e, i)) != NULL; i++) {
        bool purging = ws->state == WORKSPACE_DROPPED && ws->totals->keys > 0;
        if (ws->state != WORKSPACE_ACTIVE && !purging) continue;
        if (reported++ == 0)
            put(to,
                &(struct engine_record){.kind = WORKSPACE_RECORD_COUNT, .slot = ENGINE_SLOT_ALL});
        workspace_write(&ws->def, record_of(ws->state), put, to);
    }
}

static void clear(struct engine_state *e)
{
    if (!e->counts) return;
    engine_log(e->host,
               &(struct engine_record){.kind = WORKSPACE_RECORD_CLEAR, .slot = ENGINE_SLOT_ALL});
    undefine_all(e);
}

/* ---- The engine's hooks. */

static struct engine_state *open_state(struct engine_host *host)
{
    struct engine_state *e = mem_alloc(MEM_ENGINE, sizeof *e);
    *e = (struct engine_state){.host = host, .workspaces.tag = MEM_ENGINE};
    return e;
}

static void close_state(struct engine_state *e)
{
    for (size_t i = count_of(&e->workspaces); i-- > 0;)
        forget(e, i);
    mem_free(MEM_ENGINE, e, sizeof *e);
}

const struct engine workspace_engine = {
    .name = "workspace",
    .id = ENGINE_ID(workspace),
    .open = open_state,
    .close = close_state,
    .needs_value = engine_needs_no_value,
    .resized = workspace__resized,
    .on_change = workspace__on_change,
    .flushed = workspace__flushed,
    .apply = apply,
    .restate = restate,
    .clear = clear,
};
