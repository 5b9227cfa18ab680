/* node/cluster/member/log.c: opens and runs this node's Raft log. Without cluster mode, worker 0 keeps
 * it and little more than the node's own addresses is ever proposed. In cluster mode it belongs
 * to the control thread, which no client can stall.
 *
 * A change goes to the control thread as a post, and its answer comes back to worker 0. Answers
 * are signalled through the same counter as new slot maps, so the request path checks only that
 * one. */
#include "node/cluster/member/cluster.h"
#include "node/core/cluster_hooks.h"

#include <semaphore.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cluster/control/member_file.h"
#include "cluster/membership/membership.h"
#include "node/cluster/member/bus.h"
#include "node/cluster/member/cluster_priv.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/member/group.h"
#include "node/cluster/member/handover.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/dispatch.h"
#include "raftlog/raftlog.h"
#include "shard/base/log.h"
#include "shard/base/thread.h"

#define VOTING_NODES_MIN 3u /* A smaller cluster has only one voter. */

static char dir[sizeof node.dir + 8];
static struct ctl *solo; /* The Raft log of a node without cluster mode; worker 0 owns it. */
static struct {
    pthread_t thread;
    struct loop *loop; /* NULL without cluster mode, and once the node stops. */
    sem_t started;
    enum rc rc;
    char why[768];
} control;
static struct inbox answers;
static bool lacks_wal; /* The node started in cluster mode, and has not found its WAL. */

/* ---- Running the Raft log on the control thread. */

static bool has_keys(void)
{
    return cluster_keys() > 0;
}

static struct membership_settings membership_settings(void)
{
    return (struct membership_settings){.node_timeout_ms = (uint64_t)cluster_opts.node_timeout_ms,
                                        .voter_timeout_ms = cluster_opts.voter_timeout_ms,
                                        .lease_ms = cluster_group_settings_copy().lease_ms,
                                        .initial_nodes = cluster_opts.initial_nodes,
                                        .initial_replicas = cluster_opts.initial_replicas};
}

#define LOOP_MODULE(name) extern const struct loop_module name;
#include "node/cluster/member/loop_modules.def"
#undef LOOP_MODULE
static const struct loop_module *const loop_modules[] = {
#define LOOP_MODULE(name) &(name),
#include "node/cluster/member/loop_modules.def"
#undef LOOP_MODULE
};

static struct ctl_opts log_opts(void)
{
    struct ctl_opts o = {.dir = dir, .clock = &clock_real, .on_map = cluster__on_map};
    rng_secret(o.new_cluster.bytes, sizeof o.new_cluster.bytes);
    rng_secret(o.new_node.bytes, sizeof o.new_node.bytes);
    rng_secret(o.new_group.bytes, sizeof o.new_group.bytes);
    cluster_self(&o.self);
    o.lacks_wal = lacks_wal;
    return o;
}

static void *ctl_main(void *arg)
{
    struct loop_opts opts = {.io = config.io,
                             .ctl = log_opts(),
                             .bus = *(const struct bus_opts *)arg,
                             .has_keys = has_keys,
                             .offset = cluster_offset,
                             .modules = loop_modules,
                             .modules_count = COUNT_OF(loop_modules)};
    struct loop *l = NULL;
    control.rc = loop_open(&opts, &l, control.why, sizeof control.why);
    struct membership_settings settings = membership_settings();
    if (control.rc == RC_OK) membership_configure(l, &settings);
    if (control.rc == RC_OK && cluster_opts.seeds_count > 0) membership_expect_seeds(l);
    control.loop = l;
    (void)sem_post(&control.started);
    if (control.rc != RC_OK) return NULL;
    loop_run(l);
    loop_close(l);
    return NULL;
}

static enum rc open_thread(char *why, size_t why_bytes)
{
    struct bus_opts bus;
    if (!cluster_bus_settings(&bus, why, why_bytes)) return RC_INVALID;
    (void)sem_init(&control.started, 0, 0);
    if (thread_start_with("ctl", ctl_main, &bus, &control.thread,
                          (struct thread_opts){.priority = THREAD_URGENT}) != 0) {
        (void)snprintf(why, why_bytes, "cannot create its thread");
        return RC_NOMEM;
    }
    while (sem_wait(&control.started) != 0) {
    }
    if (control.rc == RC_OK) return RC_OK;
    (void)snprintf(why, why_bytes, "%s", control.why);
    (void)pthread_join(control.thread, NULL);
    return control.rc;
}

