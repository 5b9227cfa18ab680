/* node/data/replication/group/flow_priv.h: the state and functions shared by the files of this
 * folder.
 *
 * Only worker 0 changes node-wide state, and only while the other workers are paused and no
 * transaction is in flight. The comments call that "a pause". Workers can therefore read this
 * state as plain fields. The control thread reads it under flows.lock, which worker 0 holds
 * during the change. Offsets that advance continuously have a single writer and are read with
 * stat_get(). */
#ifndef MOON_NODE_DATA_REPLICATION_GROUP_FLOW_PRIV_H
#define MOON_NODE_DATA_REPLICATION_GROUP_FLOW_PRIV_H

#include "node/data/replication/group/flow.h"
#include "node/data/replication/group/link.h"
#include "node/data/replication/group/plan.h"
#include "shard/exec/replay.h"
#include "shard/snapshot/effects.h"

#define FLOW_TICK_MS 100u

struct flow_node {
    /* For each slot, the offset of its last change. The slot's shard writes it. */
    _Alignas(64) uint64_t slot_offset[SLOT_COUNT];
    /* The control thread's instructions (cluster/failover/orders.h) that are in effect. Serial 0
     * means none yet. */
    struct group_orders orders;
    /* The ID of the replication stream that this node's data follows or produces, or 0. */
    uint64_t stream, history;
    /* Where the data comes from and how far it reaches (cluster/failover/lineage.h). While there is
     * a stream, flow__lineage() adds the offsets. */
    struct lineage lineage;
    uint32_t count; /* Number of flows in the stream: one per shard of the primary. */
    /* For each flow (one primary shard's stream), a bit mask of the local shards that hold its
     * slots. */
    uint64_t readers[SHARDS_MAX];
    bool leads;      /* This node produces the stream, as its primary. */
    bool has_served; /* It has served clients in this term. */
    bool loading;    /* The data is not a consistent copy, as during a repair or full sync. */
    bool unplaced;   /* Some changes have no known position in the stream (offset FLOW_UNKNOWN). */
    /* The WAL has changes that the recorded lineage does not cover, because they follow the last
     * position marker or reached only some shards. */
    bool unmarked;
    bool started; /* The position has been recovered from the WAL. */
    uint64_t resyncs[FLOW_KINDS], slots_repaired; /* Statistics of this node as a replica. */
    _Alignas(64) pthread_mutex_t lock;
    /* For each flow (one shard's stream), the offset up to which a client wants an immediate
     * fsync. */
    _Atomic uint64_t fsync_wanted[SHARDS_MAX];
    _Atomic uint64_t awaited_ms; /* About when a client last waited for a replica in mode async. */
};
extern struct flow_node flows;

