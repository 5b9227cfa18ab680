/* engines/search/vector/saved.c: writes the records of nodes, and makes a graph of them in the owner's background slices
 * (docs/internals/formats/vector-graphs.md).
 *
 * The vectors wait in the tail meanwhile. A first pass checks the records and counts those whose vector is there, a second takes
 * these out of the tail, a third gives them their links, and a fourth looks for those that few link to. Until the end the graph
 * has no entry, so searches look at all vectors. */
#include "engines/search/vector/saved.h"

#include "engines/search/vector/graph.h"
#include "shard/base/mem.h"

#define STEP_RECORDS 16u
#define KEPT_SHARE_MIN                                                                             \
    0.6 /* of the saved nodes: with fewer, the links that are left make a poor graph */
#define NO_NAME UINT32_MAX /* of a removed node, which others still link to */

struct __attribute__((packed))
head { /* of a record; then the name, and for each level a count of 16 bits and as many ids */
    uint32_t id, print, name_len;
    uint8_t level, has_floats;
};

/* ---- writing */

bool vectors_have_graph(const struct vectors *v)
{
    return v->entry != NO_NODE;
}

bool vectors_save(const struct vectors *v, uint32_t *cursor, uint32_t most, vector_name_of *name_of,
                  struct buf *out)
{
    for (uint32_t id; (id = store_next(&v->store, *cursor)) != NO_NODE; *cursor = id + 1) {
        struct node *n = store_node(&v->store, id);
        if (most-- == 0) return true;
        if (n->state != NODE_LINKED && n->state != NODE_DEAD && n->state != NODE_LEFT) continue;
        bool lives = n->state == NODE_LINKED;
        struct bytes name = lives ? name_of(v->opts.ctx, store_doc(&v->store, id)) : BYTES_LIT("");
        const struct head h = {id, store_rest(&v->store, n)->print,
                               lives ? (uint32_t)name.len : NO_NAME, n->level, n->has_floats};
        buf_add(out, &h, sizeof h);
        buf_add_bytes(out, name);
        for (uint32_t level = 0, count; level <= n->level; level++) {
            const uint32_t *links = links_of(v, n, level, &count);
            buf_add(out, &(uint16_t){(uint16_t)count}, sizeof(uint16_t));
            buf_add(out, links, count * sizeof *links);
        }
    }
    return false;
}

/* ---- reading */

struct saved_node {
    struct head head;
    struct bytes name;
    struct bytes links[LEVEL_MAX + 1];
};

struct saved_id {
    uint64_t at; /* of its record, plus 1; 0: there is none */
    uint32_t node;
};

struct restore {
    enum { COUNTS, CLAIMS, LINKS, STRAYS } stage;
    struct buf records;
    vector_doc_of *doc_of;
    size_t at;
    uint64_t count, kept;
    uint32_t ids_count, entry;
    struct saved_id *ids;
};

static bool take(struct bytes *from, size_t len, struct bytes *out)
{
    if (from->len < len) return false;
    *out = bytes_view(from->data, len);
    *from = bytes_view(from->data + len, from->len - len);
    return true;
}

/* Moves *at behind the record. False: it is damaged. */
static bool read_record(const struct restore *r, size_t *at, struct saved_node *out)
{
    struct bytes from = bytes_view(r->records.data + *at, r->records.len - *at), part;
    if (!take(&from, sizeof out->head, &part)) return false;
    memcpy(&out->head, part.data, sizeof out->head);
    if (out->head.level > LEVEL_MAX || out->head.id >= STORE_NODES_MAX ||
        !take(&from, out->head.name_len == NO_NAME ? 0 : out->head.name_len, &out->name))
        return false;
    for (uint32_t level = 0; level <= out->head.level; level++) {
        uint16_t count;
        if (!take(&from, sizeof count, &part)) return false;
        memcpy(&count, part.data, sizeof count);
        if (!take(&from, count * sizeof(uint32_t), &out->links[level])) return false;
    }
    *at = r->records.len - from.len;
    return true;
}

/* The node that waits with this very vector; NO_NODE: there is none. */
static uint32_t node_for(const struct vectors *v, const struct saved_node *s)
{
    uint32_t doc =
        s->head.name_len == NO_NAME ? UINT32_MAX : v->restore->doc_of(v->opts.ctx, s->name);
    uint32_t id = doc == UINT32_MAX ? NO_NODE : store_find(&v->store, doc);
    if (id == NO_NODE) return NO_NODE;
    const struct node *n = store_node(&v->store, id);
    return n->state == NODE_TAIL && store_rest(&v->store, n)->print == s->head.print ? id : NO_NODE;
}

static void claim(struct vectors *v, const struct saved_node *s, size_t at)
{
    struct restore *r = v->restore;
    if (r->ids[s->head.id].at != 0) return;
    uint32_t id = node_for(v, s);
    r->ids[s->head.id] = (struct saved_id){.at = at + 1, .node = id};
    if (id == NO_NODE) return;
    struct node *n = store_node(&v->store, id);
    tail_remove(v, id);
    n->state = NODE_LINKED;
    v->linked++;
    graph_raise(v, n, s->head.level);
    if (s->head.has_floats) (void)floats_fetch(v, n);
    if (r->entry == NO_NODE || n->level > store_node(&v->store, r->entry)->level) r->entry = id;
}

