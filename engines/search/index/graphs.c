/* engines/search/index/graphs.c: the vector graphs of a shard in checkpoints, dumps and full syncs. Runs on the shard.
 *
 * Their records (vector/saved.h) go out as WAL records before the keys. When they come in again they wait here, and nothing is
 * linked in their field, until it has as many vectors as it had, or gets no more. They are only ever a hint: without them, the
 * graph is built from the keys. */
#include "engines/search/search.h"
#include "engines/search/units.h"
#include "engines/search/vector/saved.h"
#include "shard/base/num.h"
#include "shard/exec/engines.h"
#include "shard/exec/shard.h"

#define NODES_AT_ONCE 256u
#define TICK_MS 500
#define IDLE_TICKS 2u /* without a new vector: no more will come */
#define PATIENT_TICKS                                                                              \
    600u /* for the first one: a replica may stage a whole snapshot before its indexes see it */

enum { ARG_NUMBER, ARG_INDEX, ARG_FIELD, ARG_PIECE, ARG_RECORDS, ARGS };

struct __attribute__((packed)) piece {
    uint64_t source; /* the same in all pieces of one graph */
    uint32_t number, vectors;
    uint8_t metric, is_last;
};

/* ---- saving */

static struct bytes name_of(void *store, uint32_t first)
{
    return doc_key(docs_by_first(&((const union store *)store)->owner->docs, first));
}

