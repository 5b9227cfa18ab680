/* cluster/control/backlog.h: the entries that a voter applied last, encoded for observers. An observer that missed some gets
 * them from here, which is far cheaper than a snapshot. */
#ifndef MOON_CLUSTER_CONTROL_BACKLOG_H
#define MOON_CLUSTER_CONTROL_BACKLOG_H

#include "cluster/control/meta.h"

struct delta_backlog {
    struct buf bytes;  /* one Deltas message per entry: any run of them is a Deltas message too */
    struct buf starts; /* where each begins, and the version that it follows */
    uint64_t version;  /* after the last entry */
};

void delta_backlog_init(struct delta_backlog *b);
void delta_backlog_clear(struct delta_backlog *b); /* frees its memory; it stays usable */
void delta_backlog_add(struct delta_backlog *b, const struct ctl_delta *delta);
/* One message of the entries that follow *version, which moves past them. Empty: the backlog has none that does. */
struct bytes delta_backlog_read(const struct delta_backlog *b, uint64_t *version);
/* Drops old entries if there are too many. */
void delta_backlog_trim(struct delta_backlog *b);

#endif
