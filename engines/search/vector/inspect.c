#include "engines/search/vector/inspect.h"

#include "engines/search/vector/graph.h"

uint32_t vectors_top_level(const struct vectors *v)
{
    uint32_t entry = v->graph->entry;
    return entry == NO_NODE ? 0 : node_level(store_node(&v->store, entry));
}

uint32_t vectors_levels(const struct vectors *v, uint32_t doc)
{
    uint32_t id = store_find(&v->store, doc);
    if (id == NO_NODE) return 0;
    const struct node *n = store_node(&v->store, id);
    return n->state == NODE_LINKED ? node_level(n) + 1 : 0;
}

uint32_t vectors_links(const struct vectors *v, uint32_t doc, uint32_t level, uint32_t *docs_out)
{
    uint32_t all, live = 0;
    struct node *n = store_node(&v->store, store_find(&v->store, doc));
    const node_link *links = links_of(v, n, level, &all);
    for (uint32_t i = 0; i < all; i++)
        if (node_has_doc(store_node(&v->store, links[i])))
            docs_out[live++] = store_doc(&v->store, links[i]);
    return live;
}
