/* node/data/replication/group/primary.h: the primary's side of group replication. A feed is the
 * primary's state for one replica. A lane is the state of one flow (one shard's replication stream)
 * to one replica, and belongs to that shard's worker. flow_priv.h has the threading rules. */
#ifndef MOON_NODE_DATA_REPLICATION_GROUP_PRIMARY_H
#define MOON_NODE_DATA_REPLICATION_GROUP_PRIMARY_H

#include "node/data/replication/group/facts.h"
#include "node/data/replication/group/flow_priv.h"
#include "node/data/replication/group/wire.h"

enum lane_stage { LANE_NEW, LANE_OFFERED, LANE_ASKED, LANE_STREAMS };
struct flow_lane {
    _Alignas(64) struct flow_link *link; /* NULL while disconnected. */
    enum lane_stage stage;
    uint64_t session; /* The session that the link has joined. */
    /* The offset sent so far, and the offset at which the snapshot is inserted into the stream. */
    uint64_t sent, cut;
    /* The backlog is kept from this offset on for this replica; UINT64_MAX keeps nothing. */
    uint64_t keep;
    uint64_t keep_bytes; /* Extra backlog bytes allowed beyond the limit. */
    uint64_t since_ms;   /* When the session began or the link was lost. */
    uint64_t ping, fsync_sent;
    /* `planned`: the resync is planned, and a link may still join the session. `snapshot_due`:
     * SNAPSHOT_END is not sent yet. */
    bool planned, snapshot_due;
    struct byte_window snapshot;
    uint64_t snapshot_sent;
    struct facts_round round;
    /* Other threads read the fields below. */
    _Atomic uint64_t applied, durable, heard_ms;
    atomic_bool linked, online, lacks_log;
};
struct flow_feed {
    struct topo_member who;
    bool member; /* False once the replica has left the group; its links then close. */
    bool awaited;
    uint64_t session;
    struct flow_lane *lanes; /* The state of each shard's stream to this replica. */
    struct flow_have have;   /* Only worker 0 uses this field and the next two. */
    bool needs_snapshot;
    struct flow_echo pong; /* The last PONG that it was sent. It is kept after a demotion. */
    /* The control thread's lag estimate. The replica has everything written up to caught_ms. Its
     * next target is `ends`, sampled at ends_ms. */
    struct {
        uint64_t caught_ms, ends_ms, ends[SHARDS_MAX];
    } lag;
};
struct flow_source { /* The sending state of one shard's replication stream. */
    _Alignas(64) struct byte_window backlog;
    struct snap_effects walk;
    /* The replica's stream (lane) that gets the snapshot. If it is NULL while `walks` is set, the
     * snapshot was cancelled. */
    struct flow_lane *walk_for;
    bool walks;
    uint64_t walked_ns; /* Start of the iteration in which the snapshot last ran a slice. */
    /* The shard's command count, and when the snapshot last saw it change. */
    uint64_t commands, commands_ns;
    uint64_t backlog_bytes; /* Other workers read this with stat_get(). */
    /* `committed` is the offset applied by all replicas that commits must wait for.
     * `committed_durable` is the offset that they and this node have on disk. */
    _Alignas(64) _Atomic uint64_t committed, committed_durable;
};
extern struct flow_primary {
    struct flow_source sources[SHARDS_MAX];
    struct flow_feed *feeds[TOPOLOGY_MEMBERS_MAX];
    uint32_t feeds_count;
} flow_primary;

/* ---- Keeping a replica's flows near each other (align.c). */
void flow__align_if_shrunk(const struct flow_worker *fw);
void flow__align_paused(struct worker *w);

/* ---- The list of replicas and their handshakes (primary.c). */
/* Ends this node's replication stream, if it leads one. Call it while the workers are paused. */
void flow__primary_resign(void);
/* Applies new instructions from the control thread. Call it while the workers are paused. */
void flow__primary_obey(const struct group_orders *before);
void flow__primary_paused(void);
/* Returns the stamp of the last PONG that this node has sent to a replica in `stream`, or 0. */
uint64_t flow__pong_sent(struct topo_id replica, uint64_t stream);
void flow__primary_accept(struct flow_worker *fw, struct flow_link *link, struct topo_id from);
void flow__primary_iteration(struct flow_worker *fw);
void flow__primary_stop(struct flow_worker *fw);
/* Returns true if an online replica has not acknowledged all of this worker's replication
 * stream. */
bool flow__primary_has_unsent(const struct flow_worker *fw);
void flow__lane_drop(struct flow_worker *fw, struct flow_feed *feed, const char *why);
static inline bool flow__lane_streams(const struct flow_feed *feed, const struct flow_lane *lane)
{
    return lane->link != NULL && lane->stage == LANE_STREAMS && lane->session == feed->session;
}

/* ---- Taking snapshots, sending data and computing what is committed (send.c). */
/* Starts the snapshot for a repair (a resync of the slots that differ) or a full sync. Call it with
 * the workers paused. */
void flow__snapshot_begin(struct flow_feed *feed, const struct flow_plan *plan);
void flow__snapshot_cancel(uint32_t flow, struct flow_lane *lane);
uint64_t flow__backlog_bytes(void);
void flow__commit(struct flow_worker *fw);
bool flow__primary_has_output(const struct flow_worker *fw);
/* Sends pending data and advances the snapshot. Returns true if work remains. */
bool flow__primary_output(struct flow_worker *fw, uint32_t budget_us);

/* Sends a slice of the comparison if one is due. The lane must have sent all of its flow. */
void flow__compare_send(struct flow_worker *fw, struct flow_lane *lane);

#endif
