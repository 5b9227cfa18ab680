/* engines/search/search.c: the search engine: it applies the shard's changes of keys to the indexes
 * that cover them. */
#include "engines/search/search.h"
#include "engines/engines.h"
#include "engines/search/index/emptying.h"
#include "engines/search/index/stand_ins.h"
#include "engines/search/loading.h"
#include "engines/search/records.h"

#include "engines/search/index/past.h"
#include "engines/search/index/room.h"
#include "engines/search/query/plan.h"
#include "engines/search/temporary.h"
#include "engines/search/version.h"
#include "engines/workspace/workspace.h"
#include "shard/base/limits.h"
#include "shard/base/log.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/memory/veto.h"
#include "shard/base/planted.h"
#include "shard/base/stat.h"
#include "shard/db/cold.h"
#include "shard/db/hidden.h"
#include "shard/exec/engines.h"
#include "shard/types/cold.h"
#include "shard/types/value.h"

#define READ_AHEAD_BUCKETS 64u
/* This many hash table buckets are scanned between two reads of the clock. */
#define SCAN_BUCKETS 8u
#define DEFERRED_BYTES (64u << 10) /* A smaller document is indexed again for each piece. */
#define SAVED_KEEP_BYTES (64u << 10)
#define SAVED_FREE_BYTES (1u << 20) /* More old values than this need room. */

/* ---- Documents' old field values, for removing them from the indexes. They are saved when a key
 * is opened for writing, since the change is not known yet. */

static struct saved *find_saved(struct engine_state *e, const struct db_key *key)
{
    for (uint32_t i = 0; i < SAVED_KEYS; i++) {
        struct saved *s = &e->saved[i];
        if (s->used && s->db == key->db && bytes_equal(buf_bytes(&s->key), key->name)) return s;
    }
    return NULL;
}

/* Frees the buffers of an entry that is not needed any more, if they are large. */
static void release_saved(struct saved *s)
{
    if (likely(s->key.cap + s->values.cap <= SAVED_KEEP_BYTES)) return;
    s->used = false;
    buf_free(&s->key);
    buf_free(&s->values);
}

static struct saved *begin_saved(struct engine_state *e, const struct db_key *key)
{
    struct saved *s = find_saved(e, key);
    if (s != NULL) s->used = false;
    if (s != NULL) release_saved(s);
    /* The entries form a ring, so only the oldest is overwritten. */
    s = &e->saved[e->next_saved++ % SAVED_KEYS];
    release_saved(s);
    s->used = true;
    s->db = key->db;
    s->key.len = s->values.len = 0;
    buf_add_bytes(&s->key, key->name);
    return s;
}

/* Precedes the saved values for one index, which may be suspended before they are read. */
struct saved_head {
    const struct index *ix;
    size_t bytes;
};

/* A saved value is its length plus one, and then its bytes. The length is 0 for a missing field,
 * and SPARED for one that the command leaves unchanged. */
#define SPARED UINT32_MAX
static void save_values(struct saved *s, struct index *ix, const struct values *v,
                        const struct record *r)
{
    uint32_t fields = ix->def->fields_count;
    struct saved_head head = {ix, fields * sizeof(uint32_t)};
    for (uint32_t i = 0; i < fields; i++)
        head.bytes += v->v[i].len;
    size_t bytes = s->values.len + head.bytes;
    if (unlikely(bytes > SAVED_FREE_BYTES) && !room_for_old_values(ix, bytes, value_bytes(r)))
        return;
    buf_add(&s->values, &head, sizeof head);
    for (uint32_t i = 0; i < fields; i++) {
        uint32_t len = v->v[i].data == NULL ? 0 : (uint32_t)v->v[i].len + 1;
        if (v->v[i].data == document_spared.data) len = SPARED;
        buf_add(&s->values, &len, sizeof len);
        buf_add_bytes(&s->values, v->v[i]);
    }
}

/* Decodes saved values. Returns true if some field is marked as unchanged (document_spared). */
static bool load_values(const struct saved *s, size_t *at, struct values *v, const struct index *ix)
{
    uint32_t fields = ix->def->fields_count;
    bool spares = false;
    for (struct saved_head head = {0}; head.ix != ix; *at += sizeof head) {
        *at += head.bytes;
        assert(*at + sizeof head <= s->values.len);
        memcpy(&head, s->values.data + *at, sizeof head);
    }
    values_room(v, fields);
    for (uint32_t i = 0; i < fields; i++) {
        uint32_t len;
        assert(*at + sizeof len <= s->values.len);
        memcpy(&len, s->values.data + *at, sizeof len);
        *at += sizeof len;
        spares |= len == SPARED;
        v->v[i] = len == SPARED ? document_spared
                  : len == 0    ? bytes_view(NULL, 0)
                                : bytes_view(s->values.data + *at, len - 1);
        *at += v->v[i].len;
    }
    return spares;
}

/* `opener` is the command that is about to change the key, if that is known. */
static void save(struct engine_state *e, const struct db_key *key, const struct record *r,
                 const struct exec *opener)
{
    struct saved *s = NULL;
    struct index_pass pass = {0};
    for (const struct covered *c = coverage_find(&e->coverage, key); c != NULL; c = c->next) {
        struct index *ix = c->index;
        if (docs_find(&ix->docs, key) == NULL || !room_has_time_to_read(ix, r, &pass)) continue;
        if (s == NULL) s = begin_saved(e, key);
        if (ix->def->on_json) room_begin_reading(ix);
        if (!ix->def->on_json || opener == NULL || ix->stand_ins != NULL ||
            !values_read_before(&e->was, ix->def, r, opener))
            values_read(&e->was, ix->def,
                        likely(ix->stand_ins == NULL) ? r : stand_ins_choose(ix, key, r));
        if (!ix->def->on_json || room_end_reading(ix)) save_values(s, ix, &e->was, r);
    }
}

/* ---- Notifications from the shard. */

static bool is_document(const struct record *r)
{
    return r != NULL && document_is_type(record_type(r));
}

static bool needs_value(const struct engine_state *e, const struct db_key *key)
{
    for (const struct covered *c = coverage_find(&e->coverage, key); c != NULL; c = c->next)
        if (definition_covers(c->index->def, key->db, key->name)) return true;
    return false;
}

static void before(struct engine_state *e, const struct db_key *key, const struct record *was)
{
    if (is_document(was)) save(e, key, was, engine_opener);
}

static void count_docs(struct engine_state *e, struct index *ix)
{
    stat_set(&e->docs_count, stat_get(&e->docs_count) + ix->docs.count - ix->counted_docs);
    ix->counted_docs = ix->docs.count;
}

