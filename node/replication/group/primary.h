/* node/replication/group/primary.h: the primary's side. A feed is what it knows of one replica; a lane is one flow to one replica, and
 * belongs to the worker of that flow. Threads: flow_priv.h. */
#ifndef MOON_NODE_REPLICATION_GROUP_PRIMARY_H
#define MOON_NODE_REPLICATION_GROUP_PRIMARY_H

#include "node/replication/group/flow_priv.h"
#include "node/replication/group/wire.h"

enum lane_stage { LANE_NEW, LANE_OFFERED, LANE_ASKED, LANE_STREAMS };
struct flow_lane {
    _Alignas(64) struct flow_link *link; /* NULL: none */
    enum lane_stage stage;
    uint64_t session;    /* that the link has joined */
    uint64_t sent, cut;  /* the snapshot goes between the units before `cut` and the others */
    uint64_t keep;       /* the backlog is kept from here on; UINT64_MAX: not for this replica */
    uint64_t keep_bytes; /* so much of it even if that is over the limit */
    uint64_t since_ms;   /* without a link that streams */
    uint64_t ping, fsync_told;
    bool planned, snapshot_due; /* a link may join; SNAPSHOT_END is still to be sent */
    struct byte_window snapshot;
    uint64_t snapshot_sent;
    /* Others read these. */
    _Atomic uint64_t applied, durable, heard_ms;
    atomic_bool linked, online, lacks_log;
};
struct flow_feed {
    struct topo_member who;
    bool member; /* false: it has left, and its lanes close */
    bool awaited;
    uint64_t session;
    struct flow_lane *lanes; /* by flow */
    struct flow_have have;   /* worker 0's, as the next */
    bool needs_snapshot;
    struct
    { /* the ctl thread's: it had all that was written at caught_ms, and is yet to reach `ends`, taken at ends_ms */
        uint64_t caught_ms, ends_ms, ends[SHARDS_MAX];
    } lag;
};
struct flow_source { /* one flow */
    _Alignas(64) struct byte_window backlog;
    struct snap_effects walk;
    struct flow_lane *walk_for; /* NULL while it walks: given up */
    bool walks;
    uint64_t walked_ns;             /* when the turn of the walk's last slice began */
    uint64_t commands, commands_ns; /* the shard's count, and when the walk saw it rise */
    uint64_t backlog_bytes;         /* stat_get() */
    /* Every awaited replica has applied so much; they and this node have so much on disk. */
    _Alignas(64) _Atomic uint64_t committed, committed_durable;
};
extern struct flow_primary {
    struct flow_source sources[SHARDS_MAX];
    struct flow_feed *feeds[TOPOLOGY_MEMBERS_MAX];
    uint32_t feeds_count;
} flow_primary;

/* ---- primary.c: members and handshakes */
void flow__primary_obey(const struct group_orders *before); /* paused */
void flow__primary_paused(void);
void flow__primary_accept(struct flow_worker *fw, struct flow_link *link, struct topo_id from);
void flow__primary_pass(struct flow_worker *fw);
void flow__primary_stop(struct flow_worker *fw);
bool flow__primary_owes(const struct flow_worker *fw); /* an online replica lacks something */
void flow__lane_drop(struct flow_worker *fw, struct flow_feed *feed, const char *why);
static inline bool flow__lane_streams(const struct flow_feed *feed, const struct flow_lane *lane)
{
    return lane->link != NULL && lane->stage == LANE_STREAMS && lane->session == feed->session;
}

/* ---- send.c: snapshots, sending, commits */
void flow__snapshot_begin(struct flow_feed *feed, const struct flow_plan *plan); /* paused */
void flow__snapshot_cancel(uint32_t flow, struct flow_lane *lane);
uint64_t flow__backlog_bytes(void);
void flow__commit(struct flow_worker *fw);
bool flow__primary_has_output(const struct flow_worker *fw);
bool flow__primary_output(struct flow_worker *fw, uint32_t budget_us); /* true: more to do */

#endif
