/* Transactions, and freeing of old versions. A replaced ("retired") block is kept by the newest
 * transaction that can see it, and passed on when that one ends. So a long reader retains only the
 * blocks of its own version, not those of all later versions. */
#include "engines/graph/store/graph.h"

#include <pthread.h>

#include "engines/graph/store/derived.h"
#include "engines/graph/store/store_priv.h"
#include "shard/base/compact.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"

/* The blocks that are usually freed when a transaction ends. Background cleanup frees the rest. */
#define FREES_AT_END 256
#define FREES_PER_US 8
#define WORK_PER_WRITE 40

struct garbage {
    struct garbage *next;
    struct buf refs;
    /* Transactions with this number or a higher one use none of these blocks. */
    uint64_t unseen_from;
};
struct derived {
    struct derived *next;
    struct gderived *content;
    uint32_t index;
};
struct derived_change {
    const struct gderived *content;
    uint32_t id;
};
struct fork {
    uint64_t first_serial; /* Blocks with lower serial numbers belong to the original graph. */
    struct buf blocks;     /* References to the fork's own blocks, by serial number. */
    struct buf changes;    /* An array of struct derived_change. */
    size_t bytes;
    struct sharing *sharing;
    struct graph *next, **link; /* Its place in sharing->forks. */
};
/* The forks of one version. They and the graph each hold a reference, and any thread may free any of
 * them first. */
struct sharing {
    _Atomic uint32_t references;
    pthread_mutex_t lock;
    struct graph *forks;
};
struct graph {
    struct fork *fork; /* NULL unless the graph is a fork that shares another graph's blocks. */
    struct sharing *sharing; /* NULL until the newest version is forked. */
    struct gversion version;
    struct graph_txn *newest;
    struct garbage *garbage;
    struct derived *derived;
    uint64_t begun;     /* The number of the graph's latest transaction. */
    struct pin unkeyed; /* The graph's bytes, once it has no key but a workspace's readers. */
    size_t moved_bytes; /* All that compaction has replaced while the graph was in use. */
    uint32_t references, writers;
    bool derived_due;
    bool shedding_due; /* A suspended index may hold memory. Freeing it waits for no writer. */
};

void graph__schema_changed(struct gversion *v)
{
    static _Atomic uint64_t stamps;
    v->schema_stamp = ++stamps;
}

struct graph *graph_new(void)
{
    struct graph *g = mem_zalloc(MEM_ENGINE, sizeof *g);
    g->references = 1;
    g->version.bytes = gblock_bytes(sizeof *g);
    graph__schema_changed(&g->version);
    return g;
}

struct graph_summary graph_summary(const struct graph *g)
{
    const struct gversion *v = &g->version;
    return (struct graph_summary){.nodes = v->entities[0].count,
                                  .edges = v->entities[1].count,
                                  .labels = v->names[GRAPH_LABELS].count,
                                  .types = v->names[GRAPH_TYPES].count,
                                  .keys = v->names[GRAPH_KEYS].count,
                                  .indexes = v->indexes.count,
                                  .bytes = v->bytes,
                                  .index_bytes = v->index_bytes,
                                  .names_version = v->names_version};
}

/* ---- Freeing old versions. */

/* Turns the blocks in `refs` into garbage, and takes ownership of that buffer. */
static void discard(struct graph *g, const struct buf *refs, uint64_t unseen_from)
{
    if (refs->cap == 0) return;
    struct garbage *batch = mem_alloc(MEM_EXEC, sizeof *batch);
    *batch = (struct garbage){.next = g->garbage, .refs = *refs, .unseen_from = unseen_from};
    g->garbage = batch;
}

/* `reader` is the newest transaction that began before the block was replaced, or NULL. */
static void keep_or_free(struct graph_txn *reader, struct gblock_ref ref)
{
    if (reader != NULL && ref.block->serial < reader->base.serial) {
        buf_add(&reader->kept, &ref, sizeof ref);
        pin_add(&reader->kept_bytes, reader->tenant, ref.bytes);
    } else {
        gblock_free(ref.block, ref.bytes);
    }
}

