/* engines/search/index/graphs.c: one shard's duties toward the vector graphs that all shards of a
 * node share. It does the work that other shards hand to it, rejoins graphs that they have left,
 * and saves and restores links in checkpoints, dumps and full syncs. Runs on the shard.
 *
 * Each shard writes its links (vector/saved.h) as WAL records before its keys. On loading, these
 * records may arrive on any shard, and wait in one process-wide list. Linking in their field is
 * suspended until it has as many vectors as when it was saved, or no more arrive. Saved links are
 * only a hint: without them, the graph is built from the keys. */
#include <pthread.h>

#include "engines/search/records.h"
#include "engines/search/search.h"
#include "engines/search/vector/saved.h"
#include "engines/search/vector/team.h"
#include "shard/base/num.h"
#include "shard/exec/engines.h"
#include "shard/exec/shard.h"

#define NODES_AT_ONCE 256u
#define TICK_MS 500
#define IDLE_MS 1000 /* After this long without a new vector, no more are expected. */
/* How long saved links wait for their field's first vector. A replica may stage a whole snapshot
 * before its indexes see it. */
#define PATIENT_MS 300000
#define ABANDONED_TICKS 3u
#define PIECE_VERSION 2

enum { ARG_NUMBER, ARG_INDEX, ARG_FIELD, ARG_PIECE, ARG_RECORDS, ARGS };

struct __attribute__((packed)) graph_piece {
    uint64_t source; /* Identifies the graph. All its pieces have the same value. */
    uint32_t linked, vectors;
    /* In format version 1, `version` is 0 or 1, and `linked` has a different meaning. */
    uint8_t metric, version;
};

/* ---- Saving vector graphs. */

static struct bytes name_of(void *store, uint32_t first)
{
    return doc_key(docs_by_first(&((const union store *)store)->owner->docs, first));
}

void graphs_freeze(struct engine_state *e, bool on)
{
    e->graphs.saved = NULL;
    for (struct index *ix = e->indexes; ix != NULL; ix = ix->next)
        for (uint32_t i = 0; i < ix->def->fields_count; i++) {
            union store *s = &ix->stores[i];
            if (ix->def->fields[i].kind != FIELD_VECTOR) continue;
            s->frozen_count =
                on && vectors_have_graph(s->vectors) ? (uint32_t)vectors_team_count(s->vectors) : 0;
        }
}

static union store *next_frozen(const struct engine_state *e)
{
    for (struct index *ix = e->indexes; ix != NULL; ix = ix->next)
        for (uint32_t i = 0; i < ix->def->fields_count; i++)
            if (ix->def->fields[i].kind == FIELD_VECTOR && ix->stores[i].frozen_count > 0)
                return &ix->stores[i];
    return NULL;
}

/* Begins saving one graph. All of a shard's pieces are logged under the slot of one document, so
 * that they are loaded by a single shard. Returns false if there is no document. */
static bool begin_graph(struct graphs *g, union store *s)
{
    const struct docs *docs = &s->owner->docs;
    for (uint32_t base = docs_next(docs, 0); base != NO_DOC;
         base = docs_next(docs, base + WINDOW_DOCS))
        for (uint32_t i = 0; i < WINDOW_DOCS; i++) {
            if (docs_at(docs, base + i) == NULL) continue;
            g->saved = s;
            g->slot = docs_at(docs, base + i)->slot;
            g->cursor = 0;
            return true;
        }
    s->frozen_count = 0;
    return false;
}

bool graphs_save(struct engine_state *e, engine_put *put, void *to)
{
    struct graphs *g = &e->graphs;
    union store *s = next_frozen(e);
    if (s == NULL || (s != g->saved && !begin_graph(g, s))) return s != NULL;
    const struct definition *def = s->owner->def;
    const struct field *f = &def->fields[s - s->owner->stores];
    struct buf records = {.tag = MEM_ENGINE};
    bool more = vectors_save(s->vectors, &g->cursor, NODES_AT_ONCE, name_of, &records);
    const struct graph_piece piece = {vectors_team_id(s->vectors), vectors_linked(s->vectors),
                                      s->frozen_count, (uint8_t)f->vector.metric, PIECE_VERSION};
    /* The record has catalog change number 0. An older version that does not know this record type
     * therefore takes it for a change that it has seen, and skips it. */
    const struct bytes args[ARGS] = {BYTES_LIT("0"), def->name, f->name,
                                     bytes_view(&piece, sizeof piece), buf_bytes(&records)};
    put(to, &(struct engine_record){
                .kind = RECORD_GRAPH, .slot = g->slot, .db = def->db, .args = args, .argc = ARGS});
    buf_free(&records);
    if (!more) s->frozen_count = 0;
    return true;
}

