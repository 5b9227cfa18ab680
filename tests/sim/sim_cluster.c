/* tests/sim/sim_cluster.c: simulates membership, the Raft log and failover together in a whole
 * cluster.
 *
 *     sim_cluster                       the sizes and seeds of `make sim`
 *     sim_cluster figures NODES [SEED]  prints idle traffic and failover times
 *     sim_cluster all NODES [SEED]      also runs restarts, partitions, a join and a removal
 *     sim_cluster liveness COUNT [SEED] cuts links at random, and checks that all groups serve
 *     sim_cluster loss COUNT [SEED]     does the same with loss on most links
 *     sim_cluster rollbacks COUNT [SEED] rolls any subset of the nodes back to disk snapshots
 *
 * All times except CPU times are simulated, so a seed gives the same figures on every machine. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "shard/base/log.h"
#include "tests/lib/draws.h"
#include "tests/sim/cluster/liveness.h"
#include "tests/sim/cluster/nodes.h"
#include "tests/sim/cluster/rollbacks.h"

#define NODE_TIMEOUT_MS 15000u /* The figures are measured with the default timeout. */
#define NODE_TIMEOUT_MS_TEST 5000u
#define IDLE_MS 3000u
#define IDLE_BYTES_PER_S_MAX 2500u /* The goal for an idle observer is 20 kbit/s. */
/* The target time for recovering from the loss of half of the primaries. */
#define RECOVERY_MS_MAX 8000u
#define DETECTION_MS_MAX (nodes.timeout_ms + 3000u)
#define GOSSIP_MS_MAX 10000u
#define SETTLE_MS_MAX 20000u
/* An idle node has links to five voters, its group, four sources of gossip, and the nodes that
 * happen to pull gossip from it. */
#define IDLE_LINKS_MAX 28u

static bool prints_figures;
static uint64_t began_ms; /* when the current fault or change began */
/* whether each node is stopped or cut off from the majority */
static bool lost[TOPOLOGY_NODES_MAX];
static uint64_t wanted_version;
static uint32_t subject; /* the host that a scenario is about */

static void figure(const char *name, uint64_t value)
{
    if (prints_figures) printf("  %-68s %10" PRIu64 "\n", name, value);
}

/* ---- Conditions on one host */

/* Returns the host that is the Raft leader, or else the last one that was. */
static uint32_t leader(void)
{
    static uint32_t host;
    for (uint32_t i = 0; i < nodes.count; i++) {
        uint32_t next = (host + i) % nodes.count;
        if (!lost[next] && loop__leads(nodes.at[next].loop)) return host = next;
    }
    return host;
}

static bool votes(uint32_t host)
{
    return health__votes(nodes.at[leader()].loop, network_id(host));
}

static bool has_five_live_voters(uint32_t host)
{
    const struct quorum *q = &nodes.at[host].loop->quorum;
    uint32_t live = 0;
    for (uint32_t i = 0; i < q->voters_count; i++)
        live += !lost[network_host(q->voters[i].node)];
    return q->settled && live == 5;
}

static bool has_all_links(uint32_t host)
{
    return !network_is_dialling(host);
}

static bool has_few_links(uint32_t host)
{
    return nodes.count <= CLUSTER_SMALL_NODES_MAX || votes(host) ||
           network_links(host) <= IDLE_LINKS_MAX;
}

static bool has_all_published(uint32_t host)
{
    return nodes.at[host].published == nodes.published;
}

static bool sees_all_connected(uint32_t host)
{
    for (uint32_t other = 0; other < nodes.count; other++) {
        struct cluster_peer seen = membership_peer(nodes.at[host].loop, network_id(other));
        if (!seen.connected || seen.suspected || seen.offset != nodes.at[other].offset)
            return false;
    }
    return true;
}

static bool has_version(uint32_t host)
{
    return topology_version(node_topology(host)) >= wanted_version;
}

static bool group_serves(uint32_t host)
{
    return node_serves(host) || (!lost[host ^ 1] && node_serves(host ^ 1));
}

