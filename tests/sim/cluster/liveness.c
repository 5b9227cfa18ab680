/* The check of liveness. A run picks a core: a majority of the voters and MIN-IN-SYNC members of each group,
 * whose links among each other stay perfect. Any other link may get a fault, which then stays.
 *
 * A group counts as served while a primary holds its lease, has links with a majority of the
 * voters, and is not marked as failed. No group may go unserved for five seconds, and the roles
 * must come to rest. */
#include "tests/sim/cluster/liveness.h"

#include <inttypes.h>
#include <stdio.h>

#include "shard/base/planted.h"
#include "tests/sim/cluster/nodes.h"

#define HOSTS_MAX 40u
#define NODE_TIMEOUT_MS 5000u
#define UNSERVED_MS_MAX 5000u
#define WATCH_MS 25000u
#define REST_MS 12500u /* Roles may change until then. */
#define STEP_MS 20u
#define CALM_MS 6000u /* After this long without trouble, a replica is fit to take over. */
/* A group may need two promotions: the member that wins the first can be badly placed too. */
#define PROMOTIONS_MAX 2u

static struct {
    bool in_core[HOSTS_MAX], votes[HOSTS_MAX];
    uint32_t voters;
    bool has_loss; /* Lossy links come and go, so they may cause a change at any time. */
    bool loud;
    /* What watch() has seen. */
    uint64_t promotions, longest_ms;
    uint64_t led_in[HOSTS_MAX]; /* the term in which each host has led, or 0 */
} run;

static uint32_t draw(uint32_t bound)
{
    return (uint32_t)rng_below(&nodes.rng, bound);
}

static const struct topo_group *group_at(uint32_t observer, uint32_t first)
{
    return topology_group_find(node_topology(observer), network_id(first));
}

/* Returns the host with the newest topology. */
static uint32_t best_informed(void)
{
    uint32_t best = 0;
    for (uint32_t host = 0; host < nodes.count; host++)
        if (topology_version(node_topology(host)) > topology_version(node_topology(best)))
            best = host;
    return best;
}

static uint64_t newest_term(void)
{
    uint64_t term = 0;
    for (uint32_t host = 0; host < nodes.count; host++)
        if (nodes.at[host].loop->quorum.term > term) term = nodes.at[host].loop->quorum.term;
    return term;
}

/* Returns the host that leads in the newest term, or nodes.count if there is none. */
static uint32_t leader(void)
{
    for (uint32_t host = 0; host < nodes.count; host++)
        if (loop__leads(nodes.at[host].loop) && nodes.at[host].loop->quorum.term == newest_term())
            return host;
    return nodes.count;
}

/* Of the groups of three, every other seed asks for two members in sync. */
static void open_cluster(uint32_t groups, uint32_t group_size, uint64_t seed)
{
    memset(&run, 0, sizeof run);
    nodes_open(groups * group_size, seed, NODE_TIMEOUT_MS);
    nodes.group_size = group_size;
    nodes.min_in_sync = group_size == 3 && seed % 4 == 3 ? 2 : 1;
    nodes_lay_out();
    const struct quorum *q = &nodes.at[0].loop->quorum;
    for (uint32_t ms = 0; !q->settled || q->voters_count < (nodes.count < 5 ? 3 : 5); ms++) {
        require(ms < 20000, "the voters are chosen");
        nodes_run(1);
    }
    nodes_run(2500);
    nodes.loading = false;
    nodes_run(CALM_MS + draw(1000));
    run.voters = q->voters_count;
    for (uint32_t i = 0; i < run.voters; i++)
        run.votes[network_host(q->voters[i].node)] = true;
    for (uint32_t first = 0; first < nodes.count; first += group_size)
        require(topo_group_isr(group_at(0, first)) == group_size, "all replicas are in sync");
}

/* ---- The check */

static bool reaches_majority(uint32_t host)
{
    uint32_t reached = 0;
    for (uint32_t other = 0; other < nodes.count; other++)
        reached +=
            run.votes[other] && !network_fault(host, other).cut && !network_fault(other, host).cut;
    return 2 * reached > run.voters;
}

static bool is_served(uint32_t observer, uint32_t first, bool needs_majority)
{
    for (uint32_t host = first; host < first + nodes.group_size; host++)
        if (node_serves(host) && !group_status(nodes.at[host].group).orders->too_few &&
            (!needs_majority || reaches_majority(host)) &&
            !topology_node_find(node_topology(observer), network_id(host))->down)
            return true;
    return false;
}

