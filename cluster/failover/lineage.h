/* cluster/failover/lineage.h: the lineage of a copy of a group's data: which primary and
 * replication stream it comes from, and its offsets in that stream. Each member keeps it in its
 * WAL, so it describes the data that is really on disk, even after the disk was emptied, truncated
 * or rolled back. The functions are pure; any thread may call them.
 * cluster/failover/DESIGN.md gives the reasons. */
#ifndef MOON_CLUSTER_FAILOVER_LINEAGE_H
#define MOON_CLUSTER_FAILOVER_LINEAGE_H

#include "cluster/topology/entry.h"
#include "shard/base/limits.h"

/* The numbers are stored on disk and sent to other nodes, so they must not change. */
enum lineage_flag {
    LINEAGE_BLANK = 1, /* The node started without keys and without a lineage. */
    /* A repair has truncated the WAL, so the copy lacks data that it once had. */
    LINEAGE_CUT = 2,
    /* There is only one offset, the sum over all shards' replication streams, as older programs
     * report it. */
    LINEAGE_SUM = 4,
    /* The former primary's copy lacks the keys of slots that it has imported. It is not stored. */
    LINEAGE_LACKS_IMPORT = 8,
};

/* The struct is also the stored and transmitted format: little-endian, without padding, and cut off
 * after `flows` offsets. */
struct lineage {
    struct topo_cluster_id cluster;
    struct topo_id group; /* All zeros if the data was not written as a member of a group. */
    uint32_t flags;
    /* The group's count of promotions, and its epoch, when the copy joined its replication
     * stream. */
    uint64_t history, epoch;
    /* The `history` number of the latest recovery in this copy's past. A recovery may have lost
     * acknowledged writes from before it. */
    uint64_t recovered_in;
    uint64_t stream; /* The replication stream; 0 if the primary had no replicas. */
    uint64_t flows;
    /* The copy's offset in each shard's replication stream. 0 means that it has not even reached
     * that stream's start. */
    uint64_t offset[SHARDS_MAX];
};

static inline struct bytes lineage_bytes(const struct lineage *l)
{
    return bytes_view(l, offsetof(struct lineage, offset) + l->flows * sizeof *l->offset);
}
MUST_CHECK bool lineage_parse(struct bytes in, struct lineage *out);
uint64_t lineage_offset(const struct lineage *l); /* Returns the sum of the offsets. */
/* Returns true if some shards of the copy have not reached its newest replication stream. */
bool lineage_is_torn(const struct lineage *l);
/* Returns true if the copy is known to hold the data of a group other than `group`. */
bool lineage_is_foreign(const struct lineage *l, struct topo_id group);

enum lineage_order {
    LINEAGE_SAME,
    LINEAGE_AHEAD,
    LINEAGE_BEHIND,
    /* The copies have diverged: each has data that the other lacks, or they belong to different
     * groups. */
    LINEAGE_PARTED,
};
enum lineage_order lineage_compare(const struct lineage *a, const struct lineage *b);
static inline bool lineage_covers(const struct lineage *a, const struct lineage *b)
{
    return lineage_compare(a, b) <= LINEAGE_AHEAD;
}

/* What a member knows about the primary whose data it must copy. */
struct lineage_source {
    /* A heartbeat of the primary has arrived, so the other fields are valid. */
    bool known;
    /* The primary was promoted by a recovery, and may lack acknowledged writes. */
    bool recovered;
    struct lineage fork; /* The lineage of the primary's data when it was promoted. */
};
/* The kinds of data that a member would lose by replacing its data with its primary's. */
enum lineage_loss {
    LOSES_NOTHING,      /* The primary's copy has everything. */
    LOSES_TAIL,         /* The last writes before a failover; or there is no proof. */
    LOSES_ACKNOWLEDGED, /* Perhaps any number of acknowledged writes. */
    LOSES_FOREIGN,      /* Data that is not the group's. */
};
/* `history` and `stream` are the primary's present ones. */
enum lineage_loss lineage_loss(const struct lineage *own, struct topo_id group, uint64_t history,
                               uint64_t stream, const struct lineage_source *source);

#endif
