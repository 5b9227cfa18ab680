/* cluster/membership/parting.h: what the owner of the control thread does for a node whose history
 * has parted from the cluster's (parting.c). */
#ifndef MOON_CLUSTER_MEMBERSHIP_PARTING_H
#define MOON_CLUSTER_MEMBERSHIP_PARTING_H

#include "cluster/control/loop.h"

/* Returns true while the node has stopped, and waits for its data to be set aside. */
bool membership_awaits_aside(const struct loop *l);
/* Lets the node replace its Raft log and topology. It joins again at its next start. */
void membership_is_set_aside(struct loop *l);
/* Returns true if the cluster has forgotten this node while it was away, and would take it back as a
 * new one. */
bool membership_is_replaced(const struct loop *l);

#endif