/* Returns true if a host leads for the second time since the roles had to be at rest. A leader gives
 * way only to a voter that it reaches, so the best one may be several steps away, but no step leads back. */
static bool leadership_circles(bool is_late)
{
    uint64_t term = newest_term();
    uint32_t host = leader();
    if (!is_late) memset(run.led_in, 0, sizeof run.led_in);
    if (host >= nodes.count) return false;
    if (run.led_in[host] == 0) run.led_in[host] = term;
    return run.led_in[host] != term;
}

/* Runs for WATCH_MS. Returns what went wrong, or NULL. */
static const char *watch(bool needs_majority)
{
    uint64_t began_ms = network_now_ms(), served_ms[HOSTS_MAX], before[HOSTS_MAX], seen[HOSTS_MAX];
    for (uint32_t first = 0; first < nodes.count; first += nodes.group_size) {
        served_ms[first] = began_ms;
        before[first] = seen[first] = group_at(best_informed(), first)->history;
    }
    while (network_now_ms() - began_ms < WATCH_MS) {
        nodes_run(STEP_MS);
        uint64_t now_ms = network_now_ms();
        uint32_t observer = best_informed();
        bool is_late = !run.has_loss && now_ms - began_ms > REST_MS;
        if (leadership_circles(is_late)) return "the Raft leader does not come to rest";
        for (uint32_t first = 0; first < nodes.count; first += nodes.group_size) {
            uint64_t history = group_at(observer, first)->history;
            if (now_ms - served_ms[first] > run.longest_ms)
                run.longest_ms = now_ms - served_ms[first];
            if (now_ms - served_ms[first] > UNSERVED_MS_MAX) {
                if (run.loud) printf("the group of host %u is not served\n", first);
                return "a group is not served for five seconds";
            }
            if (is_served(observer, first, needs_majority)) served_ms[first] = now_ms;
            if (history - before[first] > PROMOTIONS_MAX || (is_late && history != seen[first]))
                return "the roles of a group do not come to rest";
            run.promotions += history - seen[first];
            seen[first] = history;
        }
    }
    return NULL;
}

static void require_liveness(bool needs_majority)
{
    const char *failure = watch(needs_majority);
    require(failure == NULL, failure);
}

/* ---- Random faults */

static void choose_core(void)
{
    for (uint32_t chosen = 0; 2 * chosen <= run.voters;) {
        uint32_t host = draw(nodes.count);
        chosen += run.votes[host] && !run.in_core[host];
        run.in_core[host] |= run.votes[host];
    }
    for (uint32_t first = 0; first < nodes.count; first += nodes.group_size) {
        uint32_t chosen = 0;
        for (uint32_t i = 0; i < nodes.group_size; i++)
            chosen += run.in_core[first + i];
        while (chosen < nodes.min_in_sync) {
            uint32_t host = first + draw(nodes.group_size);
            chosen += !run.in_core[host];
            run.in_core[host] = true;
        }
    }
}

enum { CUT, ONE_WAY, LOSSY, SLOW, KINDS };

static void damage(uint32_t a, uint32_t b, uint32_t kind)
{
    static const char *const names[] = {"cut", "cut one way", "lossy", "slow"};
    struct network_fault fault = {.cut = kind <= ONE_WAY,
                                  .loss_percent = kind == LOSSY ? 5 + draw(45) : 0,
                                  .delay_ms = kind == SLOW ? 20 + draw(700) : 0};
    network_set_fault(a, b, fault);
    if (kind != ONE_WAY) network_set_fault(b, a, fault);
    run.has_loss |= kind == LOSSY;
    if (run.loud) printf("%u-%u %s %u\n", a, b, names[kind], fault.loss_percent + fault.delay_ms);
}

static void damage_links(bool heavy_loss)
{
    uint32_t kinds = 1 + draw((1u << KINDS) - 1), percent = 20 + draw(81);
    bool spares_groups = draw(2) == 0;
    if (heavy_loss) {
        kinds = 1u << LOSSY;
        spares_groups = false;
        percent = 70 + draw(31);
    }
    for (uint32_t a = 0; a < nodes.count; a++) {
        for (uint32_t b = 0; b < a; b++) {
            bool in_one_group = a / nodes.group_size == b / nodes.group_size;
            if ((run.in_core[a] && run.in_core[b]) || (spares_groups && in_one_group) ||
                draw(100) >= percent)
                continue;
            uint32_t kind = draw(KINDS), flips = draw(2);
            while ((kinds >> kind & 1) == 0)
                kind = draw(KINDS);
            damage(flips ? a : b, flips ? b : a, kind);
        }
    }
}