void search_count_bytes(struct engine_state *e, struct index *ix)
{
    int64_t grown = (int64_t)(index_bytes(ix) - ix->counted_bytes);
    ix->counted_bytes += (uint64_t)grown;
    e->index_bytes += (uint64_t)grown;
    workspace_count_index(engine_shard(e->host), ix->def->name, grown);
}

void search_give_work(struct engine_state *e, struct index *ix)
{
    if (ix->is_busy) return;
    ix->is_busy = true;
    ix->next_busy = e->busy;
    e->busy = ix;
    engine_wake(e->host);
}

_Atomic uint8_t search_dialects_used;

void search_keep_alive(struct index *ix)
{
    if (unlikely(ix->def->idle_ms_max > 0)) ix->used_ns = clock_mono_ns(&clock_real);
}

void search_note_use(struct index *ix, uint32_t dialect)
{
    uint8_t bit = (uint8_t)(1u << (dialect != 0 ? dialect : search_settings.default_dialect));
    ix->uses++;
    ix->dialects |= bit;
    if (!(search_dialects_used & bit)) search_dialects_used |= bit;
    search_keep_alive(ix);
}

bool search_find_idle(struct shard *s, uint32_t skipped, struct idle_index *out)
{
    const struct engine_state *e = engine_state_on(s, &search_engine);
    for (const struct index *ix = e != NULL ? e->indexes : NULL; ix != NULL; ix = ix->next) {
        const struct definition *d = ix->def;
        if (d->idle_ms_max == 0 || index_idle_ms(ix) < d->idle_ms_max || skipped-- > 0) continue;
        *out = (struct idle_index){d->db, d->name, d->idle_ms_max};
        return true;
    }
    return false;
}

/* True while a load or a migration fills the slot. No query sees its documents meanwhile. */
static bool is_arriving(const struct engine_state *e, uint16_t slot)
{
    return e->loads || db_is_hidden(engine_shard(e->host)->ks, slot);
}

static bool is_piece(const struct engine_state *e, const struct engine_change *c)
{
    return unlikely(c->bytes_before >= DEFERRED_BYTES) && is_document(c->record) &&
           is_arriving(e, c->key->slot);
}

static void defer(struct index *ix, const struct engine_change *c)
{
    if (!document_fits(ix->def, c->record) || docs_find(&ix->deferred, c->key) != NULL) return;
    (void)docs_add(&ix->deferred, c->key);
    search_give_work(ix->engine, ix);
}

void search_note_arrival(struct shard *s)
{
    struct engine_state *e = engine_state_on(s, &search_engine);
    for (struct index *ix = e != NULL ? e->indexes : NULL; ix != NULL; ix = ix->next) {
        ix->next_deferred = 0;
        if (ix->deferred.end > 0) search_give_work(e, ix);
    }
}

/* A full node or workspace evicts keys until its memory has shrunk, so the background would be too late. And a
 * workspace can overwrite its documents faster than the background cleans up, in an operator's index too. */
static void settle_removal(struct engine_state *e, struct index *ix, struct bytes key)
{
    if (scope_of(key).len == 0 && engine_shard(e->host)->pressure != PRESSURE_EVICTS) return;
    veto_begin_exemption();
    if (ix->text != NULL && ix->restore == NULL) text_clean_removed(ix->text);
    veto_end_exemption();
    search_count_bytes(e, ix);
}

static void on_change(struct engine_state *e, const struct engine_change *c)
{
    const struct saved *s = NULL;
    struct index_pass pass = {0};
    size_t at = 0;
    bool changed = false, is_edit = false;
    if (unlikely(c->now_ms == 0 || e->loads) && c->bytes > c->bytes_before)
        room_for_keys(e, c->bytes - c->bytes_before);
    if (!is_document(c->record) && !document_is_type(c->type_before)) return;
    /* Another shard may have read the saved postings of this key. */
    if (unlikely(e->loads)) segments_notice(e, NOTICE_IN_CHANGE);
    bool defers = is_piece(e, c);
    for (const struct covered *by = coverage_find(&e->coverage, c->key); by != NULL;
         by = by->next) {
        struct index *ix = by->index;
        if (unlikely(room_is_suspended(ix))) {
            room_note_change(ix, c);
            search_keep_alive(ix);
            continue;
        }
        bool had = docs_find(&ix->docs, c->key) != NULL, spares = false;
        if (unlikely(ix->restore != NULL) && !had && restore_defers(ix, c->key)) {
            search_keep_alive(ix);
            continue;
        }
        if (defers) defer(ix, c);
        if (!defers && !room_has_time_to_read(ix, c->record, &pass)) continue;
        bool covered = !defers && is_document(c->record) && room_wants(ix, c->key->db, c->record);
        if (!covered && (!had || room_is_suspended(ix))) continue;
        if (!had && !room_for_document(ix)) {
            room_blame(ix, c->key, c->record);
            continue;
        }
        if (planted(INDEX_SKIPS) && !had && c->key->hash % 8 == 0) continue;
        if (had) {
            if (s == NULL) s = find_saved(e, c->key);
            assert(s != NULL);
            spares = load_values(s, &at, &e->was, ix);
        }
        if (covered && spares) values_read_touched(&e->now, &e->was, ix->def, c->record);
        if (covered && !spares && !room_to_read(ix, c->record)) {
            room_blame(ix, c->key, c->record);
            continue;
        }
        if (!room_has_time_to_change(ix, had ? &e->was : NULL, covered ? &e->now : NULL, &pass))
            continue;
        is_edit |= spares;
        ix->changing = c->record != NULL ? c->record : c->was;
        ix->loads = c->now_ms == 0;
        if (unlikely(ix->stand_ins != NULL)) stand_ins_forget(ix, c->key);
        /* When a key is reloaded, a document that had already failed to index is not counted as a
         * failure again. */
        ix->hides_failures = ix->loads && !had && document_is_type(c->type_before);
        covered ? room_begin(ix) : room_begin_reading(ix);
        index_change(ix, c->key, had ? &e->was : NULL, covered ? &e->now : NULL,
                     covered ? record_expire_ms(c->record) : -1);
        if (!(covered ? room_end(ix) : room_end_reading(ix))) {
            room_blame(ix, c->key, c->record);
            continue;
        }
        ix->hides_failures = false;
        if (covered && unlikely(c->record->flags & RECORD_TIMED))
            stand_ins_watch(ix, c->key, c->record);
        if (had) settle_removal(e, ix, c->key->name);
        ix->changes++;
        search_keep_alive(ix);
        count_docs(e, ix);
        search_give_work(e, ix);
        changed = true;
    }
    if (!changed) return;
    e->changed_docs += e->changed_docs == 0 || e->changed_key != c->key->hash;
    e->changed_key = c->key->hash;
    /* Save the new values, because the key may change again while it is open. JSON commands never
     * do that. */
    if (is_document(c->record) && !is_edit) save(e, c->key, c->record, NULL);
}