static bool group_is_whole(uint32_t host)
{
    const struct topo_group *g = loop__own_group(nodes.at[host].loop);
    return ctl_listed_incarnation(nodes.at[host].loop->ctl) != 0 && topo_group_isr(g) == 2 &&
           group_serves(host);
}

static bool knows_who_is_lost(uint32_t host)
{
    const struct topology *t = node_topology(host);
    for (uint32_t i = 0; i < topology_nodes(t); i++) {
        const struct topo_node *node = topology_node_at(t, i);
        if (node->down != lost[network_host(node->info.id)]) return false;
    }
    return true;
}

static bool suspects_the_lost_if_it_votes(uint32_t host)
{
    for (uint32_t other = 0; other < nodes.count && votes(host); other++)
        if (membership_peer(nodes.at[host].loop, network_id(other)).suspected != lost[other])
            return false;
    return true;
}

static bool sees_subject(uint32_t host)
{
    struct cluster_peer seen = membership_peer(nodes.at[host].loop, network_id(subject));
    return host == subject || (seen.connected && seen.offset == nodes.at[subject].offset);
}

static bool has_forgotten_subject(uint32_t host)
{
    return peers__find(nodes.at[host].loop, network_id(subject)) == NULL;
}

static bool has_vitals_of_all(uint32_t host)
{
    for (uint32_t other = 0; other < nodes.count; other++) {
        const struct node_vitals *v =
            membership_sighting(nodes.at[host].loop, network_id(other)).vitals;
        if (!lost[other] && (v == NULL || v->suspected || v->flags != nodes.at[other].vitals_flags))
            return false;
    }
    return true;
}

static bool hears_that_subject_hangs(uint32_t host)
{
    return membership_sighting(nodes.at[host].loop, network_id(subject)).vitals->flags ==
           VITALS_DISK_HANGS;
}

static bool hears_subject_suspected(uint32_t host)
{
    return membership_sighting(nodes.at[host].loop, network_id(subject)).vitals->suspected;
}

/* ---- waiting */

/* Runs until holds() is true for every host that is not lost. Returns the time since began_ms. */
static uint64_t await(bool (*holds)(uint32_t host), uint64_t limit_ms, const char *what)
{
    for (uint32_t host = 0; host < nodes.count; host++)
        while (!lost[host] && !holds(host)) {
            require(network_now_ms() - began_ms < limit_ms, what);
            nodes_run(1);
        }
    return network_now_ms() - began_ms;
}

static uint64_t await_leaders_version(uint64_t limit_ms)
{
    wanted_version = topology_version(node_topology(leader()));
    return await(has_version, limit_ms, "all nodes have the leader's topology");
}

static void require_no_change(uint64_t ms, const char *what)
{
    uint64_t version = topology_map_version(node_topology(leader()));
    nodes_run(ms);
    require(topology_map_version(node_topology(leader())) == version, what);
}

static void require_agreement(void)
{
    uint64_t expected, hash;
    require(topology_hash(node_topology(leader()), &expected) == RC_OK, "memory for a hash");
    for (uint32_t host = 0; host < nodes.count; host++)
        require(lost[host] ||
                    (topology_hash(node_topology(host), &hash) == RC_OK && hash == expected),
                "all nodes have the same topology");
}

/* ---- traffic */

static struct traffic before[TOPOLOGY_NODES_MAX];

static void begin(void)
{
    began_ms = network_now_ms();
    for (uint32_t host = 0; host < nodes.count; host++) {
        before[host] = network_sent(host);
        nodes.at[host].leader_cpu_ns = 0;
    }
}

static struct traffic sent_by(uint32_t host)
{
    struct traffic t = network_sent(host), b = before[host];
    return (struct traffic){t.messages - b.messages, t.bytes - b.bytes,
                            t.snapshot_pieces - b.snapshot_pieces};
}

/* ---- Scenarios that report measurements */

