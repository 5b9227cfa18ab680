/* engines/search/vector/saved.c: saves the graph's nodes as records, and rebuilds a graph from them
 * in background slices (engines/search/vector/FORMAT.md).
 *
 * During a rebuild the vectors wait in the members' tails. It makes four passes over the records.
 * The first validates them and counts those whose vector is present. The second takes those vectors
 * out of the tails. The third gives them their links. The fourth looks for nodes with few incoming
 * links. Until the end the graph has no entry point, so searches scan all vectors. Every member
 * makes each pass over all records, for its own vectors, and the last one to finish a pass wakes
 * the others for the next. */
#include "engines/search/vector/saved.h"

#include "engines/search/vector/graph.h"
#include "shard/base/mem.h"

#define STEP_RECORDS 16u
/* If a smaller share of the saved nodes is still present, their links make a poor graph and are not
 * used. */
#define KEPT_SHARE_MIN 0.6
#define NO_NAME UINT32_MAX /* This name length marks a removed node that others still link to. */

struct __attribute__((packed))
head { /* A record's head. The name follows, and for each level a 16-bit count and that many ids. */
    uint32_t id, print, name_len;
    uint8_t level, has_floats;
};

/* ---- Writing a saved graph. */

bool vectors_have_graph(const struct vectors *v)
{
    return v->graph->entry != NO_NODE;
}

uint32_t vectors_linked(const struct vectors *v)
{
    return v->graph->linked;
}

bool vectors_save(const struct vectors *v, uint32_t *cursor, uint32_t most, vector_name_of *name_of,
                  struct buf *out)
{
    for (; *cursor < store_own_count(&v->store); ++*cursor) {
        uint32_t id = store_own(&v->store, *cursor);
        struct node *n = store_node(&v->store, id);
        uint8_t state = n->state;
        if (most-- == 0) return true;
        if (state != NODE_LINKED && state != NODE_DEAD && state != NODE_LEFT) continue;
        bool lives = node_has_doc(n);
        struct bytes name = lives ? name_of(v->opts.ctx, store_doc(&v->store, id)) : BYTES_LIT("");
        const struct head h = {id, store_rest(&v->store, n)->print,
                               lives ? (uint32_t)name.len : NO_NAME, (uint8_t)node_level(n),
                               node_has_floats(n)};
        buf_add(out, &h, sizeof h);
        buf_add_bytes(out, name);
        for (uint32_t level = 0, count; level <= h.level; level++) {
            const node_link *links = links_of(v, n, level, &count);
            buf_add(out, &(uint16_t){(uint16_t)count}, sizeof(uint16_t));
            for (uint32_t i = 0; i < count; i++)
                buf_add(out, &(uint32_t){links[i]}, sizeof(uint32_t));
        }
    }
    return false;
}

/* ---- Reading a saved graph. */

struct saved_node {
    struct head head;
    struct bytes name;
    struct bytes links[LEVEL_MAX + 1];
};

struct saved_id {
    _Atomic uint64_t at;   /* The offset + 1 of the first record with this id, or 0. */
    _Atomic uint32_t node; /* The restored node's number + 1, or 0 if no member has its vector. */
};

struct restore {
    struct buf records;
    vector_doc_of *doc_of;
    uint32_t linked;
    uint64_t count; /* The first member to read the records sets `count` and `ids_count`. */
    uint32_t ids_count;
    struct saved_id *ids;
    uint64_t kept; /* `kept` and `finished` are changed under the graph's lock. */
    uint32_t finished;
    bool is_damaged;
};

/* Reads a record and advances *at. Returns false if it is damaged. */
static bool read_record(const struct restore *r, size_t *at, struct saved_node *out)
{
    struct bytes from = bytes_view(r->records.data + *at, r->records.len - *at), part;
    if (!bytes_take(&from, sizeof out->head, &part)) return false;
    memcpy(&out->head, part.data, sizeof out->head);
    if (out->head.level > LEVEL_MAX || out->head.id >= STORE_NODES_MAX ||
        !bytes_take(&from, out->head.name_len == NO_NAME ? 0 : out->head.name_len, &out->name))
        return false;
    for (uint32_t level = 0; level <= out->head.level; level++) {
        uint16_t count;
        if (!bytes_take(&from, sizeof count, &part)) return false;
        memcpy(&count, part.data, sizeof count);
        if (!bytes_take(&from, count * sizeof(uint32_t), &out->links[level])) return false;
    }
    *at = r->records.len - from.len;
    return true;
}