uint64_t search_index_version(struct shard *s, uint8_t db, struct bytes name)
{
    const struct engine_state *e = engine_state_of(&(struct exec){.shard = s}, &search_engine);
    const struct index *ix = catalog_look(e, db, name);
    return (e->version << 40) + (ix != NULL ? ix->changes : 0);
}

bool search_covers(struct shard *s, const struct db_key *key)
{
    return needs_value(engine_state_of(&(struct exec){.shard = s}, &search_engine), key);
}

uint64_t search_take_changed(struct shard *s)
{
    struct engine_state *e = engine_state_on(s, &search_engine);
    uint64_t count = e != NULL ? e->changed_docs : 0;
    if (count > 0) e->changed_docs = 0;
    return count;
}

static struct index *index_asked(struct shard *s, const struct request *rq)
{
    return catalog_look(engine_state_on(s, &search_engine), rq->key.db,
                        rq->argv[rq->spec->run_conn == search__run_cursor ? 2 : 1]);
}

bool search_reads_key(struct shard *s, const struct request *rq, struct bytes key)
{
    const struct index *ix = index_asked(s, rq);
    return ix != NULL && rq->spec->run_conn != search__run_explain &&
           definition_covers(ix->def, rq->key.db, key);
}

bool search_follows_graphs(const struct request *rq)
{
    cmd_run_conn *run = rq->spec->run_conn;
    for (uint32_t i = 3; i + 1 < rq->argc; i++)
        if (bytes_is(rq->argv[i], "EXPAND") && bytes_is(rq->argv[i + 1], "GRAPH")) return true;
    return run == search__run_navigate || run == search__run_expand;
}

bool search_is_building(struct shard *s, const struct request *rq)
{
    const struct index *ix = index_asked(s, rq);
    cmd_run_conn *run = rq->spec->run_conn;
    return ix != NULL && index_is_building(ix) && run != search__run_info &&
           run != search__run_explain;
}

void search_show_uncommitted(struct shard *s, const struct request *rq, const struct db_key *key,
                             const struct record *r)
{
    struct index *ix = room_resume(index_asked(s, rq));
    (void)search_build(ix->engine, ix, UINT64_MAX);
    (void)stand_ins_expire(ix, UINT64_MAX);
    if (!room_is_suspended(ix)) {
        stand_ins_show(ix, key, r);
        /* The committed documents did fit, so the next query builds the index again. */
        if (room_is_suspended(ix)) index_asked(s, rq)->suspension.wanted_bytes = 0;
    }
    if (room_is_suspended(ix)) index_asked(s, rq)->suspension.is_pinned = true;
}

void search_withdraw_uncommitted(struct shard *s, const struct request *rq)
{
    struct index *ix = index_asked(s, rq);
    if (ix == NULL) return;
    ix->suspension.is_pinned = false;
    stand_ins_withdraw(ix);
}

void search_entered(struct engine_state *e, struct index *ix, bool scans)
{
    ix->scans = scans && !room_is_suspended(ix);
    search_keep_alive(ix);
    if (e->loads)
        search_count_bytes(e, ix); /* Eviction begins before the index gets its first turn. */
    stat_set(&e->indexes_count, stat_get(&e->indexes_count) + 1);
    if (!room_is_suspended(ix)) search_give_work(e, ix);
}

void search_left(struct engine_state *e, const struct index *ix)
{
    if (e->saving.ix == ix) words_stop_saving(e);
    if (e->compacting.ix == ix)
        e->compacting = (struct compacting){.passed = e->compacting.passed + 1};
    stat_set(&e->indexes_count, stat_get(&e->indexes_count) - 1);
    stat_set(&e->docs_count, stat_get(&e->docs_count) - ix->counted_docs);
    if (e->indexes == NULL) search_dialects_used = 0;
    e->index_bytes -= ix->counted_bytes;
    workspace_count_index(engine_shard(e->host), ix->def->name, -(int64_t)ix->counted_bytes);
    engine_wake(e->host);
}

double search_unread(const struct index *ix)
{
    if (!ix->scans) return 0;
    return (1 - restore_progress(ix)) * (1 - (double)db_scan_slot(ix->cursor) / SLOT_COUNT);
}

/* After a flush or a swap of databases, an index stays with its database number, so it is rebuilt
 * from the keys that are there now. */
static void flushed(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots)
{
    (void)slots;
    for (struct index **link = &e->indexes; *link != NULL; link = &(*link)->next)
        if ((*link)->def->db == db || (*link)->def->db == with) catalog_restart(e, link);
}

static bool flush_request(struct exec *x, int32_t db)
{
    /* For a flush of one workspace, the last argument names the workspace. */
    bool is_scoped = x->access & ACCESS_SCOPED;
    return search_flush_scope(x, is_scoped ? scope_of(x->argv[x->argc - 1]) : BYTES_LIT(""), db);
}

/* ---- Scanning the keys that existed before the index. */

struct scan {
    struct engine_state *e;
    struct index *ix;
    bool is_cold;        /* fetch_key() has met an offloaded document. */
    int64_t ahead_bytes; /* The memory that is left for the documents that fetch_key() meets. */
};

static void index_scanned(void *ctx, struct record *r)
{
    const struct scan *s = ctx;
    const struct definition *def = s->ix->def;
    if (room_is_suspended(s->ix) || !room_wants(s->ix, def->db, r)) return;
    struct db_key key = db_key(def->db, record_key(r));
    if (!room_for_document(s->ix) || !room_to_read(s->ix, r)) {
        room_blame(s->ix, &key, r);
        return;
    }
    s->ix->loads = true;
    s->ix->built_docs++;
    s->ix->hides_failures = docs_find(&s->ix->failed, &key) != NULL;
    room_begin(s->ix);
    index_change(s->ix, &key, NULL, &s->e->now, record_expire_ms(r));
    if (!room_end(s->ix)) {
        room_blame(s->ix, &key, r);
        return;
    }
    s->ix->hides_failures = false;
    if (unlikely(r->flags & RECORD_TIMED)) stand_ins_watch(s->ix, &key, r);
}

static bool is_missing(const struct index *ix, const struct record *r)
{
    if (!document_fits(ix->def, r) || !definition_covers(ix->def, ix->def->db, record_key(r)))
        return false;
    struct db_key key = db_key(ix->def->db, record_key(r));
    return docs_find(&ix->docs, &key) == NULL;
}

