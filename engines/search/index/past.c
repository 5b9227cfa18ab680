/* Views of an index at past times, for AS_OF. A new view is built from all keys. It can then move
 * to another time by rereading only the keys that have a history. Queries run on a view as on any
 * index, so their scores are those of that time too. */
#include "engines/search/index/past.h"

#include "engines/search/index/stand_ins.h"
#include "engines/search/index/views.h"
#include "engines/temporal/temporal.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/db/cold.h"
#include "shard/exec/engines.h"
#include "shard/exec/shard.h"

/* The most views of an index that queries use on one shard. Those for further times wait, except in a
 * transaction, which keeps the others from ending. */
#define VIEWS_MAX 2u
#define IDLE_MS 300000
#define RESERVE_BYTES (8u << 20)  /* What views leave free of the process's memory. */
#define UNCHECKED_BYTES (4 << 10) /* It is small, because each index has views on each shard. */
#define FREED_AT_ONCE 256u

struct copy {
    struct record *hash;
    uint64_t version; /* The key's temporal_version(), or 0 if it must be read again. */
};

struct view {
    struct view *next;
    struct engine_state *engine;
    /* The index that this is a view of. If NULL, the view is freed with its last user. */
    const struct index *live;
    struct index *index;
    struct table copies;
    uint64_t copies_bytes;
    int64_t bytes; /* What the view has allocated, and how much of that was checked. */
    int64_t checked_bytes;
    /* In a workspace with a quota, the view is work, and takes nothing from maxmemory. */
    bool is_work;
    int64_t work_bytes;
    struct work_memory memory;
    enum { VIEW_READS_KEYS, VIEW_READS_HISTORY, VIEW_READY } stage;
    uint64_t cursor;
    int64_t at_ms;
    int64_t oldest_ms; /* The oldest time that its copies show. History must reach back to it. */
    uint64_t watch;    /* The result of temporal_watch_past(). */
    uint64_t slots_version;
    uint32_t users;
    bool lacks_memory;
    /* A key had expired but had no history yet, so moving the view to another time would miss
     * it. */
    bool missed_expiry;
    struct timer idle;
};

static _Atomic uint64_t all_copies_bytes; /* The size of all views' copies on this node. */

static struct shard *shard_of(const struct engine_state *e)
{
    return engine_shard(e->host);
}

/* ---- copies of hashes */

static struct bytes name_of(const void *item)
{
    return record_key(((const struct copy *)item)->hash);
}

static uint64_t hash_of(const void *item)
{
    return hash_bytes(name_of(item));
}

static void free_copy(void *view, void *item)
{
    struct view *v = view;
    struct copy *c = item;
    v->copies_bytes -= sizeof *c + value_bytes(c->hash);
    all_copies_bytes -= sizeof *c + value_bytes(c->hash);
    record_free(c->hash);
    mem_free(MEM_ENGINE, c, sizeof *c);
}

static void add_copy(struct view *v, struct copy copy)
{
    struct copy *c = mem_alloc(MEM_ENGINE, sizeof *c);
    *c = copy;
    if (!table_insert(&v->copies, hash_of(c), c, hash_of, NULL)) mem_die(sizeof *c);
    v->copies_bytes += sizeof *c + value_bytes(c->hash);
    all_copies_bytes += sizeof *c + value_bytes(c->hash);
}

/* Returns false if memory runs out. */
static bool read_copy(const struct shard *s, const struct db_key *key, int64_t at_ms,
                      struct copy *c)
{
    if (!temporal_copy(s, key, at_ms, 0, &c->hash)) return false;
    if (c->hash == NULL) return true;
    /* A hash with field TTLs can change without a write, so it must be reread for every new
     * time. */
    if (c->hash->flags & RECORD_TIMES) c->version = 0;
    if (document_is_type(record_type(c->hash)) && temporal_outlives(c->hash, at_ms)) return true;
    record_free(c->hash);
    c->hash = NULL;
    return true;
}

