/* tests/sim/group/process_workers.c: simulates the threads of one node, as far as
 * node/data/replication/group needs them. Each worker has a real shard and reactor. Workers run whole
 * event-loop iterations, in an order that the seed decides, and only when something would wake a
 * real thread. */
#include "cluster/topology/slotmap.h"
#include "engines/rules/rules.h"
#include "engines/search/loading.h"
#include "node/cluster/member/cluster.h"
#include "node/data/persistence/aside.h"
#include "node/data/persistence/saving.h"
#include "node/data/replication/group/primary.h"
#include "node/data/replication/group/replica.h"
#include "node/data/replication/role.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch.h"
#include "tests/sim/group/process_priv.h"

/* The clock also advances within a step, so that slices of work come to an end. */
#define CLOCK_READ_NS 20000u

extern uint64_t process_globals[], process_globals_end[]; /* process.ld defines these symbols. */

struct node node;
struct world_node *this_node;
bool promoted_while_loading;

static struct thread {
    struct socket_io io;
    bool woken;
    uint64_t timer_ms;
} threads[WORLD_SHARDS_MAX];
static struct worker *self;
static uint64_t step_ms, within_step_ns;
static module_step *pause_work;
static const struct saving *saving_due;
static bool saves;
static struct inbox posts;
static struct slotmap_node map_nodes[WORLD_NODES_MAX];
static struct slotmap_group map_group;
static struct slotmap map = {.nodes = map_nodes, .groups = &map_group};

/* ---- Functions that node/data/replication/group calls */

uint64_t clock_boot_ms(void)
{
    return world_clock(this_node);
}

static uint64_t mono_ns(void *ctx)
{
    (void)ctx;
    if (within_step_ns < UINT64_C(1000000) * (WORLD_STEP_MS - 1)) within_step_ns += CLOCK_READ_NS;
    return step_ms * 1000000 + within_step_ns;
}

static int64_t wall_us(void *ctx)
{
    (void)ctx;
    return (int64_t)step_ms * 1000;
}

void rng_secret(void *out, size_t bytes)
{
    for (size_t i = 0; i < bytes; i++)
        ((uint8_t *)out)[i] = (uint8_t)world_draw(this_node->world, 256);
}

struct worker *worker_self(void)
{
    return self;
}

/* Only one worker runs at a time, so the others are paused already. */
bool barrier_begin(struct worker *w)
{
    w->hold.shards = shards_all() & ~shard_bit(w->index);
    return w->hold.on = true;
}

void barrier_end(void)
{
    self->hold = (struct hold){.on = false};
}

/* A shard that hangs cannot be held. */
enum hold_result hold_begin_soon(struct worker *w, uint64_t shards)
{
    EACH_SHARD (i, shards)
        if (this_node->world->now_ms < this_node->shard_paused_ms[i]) return HOLD_BUSY;
    w->hold = (struct hold){.on = true, .shards = (shards | w->borrowed) & ~shard_bit(w->index)};
    w->borrowed = 0;
    return HOLD_TAKEN;
}

void hold_end(struct worker *w)
{
    w->borrowed = w->hold.shards;
    w->hold = (struct hold){.on = false};
}

void borrow__give_back_all(struct worker *w)
{
    EACH_SHARD (i, w->borrowed)
        workers_write_log(&node.workers[i]->shard);
    w->borrowed = 0;
}

void worker_later(struct worker *w, module_step *work)
{
    pause_work = work;
    workers_wake(w->index);
}

bool saving_begin(struct worker *w, const struct saving *s)
{
    if (saves) return false;
    saves = true;
    saving_due = s;
    workers_wake(w->index);
    return true;
}

void saving_over(void)
{
    saves = false;
}

void role_set_replica(bool replica)
{
    node.role_limits = replica ? ROLE_REPLICA : 0;
}

uint64_t cluster_keys(void)
{
    uint64_t keys = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        keys += db_count(node.workers[i]->shard.ks, 0);
    return keys;
}

/* Models setting the node's old data files aside. It finishes by the time that the replica calls
 * again. */
bool aside_advance(struct aside_job *job, enum aside_kind kind, const struct lineage *lineage)
{
    (void)lineage;
    if (job->stage == ASIDE_DONE) return true;
    SAY(this_node->world, "node %u sets its files aside (%u)", this_node->index, kind);
    this_node->world->counts->asides++;
    this_node->aside_due = false;
    job->stage = ASIDE_DONE;
    return false;
}

/* The simulated nodes have no search engine. */
void search_set_loading(struct shard *s, bool on)
{
    (void)s, (void)on;
}

bool search_owes_memory(void)
{
    return false;
}

/* Nor do they have tag rules. */
struct rules_state rules_state;
void rules_divide(struct shard *s)
{
    (void)s;
}

/* ---- The control thread */

bool cluster_post(struct loop_post *post)
{
    inbox_add(&posts, &post->link);
    return true;
}

struct bus *loop_bus(struct loop *l)
{
    (void)l;
    return (struct bus *)this_node; /* Callers only compare this with NULL. */
}

