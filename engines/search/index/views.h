/* engines/search/index/views.h: how the node takes memory back from indexes and their views for AS_OF (past.h). */
#ifndef MOON_SEARCH_INDEX_VIEWS_H
#define MOON_SEARCH_INDEX_VIEWS_H

#include <stddef.h>
#include <stdint.h>

struct shard;
/* Drops a workspace's views on this shard that no query uses. Returns the memory of its views that are
 * being freed, which happens in slices. */
size_t search_shed_views(const struct shard *s, uint64_t tenant);
/* Suspends indexes of this shard that have grown into memory which a quota has since claimed. */
void search_shed_excess(const struct shard *s);
/* The graph engine sets this. It does the same for the indexes of graphs, with what is still owed. */
extern void (*search_shed_graphs)(const struct shard *s, int64_t owed_bytes);

#endif