/* NULL: the link names no record. */
static const struct saved_id *target_of(const struct restore *r, struct bytes links, size_t i)
{
    uint32_t id;
    memcpy(&id, links.data + i * sizeof id, sizeof id);
    return id < r->ids_count && r->ids[id].at != 0 ? &r->ids[id] : NULL;
}

static bool add_link(struct vectors *v, uint32_t id, uint32_t level, const struct saved_id *to)
{
    struct node *n = store_node(&v->store, id);
    uint32_t count, *links = links_of(v, n, level, &count);
    if (to == NULL || to->node == NO_NODE || to->node == id || count == links_most(v, level) ||
        store_node(&v->store, to->node)->level < level)
        return false;
    for (uint32_t i = 0; i < count; i++)
        if (links[i] == to->node) return false;
    links[count] = to->node;
    links_set_count(v, n, level, count + 1);
    if (level == 0) graph_know(v, &to->node, 1, 1);
    return true;
}

/* In the place of a node that is gone comes the first of its neighbours that is not linked yet. */
static void restore_links(struct vectors *v, uint32_t id, uint32_t level, struct bytes links)
{
    const struct restore *r = v->restore;
    for (size_t i = 0; i < links.len / sizeof id; i++)
        (void)add_link(v, id, level, target_of(r, links, i));
    for (size_t i = 0; i < links.len / sizeof id; i++) {
        const struct saved_id *to = target_of(r, links, i);
        struct saved_node gone;
        size_t at = to != NULL ? to->at - 1 : 0;
        if (to == NULL || to->node != NO_NODE || !read_record(r, &at, &gone) ||
            gone.head.level < level)
            continue;
        for (size_t j = 0; j < gone.links[level].len / sizeof id; j++)
            if (add_link(v, id, level, target_of(r, gone.links[level], j))) break;
    }
    v->compared += links.len / sizeof id;
}

static void restore_one(struct vectors *v, const struct saved_node *s, size_t at)
{
    struct restore *r = v->restore;
    if (r->stage == COUNTS) {
        r->count++;
        r->kept += node_for(v, s) != NO_NODE;
        if (s->head.id >= r->ids_count) r->ids_count = s->head.id + 1;
        return;
    }
    if (r->stage == CLAIMS) claim(v, s, at);
    uint32_t id = r->ids[s->head.id].at == at + 1 ? r->ids[s->head.id].node : NO_NODE;
    for (uint32_t level = 0; id != NO_NODE && r->stage == LINKS && level <= s->head.level; level++)
        restore_links(v, id, level, s->links[level]);
    if (id == NO_NODE || r->stage != STRAYS) return;
    const struct node *n = store_node(&v->store, id);
    if (n->state == NODE_LINKED && n->known <= 1) stray_add(v, id);
}

/* A pass is through. False: so is the restore. */
static bool next_stage(struct vectors *v)
{
    struct restore *r = v->restore;
    if (r->stage == STRAYS) {
        v->entry = r->entry;
        v->top = r->entry == NO_NODE ? 0 : store_node(&v->store, r->entry)->level;
        v->unproven = v->linked; /* the repair sees to it that all can be reached */
        v->restored = v->linked;
        return false;
    }
    r->at = 0;
    if (r->stage++ != COUNTS) return true;
    if ((double)r->kept < KEPT_SHARE_MIN * (double)r->count || r->ids_count > 64 * r->count + 65536)
        return false;
    r->ids = mem_zalloc(MEM_ENGINE, r->ids_count * sizeof *r->ids);
    return true;
}

void restore_step(struct vectors *v)
{
    struct restore *r = v->restore;
    bool goes_on = true;
    for (uint32_t i = 0; goes_on && i < STEP_RECORDS; i++) {
        struct saved_node s;
        size_t at = r->at;
        v->compared += 4;
        goes_on = at == r->records.len ? next_stage(v) : read_record(r, &r->at, &s);
        if (goes_on && at < r->records.len) restore_one(v, &s, at);
    }
    if (!goes_on) restore_free(v);
}

void restore_free(struct vectors *v)
{
    struct restore *r = v->restore;
    if (r == NULL) return;
    buf_free(&r->records);
    mem_free(MEM_ENGINE, r->ids, r->ids_count * sizeof *r->ids);
    mem_free(MEM_ENGINE, r, sizeof *r);
    v->restore = NULL;
}

void vectors_hold(struct vectors *v, bool on)
{
    v->is_held = on;
}

void vectors_restore(struct vectors *v, struct buf *records, vector_doc_of *doc_of)
{
    v->is_held = false;
    if (v->entry == NO_NODE && v->restore == NULL && v->is_centred && !v->opts.flat &&
        records->len > 0) {
        v->restore = mem_alloc(MEM_ENGINE, sizeof *v->restore);
        *v->restore = (struct restore){.records = *records, .doc_of = doc_of, .entry = NO_NODE};
    } else {
        buf_free(records);
    }
    buf_init(records, MEM_ENGINE);
}

uint64_t vectors_restored(const struct vectors *v)
{
    return v->restored;
}