/* Frees garbage within the budget. Returns true if none is left. */
static bool collect(struct graph *g, int64_t budget)
{
    while (g->garbage != NULL) {
        struct garbage *batch = g->garbage;
        struct graph_txn *reader = g->newest;
        while (reader != NULL && reader->number >= batch->unseen_from)
            reader = reader->older;
        while (batch->refs.len > 0) {
            struct gblock_ref ref;
            if (budget-- <= 0) return false;
            batch->refs.len -= sizeof ref;
            memcpy(&ref, batch->refs.data + batch->refs.len, sizeof ref);
            if (ref.block != NULL) keep_or_free(reader, ref);
        }
        g->garbage = batch->next;
        buf_free(&batch->refs);
        mem_free(MEM_EXEC, batch, sizeof *batch);
    }
    return true;
}

void graph_collect(struct graph *g)
{
    collect(g, INT64_MAX);
}

bool graph_collect_some(struct graph *g)
{
    return !collect(g, FREES_AT_END);
}

/* ---- forks */

static void stop_sharing(struct sharing *s)
{
    if (s != NULL && --s->references == 0) mem_free(MEM_ENGINE, s, sizeof *s);
}

static void link_fork(struct graph *g, struct sharing *s)
{
    s->references++;
    pthread_mutex_lock(&s->lock);
    g->fork->sharing = s;
    g->fork->link = &s->forks;
    g->fork->next = s->forks;
    if (s->forks != NULL) s->forks->fork->link = &g->fork->next;
    s->forks = g;
    pthread_mutex_unlock(&s->lock);
}

static void unlink_fork(const struct fork *f)
{
    pthread_mutex_lock(&f->sharing->lock);
    *f->link = f->next;
    if (f->next != NULL) f->next->fork->link = f->link;
    pthread_mutex_unlock(&f->sharing->lock);
    stop_sharing(f->sharing);
}

void graph_fork(struct graph *g, struct graph *origin)
{
    if (origin->sharing == NULL) {
        origin->sharing = mem_alloc(MEM_ENGINE, sizeof *origin->sharing);
        *origin->sharing = (struct sharing){.references = 1, .lock = PTHREAD_MUTEX_INITIALIZER};
    }
    g->version = origin->version;
    g->fork = mem_alloc(MEM_EXEC, sizeof *g->fork);
    *g->fork = (struct fork){
        .first_serial = g->version.serial, .blocks.tag = MEM_EXEC, .changes.tag = MEM_EXEC};
    link_fork(g, origin->sharing);
}

size_t graph_own_bytes(const struct graph *g)
{
    return g->fork != NULL ? g->fork->bytes : g->version.bytes;
}

/* After a commit in a fork: the fork takes over the newly allocated blocks. Of the replaced blocks
 * only its own become garbage, since the others belong to the original graph. */
static void adopt_blocks(struct fork *f, struct gheap *h)
{
    /* A commit skips one serial number, so add a placeholder. */
    const struct gblock_ref gap = {.block = NULL};
    buf_add_bytes(&f->blocks, buf_bytes(&h->fresh));
    buf_add(&f->blocks, &gap, sizeof gap);
    f->bytes += h->fresh_bytes;
    struct gblock_ref *own = (void *)f->blocks.data, *retired = (void *)h->retired.data;
    for (size_t i = 0; i < h->retired.len / sizeof *retired; i++) {
        uint64_t serial = retired[i].block->serial;
        if (serial < f->first_serial) {
            retired[i] = gap;
        } else {
            own[serial - f->first_serial] = gap;
            f->bytes -= retired[i].bytes;
        }
    }
}

/* Turns a fork into an empty graph whose own blocks are garbage. It reads none of the original
 * graph's blocks. */