static void start_up(void)
{
    nodes_lay_out();
    begin();
    (void)await(has_all_links, SETTLE_MS_MAX, "all nodes are linked");
    (void)await(has_five_live_voters, SETTLE_MS_MAX, "five nodes vote");
    nodes.loading = false;
    (void)await(group_is_whole, SETTLE_MS_MAX, "all groups serve");
    (void)await(has_vitals_of_all, SETTLE_MS_MAX, "all nodes have the vitals of all");
    nodes_run(LINK_IDLE_MS + 3000);
}

static void idle(void)
{
    struct traffic most = {0};
    begin();
    require_no_change(IDLE_MS, "an idle cluster changes nothing");
    for (uint32_t host = 0; host < nodes.count; host++)
        if (!votes(host) && sent_by(host).bytes > most.bytes) most = sent_by(host);
    uint32_t links = 0;
    for (uint32_t host = 0; host < nodes.count; host++) {
        require(has_few_links(host), "an observer's links do not grow with the cluster");
        require(sees_all_connected(host), "a node without a link is not shown as disconnected");
        if (!votes(host) && network_links(host) > links) links = network_links(host);
    }
    figure("idle, busiest observer: links", links);
    figure("idle, busiest observer: messages sent per second", most.messages * 1000 / IDLE_MS);
    figure("idle, busiest observer: bytes sent per second", most.bytes * 1000 / IDLE_MS);
    figure("idle, leader: messages sent per second", sent_by(leader()).messages * 1000 / IDLE_MS);
    figure("idle, leader: bytes sent per second", sent_by(leader()).bytes * 1000 / IDLE_MS);
    figure("idle, leader: microseconds of real CPU per second",
           nodes.at[leader()].leader_cpu_ns / IDLE_MS);
    require(nodes.count <= 32 || most.bytes * 1000 / IDLE_MS <= IDLE_BYTES_PER_S_MAX,
            "an observer's traffic does not grow with the cluster");
}

static void change_at(uint32_t host, struct bytes value)
{
    struct chore chore = {0};
    struct topo_item_put put = {.name = BYTES_LIT("sim"), .value = value};
    require(loop__propose(nodes.at[host].loop, &chore, TOPO_CONFIG_SET, &put), "a change is taken");
    while (chore.busy)
        nodes_run(1);
    require(chore.rest_until_ms == 0, "a change is applied");
}

/* Returns the primary of a group that has no voter and whose members are both running. */
static uint32_t some_primary(void)
{
    for (;;) {
        uint32_t host = (uint32_t)rng_below(&nodes.rng, nodes.count);
        if (node_serves(host) && !lost[host] && !lost[host ^ 1] && !votes(host) && !votes(host ^ 1))
            return host;
    }
}

static void spread_a_change(void)
{
    begin();
    change_at(some_primary(), BYTES_LIT("changed"));
    figure("a change, from an observer's proposal to the last node, ms",
           await_leaders_version(200));
}

static void spread_vitals(void)
{
    begin();
    subject = some_primary();
    nodes.at[subject].vitals_flags = VITALS_DISK_HANGS;
    figure("new vitals, from an observer to the last node, ms",
           await(hears_that_subject_hangs, GOSSIP_MS_MAX, "vitals reach all nodes"));
}

static void publish_without_links(void)
{
    begin();
    subject = some_primary();
    for (uint32_t i = 0; i < 5; i++, nodes_run(10))
        node_publish(subject);
    figure("a PUBLISH after a rest, from an observer to the last node, ms",
           await(has_all_published, 200 + 2 * nodes.count, "it reaches all nodes"));
}

/* The links of the last publisher become idle at different times within two seconds. The next
 * message is sent when the first of them is being released. */
static void publish_while_links_close(void)
{
    const struct loop *l = nodes.at[subject].loop;
    bool releases = nodes.count <= CLUSTER_SMALL_NODES_MAX;
    begin();
    while (!releases) {
        require(network_now_ms() - began_ms < 2 * LINK_IDLE_MS, "an idle link is released");
        nodes_run(1);
        for (uint32_t i = 0; i < l->peers.count; i++)
            releases |= ((const struct peer *)l->peers.at[i])->released;
    }
    begin();
    node_publish(subject);
    (void)await(has_all_published, 200 + 2 * nodes.count, "a closing link loses nothing");
    (void)await(has_few_links, 2 * LINK_IDLE_MS, "the publisher's links close again");
}

