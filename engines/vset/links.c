/* engines/vset/links.c: saving and restoring the graph links of a set, on the set's shard. Links
 * are written before the elements, so that a loading set knows early that it need not build the
 * graph. */
#include "engines/vset/links.h"

#include "engines/search/vector/saved.h"
#include "engines/vset/effects.h"

#define NODES_AT_ONCE 64u
#define SAVED_ALL UINT64_MAX

struct head {
    uint32_t elements, linked;
};

static struct bytes name_of(void *set, uint32_t number)
{
    return vset_name(vset_at(set, number));
}

static uint32_t number_of(void *set, struct bytes name)
{
    const struct vset_element *e = vset_find(set, name);
    return e != NULL ? e->number : UINT32_MAX;
}

bool vset_links_save(struct vset *s, uint64_t *cursor, struct buf *out)
{
    if (s->index == NULL || !vectors_have_graph(s->index) || vset_find(s, VSET_LINKS_NAME) != NULL)
        *cursor = SAVED_ALL;
    if (*cursor == SAVED_ALL) return false;
    struct buf piece = {.tag = MEM_EXEC};
    uint32_t at = (uint32_t)*cursor;
    buf_add(&piece, &(struct head){s->frozen_count, vectors_linked(s->index)}, sizeof(struct head));
    *cursor = vectors_save(s->index, &at, NODES_AT_ONCE, name_of, &piece) ? at : SAVED_ALL;
    vset_effect_attributes(out, VSET_LINKS_NAME, buf_bytes(&piece));
    buf_free(&piece);
    return true;
}

void vset_links_take(struct vset *s, struct bytes piece)
{
    struct head head;
    if (piece.len <= sizeof head || (s->index != NULL && vectors_have_graph(s->index))) return;
    memcpy(&head, piece.data, sizeof head);
    s->links.missing =
        head.elements > s->names.count ? head.elements - (uint32_t)s->names.count : 0;
    s->links.linked = head.linked;
    buf_add(&s->links.records, piece.data + sizeof head, piece.len - sizeof head);
    if (s->index != NULL) vectors_hold(s->index, true);
}

bool vset_links_restore(struct vset *s)
{
    if (s->links.records.len == 0 || s->links.missing > 0) return false;
    if (s->index != NULL) {
        vectors_restore(s->index, &s->links.records, s->links.linked, number_of);
        vectors_hold(s->index, false);
    }
    vset_links_drop(s);
    return true;
}

void vset_links_drop(struct vset *s)
{
    buf_free(&s->links.records);
    buf_init(&s->links.records, MEM_ENGINE);
}