static void scan_key(void *ctx, struct record *r)
{
    const struct scan *s = ctx;
    if (is_missing(s->ix, r)) engine_with_value(s->e->host, r, index_scanned, ctx);
}

void search_index_key(struct index *ix, const struct db_key *key)
{
    const struct record *r = engine_peek(ix->host, key);
    scan_key(&(struct scan){.e = ix->engine, .ix = ix}, (struct record *)(uintptr_t)r);
}

static void fetch_key(void *ctx, struct record *r)
{
    struct scan *s = ctx;
    if (s->ahead_bytes <= 0 || !is_missing(s->ix, r)) return;
    struct db_key key = db_key(s->ix->def->db, record_key(r));
    s->ahead_bytes -= (int64_t)(record_is_cold(r) ? cold_loaded_bytes(r) : value_bytes(r));
    s->is_cold |= !engine_prefetch(s->e->host, &key);
}

/* Returns how much memory the documents that are read ahead may take on this shard. They count toward
 * their workspace while they are loaded, and must not cost the index its room there. */
static int64_t read_ahead_bytes(const struct scan *s)
{
    const struct shard *shard = engine_shard(s->e->host);
    struct bytes scope = s->ix->def->scope;
    const struct workspace *ws = scope.len > 0 ? workspace_find(shard, scope) : NULL;
    int64_t bytes = (int64_t)(headroom_left() / 4),
            quota = ws != NULL ? ws->def.quota[QUOTA_BYTES] : 0;
    if (quota > 0 && quota - ws->totals->bytes < bytes - quota / 8)
        bytes = quota - ws->totals->bytes + quota / 8;
    return bytes / shard->count;
}

/* True if the scan's next buckets have no offloaded document. Otherwise starts reading those
 * documents and the ones in further buckets, while the shard serves other clients. Documents for which
 * there is no memory are left out: the scan reads those itself, one at a time. */
static bool next_are_resident(struct scan *s)
{
    uint64_t cursor = s->ix->cursor;
    s->is_cold = false;
    s->ahead_bytes = read_ahead_bytes(s);
    for (uint32_t i = 0; i < (s->is_cold ? READ_AHEAD_BUCKETS : SCAN_BUCKETS); i++) {
        cursor = engine_scan(s->e->host, s->ix->def->db, cursor, fetch_key, s);
        if (cursor == 0 || s->ahead_bytes <= 0) break;
    }
    return !s->is_cold;
}

static bool restore_and_scan(struct engine_state *e, struct index *ix, uint64_t until)
{
    struct scan s = {.e = e, .ix = ix};
    if (!ix->scans || room_is_suspended(ix)) return true;
    if (unlikely(ix->restore != NULL)) {
        search_give_work(e, ix);
        bool is_restored = restore_work(ix, until);
        if (room_is_suspended(ix)) return true;
        count_docs(e, ix);
        if (!is_restored || !ix->scans) return is_restored;
    }
    if (unlikely(until == UINT64_MAX)) emptying_end(ix);
    if (unlikely(ix->emptying != NULL) && emptying_goes_on(ix)) return false;
    assert(ix->is_busy && !ix->dropped);
    /* Subscribe to key changes here too: after startup, a query may arrive before the first
     * background slice. */
    engine_listen(e->host, true);
    /* A caller without a deadline cannot come back later, so it blocks on the disk. */
    bool may_wait = until != UINT64_MAX && db_tier(engine_shard(e->host)->ks) != NULL;
    do {
        if (may_wait && !next_are_resident(&s)) break;
        for (uint32_t i = 0; i < SCAN_BUCKETS && ix->scans; i++) {
            ix->cursor = engine_scan(e->host, ix->def->db, ix->cursor, scan_key, &s);
            if (room_is_suspended(ix)) return true;
            ix->scans = ix->cursor != 0;
        }
    } while (ix->scans && !slice_over(until));
    count_docs(e, ix);
    return !ix->scans;
}

/* Indexes the deferred documents that are whole by now. Returns false if the time has run out. */
static bool index_deferred(struct engine_state *e, struct index *ix, uint64_t until)
{
    while (ix->next_deferred < ix->deferred.end && !ix->dropped) {
        struct doc *doc = docs_at(&ix->deferred, ix->next_deferred++);
        if (doc == NULL || is_arriving(e, doc->slot)) continue;
        struct db_key key = db_key(ix->def->db, doc_key(doc));
        search_index_key(ix, &key);
        if (ix->dropped) break;
        docs_remove(&ix->deferred, doc);
        if (ix->deferred.count == 0 && !docs_free_some(&ix->deferred, UINT32_MAX))
            ix->next_deferred = 0;
        ix->changes++;
        count_docs(e, ix);
        search_give_work(e, ix);
        if (slice_over(until)) return !index_is_building(ix);
    }
    return true;
}

bool search_build(struct engine_state *e, struct index *ix, uint64_t until)
{
    return restore_and_scan(e, ix, until) && index_deferred(e, ix, until);
}

/* Returns true if there is more to do. */
static bool free_dropped(struct engine_state *e, uint64_t first_turn, uint64_t until)
{
    for (struct index **link = &e->dropped; *link != NULL;) {
        struct index *ix = *link, *next = ix->next;
        if (ix->readings != NULL || ix->born_turn < first_turn) {
            link = &ix->next;
            continue;
        }
        struct scope scope = scope_copy(ix->def->scope);
        int64_t unfreed_bytes = (int64_t)ix->unfreed_bytes, freeing_bytes = ix->freeing_bytes;
        while (index_free_some(ix))
            if (slice_over(until)) return true;
        engine_shard(e->host)->shared->freeing -= freeing_bytes;
        workspace_count_index(engine_shard(e->host), scope_bytes(&scope), -unfreed_bytes);
        *link = next;
    }
    return false;
}

void search_free_dropped(struct engine_state *e, uint64_t first_turn)
{
    if (e->dropped == NULL) return;
    for (struct index **link = &e->busy; *link != NULL;)
        if ((*link)->dropped) {
            (*link)->is_busy = false;
            *link = (*link)->next_busy;
        } else {
            link = &(*link)->next_busy;
        }
    (void)free_dropped(e, first_turn, UINT64_MAX);
}

/* Returns true if there is more to do. */
static bool work_on(struct engine_state *e, struct index *ix, uint64_t until, uint32_t budget_us)
{
    if (restore_waits(ix)) return false;
    bool scanned = index_is_building(ix), more = !search_build(e, ix, until);
    if (ix->dropped) return false;
    /* Ask for one more slice after a scan ends, since saved vector links may be waiting for
     * that. */
    more |= scanned || index_work(ix, budget_us);
    if (unlikely(ix->built_docs > 0 || ix->lacks_checkpoint) && !ix->scans) words_note_built(ix);
    search_count_bytes(e, ix);
    return more;
}