static void end_fork(struct graph *g)
{
    discard(g, &g->fork->blocks, 0);
    buf_free(&g->fork->changes);
    unlink_fork(g->fork);
    mem_free(MEM_EXEC, g->fork, sizeof *g->fork);
    g->fork = NULL;
    g->version = (struct gversion){.serial = 0};
}

bool graph__derived_changed(struct graph *g, struct gderived *d, uint32_t id)
{
    const struct derived_change change = {.content = d, .id = id};
    if (g->fork != NULL) buf_add(&g->fork->changes, &change, sizeof change);
    return gderived_changed(d, id);
}

void graph_repeat_changes(const struct graph_txn *t, struct gderived *d)
{
    const struct fork *f = t->graph->fork;
    if (f == NULL) return;
    const struct derived_change *changes = (const void *)f->changes.data;
    for (size_t i = 0; i < f->changes.len / sizeof *changes; i++)
        if (changes[i].content == d) (void)gderived_changed(d, changes[i].id);
}

/* ---- derived indexes */

uint64_t graph_txn_number(const struct graph_txn *t)
{
    return t->number;
}

void graph__adopt_derived(struct graph *g, struct gderived *d, uint32_t index)
{
    struct derived *link = mem_alloc(MEM_ENGINE, sizeof *link);
    *link = (struct derived){.next = g->derived, .content = d, .index = index};
    g->derived = link;
}

static bool is_current(const struct graph *g, const struct derived *d)
{
    const union gslot *slot = gslots_find(&g->version.indexes, d->index);
    return slot != NULL && slot->index.definition->index.derived == d->content;
}

static void free_dropped_derived(struct graph *g)
{
    for (struct derived **link = &g->derived; *link != NULL;) {
        struct derived *d = *link;
        if (is_current(g, d)) {
            link = &d->next;
            continue;
        }
        *link = d->next;
        gderived_free(d->content);
        mem_free(MEM_ENGINE, d, sizeof *d);
    }
}

size_t graph_derived_bytes(const struct graph *g)
{
    size_t bytes = 0;
    for (const struct derived *d = g->derived; d != NULL; d = d->next)
        bytes += gderived_bytes(d->content);
    return bytes;
}

void graph_charge_derived(struct graph *g, uint64_t tenant)
{
    for (const struct derived *d = g->derived; d != NULL; d = d->next)
        gderived_charge(d->content, tenant);
}

bool graph_set_derived_due(struct graph *g, bool is_due)
{
    if (g->derived == NULL || g->fork != NULL) return false;
    g->derived_due = is_due;
    return true;
}

void graph_request_upkeep(const struct graph_txn *t)
{
    t->graph->derived_due = t->graph->shedding_due = t->graph->fork == NULL;
}

static bool shed_some(struct graph *g)
{
    for (const struct derived *d = g->derived; g->shedding_due && d != NULL; d = d->next)
        if (gderived_shed_some(d->content)) return true;
    g->shedding_due = false;
    return false;
}

bool graph_needs_upkeep(const struct graph *g)
{
    return g->garbage != NULL || g->shedding_due || (g->derived_due && g->writers == 0);
}

bool graph_upkeep(struct graph *g, uint32_t budget_us)
{
    if (!collect(g, (int64_t)budget_us * FREES_PER_US) || shed_some(g)) return true;
    if (!graph_needs_upkeep(g)) return false;
    struct gctx c = {.txn = graph_begin(g, false)};
    g->derived_due = false;
    for (struct derived *d = g->derived; d != NULL && !g->derived_due; d = d->next)
        g->derived_due = is_current(g, d) && gderived_work(d->content, &c, budget_us);
    graph_end(c.txn);
    gctx_free(&c);
    return g->derived_due || g->shedding_due;
}

/* ---- Compaction. A graph may never be out of use. A block then gives way to an equal copy in all
 * versions that have a future, and the open transactions keep the original until they end. */

/* Only workspaces pay for what their transactions keep, and each transaction keeps a limited amount. */
static bool may_replace(const struct graph *g)
{
    const struct graph_txn *oldest = g->newest;
    if (oldest == NULL) return true;
    while (oldest->older != NULL)
        oldest = oldest->older;
    return oldest->tenant != 0 &&
           g->moved_bytes - oldest->moved_before < min_u64(headroom_reserve(), headroom_gap()) / 8;
}

