/* node/replication/group/flow_priv.h: what the files of this folder share.
 *
 * Threads. Whatever concerns the whole node is changed by worker 0 while the other workers are paused and no transaction is
 * under way ("paused" below), so workers read it as plain fields. The ctl thread reads under flows.lock, which worker 0
 * holds meanwhile. Offsets that move all the time have one writer and are read with stat_get(). */
#ifndef MOON_NODE_REPLICATION_GROUP_FLOW_PRIV_H
#define MOON_NODE_REPLICATION_GROUP_FLOW_PRIV_H

#include "node/replication/group/flow.h"
#include "node/replication/group/link.h"
#include "node/replication/group/plan.h"
#include "shard/exec/replay.h"
#include "shard/snapshot/effects.h"

#define FLOW_TICK_MS 100u

struct flow_node {
    _Alignas(64) uint64_t slot_offset[SLOT_COUNT]; /* of the last change; by the slot's shard */
    struct group_orders orders;                    /* that are obeyed; serial 0: none yet */
    /* The stream of which the data is a copy, or the source. 0: none. */
    uint64_t stream, history;
    uint32_t count;                               /* of its flows */
    uint64_t readers[SHARDS_MAX];                 /* by flow: the shards that hold its slots */
    bool leads;                                   /* this node writes that stream */
    bool loading;                                 /* the data is no whole copy of any moment */
    bool unplaced;                                /* some changes are at FLOW_UNKNOWN */
    bool started;                                 /* the position was recovered from the log */
    uint64_t resyncs[FLOW_KINDS], slots_repaired; /* as a replica */
    _Alignas(64) pthread_mutex_t lock;
    _Atomic uint64_t fsync_wanted[SHARDS_MAX]; /* by flow: up to there without delay */
};
extern struct flow_node flows;

struct flow_worker {
    struct worker *worker;
    struct shard_tap tap;
    struct log_listener listener;
    bool tapped, applying, stopped;
    struct task output; /* after the pass and its write to the log */
    struct timer tick, retry;
    /* When `tick` was last armed, by group_clock_ms(). The ctl thread reads it. */
    uint64_t ticked_ms;
    uint64_t stop_ms;        /* the node stops, and waits for replicas until then */
    _Atomic uint64_t obeyed; /* serial of the orders */
    /* By flow, of those that this shard reads. On a primary that is its own. */
    uint64_t applied[SHARDS_MAX];
    uint64_t wide[SHARDS_MAX];    /* as in struct flow_changes */
    uint64_t durable[SHARDS_MAX]; /* applied, and on this node's disk */
    bool moved;                   /* `applied`, since the position was last logged */
    uint64_t tx_units, tx_synced; /* units of transactions over several shards: logged; on disk */
    struct flow_fsync {           /* `durable` rises to this when the log is on disk up to lsn */
        uint64_t lsn, tx_units, applied[SHARDS_MAX];
        bool asked;
    } fsync;
    _Alignas(64) atomic_bool woken;
    struct inbox arrivals; /* of connections, from the bus */
};
static inline struct flow_worker *flow__worker(uint32_t shard)
{
    return part_state(node.workers[shard], flow);
}
static inline uint64_t flow__now_ms(const struct flow_worker *fw)
{
    return reactor_mono_ms(&fw->worker->shard.reactor);
}
static inline bool flow__reads(const struct flow_worker *fw, uint32_t flow)
{
    return flows.readers[flow] >> fw->worker->index & 1;
}
static inline bool flow__same_member(struct topo_member a, struct topo_member b)
{
    return topo_id_equal(a.node, b.node) && a.incarnation == b.incarnation;
}
/* Is it about something other than the keys of one slot? */
static inline bool flow__is_wide(uint8_t engine, uint32_t opcode, uint16_t slot)
{
    return engine != 0 || slot == JOURNAL_SLOT_ALL ||
           (opcode >= OP_FUNCTION_LOAD && opcode <= OP_FUNCTION_FLUSH);
}

/* ---- flow.c */
void flow__wake(uint64_t workers); /* any thread: they make a pass */
void flow__ask_pause(void);        /* any thread: the …_paused() functions are called soon */
void flow__retry(struct flow_worker *fw); /* another pass in a millisecond */
void flow__want_output(struct flow_worker *fw);
void flow__tap_shards(void);     /* paused: while there is a stream, and only then */
void flow__hold_keys(bool hold); /* against expiry and eviction */
/* Any worker: the data is no longer what its position says. `damaged`: nor a whole copy of anything. */
void flow__diverge(bool damaged);
void flow__dial(uint32_t first_flow, uint32_t end_flow, uint64_t attempt); /* worker 0 */

/* ---- position.c */
/* A unit that ends at `offset` of that flow has changed this shard. */
static inline void flow__note(struct flow_worker *fw, uint32_t flow, const struct journal_head *h,
                              uint64_t offset)
{
    assert_slow(flow < flows.count && flow__reads(fw, flow) && offset != FLOW_UNKNOWN);
    if (unlikely(h->txid != 0 || flow__is_wide(h->engine, h->opcode, h->slot)))
        stat_set(&fw->wide[flow], offset);
    else
        stat_set(&flows.slot_offset[h->slot], offset);
}
uint64_t flow__applied(uint32_t flow); /* by all of its readers */
uint64_t flow__offset(void);           /* of all flows, summed */
void flow__changes(struct flow_changes *out);
/* Paused: from now on the data is at `at`; NULL: nowhere. Logs that. */
void flow__place(const struct flow_position *at, bool loading);
void flow__log_positions(void); /* paused */
void flow__log_position(struct flow_worker *fw);
void flow__on_replay(struct shard *s, const struct journal_unit *u);
void flow__recover(void); /* paused, once */

/* ---- fsync.c */
bool flow__fsync_step(struct flow_worker *fw); /* true: fw->durable rose */
void flow__want_fsync(uint32_t flow, uint64_t offset);

/* ---- gate.c */
bool flow__has_lease(void);
void flow__wake_clients(void); /* any thread: what some client waits for may have come */
void flow__clients_tick(struct worker *w);
void flow__clients_paused(bool began, bool ended); /* this node's service as a primary */
void flow__clients_begin_pass(struct worker *w);
void flow__clients_stop(struct worker *w);
void flow__clients_pass(struct worker *w);
bool flow__clients_wait(const struct worker *w);
void flow__client_closed(struct conn *c);

/* ---- report.c */
void flow__report_open(void);

#endif