/* Makes the view show one key as it was at the view's time. */
static void update_key(void *view, const struct db_key *key)
{
    struct view *v = view;
    struct engine_state *e = v->engine;
    const struct definition *def = v->index->def;
    struct table_pos pos;
    if (allowance_is_spent() || !definition_covers(def, key->db, key->name)) return;
    struct copy *old = table_find(&v->copies, key->hash, key->name, name_of, &pos);
    struct copy fresh = {.version = temporal_version(shard_of(e), key, v->at_ms)};
    if (old != NULL && old->version != 0 && old->version == fresh.version) return;
    const struct record *now = fresh.version == 0 ? engine_find(e->host, key) : NULL;
    v->missed_expiry |= now != NULL && record_is_due(now, v->at_ms);
    v->lacks_memory |= !read_copy(shard_of(e), key, v->at_ms, &fresh);
    bool wanted = fresh.hash != NULL && index_wants(v->index, key->db, fresh.hash);
    if (old != NULL) values_read(&e->was, def, old->hash);
    if (wanted) values_read(&e->now, def, fresh.hash);
    index_change(v->index, key, &e->was, wanted ? &e->now : NULL,
                 wanted ? record_expire_ms(fresh.hash) : -1);
    if (old != NULL) {
        table_remove(&v->copies, &pos, hash_of);
        free_copy(v, old);
    }
    if (fresh.hash != NULL) add_copy(v, fresh);
}

static void update_record(void *view, struct record *r)
{
    const struct view *v = view;
    struct db_key key = db_key(v->index->def->db, record_key(r));
    if (document_fits(v->index->def, r)) update_key(view, &key);
}

/* ---- views */

static void drop_view(struct view *v)
{
    v->live = NULL;
    if (v->index->text != NULL) text_use_synonyms(v->index->text, &v->index->synonyms);
    engine_wake(v->engine->host);
}

static void on_idle(struct timer *t)
{
    struct view *v = container_of(t, struct view, idle);
    if (v->users == 0) drop_view(v);
}

size_t search_shed_views(const struct shard *s, uint64_t tenant)
{
    const struct engine_state *e = engine_state_on(s, &search_engine);
    size_t bytes = 0;
    for (struct view *v = e != NULL ? e->views : NULL; v != NULL; v = v->next) {
        if (v->users > 0 || v->memory.tenant != tenant) continue;
        drop_view(v);
        bytes += v->memory.held;
    }
    return bytes;
}

static void count_as_work(struct view *v, int64_t bytes)
{
    if (!v->is_work) return;
    budget_count_as_work(bytes - v->work_bytes);
    v->work_bytes = bytes;
}

static bool may_grow(void *view, int64_t grown)
{
    struct view *v = view;
    int64_t bytes = v->bytes + grown;
    count_as_work(v, bytes);
    if (v->live == NULL || bytes - v->checked_bytes < UNCHECKED_BYTES) return true;
    v->checked_bytes = bytes;
    v->lacks_memory |= !headroom_has(RESERVE_BYTES) ||
                       (v->is_work && !work_memory_keep(&v->memory, (size_t)bytes));
    return !v->lacks_memory;
}

/* Ends the allowance under which the view has grown or shrunk. */
static void settle(struct view *v)
{
    v->bytes += allowance_end();
    (void)may_grow(v, 0);
}

static void free_some(struct view **link);

/* Nothing else frees views during a transaction, in which each search may fail and leave one. */
static void free_small_dropped(struct engine_state *e)
{
    for (struct view **link = &e->views, *v; (v = *link) != NULL;) {
        if (v->live == NULL && v->users == 0 && v->index->readings == NULL &&
            v->index->docs.end <= FREED_AT_ONCE && v->copies.count <= FREED_AT_ONCE)
            free_some(link);
        else
            link = &v->next;
    }
}

static struct view *view_new(struct engine_state *e, const struct index *live, int64_t at_ms)
{
    free_small_dropped(e);
    struct view *v = mem_alloc(MEM_ENGINE, sizeof *v);
    *v = (struct view){.next = e->views,
                       .engine = e,
                       .live = live,
                       .memory = work_memory_for(live->def->name),
                       .at_ms = at_ms,
                       .oldest_ms = at_ms,
                       .lacks_memory = live->def->missing_bytes > 0,
                       .watch = temporal_watch_past(shard_of(e), at_ms),
                       .idle.fire = on_idle};
    v->is_work = account_quota(v->memory.tenant) != 0;
    allowance_begin(may_grow, v);
    v->index = index_new(e->host, definition_share(live->def), NULL);
    settle(v);
    v->slots_version = temporal_slots_version(shard_of(e));
    v->index->view = v;
    if (v->index->text != NULL) text_use_synonyms(v->index->text, &live->synonyms);
    return e->views = v;
}

