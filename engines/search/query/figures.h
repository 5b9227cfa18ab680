/* Watches the nodes of a query while a shard evaluates it. FT.PROFILE shows how much each node has
 * matched and how long that took. EXPLAINSCORE shows what each has added to one document's score. */
#ifndef MOON_SEARCH_QUERY_FIGURES_H
#define MOON_SEARCH_QUERY_FIGURES_H

#include "engines/search/query/hits.h"
#include "engines/search/query/query.h"

struct node_figures {
    const struct node *node;
    uint64_t matches, ns, size; /* `size` is a leaf's estimated number of documents. */
    uint64_t began_ns;
    uint32_t watched; /* The document that `holds` and `score` describe, or NO_DOC. */
    bool holds;
    double score;
};
/* The statistics of all query nodes, in the order of the query's text, so that the coordinator and
 * all shards number them alike. */
struct figures {
    struct node_figures *v;
    uint32_t count;
};

/* Attaches a statistics entry to each node. On a shard, call this before match_open(), which
 * rearranges the tree. */
void figures_attach(struct figures *f, struct query *q, struct arena *arena);
/* match.c calls these two around the evaluation of a node. */
void figures_before(struct node_figures *f, const struct doc_window *w);
void figures_after(struct node_figures *f, const struct doc_window *w);
void figures_watch(struct figures *f, uint32_t doc);

/* The statistics come last in a shard's answer. An older node sends none. */
void figures_write(const struct figures *f, struct buf *out);
void figures_add(struct figures *f, struct reader *r);

#endif