/* Returns the unlinked node whose document and vector match the saved record, or NO_NODE. */
static uint32_t node_for(const struct vectors *v, const struct saved_node *s)
{
    uint32_t doc =
        s->head.name_len == NO_NAME ? UINT32_MAX : v->graph->restore->doc_of(v->opts.ctx, s->name);
    uint32_t id = doc == UINT32_MAX ? NO_NODE : store_find(&v->store, doc);
    if (id == NO_NODE) return NO_NODE;
    const struct node *n = store_node(&v->store, id);
    return n->state == NODE_TAIL && store_rest(&v->store, n)->print == s->head.print ? id : NO_NODE;
}

static void claim(struct vectors *v, const struct saved_node *s, size_t at)
{
    struct saved_id *saved = &v->graph->restore->ids[s->head.id];
    /* If an id is repeated, its first record counts. All members read in the same order, so they
     * agree. */
    if (saved->at == 0) saved->at = at + 1;
    uint32_t id = saved->at == at + 1 ? node_for(v, s) : NO_NODE;
    if (id == NO_NODE) return;
    struct node *n = store_node(&v->store, id);
    saved->node = id + 1;
    tail_remove(v, id);
    /* Overflow the ring of recent nodes, so that searches whose traversal began earlier fall back
     * to a scan. */
    v->departures += RECENT_MAX + 1;
    v->restored++;
    graph_raise(v, n, s->head.level);
    if (s->head.has_floats) (void)floats_fetch(v, n);
    pthread_mutex_lock(&v->graph->lock);
    n->state = NODE_LINKED;
    v->graph->linked++;
    heir_offer(v, id);
    pthread_mutex_unlock(&v->graph->lock);
}

/* Returns NULL if the link names no record. */
static const struct saved_id *target_of(const struct restore *r, struct bytes links, size_t i)
{
    uint32_t id;
    memcpy(&id, links.data + i * sizeof id, sizeof id);
    return id < r->ids_count && r->ids[id].at != 0 ? &r->ids[id] : NULL;
}

static bool add_link(struct vectors *v, uint32_t id, uint32_t level, const struct saved_id *to)
{
    uint32_t other = to != NULL ? to->node - 1 : NO_NODE;
    return other != NO_NODE && other != id && node_level(store_node(&v->store, other)) >= level &&
           links_add(v, store_node(&v->store, id), level, other);
}

/* Restores a node's links on one level. A link to a node that no longer exists is replaced by the
 * first of that node's neighbours that is not in the list yet. */
static void restore_links(struct vectors *v, uint32_t id, uint32_t level, struct bytes links)
{
    const struct restore *r = v->graph->restore;
    for (size_t i = 0; i < links.len / sizeof id; i++)
        (void)add_link(v, id, level, target_of(r, links, i));
    for (size_t i = 0; i < links.len / sizeof id; i++) {
        const struct saved_id *to = target_of(r, links, i);
        struct saved_node gone;
        size_t at = to != NULL ? to->at - 1 : 0;
        if (to == NULL || to->node != 0 || !read_record(r, &at, &gone) || gone.head.level < level)
            continue;
        for (size_t j = 0; j < gone.links[level].len / sizeof id; j++)
            if (add_link(v, id, level, target_of(r, gone.links[level], j))) break;
    }
    v->compared += links.len / sizeof id;
}

static void restore_one(struct vectors *v, const struct saved_node *s, size_t at)
{
    struct restore *r = v->graph->restore;
    enum restore_stage stage = v->graph->restore_stage;
    if (stage == RESTORE_COUNTS) {
        v->restore_kept += node_for(v, s) != NO_NODE;
        if (v->store.seat > 0) return;
        r->count++;
        if (s->head.id >= r->ids_count) r->ids_count = s->head.id + 1;
        return;
    }
    if (stage == RESTORE_CLAIMS) claim(v, s, at);
    uint32_t id = r->ids[s->head.id].at == at + 1 ? r->ids[s->head.id].node - 1 : NO_NODE;
    if (id == NO_NODE || store_seat(&v->store, id) != v->store.seat) return;
    for (uint32_t level = 0; stage == RESTORE_LINKS && level <= s->head.level; level++)
        restore_links(v, id, level, s->links[level]);
    if (stage == RESTORE_STRAYS && store_node(&v->store, id)->known <= 1) stray_add(v, id);
}

