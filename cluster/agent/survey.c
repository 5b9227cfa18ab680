/* cluster/agent/survey.c: lists the problems of a cluster, on the control thread. The survey
 * reads the planner's view but does not plan, so it is cheap enough for every node to run all
 * the time. */
#include "cluster/agent/survey.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "cluster/agent/plan.h"
#include "shard/resp/problems.h"

#define FAILURES_REPORTED 3u /* A job is reported once it has failed this often. */

struct survey {
    const struct agent_view *view;
    struct cluster_health counts;
    struct buf *lines;
};

/* Appends the line for one problem. `about` is NULL if it concerns the whole cluster. */
PRINTF_LIKE(4, 5)
static void report(struct survey *s, const struct agent_node *about, const char *kind,
                   const char *format, ...)
{
    char text[800];
    va_list args;
    char *codes = s->counts.problems;
    if (strstr(codes, kind) == NULL)
        (void)snprintf(codes + strlen(codes), sizeof s->counts.problems - strlen(codes), "%s,",
                       kind);
    if (s->lines == NULL) return;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    buf_addf(s->lines, "%s\t%s\t%s\t%s\n",
             about != NULL ? agent_address_of(&about->topo->info).text : "cluster", kind, text,
             severity_names[problems_severity_in_cluster(bytes_of(kind))]);
}

/* Both ends may name the same link, which is then reported once. */
static void survey_links(struct survey *s, const struct agent_node *n)
{
    const struct node_vitals *v = n->vitals;
    if (v == NULL || v->bad_links == 0 || v->suspected || n->topo->down) return;
    const struct agent_node *other = agent_view_node(s->view, v->worst_link);
    if (other == NULL) return;
    s->counts.nodes_with_bad_links++;
    const struct node_vitals *theirs = other->vitals;
    if (v->bad_links == 1 && theirs != NULL && !theirs->suspected && !other->topo->down &&
        topo_id_equal(theirs->worst_link, v->node) && (theirs->bad_links > 1 || other < n))
        return;
    char state[80] = "cut", more[48] = "";
    if (v->worst_link_ms != 0)
        (void)snprintf(state, sizeof state, "slow or loses packets, at %u ms for a round trip",
                       v->worst_link_ms);
    if (v->bad_links > 1)
        (void)snprintf(more, sizeof more, ", and %u more are bad", v->bad_links - 1);
    report(s, n, "link",
           "its link to %s is %s%s: check the network and the firewalls between their bus ports. "
           "INFO links shows each link",
           agent_address_of(&other->topo->info).text, state, more);
}

static void survey_node(struct survey *s, const struct agent_node *n)
{
    const struct node_vitals *v = n->vitals;
    if (n->leaving) {
        s->counts.shape_unmet = true;
        report(s, n, "shape", "this node is still to leave: see `moonctl cluster plan`");
    }
    if (v == NULL || !n->alive) return;
    bool hangs = (v->flags & (VITALS_SHARD_HANGS | VITALS_DISK_HANGS)) != 0;
    s->counts.nodes_slow += hangs || v->blocked_percent >= VITALS_SLOW_PERCENT;
    if (hangs)
        report(s, n, "hangs", "%s makes no progress: see its log, and restart it if that lasts",
               (v->flags & VITALS_DISK_HANGS) != 0 ? "its disk" : "one of its shards");
    else if ((v->flags & VITALS_STALLS) != 0)
        report(s, n, "stalls",
               "it is paused or waits for its disk %u %% of the time: look for a CPU limit, a "
               "crowded host, swapping or a slow disk there",
               v->blocked_percent);
    else if (v->blocked_percent >= VITALS_SLOW_PERCENT)
        report(
            s, n, "slow",
            "it is slow: requests find it blocked %u %% of the time, for up to %u ms. See SLOWLOG "
            "GET and LATENCY DOCTOR there",
            v->blocked_percent, v->delay_ms);
}

/* Returns a phrase for the report if all copies of the group share one machine or zone, although
 * the cluster has several. Otherwise returns NULL. */
static const char *shared_place(const struct agent_view *v, const struct agent_group *g)
{
    bool zone = v->several_zones, machine = v->several_machines;
    EACH_MEMBER_OF (m, g) {
        if (!agent_stays(m)) continue;
        zone &= m->place.zone != 0 && m->place.zone == g->primary->place.zone;
        machine &= m->vitals != NULL && m->place.machine == g->primary->place.machine;
    }
    return g->staying < 2 ? NULL : machine ? "on one machine" : zone ? "in one zone" : NULL;
}

/* Returns true if members have restarted, and none can be promoted without an operator. A member
 * that only this node cannot reach may be serving. */
