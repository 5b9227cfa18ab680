/* cluster/failover/lineage.h: the lineage of a copy of a group's data: where it comes from and how
 * far it reaches. Each member keeps it in its WAL, so it describes the disk that is really there,
 * even if that was emptied, cut or rolled back. The functions are pure; any thread may call them.
 * docs/adr/0180-copies-prove-their-lineage.md gives the reasons. */
#ifndef MOON_CLUSTER_FAILOVER_LINEAGE_H
#define MOON_CLUSTER_FAILOVER_LINEAGE_H

#include "cluster/topology/entry.h"
#include "shard/base/limits.h"

#define LINEAGE_LEVEL 3u /* Only programs of this feature level or later are sent a lineage. */

/* The numbers are stored and sent. */
enum lineage_flag {
    LINEAGE_BLANK = 1, /* The node started without keys and without a lineage. */
    LINEAGE_CUT = 2,   /* A repair has cut the WAL, so the copy lacks something that it had. */
    LINEAGE_SUM = 4,   /* The only offset is the sum of all flows, as older programs report it. */
};

/* The struct is the format: little-endian, without padding, and it ends after `flows` offsets. */
struct lineage {
    struct topo_cluster_id cluster;
    struct topo_id group; /* All zeros if the data was not written as a member of a group. */
    uint32_t flags;
    /* The group's count of promotions, and its epoch, when the copy entered its stream. */
    uint64_t history, epoch;
    /* The newest history in the copy's past that began with a recovery, and may therefore lack
     * acknowledged writes of the histories before it. */
    uint64_t recovered_in;
    uint64_t stream; /* The replication stream; 0 if the primary had no replicas. */
    uint64_t flows;
    /* How much of each flow the copy has; 0 means that it has not even reached its start. */
    uint64_t offset[SHARDS_MAX];
};

static inline struct bytes lineage_bytes(const struct lineage *l)
{
    return bytes_view(l, offsetof(struct lineage, offset) + l->flows * sizeof *l->offset);
}
MUST_CHECK bool lineage_parse(struct bytes in, struct lineage *out);
uint64_t lineage_offset(const struct lineage *l); /* Returns the sum of the offsets. */
/* Returns true if the shards of the copy do not all stand in its newest stream. */
bool lineage_is_torn(const struct lineage *l);
/* Returns true if the copy is known to hold the data of a group other than `group`. */
bool lineage_is_foreign(const struct lineage *l, struct topo_id group);

enum lineage_order {
    LINEAGE_SAME,
    LINEAGE_AHEAD,
    LINEAGE_BEHIND,
    LINEAGE_PARTED, /* Each has something that the other lacks, or their groups differ. */
};
enum lineage_order lineage_compare(const struct lineage *a, const struct lineage *b);
static inline bool lineage_covers(const struct lineage *a, const struct lineage *b)
{
    return lineage_compare(a, b) <= LINEAGE_AHEAD;
}

/* A member knows this about the primary whose copy it must take. */
struct lineage_source {
    bool known;          /* The primary has been heard, so the other fields are valid. */
    bool recovered;      /* Its promotion was a recovery. */
    struct lineage fork; /* Its copy at that promotion. */
};
/* These are the kinds of data that a member would lose by taking its primary's copy. */
enum lineage_loss {
    LOSES_NOTHING,      /* At most writes that were never acknowledged. */
    LOSES_TAIL,         /* Perhaps the last writes before a failover in mode async. */
    LOSES_ACKNOWLEDGED, /* Perhaps any number of acknowledged writes. */
    LOSES_FOREIGN,      /* Data that is not the group's. */
};
enum lineage_loss lineage_loss(const struct lineage *own, struct topo_id group, uint64_t history,
                               enum topo_mode mode, const struct lineage_source *source);

#endif