static bool may_commit(const struct graph_txn *t)
{
    return t->writes && graph_can_commit(t);
}

/* Such a block will be freed by its address if the writer commits. */
static bool is_retired_by_writer(const struct graph *g, const struct gpart *part)
{
    for (const struct graph_txn *t = g->newest; t != NULL; t = t->older)
        if (may_commit(t) && !graph__has_part(&t->now, part)) return true;
    return false;
}

/* A fork's transactions never pause, so none is open. */
static void replace_in_forks(struct sharing *s, const struct gpart *part, struct gblock *copy)
{
    pthread_mutex_lock(&s->lock);
    for (struct graph *f = s->forks; f != NULL; f = f->fork->next)
        graph__replace_part(&f->version, part, copy);
    pthread_mutex_unlock(&s->lock);
}

static void replace(struct graph *g, const struct gpart *part)
{
    if (part->ref.block == NULL || is_retired_by_writer(g, part)) return;
    struct gblock *copy = mem_copy_to_move(MEM_ENGINE, part->ref.block, part->ref.bytes);
    if (copy == NULL) return;
    graph__replace_part(&g->version, part, copy);
    for (struct graph_txn *t = g->newest; t != NULL; t = t->older)
        if (may_commit(t)) graph__replace_part(&t->now, part, copy);
    if (g->sharing != NULL) replace_in_forks(g->sharing, part, copy);
    keep_or_free(g->newest, part->ref);
    g->moved_bytes += part->ref.bytes;
}

static bool is_in_use(const struct graph *g)
{
    return g->newest != NULL || (g->sharing != NULL && g->sharing->references > 1);
}

static bool compact_in_use(struct graph *g, uint64_t at[static 2])
{
    struct gpart part;
    bool has_more = may_replace(g) && graph__next_part(&g->version, at, &part);
    if (has_more) replace(g, &part);
    return has_more;
}

static bool compact_version(struct graph **graph, uint64_t at[static 2])
{
    struct graph *g = *graph;
    if (is_in_use(g)) return compact_in_use(g, at);
    if (at[0] == 0 && at[1] == 0 && !graph_is_shared(g)) g = *graph = mem_move(g, sizeof *g);
    return graph__compact(&g->version, at);
}

/* From this value on, at[0] counts two stages for each derived index. */
#define DERIVED_STAGES (UINT64_C(1) << 63)

/* A graph that is not in use has only current indexes. */
static struct derived *move_derived(struct graph *g, struct derived *d)
{
    d->content = gderived_move(d->content);
    graph__slot(&g->version.indexes, d->index)->index.definition->index.derived = d->content;
    return mem_move(d, sizeof *d);
}

static bool compact_derived(struct graph *g, uint64_t at[static 2])
{
    struct derived **link = &g->derived;
    for (uint64_t i = (at[0] - DERIVED_STAGES) / 2; *link != NULL && i > 0; i--)
        link = &(*link)->next;
    if (*link == NULL) return false;
    if (at[0] % 2 == 0 && at[1] == 0 && !is_in_use(g)) *link = move_derived(g, *link);
    const struct derived *d = *link;
    if ((at[0] % 2 == 0 ? gderived_compact_entries : gderived_compact_terms)(d->content, &at[1]))
        return true;
    at[0]++;
    at[1] = 0;
    return true;
}

bool graph_compact(struct graph **graph, uint64_t at[static 2])
{
    if ((*graph)->fork != NULL) return false;
    if (at[0] >= DERIVED_STAGES) return compact_derived(*graph, at);
    if (compact_version(graph, at)) return true;
    at[0] = DERIVED_STAGES;
    at[1] = 0;
    return (*graph)->derived != NULL;
}

/* ---- Freeing a graph */