static const char *run_seed(uint64_t seed, bool heavy_loss, bool loud)
{
    uint32_t group_size = 2 + seed % 2, groups = seed % 25 == 0 && !heavy_loss
                                                     ? 36 / group_size
                                                     : 2 + (uint32_t)(seed / 2 % 3);
    open_cluster(groups, group_size, seed);
    run.loud = loud;
    choose_core();
    for (uint32_t host = 0; host < nodes.count && loud; host++)
        printf("host %u is %.8s%s%s\n", host, topo_id_hex(network_id(host)).text,
               run.votes[host] ? ", votes" : "", run.in_core[host] ? ", in the core" : "");
    damage_links(heavy_loss);
    nodes.loud = loud;
    const char *failure = watch(true);
    nodes_close();
    return failure;
}

uint32_t liveness_seeds(uint64_t first, uint32_t count, bool heavy_loss)
{
    uint64_t failed = 0, promotions = 0, longest_ms = 0;
    for (uint64_t seed = first; seed < first + count; seed++) {
        const char *failure = run_seed(seed, heavy_loss, count == 1);
        if (failure != NULL) printf("liveness, seed %" PRIu64 ": %s\n", seed, failure);
        failed += failure != NULL;
        promotions += run.promotions;
        if (failure == NULL && run.longest_ms > longest_ms) longest_ms = run.longest_ms;
    }
    printf("liveness: %u seeds, %" PRIu64 " promotions, unserved for up to %" PRIu64 " ms\n", count,
           promotions, longest_ms);
    require(failed == 0, "all groups serve; a COUNT of 1 shows the run of one seed");
    return count;
}

/* ---- Scenarios */

static void cut_from_other_groups(uint32_t host)
{
    for (uint32_t other = 0; other < nodes.count; other++)
        if (other / nodes.group_size != host / nodes.group_size)
            network_cut_pair(host, other, true);
}

static void isolated_primary_hands_over(uint32_t groups, uint32_t primary)
{
    open_cluster(groups, 2, 1);
    cut_from_other_groups(primary);
    require_liveness(true);
    require(run.promotions == 1 && node_serves(primary + 1), "its replica takes over");
    nodes_close();
}

static void isolated_primary_stays_without_heir(uint32_t groups)
{
    open_cluster(groups, 2, 1);
    uint32_t primary = nodes.count - 2;
    nodes.at[primary + 1].no_failover = true;
    cut_from_other_groups(primary);
    require_liveness(false);
    require(run.promotions == 0, "the primary stays");
    nodes_close();
}

/* Seed 3 asks for two members in sync. The primary has good links with all other nodes. */
static void replicas_go_on_without_a_primary_that_is_far_from_them(void)
{
    open_cluster(4, 3, 3);
    uint32_t primary = nodes.count - 3;
    for (uint32_t replica = primary + 1; replica < nodes.count; replica++) {
        network_set_fault(primary, replica, (struct network_fault){.delay_ms = 300});
        network_set_fault(replica, primary, (struct network_fault){.delay_ms = 300});
        require_liveness(true);
    }
    require(run.promotions == 1, "one replica takes over, and keeps the role");
    nodes_close();
}

/* Host h is in zone h % 3. The line between the leader's zone and the next one is cut. */
static void leader_gives_way_to_the_middle_zone(void)
{
    open_cluster(3, 3, 1);
    for (uint32_t a = 0; a < nodes.count; a += 3)
        for (uint32_t b = 1; b < nodes.count; b += 3)
            network_cut_pair(a, b, true);
    require_liveness(true);
    require(leader() % 3 == 2, "the leader is in the zone that reaches all");
    nodes_close();
}

/* Every node checks that the messages arrive once and in order. */
static void published_messages_take_a_detour(void)
{
    open_cluster(3, 2, 1);
    network_cut_pair(1, 2, true);
    nodes_run(4000);
    for (uint32_t ms = 0; ms < 4000; ms++, nodes_run(1)) {
        if (ms == 1000) network_cut_pair(1, 2, false);
        node_publish(1);
    }
    nodes_run(500);
    require(nodes.at[2].published == nodes.published, "published messages go around a cut link");
    nodes_close();
}

