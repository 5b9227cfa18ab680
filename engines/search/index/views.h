/* engines/search/index/views.h: how the node takes memory back from the views for AS_OF (past.h). */
#ifndef MOON_SEARCH_INDEX_VIEWS_H
#define MOON_SEARCH_INDEX_VIEWS_H

#include <stddef.h>
#include <stdint.h>

struct shard;
/* Drops a workspace's views on this shard that no query uses. Returns the memory of its views that are
 * being freed, which happens in slices. */
size_t search_shed_views(const struct shard *s, uint64_t tenant);

#endif
