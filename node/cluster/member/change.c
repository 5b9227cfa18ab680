/* node/cluster/member/change.c: carries a cluster change from the connection's worker through worker 0
 * to the control thread, which proposes it or starts a MEET, FORGET or RESET, and carries the
 * result back. */
#include "node/cluster/member/change.h"

#include <stdio.h>

#include "node/cluster/member/cluster_priv.h"
#include "node/cluster/member/durability.h"
#include "shard/base/log.h"

struct running {
    struct cluster_change change;
    struct buf ranges;
    struct everywhere *ask;
    struct loop_post post;
    struct ctl_call entry_call, mode_call;
    struct topo_group_mode raised;
    struct membership_call membership_call;
    struct cluster_answer answer;
    struct loop *loop;
    struct running *behind_reset;
    bool has_log, failed;
    char text[600]; /* The text of the reply. */
};

static void set_error(struct running *r, const char *error)
{
    r->failed = true;
    (void)snprintf(r->text, sizeof r->text, "%s %s",
                   strcmp(error, CTL_NO_QUORUM) == 0 ? "NOQUORUM" : "ERR", error);
}

/* ---- Carrying out a change, on the control thread. */

static void finish(struct running *r, const char *error)
{
    if (error != NULL) set_error(r, error);
    cluster_answer(&r->answer);
}

/* Returns the error for a refused Raft entry, or NULL if the slot already is as the client wanted.
 * Tools announce a slot's new owner to several nodes, and this node's map may have been out of date
 * when it made the entry. */
static const char *check_refusal(const struct cluster_change *change, const struct topology *t,
                                 const char *text)
{
    const struct topo_slot_assign *a = &change->assign;
    if (change->type != TOPO_SLOT_ASSIGN || a->ranges_count != 1 ||
        a->ranges[0].first != a->ranges[0].last)
        return text;
    const struct topo_group *owner = topology_owner(t, a->ranges[0].first);
    if (owner == NULL) return text;
    if (topo_id_is_none(a->group)) return topo_id_equal(owner->id, a->expect_owner) ? text : NULL;
    if (!change->sets_owner) return text;
    if (topo_id_equal(owner->id, a->group)) return NULL;
    return "The slot has another owner: mark it as IMPORTING and MIGRATING, move its keys, and "
           "send this to the target first";
}

static void entry_done(struct ctl_call *call, const struct ctl_result *result)
{
    struct running *r = container_of(call, struct running, entry_call);
    if (result->outcome == CTL_REFUSED)
        finish(r, check_refusal(&r->change, ctl_topology(call->ctl), result->text));
    else
        finish(r, result->outcome == CTL_APPLIED ? NULL : result->text);
}

static void propose_entry(struct running *r, struct ctl *ctl)
{
    const char *why;
    if (!ctl_propose(ctl, &r->entry_call, r->change.type, &r->change.assign, &why)) finish(r, why);
}

static void mode_done(struct ctl_call *call, const struct ctl_result *result)
{
    struct running *r = container_of(call, struct running, mode_call);
    if (result->outcome != CTL_APPLIED) {
        finish(r, result->text);
        return;
    }
    log_notice("cluster",
               "group %s{group} takes on mode %s{mode} with the first slots that it gets",
               topo_id_hex(r->raised.group).text, topo_mode_name(r->raised.mode));
    propose_entry(r, call->ctl);
}

static void begin_entry(struct running *r, struct ctl *ctl)
{
    struct buf refusal = {.tag = MEM_CLUSTER};
    const char *why;
    switch (durability_check(ctl_topology(ctl), &r->change, ctl_me(ctl), r->has_log, &r->raised,
                             &refusal)) {
    case DURABILITY_KEPT:
        propose_entry(r, ctl);
        break;
    case DURABILITY_RAISE:
        if (!ctl_propose(ctl, &r->mode_call, TOPO_GROUP_MODE, &r->raised, &why)) finish(r, why);
        break;
    case DURABILITY_REFUSED:
        buf_add_byte(&refusal, 0);
        finish(r, (const char *)refusal.data);
        break;
    }
    buf_free(&refusal);
}