/* Cuts the link between a node and its successor in id order, which is the only node sure to probe
 * it. The successor must not suspect it, because other nodes still reach it. */
static void probe_around_a_cut_link(void)
{
    const struct topology *t = node_topology(0);
    subject = network_host(topology_node_at(t, 0)->info.id);
    uint32_t next = network_host(topology_node_at(t, 1)->info.id);
    network_cut_pair(subject, next, true);
    for (uint32_t ms = 0; ms < NODE_TIMEOUT_MS_TEST; ms++) {
        nodes_run(1);
        require(!hears_subject_suspected(next), "a node that others reach is not suspected");
    }
    network_cut_pair(subject, next, false);
    begin();
    (void)await(has_all_links, SETTLE_MS_MAX, "the link comes back");
    (void)await(group_is_whole, SETTLE_MS_MAX, "all groups are whole again");
}

static void lose(uint32_t host)
{
    lost[host] = true;
    node_stop(host);
}

static void lose_one_primary(void)
{
    begin();
    lose(subject = some_primary());
    figure("one primary lost: its replica serves, ms",
           await(group_serves, 2500, "the replica serves"));
    figure("one primary lost: all nodes have heard it suspected, ms",
           await(hears_subject_suspected, GOSSIP_MS_MAX, "the suspicion reaches all nodes"));
    figure("one primary lost: all nodes show it as failed, ms",
           await(knows_who_is_lost, DETECTION_MS_MAX, "it is marked as down"));
}

/* This is the worst loss that five voters survive: the lost nodes include the leader and a second
 * voter. */
static void lose_half_of_the_primaries(void)
{
    uint32_t first = leader(), second = 0;
    while (second == first || !votes(second) || !node_serves(second))
        second++;
    require(node_serves(first), "the leader is a primary");
    begin();
    for (uint32_t i = 2; i < nodes.count / 4; i++)
        lose(some_primary());
    lose(first);
    lose(second);
    figure("half of the primaries lost: all slots served, ms",
           await(group_serves, RECOVERY_MS_MAX, "all slots are served"));
    figure("half of the primaries lost: all nodes know the new ones, ms",
           await_leaders_version(RECOVERY_MS_MAX));
    figure("half of the primaries lost: bytes sent by the new leader until then",
           sent_by(leader()).bytes);
    figure("half of the primaries lost: its real CPU until then, ms",
           nodes.at[leader()].leader_cpu_ns / 1000000);
    figure("half of the primaries lost: all nodes show them as failed, ms",
           await(knows_who_is_lost, DETECTION_MS_MAX, "they are marked as down"));
    require_agreement();
}

/* ---- further scenarios */

static void replace_lost_voters(void)
{
    uint64_t version = topology_map_version(node_topology(leader()));
    for (uint32_t host = 0; host < nodes.count; host++)
        if (!lost[host]) nodes.at[host].loop->settings.voter_timeout_ms = nodes.timeout_ms;
    begin();
    (void)await(has_five_live_voters, SETTLE_MS_MAX, "lost voters are replaced");
    begin();
    (void)await(suspects_the_lost_if_it_votes, 1500, "new voters suspect the failed nodes");
    nodes_run(2500);
    require(topology_map_version(node_topology(leader())) == version,
            "new voters change no verdict");
}

static void bring_all_back(void)
{
    begin();
    for (uint32_t host = 0; host < nodes.count; host++) {
        if (nodes.at[host].loop == NULL) node_start(host);
        network_set_side(host, 0);
        lost[host] = false;
    }
    (void)await(group_is_whole, SETTLE_MS_MAX, "all replicas are in sync again");
    (void)await(knows_who_is_lost, SETTLE_MS_MAX, "no node is marked as down");
    (void)await(has_five_live_voters, SETTLE_MS_MAX, "five nodes vote again");
    (void)await(has_all_links, SETTLE_MS_MAX, "all nodes are linked again");
    nodes_run(1500);
    require_agreement();
}

