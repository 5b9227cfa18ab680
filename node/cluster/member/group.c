/* node/cluster/member/group.c: steps the failover state machine at the end of every event-loop
 * iteration of the control thread. It gathers the machine's inputs and carries out its outputs. */
#include "node/cluster/member/group.h"

#include "cluster/membership/membership.h"
#include "node/cluster/member/handover.h"
#include "node/cluster/member/watchdog.h"
#include "node/data/replication/group/flow.h"
#include "shard/base/planted.h"

#define LOADING_HOLD_LEASES 2u

struct group_settings cluster_group_settings;
atomic_bool cluster_group_refusing, cluster_group_promotion_due;
_Atomic uint64_t cluster_group_lost_bytes;
bool (*cluster_group_lacks_import)(const struct group_inputs *in);

static pthread_mutex_t settings_lock = PTHREAD_MUTEX_INITIALIZER;
static struct group_settings settings;

/* These variables belong to the control thread. */
static struct group *group;
static struct ctl_call proposal;
static struct group_wait *waits;
static bool has_loaded;
static uint64_t opened_ms;

void cluster_group_settings_changed(void)
{
    (void)pthread_mutex_lock(&settings_lock);
    settings = cluster_group_settings;
    settings.restart_wait_ms = (uint64_t)cluster_opts.node_timeout_ms;
    (void)pthread_mutex_unlock(&settings_lock);
}

struct group_settings cluster_group_settings_copy(void)
{
    (void)pthread_mutex_lock(&settings_lock);
    struct group_settings copy = settings;
    (void)pthread_mutex_unlock(&settings_lock);
    return copy;
}

struct group *cluster_group(void)
{
    return group;
}

void cluster_group_wait(struct group_wait *wait)
{
    wait->next = waits;
    waits = wait;
}

static void ask_waits(const struct group_inputs *in)
{
    for (struct group_wait **at = &waits; *at != NULL;) {
        struct group_wait *wait = *at, *next = wait->next;
        if (wait->is_over(wait, in))
            *at = next;
        else
            at = &wait->next;
    }
}

/* ---- Carrying out the state machine's outputs. */

static void send_heartbeat(void *ctx, struct topo_id to, const struct group_heartbeat *heartbeat)
{
    struct bus *bus = loop_bus(ctx);
    struct buf body;
    if (bus == NULL) return;
    if (!topo_id_is_none(heartbeat->successor)) handover_has_successor = true;
    buf_init(&body, MEM_CLUSTER);
    group_heartbeat_encode(heartbeat, &body);
    (void)bus_send(bus, to, BUS_GROUP, GROUP_HEARTBEAT, buf_bytes(&body));
    buf_free(&body);
}

static void proposed(struct ctl_call *call, const struct ctl_result *result)
{
    (void)call;
    group_proposed(group, result->outcome != CTL_UNKNOWN);
}

static bool propose(void *ctx, uint32_t type, const void *body)
{
    const char *why;
    proposal = (struct ctl_call){.done = proposed};
    return ctl_propose(loop_ctl(ctx), &proposal, type, body, &why);
}

static void obey(void *ctx, const struct group_orders *orders)
{
    (void)ctx;
    cluster_group_refusing = orders->service == GROUP_REFUSE;
    if (orders->role != GROUP_PRIMARY || orders->service == GROUP_SERVE)
        handover_has_successor = false;
    flow_obey(orders);
}

static void set_lease(void *ctx, uint64_t until_ms)
{
    (void)ctx;
    flow_set_lease(until_ms);
}

/* ---- Gathering the state machine's inputs. */

static bool on_message(struct loop *l, const struct bus_node *from, uint16_t channel, uint8_t type,
                       struct bytes body)
{
    struct group_heartbeat heartbeat;
    (void)l;
    if (channel != BUS_GROUP || type != GROUP_HEARTBEAT ||
        !group_heartbeat_decode(body, &heartbeat))
        return false;
    group_receive(group, from->id, &heartbeat);
    return true;
}

static void turn(struct loop *l)
{
    const struct ctl *ctl = loop_ctl(l);
    struct group_report report;
    /* Only the load at startup counts here. Any later load is a full sync, which `report`
     * covers. */
    has_loaded |= !node_loading();
    if (!has_loaded) {
        uint64_t hold_ms = (uint64_t)cluster_group_settings_copy().lease_ms * LOADING_HOLD_LEASES;
        cluster_group_refusing = group_clock_ms() - opened_ms > hold_ms;
        return;
    }
    struct group_inputs in = {.now_ms = group_clock_ms(),
                              .topology = ctl_topology(ctl),
                              .me = {ctl_me(ctl), ctl_listed_incarnation(ctl)},
                              .settings = cluster_group_settings_copy(),
                              .report = &report,
                              .stopping = handover__is_stopping()};
    in.waives_lease = !in.settings.async_lease && membership_hears_most_primaries(l);
    in.reach = membership_reach(l);
    in.stalled_percent = watchdog_report().stalled_percent;
    in.strained_percent = watchdog_report().strained_percent;
    flow_report(&report);
    if (cluster_group_lacks_import(&in)) report.lineage.flags |= LINEAGE_LACKS_IMPORT;
    /* Without its Raft log, a node can neither be promoted nor change the in-sync set. */
    report.disk_failed |= ctl_failure(ctl) != NULL;
    report.hangs = watchdog_report().shard_hangs || watchdog_report().disk_hangs;
    if (planted(HANG_UNNOTICED)) report.hangs = report.stalled = false;
    bool hurry = group_step(group, &in);
    if (group_status(group).needs_voters) membership_probe_voters(l);
    cluster_group_lost_bytes = group_status(group).lost_bytes;
    cluster_group_promotion_due = group_status(group).promotion_due;
    ask_waits(&in);
    handover__after_step(l);
    if (hurry || (waits != NULL && report.serial != group_status(group).orders->serial))
        loop_wake_in(l, 1);
}

static void open_module(struct loop *l)
{
    cluster_group_settings_changed();
    opened_ms = group_clock_ms();
    group = group_new(&(struct group_outputs){.send = send_heartbeat,
                                              .propose = propose,
                                              .obey = obey,
                                              .set_lease = set_lease,
                                              .ctx = l});
}

static void close_module(struct loop *l)
{
    (void)l;
    ask_waits(NULL);
    if (group != NULL) group_free(group);
    group = NULL;
}

const struct loop_module cluster_group_module = {
    .open = open_module, .on_turn = turn, .on_message = on_message, .close = close_module};