/* ---- Opening the Raft log and exchanging work with the control thread, on worker 0. */

static enum rc open_solo(struct worker *w, char *why, size_t why_bytes)
{
    struct ctl_opts opts = log_opts();
    opts.io = w->shard.io;
    return ctl_open_solo(&opts, &solo, why, why_bytes);
}

/* Cuts a damaged Raft log at its damage, if the cluster has other voters that have the rest. */
static bool cut_damaged_log(struct io *io, const char *damage)
{
    struct member_file file;
    struct member me;
    char why[RL_WHY_BYTES];
    member_file_init(&file, io, dir);
    if (member_file_read(&file, &me, why, sizeof why) != RC_OK) return false;
    bool has_voters = me.topology != NULL && topology_nodes(me.topology) >= VOTING_NODES_MIN;
    topology_free(me.topology);
    /* An entry under a key that is missing is not damaged. */
    if (strstr(damage, "encryption-key-file") != NULL) return false;
    if (!has_voters || rl_check(io, dir, false, why, sizeof why) != RC_CORRUPT ||
        rl_repair(io, dir, why, sizeof why) != RC_OK)
        return false;
    log_warning("start",
                "%s{error}. The Raft log is cut there, and this node gets the rest from the others",
                damage);
    return true;
}

/* Opens the Raft log. It blocks, and runs before any client is served. */
static bool open_module(struct worker *w)
{
    if (w->index != 0) return true;
    char why[768] = "";
    (void)snprintf(dir, sizeof dir, "%s/raft", node.dir);
    /* The Raft directory holds the cluster's secret, and release 0.1.0 made its files
     * world-readable. The directory may not exist yet, so errors are ignored. */
    (void)chmod(dir, 0700);
    enum rc rc =
        config.cluster_enabled ? open_thread(why, sizeof why) : open_solo(w, why, sizeof why);
    if (rc == RC_CORRUPT && config.cluster_enabled && cut_damaged_log(w->shard.io, why))
        rc = open_thread(why, sizeof why);
    if (rc == RC_OK) return true;
    log_warning("start", "%s: %s{error}",
                config.cluster_enabled ? "cannot begin cluster mode" : "cannot open the Raft log",
                why[0] != '\0' ? why : rc_text(rc));
    if (rc == RC_CORRUPT)
        log_warning("start", "a damaged Raft log can be cut with: moonctl data repair %s{dir}",
                    node.dir);
    return false;
}

static void close_files(struct worker *w)
{
    if (w->index != 0) return;
    if (solo != NULL) ctl_close(solo);
    solo = NULL;
    if (control.loop == NULL) return;
    loop_stop(control.loop);
    control.loop = NULL;
    (void)pthread_join(control.thread, NULL);
}

bool cluster_post(struct loop_post *post)
{
    if (control.loop == NULL) return false;
    loop_post(control.loop, post);
    return true;
}

void cluster_answer(struct cluster_answer *answer)
{
    inbox_add(&answers, &answer->link);
    cluster__notify_worker0();
}

void cluster__take_answers(struct worker *w)
{
    struct inbox_link *link = inbox_take(&answers);
    while (link != NULL) {
        struct cluster_answer *a = container_of(link, struct cluster_answer, link);
        link = link->next;
        a->run(a, w); /* The callback may free the answer. */
    }
}

static void rewrite_arrives(struct loop_post *post, struct loop *l)
{
    ctl_rewrite_files(loop_ctl(l));
    mem_free(MEM_CLUSTER, post, sizeof *post);
}

void cluster_rewrite_raft_log(void)
{
    if (solo != NULL) ctl_rewrite_files(solo);
    if (control.loop == NULL) return;
    struct loop_post *post = mem_zalloc(MEM_CLUSTER, sizeof *post);
    post->run = rewrite_arrives;
    loop_post(control.loop, post);
}

/* ---- passing settings to the control thread; only worker 0 may read them */

struct self_post {
    struct loop_post post;
    struct membership_settings settings;
    struct ctl_self self;
    char ip[TOPOLOGY_ADDRESS_BYTES_MAX + 1], hostname[TOPOLOGY_ADDRESS_BYTES_MAX + 1];
    char zone[TOPOLOGY_ADDRESS_BYTES_MAX + 1];
};