static bool free_node(union gslot *slot, int64_t *budget)
{
    if (!gtree_free_slice(&slot->node.hops, budget)) return false;
    gblock_free(&slot->node.record->head, grecord_bytes(slot->node.record));
    return true;
}

static bool free_edge(union gslot *slot, int64_t *budget)
{
    struct grecord *r = graph__slot_record(slot, true);
    (void)budget;
    if (r != NULL) gblock_free(&r->head, grecord_bytes(r));
    return true;
}

static bool free_name(union gslot *slot, int64_t *budget)
{
    (void)budget;
    gblock_free(&slot->name.text->head, sizeof(struct gname) + slot->name.text->len);
    return true;
}

static bool free_index(union gslot *slot, int64_t *budget)
{
    struct gdefinition *d = slot->index.definition;
    if (!gtree_free_slice(&slot->index.entries, budget)) return false;
    gblock_free(&d->head, sizeof *d + d->options_len);
    return true;
}

static bool free_size(union gslot *slot, int64_t *budget)
{
    (void)slot, (void)budget;
    return true;
}

static bool free_version(struct gversion *v, int64_t budget)
{
    for (uint32_t i = 0; i < COUNT_OF(v->names); i++)
        if (!gslots_free_slice(&v->names[i], &budget, free_name) ||
            !gtree_free_slice(&v->names_by_hash[i], &budget))
            return false;
    return gslots_free_slice(&v->entities[0], &budget, free_node) &&
           gslots_free_slice(&v->entities[1], &budget, free_edge) &&
           gslots_free_slice(&v->indexes, &budget, free_index) &&
           gslots_free_slice(&v->index_sizes, &budget, free_size) &&
           gtree_free_slice(&v->labelled, &budget);
}

void graph_retain(struct graph *g)
{
    g->references++;
}

bool graph_is_shared(const struct graph *g)
{
    return g->references > 1;
}

bool graph_release(struct graph *g, uint32_t max)
{
    if (g->references > 1) {
        g->references--;
        return true;
    }
    assert(g->newest == NULL);
    if (g->fork != NULL) end_fork(g);
    if (!collect(g, max) || !free_version(&g->version, max)) return false;
    free_dropped_derived(g);
    pin_release(&g->unkeyed);
    stop_sharing(g->sharing);
    mem_free(MEM_ENGINE, g, sizeof *g);
    return true;
}

/* ---- transactions */

struct graph_txn *graph_begin(struct graph *g, bool writes)
{
    struct graph_txn *t = mem_zalloc(MEM_EXEC, sizeof *t);
    t->now = t->base = g->version;
    t->graph = g;
    t->writes = writes;
    t->older = g->newest;
    if (t->older != NULL) t->older->newer = t;
    g->newest = t;
    t->number = ++g->begun;
    t->moved_before = g->moved_bytes;
    for (const struct derived *d = g->derived; d != NULL; d = d->next)
        gderived_txn_begins(d->content, t->number);
    g->writers += writes;
    gheap_init(&t->heap, t->base.serial);
    grecord_draft_init(&t->draft);
    buf_init(&t->kept, MEM_EXEC);
    buf_init(&t->effect, MEM_EXEC);
    gheap_init(&t->deleted_pages, 0);
    buf_init(&t->unchecked, MEM_EXEC);
    return t;
}

void graph_charge_txn(struct graph_txn *t, uint64_t tenant)
{
    t->tenant = tenant;
}

void graph_charge_unkeyed(struct graph *g, uint64_t tenant)
{
    for (const struct graph_txn *t = g->newest; tenant == 0 && t != NULL; t = t->older)
        tenant = t->tenant;
    if (g->unkeyed.bytes == 0) pin_add(&g->unkeyed, tenant, graph_own_bytes(g));
}

void graph_take_pin(struct graph *g, struct pin *p)
{
    assert(g->unkeyed.bytes == 0);
    g->unkeyed = *p;
    p->bytes = 0;
}

bool graph_has_writer(const struct graph *g)
{
    return g->writers > 0;
}