static bool is_outdated(const struct view *v, int64_t horizon_ms)
{
    return v->oldest_ms < horizon_ms ||
           v->slots_version != temporal_slots_version(shard_of(v->engine));
}

/* Returns a view that shows this time or can be moved to it, or NULL if all are in use. */
static struct view *choose_view(struct engine_state *e, const struct index *live, int64_t at_ms,
                                int64_t horizon_ms)
{
    uint64_t watch = temporal_watch_past(shard_of(e), at_ms);
    struct view *unused = NULL, *same = NULL;
    uint32_t in_use = 0;
    for (struct view *v = e->views; v != NULL; v = v->next) {
        if (v->live == live && is_outdated(v, horizon_ms)) drop_view(v);
        if (v->live != live) continue;
        if (v->at_ms == at_ms && v->watch == watch) same = v;
        if (v->users == 0) unused = v;
        in_use += v->users > 0;
    }
    if (in_use >= VIEWS_MAX && !engine_is_held(e->host) && (same == NULL || same->users == 0))
        return NULL;
    if (same != NULL) return same;
    if (unused == NULL) return view_new(e, live, at_ms);
    if (unused->stage != VIEW_READS_KEYS || unused->missed_expiry) {
        unused->stage = unused->missed_expiry ? VIEW_READS_KEYS : VIEW_READS_HISTORY;
        unused->missed_expiry = false;
        unused->cursor = 0;
    }
    unused->at_ms = at_ms;
    unused->watch = watch;
    if (at_ms < unused->oldest_ms) unused->oldest_ms = at_ms;
    return unused;
}

/* True if the views' copies take more than half of maxmemory. Copies cannot be offloaded or
 * evicted, and the indexed documents may be larger than all memory. */
static bool is_too_large(const struct view *v)
{
    uint64_t max = shard_of(v->engine)->shared->maxmemory;
    return max != 0 && all_copies_bytes > max / 2;
}

/* Does one step of building a view. Live keys are scanned before histories, so a key that is
 * deleted during the first scan is found by the second. */
static void build_step(struct view *v)
{
    uint8_t db = v->index->def->db;
    allowance_begin(may_grow, v);
    if (v->stage == VIEW_READS_KEYS)
        v->cursor = engine_scan(v->engine->host, db, v->cursor, update_record, v);
    else
        v->cursor = temporal_scan(shard_of(v->engine), db, v->cursor, update_key, v);
    settle(v);
    if (v->cursor == 0 && ++v->stage == VIEW_READY) v->oldest_ms = v->at_ms;
}

/* Returns the history's horizon, and clamps a future time to the present. Sets `why` if the index
 * cannot answer for that time. */
static int64_t check_time(const struct engine_state *e, const struct definition *def,
                          int64_t *at_ms, struct buf *why)
{
    if (def->retain_ms == 0) {
        buf_addf(why, "ERR AS_OF needs an index that keeps its history: create it with TEMPORAL "
                      "RETAIN milliseconds before SCHEMA");
        return 0;
    }
    if (temporal_is_ambiguous(shard_of(e), *at_ms, why)) return 0;
    int64_t horizon_ms = temporal_index_horizon(shard_of(e), def->db, def->name);
    int64_t now_ms = temporal_now_ms(shard_of(e));
    if (*at_ms > now_ms) *at_ms = now_ms;
    if (*at_ms < horizon_ms) temporal_explain_horizon(why, *at_ms, horizon_ms);
    return horizon_ms;
}

struct index *past_prepare(struct engine_state *e, const struct index *live, int64_t at_ms,
                           struct view **view, uint64_t until, struct buf *why)
{
    struct view *v = *view;
    if (v != NULL) at_ms = v->at_ms;
    int64_t horizon_ms = check_time(e, live->def, &at_ms, why);
    if (why->len > 0) return NULL;
    if (v == NULL || v->live != live || is_outdated(v, horizon_ms)) {
        past_release(v);
        *view = v = choose_view(e, live, at_ms, horizon_ms);
        if (v == NULL) return NULL;
        v->users++;
    }
    while (v->stage != VIEW_READY && !v->lacks_memory) {
        build_step(v);
        v->lacks_memory |= is_too_large(v);
        if (slice_over(until)) return NULL;
    }
    if (!v->lacks_memory) return v->index;
    drop_view(v);
    (void)search_shed_views(shard_of(e), v->memory.tenant);
    buf_addf(
        why,
        "OOM no room for copies of the documents of that time, which may take half of "
        "maxmemory, and in a workspace its quota: raise it, or read single keys with TEMPORAL.GET");
    return NULL;
}

