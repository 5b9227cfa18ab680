/* cluster/control/backlog.h: the Raft entries that a voter applied most recently, encoded for
 * observers (nodes without a vote). An observer that missed some gets them from here, which is
 * far cheaper than a snapshot. Only the control thread uses it. */
#ifndef MOON_CLUSTER_CONTROL_BACKLOG_H
#define MOON_CLUSTER_CONTROL_BACKLOG_H

#include "cluster/control/meta.h"

struct delta_backlog {
    /* One Deltas message per entry. Consecutive ones form a valid Deltas message too. */
    struct buf bytes;
    /* For each entry, its offset in `bytes` and the topology version before it. */
    struct buf starts;
    uint64_t version; /* The topology version after the last entry. */
};

void delta_backlog_init(struct delta_backlog *b);
/* Frees the entries; the backlog stays usable. */
void delta_backlog_clear(struct delta_backlog *b);
void delta_backlog_add(struct delta_backlog *b, const struct ctl_delta *delta);
/* Returns one Deltas message with entries that follow *version, and advances *version past them.
 * The result is empty if the backlog has no entry that directly follows *version. */
struct bytes delta_backlog_read(const struct delta_backlog *b, uint64_t *version);
/* Drops the oldest entries if the backlog has outgrown its size limit. */
void delta_backlog_trim(struct delta_backlog *b);

#endif