/* ---- Saved graphs that have been received. */

struct waiting_graph {
    struct waiting_graph *next;
    const struct shard_shared *node;
    uint8_t db;
    struct buf index, field, records;
    struct graph_piece last;
    uint64_t vectors; /* The field's number of vectors at change_ms. */
    int64_t change_ms;
};

/* Lock order: waiting_lock is taken before any graph's lock. */
static pthread_mutex_t waiting_lock = PTHREAD_MUTEX_INITIALIZER;
static struct waiting_graph *waiting;
static uint64_t stops; /* Counts the entries removed from `waiting`. */
static _Atomic uint32_t waiting_count;

static bool is_of_node(const struct engine_state *e, const struct waiting_graph *w)
{
    return w->node == engine_shard(e->host)->shared;
}

static int64_t now_ms(const struct engine_state *e)
{
    return (int64_t)reactor_mono_ms(&engine_shard(e->host)->reactor);
}

/* Returns the store of the field that the saved graph belongs to, or NULL if that field does not
 * exist (yet). */
static union store *store_of(const struct engine_state *e, const struct waiting_graph *w)
{
    struct index *ix = catalog_find(e, w->db, buf_bytes(&w->index));
    const struct field *f = ix == NULL ? NULL : definition_field(ix->def, buf_bytes(&w->field));
    bool fits = f != NULL && f->kind == FIELD_VECTOR && f->vector.metric == w->last.metric;
    return fits ? &ix->stores[f - ix->def->fields] : NULL;
}

static uint32_t doc_of(void *store, struct bytes name)
{
    const struct index *ix = ((const union store *)store)->owner;
    const struct shard *s = engine_shard(ix->host);
    if (slot_shard(slot_of_key(name), s->count) != s->index) return UINT32_MAX;
    struct db_key key = db_key(ix->def->db, name);
    const struct doc *doc = docs_find(&ix->docs, &key);
    return doc != NULL ? doc->first : UINT32_MAX;
}

static void stop_waiting(struct waiting_graph **link)
{
    struct waiting_graph *w = *link;
    *link = w->next;
    waiting_count--;
    stops++;
    buf_free(&w->index);
    buf_free(&w->field);
    buf_free(&w->records);
    mem_free(MEM_ENGINE, w, sizeof *w);
}

/* Gives the saved links to their field once its vectors have arrived. Returns true if the wait is
 * over, whether or not the field could use them. */
static bool hand_over(struct engine_state *e, struct waiting_graph *w)
{
    const union store *s = store_of(e, w);
    uint64_t count = s != NULL ? vectors_team_count(s->vectors) : w->vectors;
    if (count != w->vectors || (s != NULL && s->owner->scans)) w->change_ms = now_ms(e);
    w->vectors = count;
    bool is_late = now_ms(e) - w->change_ms >= (count > 0 ? IDLE_MS : PATIENT_MS);
    if (s == NULL || !vectors_team_is_whole(s->vectors))
        return now_ms(e) - w->change_ms >= PATIENT_MS;
    if (!is_late && count < w->last.vectors && !vectors_have_graph(s->vectors)) return false;
    uint32_t linked = w->last.version == PIECE_VERSION ? w->last.linked : 0;
    vectors_restore(s->vectors, &w->records, linked, doc_of);
    return true;
}

static void hold_index(const struct index *ix, bool on)
{
    for (uint32_t i = 0; i < ix->def->fields_count; i++)
        if (ix->def->fields[i].kind == FIELD_VECTOR) vectors_hold(ix->stores[i].vectors, on);
}

static void release_holds(struct engine_state *e)
{
    for (struct index *ix = e->indexes; ix != NULL; ix = ix->next) {
        hold_index(ix, false);
        search_give_work(e, ix);
    }
}

void graphs_end_loading(struct engine_state *e)
{
    release_holds(e);
    graphs_work(e);
}

/* Checks all saved graphs that wait for their vectors. Returns true if some still wait. */
static bool look_at_waiting(struct engine_state *e)
{
    uint32_t held = 0;
    pthread_mutex_lock(&waiting_lock);
    for (struct waiting_graph **link = &waiting; *link != NULL;)
        if (is_of_node(e, *link) && hand_over(e, *link)) {
            stop_waiting(link);
        } else {
            held += is_of_node(e, *link);
            link = &(*link)->next;
        }
    if (e->graphs.stops_seen != stops) release_holds(e);
    e->graphs.stops_seen = stops;
    for (const struct waiting_graph *w = waiting; w != NULL; w = w->next) {
        const union store *s = is_of_node(e, w) ? store_of(e, w) : NULL;
        if (s != NULL) vectors_hold(s->vectors, true);
    }
    pthread_mutex_unlock(&waiting_lock);
    return held > 0;
}

