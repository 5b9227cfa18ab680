/* cluster/membership/recover.c: CLUSTER RECOVER, on the control thread. The survivors of a lost
 * majority keep their ids, their slots and their data, and replace only the Raft log. A new
 * cluster id keeps the lost nodes out, should they come back with the old log.
 *
 * All survivors have a prefix of the same history, so a follower simply catches up with the
 * founder. That would be wrong for a node that knows more than the founder did. The new id
 * contains the founder's topology version, so that such a node can refuse. */
#include <inttypes.h>
#include <stdio.h>

#include "cluster/control/loop_priv.h"
#include "shard/base/log.h"
#include "shard/base/rng.h"

/* After a recovery, the cluster id holds the founding node's topology version from this byte on. */
#define VERSION_AT 10u

static uint64_t version_in(struct topo_cluster_id id)
{
    uint64_t version = 0;
    for (size_t i = VERSION_AT; i < sizeof id.bytes; i++)
        version = version << 8 | id.bytes[i];
    return version;
}

static const char *obstacle(const struct loop *l)
{
    if (!ctl_is_member(l->ctl)) return "This node is alone: it needs no majority";
    if (ctl_is_forgotten(l->ctl)) return CTL_FORGOTTEN;
    if (!topo_id_is_none(l->quorum.leader))
        return "The Raft log has a leader: there is nothing to recover";
    return l->removals != NULL ? "A node is being removed: try again in a few seconds" : NULL;
}

static bool begin_anew(struct loop *l, struct topo_cluster_id cluster, bool founds, char *why,
                       size_t why_bytes)
{
    if (obstacle(l) != NULL) {
        (void)snprintf(why, why_bytes, "%s", obstacle(l));
        return false;
    }
    meet__cancel(l, "this node is being recovered");
    loop__before_change(l);
    enum rc rc = ctl_recover(l->ctl, cluster, founds, why, why_bytes);
    loop__after_change(l);
    if (rc == RC_OK)
        log_warning("cluster", "recovered from a lost majority: this node %s a new Raft log",
                    founds ? "has founded" : "follows");
    return rc == RC_OK;
}

bool membership_found_anew(struct loop *l, char *why_out, size_t why_bytes)
{
    struct topo_cluster_id id;
    uint64_t version = topology_version(loop__topology(l));
    rng_secret(id.bytes, VERSION_AT);
    for (size_t i = sizeof id.bytes; i-- > VERSION_AT; version >>= 8)
        id.bytes[i] = (uint8_t)version;
    return begin_anew(l, id, true, why_out, why_bytes);
}

bool membership_follow_anew(struct loop *l, struct topo_cluster_id cluster, char *why_out,
                            size_t why_bytes)
{
    const struct topology *t = loop__topology(l);
    if (topo_cluster_equal(cluster, topology_cluster_id(t))) return true;
    if (topology_version(t) <= version_in(cluster))
        return begin_anew(l, cluster, false, why_out, why_bytes);
    (void)snprintf(
        why_out, why_bytes,
        "This node knows the cluster up to version %" PRIu64 ", the recovery began at %" PRIu64
        ". Save its data if you need it, then empty its directory and let it join as a new node",
        topology_version(t), version_in(cluster));
    return false;
}
