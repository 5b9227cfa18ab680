/* engines/search/aggregate/cursors.h: ends the cursors that clients have not read to their end. Any
 * thread may call these. */
#ifndef MOON_SEARCH_AGGREGATE_CURSORS_H
#define MOON_SEARCH_AGGREGATE_CURSORS_H

#include "shard/base/bytes.h"

void search_sweep_cursors(void);             /* Ends the cursors that were idle for too long. */
void search_end_cursors(struct bytes scope); /* Ends all cursors of one workspace. */

#endif
