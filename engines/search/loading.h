/* engines/search/loading.h: what the node tells the search engine about its start. */
#ifndef MOON_SEARCH_LOADING_H
#define MOON_SEARCH_LOADING_H

#include <stdbool.h>

struct shard;

/* The shard links no vectors while any shard of the node loads, because saved links may still come in on a slower one. */
void search_set_loading(struct shard *s, bool on);

#endif