void graphs_freeze(struct engine_state *e, bool on)
{
    e->graphs.source = (uint64_t)engine_now_ms(e->host) << 16 | engine_shard(e->host)->index;
    e->graphs.saved = NULL;
    for (struct index *ix = e->indexes; ix != NULL; ix = ix->next)
        for (uint32_t i = 0; i < ix->def->fields_count; i++) {
            union store *s = &ix->stores[i];
            if (ix->def->fields[i].kind != FIELD_VECTOR) continue;
            s->frozen_count =
                on && vectors_have_graph(s->vectors) ? (uint32_t)vectors_count(s->vectors) : 0;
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

/* All pieces are about the slot of one document, which takes them to one shard. False: there is no document. */
static bool begin_graph(struct graphs *g, union store *s)
{
    const struct docs *docs = &s->owner->docs;
    for (uint32_t base = docs_next(docs, 0); base != NO_DOC;
         base = docs_next(docs, base + WINDOW_DOCS))
        for (uint32_t i = 0; i < WINDOW_DOCS; i++) {
            if (docs_at(docs, base + i) == NULL) continue;
            g->saved = s;
            g->slot = docs_at(docs, base + i)->slot;
            g->cursor = g->pieces = 0;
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
    const struct piece piece = {g->source, g->pieces++, s->frozen_count, (uint8_t)f->vector.metric,
                                !more};
    /* By its number 0, a version that does not know this record takes it for a change that it has seen, and passes it over. */
    const struct bytes args[ARGS] = {BYTES_LIT("0"), def->name, f->name,
                                     bytes_view(&piece, sizeof piece), buf_bytes(&records)};
    put(to, &(struct engine_unit){
                .kind = UNIT_GRAPH, .slot = g->slot, .db = def->db, .args = args, .argc = ARGS});
    buf_free(&records);
    if (!more) s->frozen_count = 0;
    return true;
}

/* ---- what has come in */

struct waiting_graph {
    struct waiting_graph *next;
    uint8_t db;
    struct buf index, field, records;
    struct piece last;
    uint64_t vectors; /* of its field at the last tick */
    uint32_t idle_ticks;
};

/* NULL: there is no such field, or not yet. */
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
    struct db_key key = db_key(ix->def->db, name);
    const struct doc *doc = docs_find(&ix->docs, &key);
    return doc != NULL ? doc->first : UINT32_MAX;
}

/* Hands it to its field, if it is whole. */
static void stop_waiting(struct engine_state *e, struct waiting_graph **link)
{
    struct waiting_graph *w = *link;
    union store *s = store_of(e, w);
    if (!w->last.is_last) w->records.len = 0;
    if (s != NULL) {
        vectors_restore(s->vectors, &w->records, doc_of);
        search_give_work(e, s->owner);
    }
    *link = w->next;
    buf_free(&w->index);
    buf_free(&w->field);
    buf_free(&w->records);
    mem_free(MEM_ENGINE, w, sizeof *w);
}

void graphs_work(struct engine_state *e)
{
    for (struct waiting_graph **link = &e->graphs.waiting; *link != NULL;) {
        const struct waiting_graph *w = *link;
        const union store *s = store_of(e, w);
        uint64_t count = s != NULL ? vectors_count(s->vectors) : 0;
        bool has_all = w->last.is_last && count >= w->last.vectors && s != NULL && !s->owner->scans;
        if (s != NULL) vectors_hold(s->vectors, true);
        if (has_all || (s != NULL && vectors_have_graph(s->vectors)) ||
            w->idle_ticks >= (count > 0 ? IDLE_TICKS : PATIENT_TICKS))
            stop_waiting(e, link);
        else
            link = &(*link)->next;
    }
}

static void on_tick(struct timer *t)
{
    struct engine_state *e = container_of(t, struct engine_state, graphs.tick);
    for (struct waiting_graph *w = e->graphs.waiting; w != NULL; w = w->next) {
        const union store *s = store_of(e, w);
        uint64_t count = s != NULL ? vectors_count(s->vectors) : 0;
        w->idle_ticks =
            count == w->vectors && (s == NULL || !s->owner->scans) ? w->idle_ticks + 1 : 0;
        w->vectors = count;
    }
    engine_wake(e->host);
    if (e->graphs.waiting != NULL) reactor_arm(&engine_shard(e->host)->reactor, t, TICK_MS);
}

static struct waiting_graph *waiting_new(struct engine_state *e, const struct engine_unit *u)
{
    struct waiting_graph *w = mem_alloc(MEM_ENGINE, sizeof *w);
    *w = (struct waiting_graph){.next = e->graphs.waiting, .db = u->db};
    w->index = w->field = w->records = (struct buf){.tag = MEM_ENGINE};
    buf_add_bytes(&w->index, u->args[ARG_INDEX]);
    buf_add_bytes(&w->field, u->args[ARG_FIELD]);
    e->graphs.tick.fire = on_tick;
    if (!timer_armed(&e->graphs.tick))
        reactor_arm(&engine_shard(e->host)->reactor, &e->graphs.tick, TICK_MS);
    return e->graphs.waiting = w;
}

/* With fewer shards than before, several graphs of a field come here: the first one is taken. */
void graphs_apply(struct engine_state *e, const struct engine_unit *u)
{
    struct piece piece;
    struct waiting_graph *w = e->graphs.waiting;
    if (u->argc != ARGS || u->args[ARG_PIECE].len != sizeof piece) return;
    memcpy(&piece, u->args[ARG_PIECE].data, sizeof piece);
    while (w != NULL && !(w->db == u->db && bytes_equal(buf_bytes(&w->index), u->args[ARG_INDEX]) &&
                          bytes_equal(buf_bytes(&w->field), u->args[ARG_FIELD])))
        w = w->next;
    if (w == NULL ? piece.number != 0
                  : piece.source != w->last.source || piece.number != w->last.number + 1)
        return;
    if (w == NULL) w = waiting_new(e, u);
    w->last = piece;
    w->idle_ticks = 0;
    buf_add_bytes(&w->records, u->args[ARG_RECORDS]);
    graphs_work(e);
    engine_wake(e->host);
}

void graphs_forget(struct engine_state *e)
{
    while (e->graphs.waiting != NULL) {
        e->graphs.waiting->last.is_last = false;
        stop_waiting(e, &e->graphs.waiting);
    }
    if (timer_armed(&e->graphs.tick))
        timer_cancel(engine_shard(e->host)->reactor.timers, &e->graphs.tick);
}