/* ---- Work that other shards do on a graph. */

static void arm_tick(struct engine_state *e);

/* A shard leaves a shared graph when its index is dropped or rebuilt, and normally all shards do so
 * at about the same time. If this shard is still in an abandoned graph after a few ticks, it
 * reindexes its documents, and so joins the others' new graph. */
static void on_tick(struct timer *t)
{
    struct engine_state *e = container_of(t, struct engine_state, graphs.tick);
    for (struct index **link = &e->indexes; *link != NULL; link = &(*link)->next) {
        if (!index_is_abandoned(*link)) continue;
        if ((*link)->emptying != NULL || ++(*link)->abandoned_ticks < ABANDONED_TICKS)
            arm_tick(e);
        else
            (void)catalog_replace(*link, (*link)->suspension);
    }
    engine_wake(e->host);
}

static void arm_tick(struct engine_state *e)
{
    e->graphs.tick.fire = on_tick;
    if (!timer_armed(&e->graphs.tick))
        reactor_arm(&engine_shard(e->host)->reactor, &e->graphs.tick, TICK_MS);
}

void graphs_work(struct engine_state *e)
{
    if (e->is_woken && atomic_exchange(&e->is_woken, false))
        for (struct index *ix = e->indexes; ix != NULL; ix = ix->next) {
            if (!ix->is_woken || !atomic_exchange(&ix->is_woken, false)) continue;
            if (index_is_abandoned(ix)) arm_tick(e);
            search_give_work(e, ix);
        }
    for (const struct index *ix = e->busy; e->loads && ix != NULL; ix = ix->next_busy)
        if (!ix->dropped) hold_index(ix, true);
    if (e->loads) return;
    if (waiting_count > 0 || e->graphs.holds) e->graphs.holds = look_at_waiting(e);
    if (e->graphs.holds) arm_tick(e);
}

/* ---- Receiving saved links */

static struct waiting_graph *waiting_for(const struct engine_state *e,
                                         const struct engine_record *u,
                                         const struct graph_piece *piece)
{
    struct waiting_graph *w = waiting;
    while (w != NULL && !(is_of_node(e, w) && w->db == u->db &&
                          bytes_equal(buf_bytes(&w->index), u->args[ARG_INDEX]) &&
                          bytes_equal(buf_bytes(&w->field), u->args[ARG_FIELD])))
        w = w->next;
    if (w != NULL) return w;
    w = mem_alloc(MEM_ENGINE, sizeof *w);
    *w = (struct waiting_graph){
        .next = waiting, .node = engine_shard(e->host)->shared, .db = u->db, .last = *piece};
    w->index = w->field = w->records = (struct buf){.tag = MEM_ENGINE};
    buf_add_bytes(&w->index, u->args[ARG_INDEX]);
    buf_add_bytes(&w->field, u->args[ARG_FIELD]);
    waiting_count++;
    return waiting = w;
}

/* Format version 1 has several graphs for one field, and only the first is used. */
void graphs_apply(struct engine_state *e, const struct engine_record *u)
{
    struct graph_piece piece;
    if (u->argc != ARGS || u->args[ARG_PIECE].len != sizeof piece) return;
    memcpy(&piece, u->args[ARG_PIECE].data, sizeof piece);
    if (piece.version > PIECE_VERSION) return;
    pthread_mutex_lock(&waiting_lock);
    struct waiting_graph *w = waiting_for(e, u, &piece);
    if (piece.source == w->last.source) {
        w->change_ms = now_ms(e);
        buf_add_bytes(&w->records, u->args[ARG_RECORDS]);
    }
    pthread_mutex_unlock(&waiting_lock);
    engine_wake(e->host);
}

void graphs_forget(struct engine_state *e)
{
    pthread_mutex_lock(&waiting_lock);
    for (struct waiting_graph **link = &waiting; *link != NULL;)
        if (is_of_node(e, *link))
            stop_waiting(link);
        else
            link = &(*link)->next;
    pthread_mutex_unlock(&waiting_lock);
}

void graphs_close(struct engine_state *e)
{
    graphs_forget(e);
    if (timer_armed(&e->graphs.tick))
        timer_cancel(engine_shard(e->host)->reactor.timers, &e->graphs.tick);
}