/* True if the index should be rebuilt to reclaim document numbers. Each change of a text uses up
 * one of the 2^32 numbers. The rebuild is due at max_spent_numbers, but waits for a moment without
 * running queries, until half as many again are used up. */
static bool is_worn(const struct index *ix)
{
    int64_t spent = ix->docs.end - ix->docs.count, most = search_settings.max_spent_numbers;
    if (likely(spent < most) || ix->dropped || ix->scans) return false;
    return ix->readings == NULL || spent >= most + most / 2;
}

static COLD void renumber(struct engine_state *e, struct index *ix)
{
    struct bytes name = scope_strip(ix->def->name);
    log_notice("search",
               "index %.*s{index}: shard %u{shard} builds it again, to free its document numbers",
               (int)name.len, (const char *)name.data, engine_shard(e->host)->index);
    (void)catalog_replace(ix, (struct suspension){0});
}

static bool work(struct engine_state *e, uint32_t budget_us)
{
    uint64_t until = slice_until(budget_us);
    bool has_time = true;
    /* Subscribe to key changes if there are indexes. After startup, that has not happened yet. */
    engine_listen(e->host, e->indexes != NULL);
    room_yield_if_asked(e);
    if (e->loads) segments_notice(e, NOTICE_EARLY);
    for (uint32_t i = 0; i < SAVED_KEYS; i++)
        release_saved(&e->saved[i]);
    for (struct index *ix = e->busy; ix != NULL; ix = ix->next_busy)
        if (is_worn(ix)) renumber(e, ix);
    graphs_work(e);
    for (struct index **link = &e->busy; *link != NULL;) {
        struct index *ix = *link;
        ix->is_busy = !ix->dropped && (!has_time || work_on(e, ix, until, budget_us));
        if (ix->is_busy)
            link = &ix->next_busy;
        else
            *link = ix->next_busy;
        has_time = has_time && (*link == NULL || !slice_over(until));
    }
    bool more = e->busy != NULL, builds = false;
    for (const struct index *ix = e->busy; ix != NULL && !builds; ix = ix->next_busy)
        builds = ix->scans;
    if (e->builds != builds) e->builds = builds;
    if (e->views != NULL) more |= past_work(e, budget_us);
    more |= free_dropped(e, 0, until);
    values_release(&e->was);
    values_release(&e->now);
    stat_set(&e->bytes, e->index_bytes + past_bytes(e));
    return more;
}

static void freeze(struct engine_state *e, bool on)
{
    words_freeze(e, on);
    graphs_freeze(e, on);
}

static bool save_some(struct engine_state *e, engine_put *put, void *to)
{
    return words_save(e, put, to) || graphs_save(e, put, to);
}

/* ---- The engine's hooks. */

static struct engine_state *open_state(struct engine_host *host)
{
    struct engine_state *e = mem_zalloc(MEM_ENGINE, sizeof *e);
    e->host = host;
    for (uint32_t i = 0; i < SAVED_KEYS; i++) {
        buf_init(&e->saved[i].key, MEM_ENGINE);
        buf_init(&e->saved[i].values, MEM_ENGINE);
    }
    return e;
}

static void close_state(struct engine_state *e)
{
    graphs_close(e);
    past_free(e);
    words_stop_saving(e);
    catalog_free(e);
    segments_notice(e, NOTICE_LAST);
    for (uint32_t i = 0; i < SAVED_KEYS; i++) {
        buf_free(&e->saved[i].key);
        buf_free(&e->saved[i].values);
    }
    values_free(&e->was);
    values_free(&e->now);
    mem_free(MEM_ENGINE, e, sizeof *e);
}

static uint64_t memory(const struct engine_state *e)
{
    return stat_get(&e->bytes);
}

static void info(const struct engine_state *const *shards, uint32_t count, struct info_writer *w)
{
    uint64_t docs = 0, restored = 0, bytes = 0;
    for (uint32_t i = 0; i < count; i++) {
        docs += stat_get(&shards[i]->docs_count);
        restored += stat_get(&shards[i]->restored_docs);
        bytes += memory(shards[i]);
    }
    info_u64(w, "search_number_of_indexes", stat_get(&shards[0]->indexes_count));
    info_u64(w, "search_documents", docs);
    info_u64(w, "search_restored_documents", restored);
    /* The names that Redis 8 has for these figures. */
    info_u64(w, "search_total_num_docs_in_indexes", docs);
    info_u64(w, "search_used_memory_indexes", bytes);
    search_cache_info(w);
}

static void check_documents(const struct engine_state *e, const struct index *ix, struct buf *why)
{
    for (uint32_t base = docs_next(&ix->docs, 0); base != NO_DOC;
         base = docs_next(&ix->docs, base + WINDOW_DOCS))
        for (uint32_t i = 0; i < WINDOW_DOCS && why->len == 0; i++) {
            const struct doc *doc = docs_at(&ix->docs, base + i);
            if (doc == NULL) continue;
            struct db_key key = db_key(ix->def->db, doc_key(doc));
            if (!is_document(engine_peek(e->host, &key)))
                buf_addf(why, "an index has a document without a key: %.*s", (int)doc->len,
                         (const char *)doc->key);
        }
}

struct checking {
    struct scan scan;
    struct buf *why;
};

/* A key with invalid values is rightly absent. Only an attempt to index the key tells whether it
 * has such values. A hash whose fields expire may be absent too (stand_ins.h). */
static void check_key(void *ctx, struct record *r)
{
    struct checking *c = ctx;
    struct index *ix = c->scan.ix;
    if (c->why->len > 0 || ix->dropped || (r->flags & RECORD_TIMED) || !is_missing(ix, r)) return;
    struct db_key key = db_key(ix->def->db, record_key(r));
    ix->hides_failures = true;
    scan_key(&c->scan, r);
    ix->hides_failures = false;
    const struct doc *doc = docs_find(&ix->docs, &key);
    if (doc != NULL && !ix->dropped)
        buf_addf(c->why, "an index lacked the key %.*s", (int)doc->len, (const char *)doc->key);
}

/* A consistency check: each document has a key, and each key that a complete index can take has a
 * document. */