void bus_dial_bulk(struct bus *b, struct topo_id peer, uint32_t kind, uint64_t tag)
{
    struct world_node *to = world_node_of(this_node->world, peer);
    int fd = sockets_connect(this_node, to);
    (void)b;
    if (fd < 0) return;
    flow_take_bulk(&(struct bus_bulk){
        .node = {.id = peer, .dialled = true}, .kind = kind, .tag = tag, .fd = fd});
    to->process->accept(
        &(struct bus_bulk){.node.id = this_node->me.node, .kind = kind, .fd = fd + 1});
}

static void run_ctl(uint32_t primary)
{
    map_group.primary = (uint16_t)primary;
    for (struct inbox_link *at = inbox_take(&posts), *next; at != NULL; at = next) {
        struct loop_post *post = container_of(at, struct loop_post, link);
        next = at->next;
        post->run(post, NULL);
    }
}

/* ---- workers */

void workers_wake(uint32_t index)
{
    threads[index].woken = true;
}

static struct worker *enter(uint32_t index)
{
    self = node.workers[index];
    (void)slab_use(self->shard.slab);
    return self;
}

static void log_moved(struct shard *s)
{
    for (uint64_t wake = shard_log_moved(s); wake != 0; wake &= wake - 1)
        workers_wake((uint32_t)__builtin_ctzll(wake));
}

void workers_write_log(struct shard *s)
{
    if (s->journal == NULL || s->journal->written == s->journal->records.len) return;
    shard_end_iteration(s);
    log_moved(s);
}

/* Runs the work that needs all shards paused. The other workers are between two iterations, which
 * is where a real barrier stops them. */
static void run_barriers(struct worker *w)
{
    module_step *work = pause_work;
    const struct saving *saving = saving_due;
    bool was_loading =
        flows.loading && !(flow_replica.stage >= REPLICA_STREAMS && flow__apply_loaded());
    for (uint32_t i = 0; i < node.shards; i++)
        if (this_node->world->now_ms < this_node->shard_paused_ms[i]) return;
    pause_work = NULL;
    saving_due = NULL;
    if (work != NULL) work(w);
    promoted_while_loading = flows.leads && (promoted_while_loading || was_loading);
    if (saving == NULL || !barrier_begin(w)) return;
    enum rc rc = saving->begin(w);
    barrier_end();
    if (rc != RC_OK) saving->failed(rc);
}

/* This follows the order of pass() in node/core/worker.c. */
static void pass(void *ctx)
{
    struct worker *w = ctx;
    (void)shard_look_at_cut(&w->shard);
    flow_module.iteration_begin(w);
    if (w->index == 0 && (pause_work != NULL || saving_due != NULL)) run_barriers(w);
    clients_run(w);
    flow_module.iteration_end(w);
    workers_write_log(&w->shard);
    clients_flush(w);
}

/* Returns false if the worker has nothing to do. */
static bool run_worker(uint32_t index)
{
    struct thread *t = &threads[index];
    struct reactor *r = &node.workers[index]->shard.reactor;
    if (this_node->world->now_ms < this_node->shard_paused_ms[index]) return false;
    if (!t->woken && r->tasks.count == 0 && step_ms < t->timer_ms &&
        !flow_module.pending(node.workers[index]) && !sockets_have_events(&t->io))
        return false;
    t->woken = false;
    (void)enter(index);
    reactor_turn(r, false);
    self = NULL;
    uint64_t wait_ms = timer_wait_ms(r->timers, step_ms);
    t->timer_ms = wait_ms == UINT64_MAX ? wait_ms : step_ms + wait_ms;
    return true;
}

static void run_disk(struct world *w)
{
    bool full = w->now_ms < this_node->disk_full_ms;
    if (node.shared.refusing != full) node.shared.refusing = full;
    for (uint32_t i = 0; i < node.shards && !full; i++) {
        struct shard *s = &enter(i)->shard;
        if (w->now_ms % 1000 == 0) journal_sync_now(s->journal);
        if (w->now_ms < this_node->disk_slow_ms && world_draw(w, 20) != 0) continue;
        if (disk_complete_sync(s->journal)) log_moved(s);
    }
    self = NULL;
}

/* Runs a random number of worker iterations, usually enough for all to go idle. Otherwise work
 * remains for the next step, where a fault can interrupt it. */
static void run_workers(void)
{
    struct world *w = this_node->world;
    step_ms = world_clock(this_node);
    within_step_ns = 0;
    if (w->persistent) run_disk(w);
    clients_send(map_group.primary == this_node->index);
    uint32_t turns = world_draw(w, 8 * node.shards), next = turns;
    for (uint32_t idle = 0; turns > 0 && idle < node.shards; turns--)
        idle = run_worker(next++ % node.shards) ? 0 : idle + 1;
}

/* ---- start and end */