struct flow_worker {
    struct worker *worker;
    struct shard_tap tap;
    struct log_listener listener;
    bool tapped, applying, stopped;
    struct task output; /* Sends data after the event-loop iteration has written the WAL. */
    struct timer tick, retry, compare;
    bool compare_is_due; /* The `compare` timer has fired since the last output. */
    /* While this timer is armed, the flow gathers its output for one send (send.c). `records`
     * counts what it has logged since `counted_ms`. */
    struct timer gather;
    uint64_t records, counted_ms;
    bool is_dense;
    struct { /* The last record that a primary has added to this flow. */
        uint64_t txid;
        uint16_t slot;
        bool is_open; /* No replica has been sent the record, so a receipt may join its group. */
    } last;
    /* When the `tick` timer was last armed, by group_clock_ms(). The control thread reads it. */
    uint64_t ticked_ms;
    uint64_t stop_ms; /* During shutdown, the deadline of the wait for replicas. */
    /* Serial number of the control thread's latest instructions that this worker has adopted. */
    _Atomic uint64_t obeyed;
    _Atomic int questions; /* See flow_count_question(). */
    /* The applied offset of each flow (one primary shard's stream) that this shard reads. On a
     * primary, a shard has only its own flow. */
    uint64_t applied[SHARDS_MAX];
    /* For each flow, the offset of the last change that is not confined to one slot. */
    uint64_t wide[SHARDS_MAX];
    uint64_t durable[SHARDS_MAX]; /* The offsets that are applied and synced to this node's disk. */
    bool moved;                   /* `applied` has advanced since the position was last logged. */
    uint64_t groups; /* The record groups ever applied as a replica. Others use stat_get(). */
    /* Counts of cross-shard transaction records that are logged, and that are synced. */
    uint64_t tx_records, tx_synced;
    atomic_bool tx_wanted; /* Another shard waits for those records to be synced. */
    /* A pending sync: `durable` advances to these offsets once the WAL is synced up to `lsn`. */
    struct flow_fsync {
        uint64_t lsn, tx_records, applied[SHARDS_MAX];
        bool asked;
    } fsync;
    _Alignas(64) atomic_bool woken;
    struct inbox arrivals; /* New connections handed over by the cluster bus. */
};
static inline struct flow_worker *flow__worker(uint32_t shard)
{
    return module_state(node.workers[shard], flow);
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
/* Returns true if a record is "wide": it affects something other than the keys of one slot. */
static inline bool flow__is_wide(uint8_t engine, uint32_t opcode, uint16_t slot)
{
    return engine != 0 || slot == JOURNAL_SLOT_ALL ||
           (opcode >= OP_FUNCTION_LOAD && opcode <= OP_FUNCTION_FLUSH);
}

/* ---- Waking and pausing the workers, and other node-wide operations (flow.c). */
/* Makes the workers in the mask run an iteration. Any thread may call it. */
void flow__wake(uint64_t workers);
/* Asks worker 0 to pause the other workers and run the …_paused() functions. Any thread may call
 * it. */
void flow__ask_pause(void);
/* Schedules another iteration of this worker in a millisecond. */
void flow__retry(struct flow_worker *fw);
void flow__note_awaited(void); /* A client waits for a replica, so flows stop gathering. */
void flow__want_output(struct flow_worker *fw);
/* Installs the shards' effect taps if there is a replication stream, and removes them if not. Call
 * it with the workers paused. */
void flow__tap_shards(void);
void flow__hold_keys(bool hold); /* Suspends or resumes expiry and eviction. */
/* Reports that the data no longer matches its replication position. `damaged` means that it is not
 * a consistent copy either. Any worker may call it. */
void flow__diverge(bool damaged);
/* Opens connections to the primary for a range of its shards' replication streams. Call it on
 * worker 0. */
void flow__dial(uint32_t first_flow, uint32_t end_flow, uint64_t attempt);

/* ---- This node's position in the replication stream (position.c). */
/* Notes that the record ending at `offset` of `flow` has changed this shard. */
static inline void flow__note(struct flow_worker *fw, uint32_t flow, const struct journal_head *h,
                              uint64_t offset)
{
    assert_slow(flow < flows.count && flow__reads(fw, flow) && offset != FLOW_UNKNOWN);
    if (unlikely(h->txid != 0 || flow__is_wide(h->engine, h->opcode, h->slot)))
        stat_set(&fw->wide[flow], offset);
    else
        stat_set(&flows.slot_offset[h->slot], offset);
}
/* Returns the offset in one flow (one primary shard's stream) that all local shards reading it have
 * applied. */
uint64_t flow__applied(uint32_t flow);
/* Returns the sum of the applied offsets of all the primary's shards. */
uint64_t flow__offset(void);
void flow__lineage(struct lineage *out);
void flow__changes(struct flow_changes *out);
/* Sets the data's replication position to `at`, or to none if `at` is NULL, and logs it. Call it
 * with the workers paused. */
void flow__place(const struct flow_position *at, bool loading);
/* Writes the replication position to every shard's WAL. Call it with the workers paused. */
void flow__log_positions(void);
void flow__log_position(struct flow_worker *fw);
/* Returns how many offsets a position marker holds in WAL number `log`, of `logs` WALs. */
uint32_t flow__marker_offsets(uint32_t count, uint32_t log, uint32_t logs);
void flow__on_replay(struct shard *s, const struct journal_record *u);
/* Adopts the replication position found during replay. It is called once, with the workers
 * paused. */
void flow__recover(void);

/* A position marker, stored as the argument of an OP_TX record that changes no data. It holds only
 * the offsets of the replication streams that the shard reads. A struct lineage may follow them. */
struct flow_marker {
    uint64_t stream, history;
    uint32_t flows, loading;
    uint64_t offset[SHARDS_MAX];
};

/* ---- Finding the data's lineage (its origin and extent) in the WAL, and protecting that data
 * (lineage.c). */
/* Notes a position marker during replay, on the shard's thread. */
void flow__lineage_replay(uint32_t shard, const struct journal_record *u);
/* Combines the lineage that each shard found during replay into flows.lineage. Call it once, with
 * the workers paused. */
void flow__lineage_recover(void);
/* Sets the data's lineage from the control thread's current instructions, as the data enters
 * `stream`. */
void flow__lineage_enter(uint64_t stream);
/* Returns NULL if this replica may replace its data with its primary's, because that loses nothing
 * or a safety copy of the files has been made. Otherwise returns why it must try again later. It
 * clears the position in *own if that cannot be trusted. Call it on worker 0. */
const char *flow__lineage_guard(struct flow_changes *own, const struct flow_offer *offer);
/* The same for the plan that follows the offer. */
const char *flow__lineage_guard_plan(const struct flow_plan *plan);
/* Returns true if these orders leave the node without slots, but with the keys of a group that it
 * has left. */
bool flow__lineage_is_leftover(const struct group_orders *o);
/* Returns true once such keys have a safety copy. Call it again until then, on worker 0. */
bool flow__lineage_keep_leftover(void);
/* The stamp of a PONG on flow 0, and the stream in which it was sent. Only worker 0 uses these. */
struct flow_echo {
    uint64_t stream, stamp;
};
void flow__note_pong(uint64_t stamp);
/* Returns the stamp of the last PONG that this node has got in `stream`, or 0. */
uint64_t flow__pong_received(uint64_t stream);
/* Notes that the node's data has been given up on purpose, or replaced. Call it with the workers
 * paused. */
void flow__lineage_release(bool released);

/* ---- Tracking which offsets are on this node's disk (fsync.c). */
/* Advances the sync state. Returns true if fw->durable advanced. */
bool flow__fsync_step(struct flow_worker *fw);
void flow__want_fsync(uint32_t flow, uint64_t offset);

/* ---- Clients whose replies are in a commit wait (commit_wait.c). */
/* Makes the workers check their waiting clients again. Any thread may call it. */
void flow__wake_clients(void);
void flow__clients_tick(struct worker *w);
/* Called with the workers paused. `began`: a node that may have admitted writes alone now leads a
 * stream. `ended`: its term is over. Both hold if it joins a cluster and gets a replica at once. */
void flow__clients_paused(bool began, bool ended);
void flow__clients_begin_iteration(struct worker *w);
void flow__clients_stop(struct worker *w);
void flow__clients_iteration(struct worker *w);
void flow__clients_replies_sent(struct worker *w);
bool flow__clients_wait(const struct worker *w);
void flow__client_closed(struct conn *c);

/* ---- The receipts of forwarded writes (receipts.c). */
/* Tells the replicas which writes this primary has run so far. Call it with the workers paused. */
void flow__restate_ledgers(void);
/* Takes the arguments of an OP_TX record on a replica. Returns false unless they hold receipts. */
bool flow__take_receipt(uint32_t shard, uint32_t flow, struct bytes args);
/* Follows a change of role. Call it in a pause, before a promoted node begins its own stream. */
void flow__receipts_obey(void);
void flow__receipts_free(uint32_t shard);

/* ---- The replica's side of the comparison with its primary (compare.c). */
/* Checks a COMPARE message, on each shard that has applied the flow up to it. */
void flow__compare_check(struct flow_worker *fw, uint32_t flow, struct bytes facts);
/* Ends the session if a repair of differing slots is due. Call it on worker 0. */
void flow__compare_review(uint64_t now_ms);
/* Adds those slots to *have. Returns false while the node's files are being set aside. */
bool flow__compare_amend(struct flow_have *have);
/* Forgets the differences in slots that are being copied, or with NULL all. Call it in a pause. */
void flow__compare_forget(const struct flow_slots *slots);

/* ---- Reports for the control thread, ROLE, WAIT and INFO (report.c). */
void flow__report_open(void);

/* ---- Keeping a replica's shards near each other (align.c). */
/* Returns how far the memory of one shard may run ahead, or 0 for no limit. */
int64_t flow__step_bytes(void);

#endif