static bool awaits_recovery(const struct agent_group *g)
{
    bool any = false;
    EACH_MEMBER_OF (m, g) {
        if (m->in_sync && !m->topo->down) return false;
        any |= agent_says(m, VITALS_GROUP_WAITS | VITALS_GROUP_UNPROVEN);
    }
    return any && !agent_is_stranded(g) && agent_fullest_replica(g) != NULL;
}

static void survey_recovery(struct survey *s, const struct agent_group *g)
{
    const struct agent_node *best = agent_fullest_replica(g), *absent = NULL;
    EACH_MEMBER_OF (m, g) {
        if (!m->alive && m->successor == NULL && (absent == NULL || m->standing != TOPO_OUTSIDE))
            absent = m;
    }
    struct agent_address at = agent_address_of(&best->topo->info);
    if (absent != NULL && !agent_says(best, VITALS_GROUP_UNPROVEN))
        report(s, absent, "unserved",
               "%u slots wait for this node, which may have acknowledged writes that the others "
               "lack: start it with its data directory, or give those up with CLUSTER FAILOVER "
               "TAKEOVER on %s, which has %" PRIu64 " keys",
               g->slots, at.text, best->vitals->keys);
    else if (best == g->primary && best->vitals->keys == 0)
        report(
            s, best, "unserved",
            "its %u slots are not served, because it came back without its WAL and no replica has "
            "a copy: start it with its data directory, or give up all keys of those slots with "
            "CLUSTER FAILOVER TAKEOVER on this node, and then restore a backup",
            g->slots);
    else
        report(
            s, g->primary, "unserved",
            "its %u slots are not served, because no willing member can show that it has all "
            "acknowledged writes: bring back a disk that was lost, or give up the writes after "
            "its position (CLUSTER GROUP INFO) with CLUSTER FAILOVER TAKEOVER on %s, which has the "
            "best copy, with %" PRIu64 " keys",
            g->slots, at.text, best->vitals->keys);
}

static void survey_copies(struct survey *s, const struct agent_group *g)
{
    const struct agent_view *v = s->view;
    uint32_t copies = 0;
    EACH_MEMBER_OF (m, g) {
        copies += m->in_sync && !m->topo->down && m->successor == NULL;
    }
    /* Without a declared shape, a group that has replicas is only expected to have one of them
     * in sync. */
    uint32_t wanted = v->has_shape ? agent_copies(v) : g->members > 1 ? 2 : 1;
    if (copies < s->counts.copies_min) s->counts.copies_min = copies;
    if (copies >= wanted) return;
    s->counts.groups_short++;
    if (agent_is_stranded(g) || awaits_recovery(g)) return;
    report(s, g->primary, "replicas", "its group has %u of %u copies in sync: %s", copies, wanted,
           g->staying >= wanted ? "a replica is down or still catching up"
           : v->shape.primaries != 0
               ? "start another node, which the agent will use"
               : "give it a replica, by CLUSTER REPLICATE or `moonctl cluster set`");
}

static void survey_stranded(struct survey *s, const struct agent_group *g)
{
    const struct agent_node *primary = g->primary, *replica = agent_fullest_replica(g);
    bool revives = s->view->has_shape && !s->view->shape.paused && agent_may_revive(g);
    char step[400];
    if (replica != NULL)
        (void)snprintf(step, sizeof step, "CLUSTER FAILOVER TAKEOVER on %s",
                       agent_address_of(&replica->topo->info).text);
    else
        (void)snprintf(step, sizeof step, "CLUSTER FORGET %s%s%s",
                       topo_id_hex(primary->topo->info.id).text,
                       g->members > 1 ? ", after its replicas" : "",
                       s->view->shape.primaries == 0 ? ", then assign its slots" : "");
    report(
        s, primary, "unserved",
        "its %u slots are not served, because it %s and no replica is in sync: start it with its "
        "data directory, or give up the writes that only it had: %s%s",
        g->slots, primary->successor != NULL ? "came back empty" : "is down", step,
        revives ? ". The agent gives them up after replace-after" : "");
}