static void cut_off_the_leader_and_some_primaries(void)
{
    begin();
    for (uint32_t i = 0; i <= nodes.count / 8; i++) {
        uint32_t host = i < nodes.count / 8 ? some_primary() : leader();
        network_set_side(host, 1);
        lost[host] = true;
    }
    (void)await(knows_who_is_lost, DETECTION_MS_MAX, "the minority is marked as down");
    (void)await(group_serves, DETECTION_MS_MAX, "the majority serves all slots");
}

static void cut_one_link_of_the_leader(void)
{
    subject = some_primary();
    begin();
    uint32_t first = leader();
    network_cut_pair(first, subject, true);
    change_at(leader(), BYTES_LIT("cut"));
    (void)await_leaders_version(2000);
    require_no_change(DETECTION_MS_MAX, "the leader alone marks nobody as down");
    network_cut_pair(first, subject, false);
    begin();
    (void)await(has_all_links, SETTLE_MS_MAX, "the link comes back");
}

/* Lets an observer miss `count` entries. Returns the number of snapshot pieces that the leader then
 * sends to catch it up. */
static uint64_t miss_entries(uint32_t count, struct bytes value)
{
    subject = some_primary();
    begin();
    network_set_side(subject, 1);
    for (uint32_t i = 0; i < count; i++)
        change_at(leader(), value);
    nodes_run(60);
    network_set_side(subject, 0);
    change_at(leader(), BYTES_LIT("back"));
    (void)await_leaders_version(SETTLE_MS_MAX);
    return sent_by(leader()).snapshot_pieces;
}

static void catch_up(void)
{
    static const uint8_t large[300 << 10];
    require(miss_entries(3, BYTES_LIT("missed")) == 0, "a short gap is filled from the backlog");
    if (nodes.count > 200) return; /* With more nodes, gigabytes would be in flight. */
    require(miss_entries(4, bytes_view(large, sizeof large)) > 0, "a long gap takes a snapshot");
}

static void tell_of_a_replica_without_data(void)
{
    subject = some_primary() ^ 1;
    for (uint64_t offset = 0; offset < 2; offset++) {
        begin();
        nodes.at[subject].offset = offset;
        (void)await(sees_subject, nodes.count > CLUSTER_SMALL_NODES_MAX ? GOSSIP_MS_MAX : 2500,
                    "all nodes know whether a replica has data");
    }
}

static void answered(struct membership_call *call, const char *error)
{
    (void)call;
    require(error == NULL, error);
}

static void join_and_forget(void)
{
    static struct membership_call call = {.done = answered};
    subject = nodes.count;
    begin();
    node_start(subject);
    membership_meet(nodes.at[subject].loop, &call, nodes.at[some_primary()].address.text);
    (void)await(sees_subject, SETTLE_MS_MAX, "all nodes are linked with a new one");
    require_no_change(LINK_IDLE_MS + 3000, "a join disturbs nobody");
    begin();
    membership_forget(nodes.at[some_primary()].loop, &call, network_id(subject));
    (void)await(has_forgotten_subject, SETTLE_MS_MAX, "all nodes forget it");
    require(ctl_is_forgotten(nodes.at[subject].loop->ctl), "it knows that it is forgotten");
    require_agreement();
}

static void restart_everything(void)
{
    for (uint32_t host = 0; host < nodes.count; host++)
        lose(host);
    nodes_run(100);
    bring_all_back();
}