/* The CLUSTER RESET in flight. EXEC sends its commands here without waiting for each, and a
 * CLUSTER SET-CONFIG-EPOCH after a reset is meant for the group that the reset creates, so it
 * must wait. */
static struct running *resetting;

static void begin_first_epoch(struct running *r)
{
    struct ctl *ctl = loop_ctl(r->loop);
    const struct topo_group *g = topology_group_of(ctl_topology(ctl), ctl_me(ctl));
    if (resetting != NULL && resetting->behind_reset == NULL) {
        resetting->behind_reset = r;
        return;
    }
    if (g != NULL) r->change.epoch.group = g->id;
    begin_entry(r, ctl);
}

static void membership_done(struct membership_call *call, const char *error)
{
    struct running *r = container_of(call, struct running, membership_call);
    struct running *next = r->behind_reset;
    if (r == resetting) resetting = NULL;
    finish(r, error);
    if (next != NULL && error != NULL)
        finish(next, "the reset before this command has failed");
    else if (next != NULL)
        begin_first_epoch(next);
}

static void arrives(struct loop_post *post, struct loop *l)
{
    struct running *r = container_of(post, struct running, post);
    const struct cluster_change *change = &r->change;
    r->loop = l;
    switch (change->kind) {
    case CHANGE_ENTRY:
        if (change->type == TOPO_GROUP_EPOCH && change->epoch.initial)
            begin_first_epoch(r);
        else
            begin_entry(r, loop_ctl(l));
        break;
    case CHANGE_MEET:
        membership_meet(l, &r->membership_call, change->meet.text);
        break;
    case CHANGE_FORGET:
        membership_forget(l, &r->membership_call, change->forget);
        break;
    case CHANGE_RESET:
        resetting = r;
        membership_reset(l, &r->membership_call, change->reset_id);
        break;
    }
}

/* ---- Passing a change to the control thread and its answer back, on worker 0. */

static void answered(struct cluster_answer *answer, struct worker *w)
{
    worker_answer(w, container_of(answer, struct running, answer)->ask);
}

static void begin(struct worker *w, struct everywhere *ask, void *arg)
{
    struct running *r = arg;
    r->ask = ask;
    if (cluster_post(&r->post)) return;
    set_error(r, "the node stops");
    worker_answer(w, ask);
}

/* ---- Starting a change and replying, on the connection's worker. */

static void reply(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct running *r = arg;
    (void)parts;
    (void)count;
    if (r->failed)
        reply_error(c->reply, r->text);
    else if (r->change.as_bulk)
        reply_bulk_text(c->reply, r->text);
    else if (r->change.as_count)
        reply_i64(c->reply, 1);
    else
        reply_status(c->reply, r->text);
    buf_free(&r->ranges);
    mem_free(MEM_CLUSTER, r, sizeof *r);
}

void cluster_change(struct call *c, const struct cluster_change *change)
{
    struct running *r = mem_alloc(MEM_CLUSTER, sizeof *r);
    *r = (struct running){.change = *change,
                          .post.run = arrives,
                          .entry_call.done = entry_done,
                          .mode_call.done = mode_done,
                          .has_log = call_conn(c)->worker->shard.journal != NULL,
                          .membership_call.done = membership_done,
                          .answer.run = answered};
    (void)snprintf(r->text, sizeof r->text, "%s", change->status != NULL ? change->status : "OK");
    buf_init(&r->ranges, MEM_CLUSTER);
    if (change->type == TOPO_SLOT_ASSIGN) {
        buf_add(&r->ranges, change->assign.ranges,
                change->assign.ranges_count * sizeof(struct topo_range));
        r->change.assign.ranges = (const void *)r->ranges.data;
    } else if (change->type == TOPO_MIG_PLAN) {
        buf_add(&r->ranges, change->plan.ranges,
                change->plan.ranges_count * sizeof(struct topo_range));
        r->change.plan.ranges = (const void *)r->ranges.data;
    }
    worker_ask(c, 0, begin, reply, r);
}
