#include "engines/search/vector/inspect.h"

#include "engines/search/vector/graph.h"

uint32_t vectors_top_level(const struct vectors *v)
{
    return v->entry == NO_NODE ? 0 : v->top;
}

uint32_t vectors_levels(const struct vectors *v, uint32_t doc)
{
    uint32_t id = store_find(&v->store, doc);
    if (id == NO_NODE) return 0;
    const struct node *n = store_node(&v->store, id);
    return n->state == NODE_LINKED ? n->level + 1u : 0;
}

uint32_t vectors_links(const struct vectors *v, uint32_t doc, uint32_t level, uint32_t *docs_out)
{
    uint32_t all, live = 0;
    struct node *n = store_node(&v->store, store_find(&v->store, doc));
    const uint32_t *links = links_of(v, n, level, &all);
    for (uint32_t i = 0; i < all; i++)
        if (store_node(&v->store, links[i])->state == NODE_LINKED)
            docs_out[live++] = store_doc(&v->store, links[i]);
    return live;
}

bool vectors_free_slice(struct vectors *v, uint32_t *cursor, uint32_t max)
{
    sample_stop(v);
    for (; (*cursor = store_next(&v->store, *cursor)) != NO_NODE; ++*cursor) {
        if (max-- == 0) return false;
        graph_strip(v, store_node(&v->store, *cursor));
    }
    store_free(&v->store); /* an empty store spares vectors_free() a second look at each node */
    store_init(&v->store, v->codec.bytes, links_most(v, 0));
    vectors_free(v);
    return true;
}
