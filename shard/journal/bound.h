/* shard/journal/bound.h: the bound on what may wait for the disk (JOURNAL_GATHER_BYTES_MAX). */
#ifndef MOON_JOURNAL_BOUND_H
#define MOON_JOURNAL_BOUND_H

#include "shard/journal/journal.h"

/* While it is lifted journal_reserve() does not say RC_AGAIN: for a transaction of a primary, which a replica cannot refuse
 * half way. The caller waits for journal_behind() between transactions. */
void journal_lift_bound(struct journal *j, bool lifted);

#endif