bool graph__charge(struct gctx *c)
{
    struct graph_txn *t = c->txn;
    assert(t->writes);
    size_t bytes = t->heap.fresh_bytes + t->heap.fresh.len + t->heap.retired.len + t->effect.len +
                   t->deleted_pages.fresh_bytes + t->unchecked.len;
    c->bytes += bytes - t->charged;
    t->charged = bytes;
    c->fresh_bytes = t->heap.fresh_bytes;
    /* Uncommitted pages count against the work budget, so that no key is evicted for them. */
    if (c->fresh_bytes > c->fresh_counted + WORK_STEP_BYTES / 4) {
        budget_count_as_work((int64_t)(c->fresh_bytes - c->fresh_counted));
        c->fresh_counted = c->fresh_bytes;
    }
    if (unlikely(t->outgrows_indexes) && !t->replays) return gderived_refuse(c);
    if (!gctx_fits(c, 0, "write in smaller batches")) return false;
    return gctx_work(c, WORK_PER_WRITE);
}

bool graph_can_commit(const struct graph_txn *t)
{
    return t->base.serial == t->graph->version.serial;
}

void graph_commit(struct graph_txn *t)
{
    assert(graph_can_commit(t));
    t->now.serial += t->heap.fresh.len / sizeof(struct gblock_ref) + 1;
    t->now.bytes += t->heap.fresh_bytes - t->heap.retired_bytes;
    t->graph->version = t->now;
    stop_sharing(t->graph->sharing);
    t->graph->sharing = NULL;
    if (t->graph->fork != NULL) adopt_blocks(t->graph->fork, &t->heap);
    t->seen_from = t->graph->begun + 1;
    for (const struct derived *d = t->graph->derived; t->replays && d != NULL; d = d->next)
        gderived_graph_has(d->content,
                           (uint64_t)t->now.entities[0].count + t->now.entities[1].count);
}

static void end_writer(struct graph *g, struct graph_txn *t)
{
    g->writers--;
    g->derived_due = g->derived != NULL && g->fork == NULL;
    if (t->seen_from != 0) {
        discard(g, &t->heap.retired, t->seen_from);
        buf_free(&t->heap.fresh);
    } else {
        discard(g, &t->heap.fresh, 0);
        buf_free(&t->heap.retired);
    }
    buf_free(&t->avoided_ids[0]);
    buf_free(&t->avoided_ids[1]);
    grecord_draft_free(&t->draft);
    buf_free(&t->effect);
    discard(g, &t->deleted_pages.fresh, 0);
    buf_free(&t->unchecked);
}

static void end_txn(struct graph_txn *t, int64_t frees)
{
    struct graph *g = t->graph;
    *(t->newer != NULL ? &t->newer->older : &g->newest) = t->older;
    if (t->older != NULL) t->older->newer = t->newer;
    for (const struct derived *d = g->derived; t->older == NULL && d != NULL; d = d->next)
        gderived_txns_ended(d->content, t->newer != NULL ? t->newer->number : UINT64_MAX);
    discard(g, &t->kept, t->number);
    pin_release(&t->kept_bytes);
    if (t->writes) end_writer(g, t);
    mem_free(MEM_EXEC, t, sizeof *t);
    collect(g, frees);
    if (g->newest == NULL) free_dropped_derived(g);
}

void graph_end(struct graph_txn *t)
{
    end_txn(t, FREES_AT_END);
}

void graph_end_in_one_step(struct graph_txn *t)
{
    size_t refs = t->heap.fresh.len + t->heap.retired.len + t->deleted_pages.fresh.len;
    end_txn(t, FREES_AT_END + (int64_t)(refs / sizeof(struct gblock_ref)));
}

struct bytes graph_effect(const struct graph_txn *t)
{
    return t->effect.len > 0 ? buf_bytes(&t->effect) : BYTES_LIT("");
}

uint64_t graph_counter(const struct graph_txn *t, enum graph_counter counter)
{
    return t->counters[counter];
}