static void open_worker(uint32_t index)
{
    static const struct clock clock = {.wall_us = wall_us, .mono_ns = mono_ns};
    struct worker *w = node.workers[index] = mem_alloc_aligned(MEM_TEST, 64, sizeof *w);
    const struct shard_opts opts = {.index = index,
                                    .count = node.shards,
                                    .databases = 1,
                                    .shared = &node.shared,
                                    .by_opcode = command_rows(),
                                    .opcodes = COMMAND_OPCODES,
                                    .cmd_count = 1};
    memset(w, 0, sizeof *w);
    w->index = index;
    w->map = &map;
    w->map_me = (uint16_t)this_node->index;
    module_state(w, flow) = mem_alloc_aligned(MEM_TEST, 64, flow_module.state_bytes);
    memset(module_state(w, flow), 0, flow_module.state_bytes);
    sockets_init(&threads[index].io, this_node);
    shard_init(&w->shard, &opts, &threads[index].io.io, &clock,
               (struct reactor_handler){.ctx = w, .pass = pass});
    rng_seed(&w->shard.rng, index);
    shard_begin_iteration(&w->shard);
    (void)flow_module.open(w);
}

static void open_log(struct shard *s)
{
    struct shard_replay *replay;
    struct buf why = {.tag = MEM_TEST};
    bool more;
    enum rc rc = shard_replay_begin(s, &this_node->disk, &replay);
    if (rc == RC_OK) rc = shard_replay_step(replay, 0, &more, &why);
    assert(rc == RC_OK);
    shard_replay_end(replay);
    shard_set_journal(s, &this_node->disk.logs[s->index], false);
    shard_set_track(s, node.track);
}

static void start(struct world_node *n)
{
    this_node = n;
    step_ms = world_clock(n);
    node.shards = n->shards;
    node.journal_set = &n->disk;
    node.shared.string_bytes_max = STRING_BYTES_MAX;
    node.shared.refuse_rc = RC_NOSPACE;
    node.track = n->shards > 1 ? journal_track_new(n->shards) : NULL;
    map_group.members_count = (uint16_t)n->world->nodes_count;
    for (uint32_t i = 0; i < node.shards; i++)
        open_worker(i);
    for (uint32_t i = 0; i < node.shards && n->world->persistent; i++)
        open_log(&enter(i)->shard);
    self = NULL;
    node.load.phase = NODE_SERVES;
    clients_open();
}

static void while_paused(void (*work)(void))
{
    if (barrier_begin(enter(0))) work();
    barrier_end();
    self = NULL;
}

static bool lineage(struct lineage *out)
{
    if (!flows.started) while_paused(flow__recover);
    flow__lineage(out);
    return !flows.loading;
}

/* Frees the replication state, which a real process leaves to its exit. */
static void free_flows(void)
{
    if (!flows.started) flow__recover();
    flow__apply_end();
    for (uint32_t i = 0; i < node.shards; i++)
        byte_window_reset(&flow_primary.sources[i].backlog, 0);
    for (uint32_t k = 0; k < flow_primary.feeds_count; k++) {
        struct flow_feed *feed = flow_primary.feeds[k];
        for (uint32_t i = 0; i < node.shards; i++)
            flow__snapshot_cancel(i, &feed->lanes[i]);
        mem_free_aligned(MEM_CLUSTER, feed->lanes, 64, node.shards * sizeof *feed->lanes);
        mem_free(MEM_CLUSTER, feed, sizeof *feed);
    }
}

static void free_worker(struct worker *w)
{
    struct flow_source *source = &flow_primary.sources[w->index];
    if (source->walks) snap_effects_give_up(&source->walk);
    shard_fini(&w->shard);
    mem_free_aligned(MEM_TEST, module_state(w, flow), 64, flow_module.state_bytes);
    mem_free_aligned(MEM_TEST, w, 64, sizeof *w);
}

static void free_process(void)
{
    for (uint32_t kind = 0; kind < FLOW_KINDS; kind++)
        this_node->world->counts->resyncs[kind] += flows.resyncs[kind];
    node.stopping = true;
    while_paused(clients_close);
    for (uint32_t i = 0; i < node.shards; i++) {
        struct worker *w = enter(i);
        w->stage = WORKER_STOPS;
        flow_module.iteration_end(w); /* This hook adopts the connections that have just arrived. */
        flow_module.close_files(w);
        (void)io_turn(w->shard.io, 0);
    }
    self = NULL;
    run_ctl(0);
    while_paused(free_flows);
    for (uint32_t i = 0; i < node.shards; i++)
        free_worker(enter(i));
    if (node.track != NULL) journal_track_free(node.track);
}

__attribute__((constructor)) static void announce(void)
{
    static const struct process process = {.globals = process_globals,
                                           .globals_end = process_globals_end,
                                           .start = start,
                                           .free = free_process,
                                           .run_workers = run_workers,
                                           .version = clients_version,
                                           .lineage = lineage,
                                           .run_ctl = run_ctl,
                                           .accept = flow_take_bulk,
                                           .obey = flow_obey,
                                           .set_lease = flow_set_lease,
                                           .report = flow_report};
    process_register(&process);
}
