/* engines/search/aggregate/cursors.h: the end of cursors that nobody reads to their end. Any thread. */
#ifndef MOON_SEARCH_AGGREGATE_CURSORS_H
#define MOON_SEARCH_AGGREGATE_CURSORS_H

#include "shard/base/bytes.h"

void search_sweep_cursors(void);             /* those that were idle for too long */
void search_end_cursors(struct bytes scope); /* those of a workspace */

#endif
