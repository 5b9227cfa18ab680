/* cluster/control/ctl_halt.h: how the ctl stops on a node that is a clone, or whose history has
 * parted from the cluster's. Only the ctl's thread uses it. */
#ifndef MOON_CLUSTER_CONTROL_CTL_HALT_H
#define MOON_CLUSTER_CONTROL_CTL_HALT_H

#include "cluster/control/ctl.h"
#include "shard/base/ancestry.h"

/* Returns true if the topology has reached the mark's version by another history. The mark's era is
 * a topology_hlc(). */
bool ctl__has_bypassed(const struct topology *t, struct ancestry_mark seen);
/* Returns true if this node's own Raft log has done that to the topology that the node uses. */
bool ctl__log_has_parted(const struct ctl *c);
/* Stops until the process ends. The node no longer counts as registered, so it takes no part in its
 * group. `why` is borrowed. */
void ctl__halt(struct ctl *c, const char *why);
/* These block, and are for a ctl that has halted. The first stores the topology that the next start
 * begins with: that of a log that has parted, or else the snapshot, for which it erases the log. The
 * second makes the next start fail. */
MUST_CHECK enum rc ctl__adopt(struct ctl *c, struct bytes snapshot, char *why_out,
                              size_t why_bytes);
void ctl__mark_as_clone(struct ctl *c);

#endif
