/* shard/journal/cut.h: computes the greatest cut. A cut is a vector of LSNs, one per log, that
 * includes each cross-shard transaction either completely or not at all. The greatest cut is the
 * largest one that does not pass the given ends. This is a pure function for any thread. */
#ifndef MOON_JOURNAL_CUT_H
#define MOON_JOURNAL_CUT_H

#include <stddef.h>

#include "shard/base/attr.h"
#include "shard/base/limits.h"
#include "shard/base/rc.h"

/* A part is the share of one cross-shard transaction that is stored in one log. */
struct journal_share {
    uint64_t txid;
    /* Where the part begins. Cutting the log here drops it and everything after it. */
    uint64_t lsn;
    uint64_t shards_mask; /* The logs that must hold a part of this transaction. */
    uint16_t log;
};

/* Lowers ends[0 … logs-1] to the greatest cut. `parts` lists the parts that begin below the
 * ends, grouped by log (in any order of logs) and sorted by LSN within a log. On RC_NOMEM the
 * ends are unchanged. */
MUST_CHECK enum rc journal_cut_greatest(uint64_t *ends, uint32_t logs,
                                        const struct journal_share *parts, size_t count);

#endif