static bool check(const struct engine_state *e, struct buf *why)
{
    for (struct index *ix = e->indexes, *next; ix != NULL && why->len == 0; ix = next) {
        next = ix->next;
        struct checking c = {{.e = ix->engine, .ix = ix}, why};
        check_documents(e, ix, why);
        if (ix->def->skips_scan) continue; /* It may lack any key that is older than itself. */
        if (ix->scans || ix->deferred.count > 0 || ix->emptying != NULL || room_is_suspended(ix))
            continue;
        uint64_t cursor = 0;
        do
            cursor = engine_scan(e->host, ix->def->db, cursor, check_key, &c);
        while (cursor != 0);
        if (!ix->dropped) count_docs(ix->engine, ix);
    }
    return why->len == 0;
}

// clang-format off
#define CHANGES .flags = CMD_WRITE | CMD_DENYOOM, .spread = SPREAD_EVERY_OK, .group = "search", .since = "1.0.0"
#define ASKS .flags = CMD_READONLY, .spread = SPREAD_CONN, .script = IN_SCRIPT_RUNS, .group = "search", .since = "1.0.0"
#define DROPS .flags = CMD_WRITE | CMD_SHRINKS, .spread = SPREAD_EVERY_OK, .group = "search", .since = "1.0.0", .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .proxy = VIA_CATALOG, .temporal = HISTORY_RECORDED, .rights = NEEDS_SEARCH_DD
#define SUGGESTS .acl = ACL_SEARCH, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "search", .since = "1.0.0"
static const struct cmd_spec rows[] = {
    {.name = "FT._ALIASADDIFNX", .run = search__run_alias_add, .arity = 3, CHANGES, .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .workspace = IN_WS_ALL, .proxy = VIA_CATALOG,
     .complexity = "O(1)", .summary = "As FT.ALIASADD, but does nothing if the alias exists.", .syntax = "alias index-name"},
    {.name = "FT._ALIASDELIFX", .run = search__run_alias_del, .arity = 2, CHANGES, .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .workspace = IN_WS_ALL, .proxy = VIA_CATALOG,
     .complexity = "O(1)", .summary = "As FT.ALIASDEL, but does nothing if there is no such alias.", .syntax = "alias"},
    {.name = "FT._ALTERIFNX", .run = search__run_alter, .arity = -5, CHANGES, .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .proxy = VIA_CATALOG,
     .complexity = "O(N), N the keys of the database, in the background", .summary = "As FT.ALTER, but does nothing if the index has the first of the fields.", .syntax = "index-name [SKIPINITIALSCAN] SCHEMA ADD field options [field options ...]"},
    {.name = "FT._CREATEIFNX", .run = search__run_create, .arity = -5, CHANGES, .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .proxy = VIA_CATALOG,
     .complexity = "O(N), N the keys of the database, in the background", .summary = "As FT.CREATE, but does nothing if the index exists.", .syntax = "index-name [option ...] SCHEMA field options [field options ...]"},
    {.name = "FT._DROPIFX", .run = search__run_drop, .arity = -2, DROPS,
     .complexity = "O(N), N the documents", .summary = "As FT.DROP, but does nothing if there is no such index.", .syntax = "index-name [KEEPDOCS]"},
    {.name = "FT._DROPINDEXIFX", .run = search__run_drop, .arity = -2, DROPS,
     .complexity = "O(1), with DD O(N), N the documents", .summary = "As FT.DROPINDEX, but does nothing if there is no such index.", .syntax = "index-name [DD]"},
    {.name = "FT._LIST", .run = search__run_list, .arity = 1, .flags = CMD_READONLY, .spread = SPREAD_FIRST, .group = "search", .since = "1.0.0", .preset = PRESET_SEARCH, .workspace = IN_WS_SCOPED,
     .complexity = "O(N), N the indexes", .summary = "Returns the names of all indexes of this database.", .syntax = ""},
    {.name = "FT.AGGREGATE", .run_conn = search__run_aggregate, .arity = -3, ASKS, .preset = PRESET_SEARCH, .txn = IN_TXN_INDEX,
     .complexity = "O(N), N the documents that match", .summary = "Finds documents, and groups, sorts and transforms them as rows.",
     .syntax = "index-name query [LOAD count field [field ...]] [GROUPBY count property [property ...]] [REDUCE function count argument [argument ...] [AS name]] "
               "[SORTBY count property [property ...] [MAX count]] [APPLY expression AS name] [FILTER expression] [LIMIT offset count] "
               "[WITHCURSOR [COUNT count] [MAXIDLE milliseconds]] [PARAMS count name value [name value ...]] [DIALECT dialect]"},
    {.name = "FT.ALIASADD", .run = search__run_alias_add, .arity = 3, CHANGES, .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .workspace = IN_WS_ALL, .proxy = VIA_CATALOG,
     .complexity = "O(1)", .summary = "Gives an index another name.", .syntax = "alias index-name"},
    {.name = "FT.ALIASDEL", .run = search__run_alias_del, .arity = 2, CHANGES, .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .workspace = IN_WS_ALL, .proxy = VIA_CATALOG,
     .complexity = "O(1)", .summary = "Removes another name of an index.", .syntax = "alias"},
    {.name = "FT.ALIASLIST", .run = search__run_alias_list, .arity = 2, .flags = CMD_READONLY, .spread = SPREAD_FIRST, .group = "search", .since = "1.0.0", .preset = PRESET_SEARCH,
     .complexity = "O(N), N the aliases", .summary = "Returns the other names of an index.", .syntax = "index-name"},
    {.name = "FT.ALIASUPDATE", .run = search__run_alias_update, .arity = 3, CHANGES, .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .workspace = IN_WS_ALL, .proxy = VIA_CATALOG,
     .complexity = "O(1)", .summary = "Points an alias to an index, even if it belonged to another.", .syntax = "alias index-name"},
    {.name = "FT.ALTER", .run = search__run_alter, .arity = -5, CHANGES, .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .proxy = VIA_CATALOG,
     .complexity = "O(N), N the keys of the database, in the background", .summary = "Adds fields to an index.",
     .syntax = "index-name [SKIPINITIALSCAN] SCHEMA ADD field options [field options ...]"},
    {.name = "FT.CACHESEARCH", .run_conn = search__run_cache, .arity = -6, ASKS, .preset = PRESET_SEARCH,
     .complexity = "O(log N), N the documents; O(N) if not all have the prefix", .summary = "Returns the nearest document under a prefix if it is near enough, else the nearest of all.",
     .syntax = "index-name prefix query THRESHOLD distance [FALLBACK KNN k] [FILTER query] [RETURN count field [field ...]] [LIMIT offset count] "
               "PARAMS count name value [name value ...]"},
    {.name = "FT.COMPACT", .run_conn = search__run_compact, .arity = 2, .flags = CMD_READONLY, .spread = SPREAD_CONN, .group = "search", .since = "1.0.0", .preset = PRESET_SEARCH, .txn = IN_TXN_PLAIN,
     .complexity = "O(N), N the documents that wait", .summary = "Finishes the background work of an index: scanning keys, linking vectors and freeing deleted documents.", .syntax = "index-name"},
    {.name = "FT.CONFIG", .run_conn = search__run_config, .arity = -3, .flags = CMD_ADMIN, .spread = SPREAD_CONN, .group = "search", .since = "1.0.0", .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .workspace = IN_WS_REFUSED,
     .complexity = "O(1)", .summary = "Returns or changes settings of searches, until the node stops.", .syntax = "<GET option | HELP option | SET option value>"},
    {.name = "FT.CREATE", .run = search__run_create, .arity = -5, CHANGES, .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .proxy = VIA_CATALOG,
     .complexity = "O(N), N the keys of the database, in the background", .summary = "Creates an index over hashes or JSON documents.",
     .syntax = "index-name [ON <HASH | JSON>] [PREFIX count prefix [prefix ...]] [LANGUAGE language] [LANGUAGE_FIELD field] [STOPWORDS count [word ...]] [SKIPINITIALSCAN] [TEMPORARY seconds] [TEMPORAL RETAIN milliseconds] "
               "SCHEMA field [AS name] <TEXT | TAG | NUMERIC | GEO | GEOSHAPE | SPARSE | VECTOR algorithm count option [option ...]> [SORTABLE] [NOINDEX] [field ...]"},
    {.name = "FT.CURSOR", .run_conn = search__run_cursor, .arity = -4, ASKS, .preset = PRESET_SEARCH, .workspace = IN_WS_SECOND,
     .complexity = "O(N), N the rows", .summary = "Returns more rows of FT.AGGREGATE, or gives them up.", .syntax = "<READ | DEL> index-name cursor [COUNT count]"},
    {.name = "FT.DICTADD", .run = search__run_dict_add, .arity = -3, .flags = CMD_WRITE | CMD_DENYOOM, .spread = SPREAD_EVERY_SUM, .group = "search", .since = "1.0.0", .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .proxy = VIA_CATALOG,
     .complexity = "O(N), N the words", .summary = "Adds words to a dictionary of spell checks.", .syntax = "dictionary word [word ...]"},
    {.name = "FT.DICTDEL", .run = search__run_dict_del, .arity = -3, .flags = CMD_WRITE | CMD_SHRINKS, .spread = SPREAD_EVERY_SUM, .group = "search", .since = "1.0.0", .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .proxy = VIA_CATALOG, .temporal = HISTORY_NONE,
     .complexity = "O(N), N the words", .summary = "Removes words from a dictionary of spell checks.", .syntax = "dictionary word [word ...]"},
    {.name = "FT.DICTDUMP", .run = search__run_dict_dump, .arity = 2, .flags = CMD_READONLY, .spread = SPREAD_FIRST, .group = "search", .since = "1.0.0", .preset = PRESET_SEARCH,
     .complexity = "O(N), N the words", .summary = "Returns all words of a dictionary.", .syntax = "dictionary"},
    {.name = "FT.DROP", .run = search__run_drop, .arity = -2, DROPS,
     .complexity = "O(N), N the documents", .summary = "Removes an index and, without KEEPDOCS, the keys that it covers. Older clients send it for FT.DROPINDEX.", .syntax = "index-name [KEEPDOCS]"},
    {.name = "FT.DROPINDEX", .run = search__run_drop, .arity = -2, DROPS,
     .complexity = "O(1), with DD O(N), N the documents", .summary = "Removes an index; with DD also the keys that it covers.", .syntax = "index-name [DD]"},
    {.name = "FT.EXPAND", .run_conn = search__run_expand, .arity = -5, ASKS, .preset = PRESET_SEARCH,
     .complexity = "O(N), N the edges walked", .summary = "Finds the documents that a graph links to some keys.",
     .syntax = "index-name key [key ...] DEPTH depth [GRAPH graph] [RETURN count field [field ...]] [LIMIT offset count]"},
    {.name = "FT.EXPLAIN", .run_conn = search__run_explain, .arity = -3, ASKS, .preset = PRESET_SEARCH,
     .complexity = "O(1)", .summary = "Returns how a query is understood.", .syntax = "index-name query [DIALECT dialect]"},
    {.name = "FT.EXPLAINCLI", .run_conn = search__run_explain, .arity = -3, ASKS, .preset = PRESET_SEARCH, .traits = TRAIT_REPLIES_LINES,
     .complexity = "O(1)", .summary = "Returns how a query is understood, line by line.", .syntax = "index-name query [DIALECT dialect]"},
    {.name = "FT.HYBRID", .run_conn = search__run_hybrid, .arity = -7, ASKS, .preset = PRESET_SEARCH, .txn = IN_TXN_INDEX,
     .complexity = "O(N), N the documents that match", .summary = "Finds documents by words and by a vector, in one order.",
     .syntax = "index-name SEARCH query VSIM @field vector [KNN count K k [EF_RUNTIME ef]] [RANGE count RADIUS radius] [FILTER query] [SPARSE @field vector] "
               "[COMBINE <RRF count [CONSTANT constant] [WINDOW window] | LINEAR count [ALPHA alpha] [BETA beta] [GAMMA gamma] [WINDOW window]>] "
               "[LOAD <count field [field ...] | *>] [GROUPBY count property [property ...]] [REDUCE function count argument [argument ...] [AS name]] "
               "[APPLY expression AS name] [SORTBY count property [property ...]] [LIMIT offset count] [PARAMS count name value [name value ...]]"},
    {.name = "FT.INFO", .run_conn = search__run_info, .arity = -2, ASKS, .preset = PRESET_SEARCH, .txn = IN_TXN_INDEX,
     .complexity = "O(1)", .summary = "Returns the definition and the statistics of an index.", .syntax = "index-name [LOCAL]"},
    {.name = "FT.NAVIGATE", .run_conn = search__run_navigate, .arity = -5, ASKS, .preset = PRESET_SEARCH,
     .complexity = "O(log N + L), N the documents, L the links followed", .summary = "Finds the nearest documents and those that they link to.",
     .syntax = "index-name query [GRAPH key | LINKS field] [HOPS hops] [HOP_PENALTY penalty] [FILTER query] [RETURN count field [field ...]] [LIMIT offset count] "
               "PARAMS count name value [name value ...]"},
    {.name = "FT.PROFILE", .run_conn = search__run_profile, .arity = -5, ASKS, .preset = PRESET_SEARCH,
     .complexity = "O(N), N the documents that match", .summary = "Runs FT.SEARCH or FT.AGGREGATE and returns also how long its parts took.",
     .syntax = "index-name <SEARCH | AGGREGATE> [LIMITED] QUERY query [option ...]"},
    {.name = "FT.RECOMMEND", .run_conn = search__run_recommend, .arity = -4, ASKS, .preset = PRESET_SEARCH,
     .complexity = "O(log N + E), N the documents, E the examples", .summary = "Finds documents that are like some and unlike others.",
     .syntax = "index-name POSITIVE key [key ...] [NEGATIVE key [key ...]] [K count] [FIELD field] [FILTER query] [RETURN count field [field ...]] [LIMIT offset count]"},
    {.name = "FT.SEARCH", .run_conn = search__run_find, .arity = -3, ASKS, .preset = PRESET_SEARCH, .txn = IN_TXN_INDEX,
     .complexity = "O(N), N the documents that match", .summary = "Finds documents.",
     .syntax = "index-name query [AS_OF unix-time-milliseconds] [LENIENT] [WITHOUTCOUNT] [NOCONTENT] [WITHSCORES [EXPLAINSCORE]] [WITHSORTKEYS] [INKEYS count key [key ...]] [RETURN count field [AS name] [field ...]] "
               "[HIGHLIGHT [FIELDS count field [field ...]] [TAGS open close]] "
               "[SUMMARIZE [FIELDS count field [field ...]] [FRAGS count] [LEN words] [SEPARATOR separator]] "
               "[EXPAND GRAPH [graph] depth] [SORTBY field [ASC | DESC] [field <ASC | DESC> ...]] [LIMIT offset count] [PARAMS count name value [name value ...]] [DIALECT dialect]"},
    {.name = "FT.SPELLCHECK", .run_conn = search__run_spell, .arity = -3, ASKS, .preset = PRESET_SEARCH,
     .complexity = "O(N), N the words of the index", .summary = "Suggests words for those of a query that no document has.",
     .syntax = "index-name query [DISTANCE distance] [TERMS <INCLUDE | EXCLUDE> dictionary]"},
    {.name = "FT.SUGADD", .run = search__run_sug_add, .arity = -4, .flags = CMD_WRITE | CMD_DENYOOM, SUGGESTS, .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, .preset = PRESET_DATA,
     .complexity = "O(log N), N the suggestions", .summary = "Adds a suggestion, or gives it another weight.", .syntax = "key text weight [INCR] [PAYLOAD payload]"},
    {.name = "FT.SUGDEL", .run = search__run_sug_del, .arity = 3, .flags = CMD_WRITE | CMD_SHRINKS, SUGGESTS, .key_flags = KEY_RW | KEY_DELETE, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .complexity = "O(log N), N the suggestions", .summary = "Removes a suggestion.", .syntax = "key text"},
    {.name = "FT.SUGGET", .run = search__run_sug_get, .arity = -3, .flags = CMD_READONLY, SUGGESTS, .key_flags = KEY_RO | KEY_ACCESS, .preset = PRESET_DATA,
     .complexity = "O(N), N the suggestions that begin so; with FUZZY all", .summary = "Returns the best suggestions for what was typed so far.",
     .syntax = "key start [FUZZY] [WITHSCORES] [WITHPAYLOADS] [MAX count]"},
    {.name = "FT.SUGLEN", .run = search__run_sug_len, .arity = 2, .flags = CMD_READONLY, SUGGESTS, .key_flags = KEY_RO, .preset = PRESET_DATA,
     .complexity = "O(1)", .summary = "Returns the number of suggestions.", .syntax = "key"},
    {.name = "FT.SYNDUMP", .run = search__run_syn_dump, .arity = 2, .flags = CMD_READONLY, .spread = SPREAD_FIRST, .group = "search", .since = "1.0.0", .preset = PRESET_SEARCH,
     .complexity = "O(N), N the synonyms", .summary = "Returns the words that have synonyms, each with its groups.", .syntax = "index-name"},
    {.name = "FT.SYNUPDATE", .run = search__run_syn_update, .arity = -4, CHANGES, .preset = PRESET_SEARCH, .txn = IN_TXN_REFUSED, .proxy = VIA_CATALOG,
     .complexity = "O(N), N the words", .summary = "Adds words to a group whose words stand for each other.", .syntax = "index-name group [SKIPINITIALSCAN] word [word ...]"},
    {.name = "FT.TAGVALS", .run_conn = search__run_tagvals, .arity = 3, ASKS, .preset = PRESET_SEARCH, .txn = IN_TXN_INDEX,
     .complexity = "O(N), N the tags", .summary = "Returns all tags of a field.", .syntax = "index-name field"},
    {.name = "FT.TRACE", .run_conn = search__run_trace, .arity = -4, ASKS, .preset = PRESET_SEARCH,
     .complexity = "O(log N), N the documents", .summary = "Returns the way of a vector search through the HNSW layers.", .syntax = "index-name field vector [EF_RUNTIME ef]"},
};
// clang-format on

