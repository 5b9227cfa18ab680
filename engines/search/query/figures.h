/* Watches the nodes of a query while a shard evaluates it. FT.PROFILE shows how much each node has
 * matched and how long that took. EXPLAINSCORE shows what each has added to one document's score. */
#ifndef MOON_SEARCH_QUERY_FIGURES_H
#define MOON_SEARCH_QUERY_FIGURES_H

#include "engines/search/query/hits.h"
#include "engines/search/query/query.h"

struct node_figures {
    const struct node *node;
    uint64_t matches, ns, size; /* `size` estimates the documents of a leaf. */
    uint64_t began_ns;
    uint32_t watched; /* The document that the next two are about, or NO_DOC. */
    bool holds;
    double score;
};
/* One for each node, in the order of the query's text. So the coordinator and all shards agree on it. */
struct figures {
    struct node_figures *v;
    uint32_t count;
};

/* Gives each node its figures. On a shard, call it before match_open(), which rearranges the tree. */
void figures_attach(struct figures *f, struct query *q, struct arena *arena);
/* match.c calls these two around the evaluation of a node. */
void figures_before(struct node_figures *f, const struct doc_window *w);
void figures_after(struct node_figures *f, const struct doc_window *w);
void figures_watch(struct figures *f, uint32_t doc);

/* They end a shard's answer. A node of an older version sends none. */
void figures_write(const struct figures *f, struct buf *out);
void figures_add(struct figures *f, struct reader *r);

#endif