/* Called when all members have finished a stage of the restore. Returns the next stage. */
static enum restore_stage next_stage(struct graph *g)
{
    struct restore *r = g->restore;
    if (g->restore_stage == RESTORE_STRAYS) {
        g->entry = g->heir;
        /* Trigger a repair, which makes sure that all nodes are reachable. */
        g->unproven = g->linked;
        return RESTORE_NONE;
    }
    if (g->restore_stage != RESTORE_COUNTS) return g->restore_stage + 1;
    uint64_t nodes = r->count > r->linked ? r->count : r->linked;
    if (r->is_damaged || (double)r->kept < KEPT_SHARE_MIN * (double)nodes ||
        r->ids_count > 64 * r->count + 65536)
        return RESTORE_NONE;
    r->ids = mem_zalloc(MEM_ENGINE, r->ids_count * sizeof *r->ids);
    return RESTORE_CLAIMS;
}

/* The caller holds the graph's lock. */
static void enter_stage(struct graph *g, enum restore_stage stage)
{
    if (stage == RESTORE_NONE) restore_free(g);
    g->restore_stage = stage;
    g->restore_turn++;
    graph_wake_all(g);
}

static void finish_pass(struct vectors *v, bool is_damaged)
{
    struct graph *g = v->graph;
    struct restore *r = g->restore;
    pthread_mutex_lock(&g->lock);
    v->restore_turn = g->restore_turn;
    r->kept += v->restore_kept;
    v->restore_at = v->restore_kept = 0;
    r->is_damaged |= is_damaged;
    if (++r->finished % g->seats == 0) enter_stage(g, next_stage(g));
    pthread_mutex_unlock(&g->lock);
}

/* A true result stays true after the lock is released, because a stage ends only when this member
 * has finished it. */
bool restore_wanted(const struct vectors *v)
{
    if (v->graph->restore_stage == RESTORE_NONE) return false;
    pthread_mutex_lock(&v->graph->lock);
    bool wanted =
        v->graph->restore_stage != RESTORE_NONE && v->restore_turn != v->graph->restore_turn;
    pthread_mutex_unlock(&v->graph->lock);
    return wanted;
}

void restore_step(struct vectors *v)
{
    const struct restore *r = v->graph->restore;
    centre_choose(v);
    for (uint32_t i = 0; i < STEP_RECORDS; i++) {
        struct saved_node s;
        size_t at = v->restore_at;
        v->compared += 4;
        if (at == r->records.len || !read_record(r, &v->restore_at, &s)) {
            finish_pass(v, at < r->records.len);
            return;
        }
        restore_one(v, &s, at);
    }
}

void restore_free(struct graph *g)
{
    struct restore *r = g->restore;
    if (r == NULL) return;
    buf_free(&r->records);
    mem_free(MEM_ENGINE, r->ids, r->ids_count * sizeof *r->ids);
    mem_free(MEM_ENGINE, r, sizeof *r);
    g->restore = NULL;
}

void vectors_hold(struct vectors *v, bool on)
{
    v->is_held = on;
}

void vectors_restore(struct vectors *v, struct buf *records, uint32_t linked, vector_doc_of *doc_of)
{
    struct graph *g = v->graph;
    pthread_mutex_lock(&g->lock);
    bool is_idle = g->entry == NO_NODE && g->linked == 0 && g->dead == 0 && g->unproven == 0 &&
                   g->readers[0] + g->readers[1] == 0 && !g->upkeep_is_open && g->restore == NULL;
    if (is_idle && vectors_team_is_whole(v) && g->is_centred && !v->opts.flat && records->len > 0) {
        g->restore = mem_alloc(MEM_ENGINE, sizeof *g->restore);
        *g->restore = (struct restore){.records = *records, .doc_of = doc_of, .linked = linked};
        g->heir = NO_NODE;
        enter_stage(g, RESTORE_COUNTS);
    } else {
        buf_free(records);
    }
    pthread_mutex_unlock(&g->lock);
    buf_init(records, MEM_ENGINE);
}

uint64_t vectors_restored(const struct vectors *v)
{
    return v->restored;
}