static void self_arrives(struct loop_post *post, struct loop *l)
{
    struct self_post *p = container_of(post, struct self_post, post);
    ctl_set_self(loop_ctl(l), &p->self);
    membership_configure(l, &p->settings);
    mem_free(MEM_CLUSTER, p, sizeof *p);
}

static struct bytes keep(char *to, struct bytes text)
{
    size_t len = text.len <= TOPOLOGY_ADDRESS_BYTES_MAX ? text.len : TOPOLOGY_ADDRESS_BYTES_MAX;
    if (len > 0) memcpy(to, text.data, len);
    return bytes_view(to, len);
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (w->index != 0) return;
    struct ctl_self self;
    cluster_self(&self);
    if (solo != NULL) {
        ctl_set_self(solo, &self);
        ctl_tick(solo, reactor_mono_ms(&w->shard.reactor));
    }
    if (control.loop == NULL) return;
    struct self_post *p = mem_zalloc(MEM_CLUSTER, sizeof *p);
    p->post.run = self_arrives;
    p->settings = membership_settings();
    p->self = self;
    p->self.ip = keep(p->ip, self.ip);
    p->self.hostname = keep(p->hostname, self.hostname);
    p->self.zone = keep(p->zone, self.zone);
    loop_post(control.loop, &p->post);
}

/* ---- claiming the slots of data loaded at startup */

struct claim {
    struct loop_post post;
    struct cluster_answer answer;
    struct ctl_call call;
    struct topo_slot_assign take;
    struct topo_range ranges[TOPOLOGY_RANGES_MAX];
    uint32_t ranges_count, slots;
    bool done, ok;
};

static void claim_answered(struct cluster_answer *answer, struct worker *w)
{
    struct claim *c = container_of(answer, struct claim, answer);
    (void)w;
    c->done = true;
}

static void claimed(struct ctl_call *call, const struct ctl_result *result)
{
    struct claim *c = container_of(call, struct claim, call);
    c->ok = result->outcome == CTL_APPLIED;
    if (!c->ok)
        log_warning("start", "slots that have keys were not taken: %s{reason}", result->text);
    cluster_answer(&c->answer);
}

static void claim_begins(struct loop_post *post, struct loop *l)
{
    struct claim *c = container_of(post, struct claim, post);
    const char *why = NULL;
    if (ctl_propose(loop_ctl(l), &c->call, TOPO_SLOT_ASSIGN, &c->take, &why)) return;
    log_warning("start", "slots that have keys were not taken: %s{reason}", why);
    cluster_answer(&c->answer);
}

static void find_claims(const struct slotmap *map, struct claim *c)
{
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        const struct worker *owner = node.workers[slot_shard((uint16_t)slot, node.shards)];
        if (cluster_slot_keys(&owner->shard, (uint16_t)slot) == 0) continue;
        if (map->group_of[slot] != SLOTMAP_NONE) continue;
        c->slots++;
        struct topo_range *last = c->ranges_count > 0 ? &c->ranges[c->ranges_count - 1] : NULL;
        if (last != NULL && last->last + 1u == slot)
            last->last = (uint16_t)slot;
        else
            c->ranges[c->ranges_count++] = (struct topo_range){(uint16_t)slot, (uint16_t)slot};
    }
}

static bool claim_slots(struct worker *w)
{
    struct claim *c = mem_zalloc(MEM_CLUSTER, sizeof *c);
    find_claims(w->map, c);
    c->post.run = claim_begins;
    c->answer.run = claim_answered;
    c->call.done = claimed;
    c->take = (struct topo_slot_assign){.ranges = c->ranges,
                                        .ranges_count = c->ranges_count,
                                        .group = w->map->groups[w->map->nodes[w->map_me].group].id};
    c->ok = c->slots == 0;
    if (!c->ok) {
        log_notice("start", "%u{slots} slots have keys and no owner: this node takes them",
                   c->slots);
        loop_post(control.loop, &c->post);
        while (!c->done)
            reactor_turn(&w->shard.reactor, true);
    }
    bool ok = c->ok;
    mem_free(MEM_CLUSTER, c, sizeof *c);
    return ok;
}

static void data_is_loaded(struct loop_post *post, struct loop *l)
{
    (void)post;
    membership_data_loaded(l);
}

