/* engines/graph/procedures/links.c: saves and restores the HNSW links of a vector index, on the
 * graph's shard. The links are saved before the entities, so a loading index knows early that it
 * need not compute them. A vector is identified by its entity's id. */
#include "engines/graph/procedures/derived_priv.h"

#include "engines/search/vector/saved.h"

#define NODES_AT_ONCE 128u
#define SAVED_ALL UINT64_MAX

struct head {
    uint64_t entities;
    uint32_t linked;
} __attribute__((packed));

static struct bytes name_of(void *index, uint32_t id)
{
    struct gderived *d = index;
    d->links.name = id;
    return bytes_view(&d->links.name, sizeof id);
}

static uint32_t id_of(void *index, struct bytes name)
{
    uint32_t id = UINT32_MAX;
    (void)index;
    if (name.len == sizeof id) memcpy(&id, name.data, sizeof id);
    return id;
}

bool gderived_save_links(struct gderived *d, uint64_t entities, uint64_t *cursor, struct buf *out)
{
    if (*cursor == SAVED_ALL || d->content != CONTENT_USABLE || !vectors_have_graph(d->vectors))
        return false;
    uint32_t at = (uint32_t)*cursor;
    buf_add(out, &(struct head){entities, vectors_linked(d->vectors)}, sizeof(struct head));
    *cursor = vectors_save(d->vectors, &at, NODES_AT_ONCE, name_of, out) ? at : SAVED_ALL;
    return true;
}

void gderived_take_links(struct gderived *d, struct bytes piece)
{
    struct head head;
    if (piece.len <= sizeof head || d->content != CONTENT_USABLE || vectors_have_graph(d->vectors))
        return;
    memcpy(&head, piece.data, sizeof head);
    d->links.awaited = head.entities;
    d->links.linked = head.linked;
    buf_add(&d->links.records, piece.data + sizeof head, piece.len - sizeof head);
    vectors_hold(d->vectors, true);
}

void gderived_graph_has(struct gderived *d, uint64_t entities)
{
    if (entities >= d->links.awaited) d->links.awaited = 0;
}

bool gderived__restore_links(struct gderived *d)
{
    if (d->links.records.len == 0 || d->links.awaited > 0) return false;
    vectors_restore(d->vectors, &d->links.records, d->links.linked, id_of);
    vectors_hold(d->vectors, false);
    buf_free(&d->links.records);
    buf_init(&d->links.records, MEM_ENGINE);
    return true;
}