static void survey_refusals(struct survey *s, const struct agent_group *g)
{
    const struct agent_node *without_wal = NULL;
    EACH_MEMBER_OF (m, g) {
        if (g->mode == TOPO_SYNC_FSYNC && m->in_sync && m->alive && m->vitals != NULL &&
            (m->vitals->flags & (VITALS_PERSISTENT | VITALS_LOADING)) == 0)
            without_wal = m;
    }
    if (!g->primary->alive) return;
    if (g->isr < g->min_isr)
        report(
            s, g->primary, "refuses",
            "its group refuses writes with %u members in sync of the %u that it needs: start its "
            "replicas, or lower MIN-IN-SYNC",
            g->isr, g->min_isr);
    else if (without_wal != NULL)
        report(s, without_wal, "refuses",
               "its group refuses writes, because sync-fsync needs a WAL on this node: set "
               "appendonly yes, or choose another mode");
    else if (agent_says(g->primary, VITALS_FEW_REPLICAS))
        report(s, g->primary, "refuses",
               "it refuses writes because of min-replicas-to-write: start its replicas, or lower "
               "that setting");
    else
        return;
    s->counts.groups_refusing++;
}

static void survey_group(struct survey *s, const struct agent_group *g)
{
    const struct agent_shape *shape = &s->view->shape;
    const char *place = shared_place(s->view, g);
    if (agent_is_stranded(g)) survey_stranded(s, g);
    if (awaits_recovery(g)) survey_recovery(s, g);
    survey_copies(s, g);
    survey_refusals(s, g);
    s->counts.groups_in_one_place += place != NULL;
    if (place != NULL)
        report(s, g->primary, "placement",
               "all copies of its group are %s: see `moonctl cluster plan`", place);
    if (shape->mode != 0 && (g->mode != shape->mode || g->min_isr != shape->min_in_sync)) {
        s->counts.shape_unmet = true;
        report(
            s, g->primary, "shape",
            "its group does not have mode %s with min-in-sync %u yet: that needs enough copies in "
            "sync%s",
            topo_mode_name(shape->mode), shape->min_in_sync,
            shape->mode == TOPO_SYNC_FSYNC ? ", each with appendonly yes" : "");
    }
}

static bool has_spare_with_keys(const struct agent_view *v)
{
    EACH_GROUP (g, v) {
        if (agent_has_leftovers(g)) return true;
    }
    return false;
}

static void survey_size(struct survey *s)
{
    const struct agent_view *v = s->view;
    if (v->shape.primaries == 0 || v->serving == v->shape.primaries) return;
    s->counts.shape_unmet = true;
    report(s, NULL, "shape", "%u primaries have slots, and the shape asks for %u: %s", v->serving,
           v->shape.primaries,
           v->shape.paused ? "the agent is paused"
           : v->wanted < v->shape.primaries && has_spare_with_keys(v)
               ? "a spare that has keys gets no slots. Find it with CLUSTER VITALS, and replace it "
                 "with an empty node"
           : v->wanted < v->shape.primaries
               ? "start more nodes, which the agent will use"
               : "see `moonctl cluster jobs`. Slots move only to groups "
                 "that are in sync and have room below maxmemory");
}

static void survey_last_job(struct survey *s)
{
    const struct topology *t = s->view->topology;
    struct wire_pool pool;
    struct agent_job job;
    wire_pool_init(&pool);
    if (s->counts.shape_unmet && agent_job_of(t, agent_last_job(t), &pool, &job) &&
        job.failures >= FAILURES_REPORTED)
        report(s, NULL, "job", "job %" PRIu64 " has failed %u times: see `moonctl cluster jobs`",
               job.number, job.failures);
    wire_pool_free(&pool);
}

struct cluster_health agent_survey(const struct agent_view *v, struct buf *lines)
{
    struct survey s = {
        .view = v, .lines = lines, .counts.copies_min = v->serving > 0 ? UINT32_MAX : 0};
    EACH_NODE (n, v) {
        survey_node(&s, n);
        survey_links(&s, n);
    }
    EACH_GROUP (g, v) {
        if (g->slots > 0) survey_group(&s, g);
    }
    survey_size(&s);
    s.counts.shape_unmet |= v->has_shape && s.counts.groups_short > 0;
    EACH_NODE (n, v) {
        if (n->kept_for_consumer && (n->leaving || (s.counts.shape_unmet && n->group->slots == 0)))
            report(&s, n, "shape",
                   "it stays in its group until the changes in its WAL are read: let the consumer "
                   "catch up, or drop its slot (CDC.SLOT LIST)");
    }
    survey_last_job(&s);
    return s.counts;
}

bool agent_is_placed(const struct agent_view *v, struct topo_id node)
{
    const struct agent_node *me = agent_view_node(v, node);
    if (me == NULL) return true;
    EACH_NODE (n, v) {
        if (v->has_shape && !n->alive && n->topo->number < me->topo->number &&
            place_same_name(&n->topo->info, &me->topo->info))
            return false;
    }
    return me->group == NULL || me->group->slots == 0 || me->in_sync ||
           (!v->has_shape && me->group->members == 1);
}