void past_release(struct view *v)
{
    if (v == NULL) return;
    v->users--;
    reactor_arm(&shard_of(v->engine)->reactor, &v->idle, IDLE_MS);
    engine_wake(v->engine->host);
}

struct record *past_hash(struct engine_state *e, const struct index *live, const struct db_key *key,
                         int64_t at_ms, struct buf *why)
{
    struct copy c = {.hash = NULL};
    (void)check_time(e, live->def, &at_ms, why);
    if (why->len == 0 && !read_copy(shard_of(e), key, at_ms, &c))
        buf_addf(why, "OOM out of memory for a document of that time");
    return c.hash;
}

const struct record *index_hash(const struct index *ix, const struct doc *doc)
{
    struct db_key key = db_key(ix->def->db, doc_key(doc));
    if (ix->view == NULL) return index_record(ix, &key);
    const struct copy *c = table_find(&ix->view->copies, key.hash, key.name, name_of, NULL);
    return c != NULL ? c->hash : NULL;
}

bool index_may_be_offloaded(const struct index *ix)
{
    return ix->view == NULL && db_tier(engine_shard(ix->host)->ks) != NULL;
}

bool index_prefetch(const struct index *ix, const struct doc *doc)
{
    struct db_key key = db_key(ix->def->db, doc_key(doc));
    return engine_prefetch(ix->host, &key);
}

int64_t index_time_ms(const struct engine_host *host, const struct index *ix)
{
    return ix->view != NULL ? ix->view->at_ms : engine_now_ms(host);
}

bool past_may_retain(struct exec *x, const struct definition *def)
{
    bool all = def->prefixes.count == 0;
    return def->retain_ms == 0 ||
           temporal_rules_fit(x, def->scope, all ? &def->scope : def->prefixes.v,
                              all ? 1 : def->prefixes.count);
}

void past_retain(struct exec *x, const struct definition *def, bool on)
{
    int64_t ms = on ? def->retain_ms : 0;
    if (def->retain_ms == 0) return;
    if (def->prefixes.count == 0) temporal_retain_for(x, def->name, def->scope, ms);
    for (uint32_t i = 0; i < def->prefixes.count; i++)
        temporal_retain_for(x, def->name, scope_add(def->scope, def->prefixes.v[i], x->scratch),
                            ms);
}

/* ---- Background upkeep. */

void past_drop_views(struct engine_state *e, const struct index *live)
{
    for (struct view *v = e->views; v != NULL; v = v->next)
        if (v->live == live) drop_view(v);
}

static void free_some(struct view **link)
{
    struct view *v = *link;
    if (timer_armed(&v->idle)) timer_cancel(shard_of(v->engine)->reactor.timers, &v->idle);
    allowance_begin(may_grow, v);
    bool has_more =
        table_drain(&v->copies, FREED_AT_ONCE, free_copy, v) || index_free_some(v->index);
    settle(v);
    if (has_more) return;
    *link = v->next;
    count_as_work(v, 0);
    work_memory_release(&v->memory);
    mem_free(MEM_ENGINE, v, sizeof *v);
}

static bool work_on(struct view *v, uint32_t budget_us)
{
    allowance_begin(may_grow, v);
    bool has_more = index_work(v->index, budget_us);
    settle(v);
    if (v->lacks_memory && v->live != NULL && v->users == 0) drop_view(v);
    return has_more;
}

bool past_work(struct engine_state *e, uint32_t budget_us)
{
    uint64_t until = slice_until(budget_us);
    for (struct view **link = &e->views; *link != NULL;) {
        struct view *v = *link;
        if (v->live == NULL && v->users == 0) {
            free_some(link);
            if (slice_over(until)) return true;
        } else if (work_on(v, budget_us)) {
            return true;
        } else {
            link = &v->next;
        }
    }
    return false;
}

uint64_t past_bytes(const struct engine_state *e)
{
    uint64_t bytes = 0;
    for (const struct view *v = e->views; v != NULL; v = v->next)
        if (v->live != NULL) bytes += index_bytes(v->index) + v->copies_bytes;
    return bytes;
}

void past_free(struct engine_state *e)
{
    while (e->views != NULL) {
        /* Forget the queries that still read the view: their results are not needed. */
        e->views->index->readings = NULL;
        free_some(&e->views);
    }
}