static struct loop_post loaded = {.run = data_is_loaded};

struct ctl *cluster_solo(void)
{
    return solo;
}

bool cluster__move_log_to_thread(struct worker *w, char *why_out, size_t why_bytes)
{
    char why[768] = "";
    ctl_close(solo);
    solo = NULL;
    if (open_thread(why_out, why_bytes) == RC_OK) {
        loop_post(control.loop, &loaded);
        return true;
    }
    config.cluster_enabled = false; /* Keeps slot maps from being handed out. */
    cluster__drop_map();
    if (open_solo(w, why, sizeof why) != RC_OK)
        log_warning("cluster", "cannot open the Raft log again: %s{reason}", why);
    return false;
}

#define RESTORED_MARK "log/RESTORED"

/* Returns false if the WAL was restored from a backup (moonctl leaves a marker file) and the
 * node's group has other members. A member with newer data would soon overwrite the restored
 * data. */
static bool may_serve_restored_log(const struct worker *w)
{
    uint16_t group = w->map != NULL ? w->map->nodes[w->map_me].group : SLOTMAP_NONE;
    if (access(RESTORED_MARK, F_OK) != 0) return true;
    if (group == SLOTMAP_NONE || w->map->groups[group].members_count == 1) {
        (void)unlink(RESTORED_MARK);
        return true;
    }
    log_warning("start",
                "this log was restored from a backup, and the other members of the node's group "
                "would overwrite it. "
                "To bring the cluster back, use `moonctl restore`. To start as a new node with "
                "this data, remove %s{dir}/raft. "
                "To let the group's data win, remove %s/" RESTORED_MARK,
                node.dir, node.dir);
    return false;
}

bool cluster_take_slots(struct worker *w)
{
    if (config.cluster_enabled) cluster__begin_iteration(w);
    if (!may_serve_restored_log(w)) return false;
    if (!config.cluster_enabled) return true;
    /* A node that knows other nodes claims no slots on its own, because its slot map may be
     * stale. */
    bool alone = w->map->nodes_count == 1 && w->map->groups_count == 1;
    if (alone && !claim_slots(w)) return false;
    loop_post(control.loop, &loaded);
    return true;
}

static bool in_cluster(void)
{
    return config.cluster_enabled;
}

/* Connects scripts to the cluster checks and validates the settings. */
static bool init(void)
{
    script_host.in_cluster = in_cluster;
    script_host.refuse_keys = cluster_refuses_script;
    lacks_wal = config.cluster_enabled && config.appendonly && access("log/MANIFEST", F_OK) != 0;
    return cluster_settings_fit();
}

static const char *admit_call(struct worker *w, const struct request *rq, bool wrote)
{
    (void)wrote;
    if (unlikely(rq->spec->proxy == VIA_CATALOG) && w->map != NULL)
        return "ERR A script cannot change indexes or dictionaries in a cluster, where they belong "
               "to all nodes. Send this command by itself";
    const char *error = rq->access & ACCESS_ONE_ADDRESS ? one_address.refuses_call(w, rq) : NULL;
    /* cluster_refuses_script() refuses a fenced key later, when the script can start again. */
    if (error == NULL && fence_is_closed() && rq->spec->run != NULL && fence_holds(w, rq))
        return NULL;
    return error != NULL ? error : cluster_refuses(rq);
}

/* Waits for the handover before a shutdown. Another SIGTERM or SIGINT ends the wait. */
static bool hand_over(const sigset_t *signals, const char *signal_name)
{
    const struct timespec moment = {.tv_nsec = HANDOVER_POLL_MS * 1000000L};
    (void)signal_name;
    handover_begin();
    while (!handover_is_over()) {
        int signal_number = sigtimedwait(signals, NULL, &moment);
        if (signal_number == SIGINT || signal_number == SIGTERM) break;
    }
    return false;
}

/* This part is not cluster_only, because a single node takes the control thread's answers too. */
const struct worker_module cluster_module = {.on_demand = true,
                                             .open = open_module,
                                             .iteration_begin = cluster__begin_iteration,
                                             .cron = cron,
                                             .close_files = close_files,
                                             .choose_shards = cluster__follow_mark,
                                             .init = init,
                                             .before_stop = hand_over,
                                             .admit_call[CALL_DATABASE] = admit_call,
                                             .admit_exec = cluster_admits_next};