static void run(uint32_t count, uint64_t seed, bool all)
{
    printf("%u nodes, seed %" PRIu64 "\n", count, seed);
    memset(lost, 0, sizeof lost);
    nodes_open(count, seed, prints_figures ? NODE_TIMEOUT_MS : NODE_TIMEOUT_MS_TEST);
    start_up();
    idle();
    spread_a_change();
    spread_vitals();
    publish_without_links();
    if (all) publish_while_links_close();
    lose_one_primary();
    lose_half_of_the_primaries();
    if (all) {
        replace_lost_voters();
        bring_all_back();
        cut_off_the_leader_and_some_primaries();
        bring_all_back();
        begin();
        (void)await(has_vitals_of_all, SETTLE_MS_MAX, "suspicions are refuted after a partition");
        probe_around_a_cut_link();
        cut_one_link_of_the_leader();
        catch_up();
        tell_of_a_replica_without_data();
        join_and_forget();
        restart_everything();
    }
    nodes_close();
}

static void become_large_and_small_again(void)
{
    nodes_open(CLUSTER_SMALL_NODES_MAX, 1, NODE_TIMEOUT_MS_TEST);
    start_up();
    join_and_forget();
    idle();
    nodes_close();
}

/* Three of the first five voters are primaries. */
static void lose_all_primaries(uint32_t count)
{
    nodes_open(count, 1, NODE_TIMEOUT_MS_TEST);
    start_up();
    nodes.at[leader()].loop->settings.voter_timeout_ms = 1000;
    require_no_change(3000, "votes move to replicas without a failover");
    begin();
    for (uint32_t host = 0; host < count; host += 2)
        lose(host);
    (void)await(group_serves, RECOVERY_MS_MAX, "the replicas serve all slots");
    nodes_close();
    memset(lost, 0, sizeof lost);
}

static uint32_t run_fixed_seeds(void)
{
    static const uint32_t sizes[] = {CLUSTER_SMALL_NODES_MAX + 2, CLUSTER_SMALL_NODES_MAX, 20, 100,
                                     40};
    uint32_t runs = getenv("MOON_TEST_FULL") != NULL ? 5 : 1;
    lose_all_primaries(6);
    lose_all_primaries(CLUSTER_SMALL_NODES_MAX + 2);
    become_large_and_small_again();
    for (uint32_t i = 0; i < runs; i++)
        run(sizes[i % COUNT_OF(sizes)], i + 1, true);
    return runs + 3 + liveness_scenarios() + liveness_seeds(1, draws_usual_or_full(12, 60), false) +
           rollbacks_seeds(1, draws_usual_or_full(12, 60)) +
           /* In these two an observer meets the other history's entries, and its snapshot, first. */
           rollbacks_seeds(730, 1) + rollbacks_seeds(766, 1);
}

int main(int argc, char **argv)
{
    uint64_t count = argc > 2 ? strtoull(argv[2], NULL, 10) : 0;
    bool all = argc > 1 && strcmp(argv[1], "all") == 0;
    bool loss = argc > 1 && strcmp(argv[1], "loss") == 0;
    uint32_t runs = 1;
    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    log_set_level(LOG_NOTHING);
    prints_figures = argc > 1;
    if (argc == 1) {
        runs = run_fixed_seeds();
    } else if (strcmp(argv[1], "rollbacks") == 0) {
        runs = rollbacks_seeds(argc > 3 ? strtoull(argv[3], NULL, 10) : 1, (uint32_t)count);
    } else if (loss || strcmp(argv[1], "liveness") == 0) {
        runs = count == 0 ? liveness_scenarios()
                          : liveness_seeds(argc > 3 ? strtoull(argv[3], NULL, 10) : 1,
                                           (uint32_t)count, loss);
    } else if ((all || strcmp(argv[1], "figures") == 0) && count >= 16 && count % 2 == 0 &&
               count < TOPOLOGY_NODES_MAX) {
        run((uint32_t)count, argc > 3 ? strtoull(argv[3], NULL, 10) : 1, all);
    } else {
        fprintf(stderr,
                "usage: sim_cluster [figures|all NODES [SEED] | liveness|loss|rollbacks COUNT "
                "[SEED]]; NODES is "
                "even, from 16 to %u\n",
                TOPOLOGY_NODES_MAX - 2);
        return 2;
    }
    printf("sim: %u passed, 0 failed\n", runs);
    return 0;
}