static void healing_changes_no_role(void)
{
    open_cluster(4, 2, 1);
    for (uint32_t round = 0; round < 3; round++) {
        for (uint32_t host = 0; host < nodes.count; host++)
            network_set_side(host, host / 2);
        nodes_run(4000 + draw(2000));
        for (uint32_t host = 0; host < nodes.count; host++)
            network_set_side(host, 0);
        require_liveness(true);
    }
    require(run.promotions == 0, "no primary loses its role for getting its links back last");
    nodes_close();
}

static void slow_primary_hands_over_to_a_better_replica(void)
{
    open_cluster(3, 2, 1);
    nodes.at[0].stalled_percent = nodes.at[2].stalled_percent = nodes.at[4].stalled_percent = 90;
    nodes.at[3].stalled_percent = 90;
    nodes.at[5].stalled_percent = 20;
    require_liveness(true);
    require(run.promotions == 1 && node_serves(1), "only the replica that is at ease takes over");
    nodes_close();
}

/* Whichever member leads is slow, as when the load causes it. */
static void slowness_that_follows_the_role_is_damped(void)
{
    open_cluster(2, 2, 1);
    uint64_t before = group_at(0, 0)->history;
    for (uint32_t s = 0; s < 240; s++) {
        for (uint32_t host = 0; host < 2; host++)
            nodes.at[host].stalled_percent = node_serves(host) ? 90 : 0;
        nodes_run(1000);
    }
    require(group_at(0, 0)->history - before <= 9, "handovers become ever rarer");
    nodes_close();
}

/* With these seeds a primary behind lossy links is the first to miss a replica, or the Raft leader's
 * links lose much without being cut. */
static void lossy_nodes_leave_the_lead_to_others(void)
{
    static const uint64_t seeds[] = {203, 305, 433, 459, 357, 821, 1023, 1321};
    for (size_t i = 0; i < COUNT_OF(seeds); i++) {
        const char *failure = run_seed(seeds[i], true, false);
        require(failure == NULL, failure);
    }
}

/* With this seed a shaky primary's round trip to its replica takes 996 ms of the lease's 1,000. */
static void a_lease_that_ends_on_arrival_is_no_service(void)
{
    const char *failure = run_seed(1390, false, false);
    require(failure == NULL, failure);
}

/* With this seed a replica is isolated too, and notices that 600 ms after its primary. */
static void only_a_replica_that_the_voters_answer_takes_over(void)
{
    const char *failure = run_seed(2125, false, false);
    require(failure == NULL, failure);
}

/* With this seed a leader hands over to a voter that is cut off from the majority. */
static void a_failed_heir_spoils_no_later_election(void)
{
    const char *failure = run_seed(3644, false, false);
    require(failure == NULL, failure);
}

/* With this seed the leader's heir is cut off too, and has not noticed yet. */
static void an_heir_that_hears_no_answers_is_passed_over(void)
{
    const char *failure = run_seed(2397, false, false);
    require(failure == NULL, failure);
}

/* With this seed a deposed primary reaches most voters, but its replicas only slowly. */
static void a_primary_without_replicas_does_not_come_back(void)
{
    const char *failure = run_seed(2783, false, false);
    require(failure == NULL, failure);
}

static void two_verdicts_are_found(void)
{
#ifdef MOON_TEST
    const char *failure = NULL;
    plant(PLANT_TWO_VERDICTS);
    for (uint64_t seed = 1; seed < 25 && failure == NULL; seed++)
        failure = run_seed(seed, false, false);
    plant_nothing();
    require(failure != NULL,
            "the seeds find a primary that is marked as failed and keeps its lease");
#endif
}

uint32_t liveness_scenarios(void)
{
    isolated_primary_hands_over(3, 0);
    isolated_primary_hands_over(3, 2);
    isolated_primary_hands_over(17, 32);
    isolated_primary_stays_without_heir(3);
    isolated_primary_stays_without_heir(17);
    replicas_go_on_without_a_primary_that_is_far_from_them();
    leader_gives_way_to_the_middle_zone();
    published_messages_take_a_detour();
    healing_changes_no_role();
    slow_primary_hands_over_to_a_better_replica();
    slowness_that_follows_the_role_is_damped();
    lossy_nodes_leave_the_lead_to_others();
    a_lease_that_ends_on_arrival_is_no_service();
    only_a_replica_that_the_voters_answer_takes_over();
    a_failed_heir_spoils_no_later_election();
    an_heir_that_hears_no_answers_is_passed_over();
    a_primary_without_replicas_does_not_come_back();
    two_verdicts_are_found();
    return 18;
}