/* Variants such as FT._CREATEIFNX share the function of the plain command, and are recognized by
 * the `_` in their name. */
bool search_may_repeat(const struct cmd_spec *spec)
{
    return spec->name[strlen("FT.")] == '_';
}

static const struct cmd_table cmds = {.rows = rows, .count = COUNT_OF(rows)};

static bool is_query(const struct cmd_spec *spec)
{
    return spec->preset == PRESET_SEARCH;
}

static const struct engine_indexes indexes = {.is_query = is_query,
                                              .take_changed = search_take_changed,
                                              .reads_key = search_reads_key,
                                              .reads_engine_keys = search_follows_graphs,
                                              .reach = question_reach,
                                              .is_building = search_is_building,
                                              .deletes_keys = search_drops_keys,
                                              .has_many = search_may_have_many,
                                              .slice = search_run_drop_slice,
                                              .unfinished_slices = search_unfinished_slices};

const struct engine search_engine = {
    .indexes = &indexes,
    .name = "search",
    .id = ENGINE_ID(search),
    .init = search__init,
    .cmds = &cmds,
    .open = open_state,
    .close = close_state,
    .before = before,
    .needs_value = needs_value,
    .on_change = on_change,
    .flushed = flushed,
    .flush_request = flush_request,
    .apply = catalog_apply,
    .restate = catalog_restate,
    .freeze = freeze,
    .save = save_some,
    .clear = catalog_clear,
    .work = work,
    .compact = search_compact,
    .answer = search__answer,
    .answers_borrowed = true,
    .plan_new = plan_new,
    .plan_again = plan_again,
    .plan_free = plan_free,
    .first_args = question_first_args,
    .memory = memory,
    .info = info,
    .check = check,
};
