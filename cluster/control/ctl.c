/* cluster/control/ctl.c: applies Raft entries to the topology and tracks this node's proposals,
 * on the ctl's thread. A call stays pending until its result is known. It may be proposed many
 * times, to one leader after another, but always as the same request, so the log applies it
 * once. */
#include "cluster/control/ctl_priv.h"

#include <stdio.h>

#include "cluster/bus/bus.h"
#include "cluster/control/ctl_halt.h"
#include "shard/base/assert.h"
#include "shard/base/log.h"
#include "shard/base/memory/veto.h"

#define PATIENCE_MS 5000u
#define ANSWER_MS 1000u /* A forwarded proposal is resent after this long. */
/* The pause between attempts to register this node's incarnation and addresses. */
#define UPDATE_REST_MS 1000u

/* ---- Applying committed entries to the topology. */

/* Returns this node's id in the topology of a node that is alone. If a power loss interrupted
 * CLUSTER RESET HARD, the topology can list several ids; the one in use is the one that has a
 * group. */
struct topo_id ctl__find_me(const struct ctl *c)
{
    const struct topology *t = c->t;
    for (uint32_t i = 0; i < topology_nodes(t); i++) {
        struct topo_id id = topology_node_at(t, i)->info.id;
        if (topology_group_of(t, id) != NULL) return id;
    }
    return topology_nodes(t) > 0 ? topology_node_at(t, 0)->info.id : c->opts.new_node;
}

void ctl__show_map(struct ctl *c)
{
    struct slotmap *map;
    if (c->starting || c->opts.on_map == NULL || c->shown == slotmap_changed(c->t)) return;
    /* A node that was removed from the cluster keeps its last slot map for its clients. */
    if (ctl_is_forgotten(c)) return;
    if (slotmap_build(c->t, &map) != RC_OK) {
        log_warning("cluster", "no memory for a new slot map: the old one stays for now");
        return; /* The next tick tries again. */
    }
    /* If the topology does not list our id, CLUSTER RESET HARD has changed it. */
    if (topology_node_find(c->t, c->me) == NULL) c->me = ctl__find_me(c);
    map->unconfirmed = ctl_listed_incarnation(c) == 0 || map->level < LEVEL_0_3;
    c->shown = slotmap_changed(c->t);
    c->opts.on_map(c->opts.ctx, map, slotmap_node_find(map, c->me));
}

/* Stops the ctl after an entry that it cannot apply. Skipping the entry would make this node's
 * topology differ from the others for ever. */
static uint32_t cannot_apply(struct ctl *c, uint64_t index, enum rc rc)
{
    log_warning("cluster", "entry %llu{index} of the Raft log cannot be applied: %s{error}",
                (unsigned long long)index, rc_text(rc));
    c->stop = rc == RC_NOMEM ? "no memory for an entry of the Raft log"
                             : "the Raft log holds entries of a newer version: upgrade this node";
    return TOPOLOGY_TOO_NEW;
}

/* The ring grows on demand, because a single node applies few entries. */
static struct ctl_kept *place_of_result(struct ctl *c, uint64_t index)
{
    uint32_t at = index % CTL_KEPT, had = c->kept_count;
    if (at >= had) {
        c->kept_count = at < CTL_KEPT / 2 ? 2 * at + 1 : CTL_KEPT;
        c->kept = mem_resize(MEM_CLUSTER, c->kept, had * sizeof *c->kept,
                             c->kept_count * sizeof *c->kept);
        memset(c->kept + had, 0, (c->kept_count - had) * sizeof *c->kept);
    }
    return &c->kept[at];
}

static uint32_t apply(void *ctx, uint64_t index, struct bytes payload)
{
    struct ctl *c = ctx;
    struct ctl_kept *kept = place_of_result(c, index);
    if (c->stop != NULL) return TOPOLOGY_TOO_NEW;
    struct ctl_delta delta = {.after = topology_version(c->applied),
                              .index = index,
                              .entry = payload,
                              .era = topology_hlc(c->applied)};
    enum rc rc = topology_apply(c->applied, index, payload, &kept->result);
    if (rc != RC_OK) {
        kept->index = 0;
        return cannot_apply(c, index, rc);
    }
    kept->index = index;
    ctl__use_newest(c);
    if (c->opts.net.on_apply != NULL) c->opts.net.on_apply(c->opts.net.ctx, &delta);
    return kept->result.verdict;
}

const struct topology_result *ctl__result_at(const struct ctl *c, uint64_t index)
{
    if (index % CTL_KEPT >= c->kept_count) return NULL;
    const struct ctl_kept *kept = &c->kept[index % CTL_KEPT];
    return kept->index == index ? &kept->result : NULL;
}

static void save(void *ctx, struct buf *out)
{
    struct ctl *c = ctx;
    veto_begin_exemption();
    enum rc rc = topology_snapshot(c->applied, out);
    veto_end_exemption();
    assert(rc == RC_OK); /* Running out of memory here is fatal. */
}

static enum rc restore(void *ctx, uint64_t index, struct bytes saved)
{
    struct ctl *c = ctx;
    struct topology *t;
    (void)index;
    enum rc rc = ctl__restore(saved, &t);
    if (rc != RC_OK) return rc;
    ctl__set_applied(c, t);
    ctl__use_newest(c);
    return rc;
}

struct rl_machine ctl__machine(struct ctl *c)
{
    return (struct rl_machine){.apply = apply, .save = save, .restore = restore, .ctx = c};
}

/* ---- Calls, which are this node's pending proposals. */

const char *ctl_failure(const struct ctl *c)
{
    if (c->stop != NULL) return c->stop;
    return c->log != NULL ? c->driver->failure(c->log) : "the Raft log is closed";
}

static uint64_t leader_of(const struct ctl *c)
{
    const struct ctl_net *net = &c->opts.net;
    return c->is_member && net->leader != NULL ? net->leader(net->ctx) : c->driver->leader(c->log);
}

void ctl__call_ends(struct ctl *c, struct ctl_call *call, enum ctl_outcome outcome, uint64_t value,
                    const char *text)
{
    struct ctl_call **at = &c->first, *before = NULL;
    while (*at != call) {
        before = *at;
        at = &before->next;
    }
    *at = call->next;
    if (c->last == call) c->last = before;
    c->calls--;
    buf_free(&call->entry);
    struct ctl_result result = {.outcome = outcome, .value = value, .text = text};
    if (c->batching) ctl__show_map(c);
    call->done(call, &result); /* The callback may free the call. */
}

static void call_fails(struct ctl *c, struct ctl_call *call, const char *why)
{
    ctl__call_ends(c, call, CTL_UNKNOWN, 0, ctl_failure(c) != NULL ? ctl_failure(c) : why);
}

/* Ends a call whose entry has been applied on this node, now or under an earlier attempt. */
static void call_applied(struct ctl *c, struct ctl_call *call, uint64_t index, uint32_t code)
{
    const struct topology_result *kept = ctl__result_at(c, index);
    if (c->stop != NULL)
        call_fails(c, call, c->stop);
    else if (kept != NULL)
        ctl__call_ends(c, call, kept->verdict == TOPOLOGY_APPLIED ? CTL_APPLIED : CTL_REFUSED,
                       kept->value, kept->text);
    else if (code == TOPOLOGY_APPLIED)
        ctl__call_ends(c, call, CTL_APPLIED, 0, "");
    else
        ctl__call_ends(c, call, CTL_REFUSED, 0, "it was refused; the reason is not known any more");
}

static void on_done(struct rl_call *log_call, const struct rl_result *r)
{
    struct ctl_call *call = container_of(log_call, struct ctl_call, log_call);
    struct ctl *c = call->ctl;
    switch (r->outcome) {
    case RL_APPLIED:
        call_applied(c, call, r->index, r->code);
        return;
    case RL_STALE:
        call_fails(
            c, call,
            "the cluster knows a later start of this node: does another process use its id?");
        return;
    case RL_NOT_LEADER:
    case RL_REFUSED:
    case RL_UNKNOWN:
        break;
    }
    if (ctl_failure(c) != NULL || ctl_is_alone(c) || c->ending)
        call_fails(c, call, "the node stops");
    else
        /* Retrying is safe: the log applies the same request only once. */
        call->place = CALL_WAITS;
}

uint64_t ctl__done_below(const struct ctl *c)
{
    return c->first != NULL ? c->first->counter : c->counter + 1;
}

/* Proposes the call locally if this node leads, and otherwise forwards it to the leader. RC_OK
 * means that it is in flight or waits for a leader. */
static enum rc call_try(struct ctl *c, struct ctl_call *call)
{
    uint64_t leader = leader_of(c);
    if (leader == c->raft_id) {
        struct rl_request request = {.node = c->raft_id,
                                     .incarnation = c->incarnation,
                                     .counter = call->counter,
                                     .done_below = ctl__done_below(c)};
        enum rc rc = c->driver->propose(c->log, &call->log_call, &request, buf_bytes(&call->entry));
        if (rc == RC_OK) call->place = CALL_IN_LOG;
        return rc;
    }
    if (leader != 0) ctl__forward(c, call, leader);
    return RC_OK;
}

static void call_add(struct ctl *c, struct ctl_call *call)
{
    call->ctl = c;
    call->next = NULL;
    call->place = CALL_WAITS;
    call->counter = ++c->counter;
    call->until_ms = c->now_ms + (c->opts.patience_ms != 0 ? c->opts.patience_ms : PATIENCE_MS);
    call->log_call.done = on_done;
    if (c->last != NULL)
        c->last->next = call;
    else
        c->first = call;
    c->last = call;
    c->calls++;
}

/* Undoes call_add() for the newest call. */
static void call_take_back(struct ctl *c, struct ctl_call *call)
{
    struct ctl_call *before = NULL;
    for (struct ctl_call *k = c->first; k != call; k = k->next)
        before = k;
    c->last = before;
    *(before != NULL ? &before->next : &c->first) = NULL;
    c->calls--;
    buf_free(&call->entry);
}

static const char *why_no_change(const struct ctl *c)
{
    if (ctl_failure(c) != NULL) return ctl_failure(c);
    if (c->ending) return "the node stops";
    if (ctl_is_forgotten(c)) return CTL_FORGOTTEN;
    return c->calls >= CTL_CALLS_MAX ? "too many changes are in progress: try again" : c->frozen;
}

void ctl_freeze(struct ctl *c, const char *why)
{
    c->frozen = why;
}

bool ctl_propose(struct ctl *c, struct ctl_call *call, uint32_t type, const void *body,
                 const char **why_out)
{
    struct topology_entry entry = {.type = type, .hlc = topology_hlc(c->t)};
    uint64_t now_us = (uint64_t)clock_wall_us(c->opts.clock);
    if (now_us > entry.hlc) entry.hlc = now_us;
    *why_out = why_no_change(c);
    if (*why_out != NULL) return false;
    buf_init(&call->entry, MEM_CLUSTER);
    enum rc rc = topology_entry_encode(&entry, body, &call->entry);
    if (rc != RC_OK) {
        buf_free(&call->entry);
        *why_out = rc_text(rc);
        return false;
    }
    call_add(c, call);
    rc = call_try(c, call);
    if (rc == RC_OK || rc == RC_FULL) return true;
    call_take_back(c, call);
    *why_out = ctl_failure(c) != NULL ? ctl_failure(c) : rc_text(rc);
    return false;
}

static void call_look(struct ctl *c, struct ctl_call *call)
{
    if (call->place == CALL_KNOWN && topology_version(c->t) >= call->index) {
        ctl__call_ends(c, call, call->result.outcome, call->result.value, call->text);
        return;
    }
    if (call->place == CALL_SENT &&
        (leader_of(c) != call->sent_to || c->now_ms - call->sent_ms >= ANSWER_MS))
        call->place = CALL_WAITS;
    if (call->place == CALL_IN_LOG) return;
    if (c->now_ms >= call->until_ms)
        call_fails(c, call, CTL_NO_QUORUM);
    else if (call->place == CALL_WAITS && call_try(c, call) == RC_CLOSED)
        call_fails(c, call, "the Raft log has stopped: see the server log");
}

void ctl_resend(struct ctl *c)
{
    for (struct ctl_call *call = c->first; call != NULL; call = call->next)
        if (call->place == CALL_SENT) call->place = CALL_WAITS;
}

void ctl__look_at_calls(struct ctl *c)
{
    for (struct ctl_call *call = c->first, *next; call != NULL; call = next) {
        next = call->next; /* Ending a call may append new calls, but never removes other ones. */
        call_look(c, call);
    }
}

/* ---- registering this node's incarnation and addresses */

static struct bytes copy_text(char *to, size_t room, struct bytes text)
{
    size_t len = text.len < room ? text.len : room - 1;
    if (len > 0) memcpy(to, text.data, len);
    return bytes_view(to, len);
}

void ctl_set_self(struct ctl *c, const struct ctl_self *self)
{
    struct ctl_self copy = *self;
    copy.ip = copy_text(c->ip, sizeof c->ip, self->ip);
    copy.hostname = copy_text(c->hostname, sizeof c->hostname, self->hostname);
    copy.zone = copy_text(c->zone, sizeof c->zone, self->zone);
    /* The zone setting accepts any text, but the topology allows only printable ASCII without
     * spaces or commas. */
    for (size_t i = 0; i < copy.zone.len; i++)
        if (c->zone[i] <= ' ' || c->zone[i] > '~' || c->zone[i] == ',') c->zone[i] = '_';
    c->self = copy;
}

void ctl_set_found_ip(struct ctl *c, const char *ip)
{
    (void)snprintf(c->found_ip, sizeof c->found_ip, "%s", ip);
}

static struct bytes own_ip(const struct ctl *c)
{
    return c->self.ip.len > 0 ? c->self.ip : bytes_of(c->found_ip);
}

struct topo_node_info ctl__info(const struct ctl *c, uint64_t incarnation)
{
    return (struct topo_node_info){.id = c->me,
                                   .incarnation = incarnation,
                                   .ip = own_ip(c),
                                   .hostname = c->self.hostname,
                                   .az = c->self.zone,
                                   .port = c->self.port,
                                   .tls_port = c->self.tls_port,
                                   .bus_port = c->self.bus_port,
                                   .flags = c->self.flags,
                                   .level = TOPOLOGY_LEVEL};
}

bool ctl__says(const struct ctl *c, const struct topo_node_info *old)
{
    const struct ctl_self *self = &c->self;
    return bytes_equal(old->ip, own_ip(c)) && bytes_equal(old->hostname, self->hostname) &&
           bytes_equal(old->az, self->zone) && old->port == self->port &&
           old->tls_port == self->tls_port && old->bus_port == self->bus_port &&
           old->flags == self->flags && old->level == TOPOLOGY_LEVEL;
}

static void update_done(struct ctl_call *call, const struct ctl_result *result)
{
    struct ctl *c = container_of(call, struct ctl, update);
    c->updating = false;
    if (result->outcome == CTL_APPLIED || c->ending) return;
    c->update_at_ms = c->now_ms + UPDATE_REST_MS;
    log_warning("cluster", "this node could not register its start or its addresses: %s{reason}",
                result->text);
}

static bool is_registered(const struct ctl *c)
{
    return ctl_listed_incarnation(c) != 0 && ctl__says(c, &topology_node_find(c->t, c->me)->info);
}

bool ctl_is_idle(const struct ctl *c)
{
    return c->calls == 0 && is_registered(c);
}

static void look_at_self(struct ctl *c)
{
    const struct topo_node *node = topology_node_find(c->t, c->me);
    const char *why;
    if (c->updating || node == NULL || ctl_failure(c) != NULL || is_registered(c)) return;
    if (c->now_ms < c->update_at_ms) return;
    struct topo_node_update update = {
        .node = ctl__info(c, c->is_member ? c->life : node->info.incarnation)};
    /* Do not propose invalid node information. The settings normally reject such values already. */
    if (topology__info_fault(&update.node) != NULL) return;
    c->update.done = update_done;
    c->updating = ctl_propose(c, &c->update, TOPO_NODE_UPDATE, &update, &why);
}

/* A refusal means that another member was first. */
static void raise_done(struct ctl_call *call, const struct ctl_result *result)
{
    struct ctl *c = container_of(call, struct ctl, update);
    c->updating = false;
    if (result->outcome != CTL_APPLIED) c->update_at_ms = c->now_ms + UPDATE_REST_MS;
}

/* Moon 0.1 left an empty group's WAL without a lineage. From LEVEL_0_2 on that looks like a lost WAL,
 * so such a group must have chosen its primary before. */
static bool awaits_promotion(const struct topology *t, const struct topo_group *g)
{
    for (uint32_t i = 0; g->slots_count > 0 && g->members_count > 1 && i < g->members_count; i++)
        if (topo_id_equal(g->members[i].node, g->primary))
            return g->members[i].incarnation != topology_node_find(t, g->primary)->info.incarnation;
    return false;
}

/* Raises a cluster of an early release to the lowest level at which this program serves. */
static void look_at_level(struct ctl *c)
{
    const char *why;
    if (topology_level(c->t) >= LEVEL_0_3 || c->updating || c->now_ms < c->update_at_ms ||
        ctl_failure(c) != NULL || !is_registered(c))
        return;
    for (uint32_t i = 0; i < topology_nodes(c->t); i++)
        if (topology_node_at(c->t, i)->info.level < LEVEL_0_3) return;
    for (uint32_t i = 0; topology_level(c->t) < LEVEL_0_2 && i < topology_groups(c->t); i++)
        if (awaits_promotion(c->t, topology_group_at(c->t, i))) return;
    c->update.done = raise_done;
    c->updating = ctl_propose(c, &c->update, TOPO_FEATURE_LEVEL,
                              &(struct topo_feature_level){LEVEL_0_3}, &why);
}

/* ---- Creating, running and closing a ctl. */

struct ctl *ctl__new(const struct ctl_opts *opts)
{
    struct ctl *c = mem_zalloc(MEM_CLUSTER, sizeof *c);
    c->opts = *opts;
    c->now_ms = opts->now_ms;
    c->lock_fd = -1;
    member_file_init(&c->file, opts->io, opts->dir);
    ctl_set_self(c, &opts->self);
    return c;
}

void ctl_tick(struct ctl *c, uint64_t now_ms)
{
    c->now_ms = now_ms;
    if (c->log == NULL) return;
    c->driver->tick(c->log, now_ms);
    ctl__show_map(c);
    ctl__look_at_calls(c);
    look_at_self(c);
    look_at_level(c);
    ctl__save_copy(c);
}

void ctl_run(struct ctl *c)
{
    if (c->log != NULL && c->driver->run != NULL) c->driver->run(c->log);
}

bool ctl_receive(struct ctl *c, uint64_t now_ms, uint64_t from, uint16_t channel, uint8_t type,
                 struct bytes body)
{
    bool known = false;
    if (c->log == NULL || c->driver->receive == NULL) return false;
    c->now_ms = now_ms;
    if (channel == BUS_RAFT && type == BUS_RAFT_MESSAGE && rl_message_from(body) == from) {
        known = true;
        c->batching = cluster_is_large(c->t);
        c->driver->receive(c->log, now_ms, body);
        c->batching = false;
        ctl__show_map(c);
    } else if (channel == BUS_META) {
        known = ctl__forward_receive(c, from, type, body);
    }
    ctl__look_at_calls(c);
    return known;
}

void ctl__close_log(struct ctl *c)
{
    c->ending = true;
    if (c->log != NULL) c->driver->close(c->log);
    c->log = NULL;
    while (c->first != NULL)
        ctl__call_ends(c, c->first, CTL_UNKNOWN, 0, "the node stops");
    assert(c->remote == NULL); /* Closing the log has completed every forwarded proposal. */
    c->ending = false;
}

void ctl_close(struct ctl *c)
{
    c->ending = true;
    member_file_wait(&c->file);
    ctl__save_copy(c);
    member_file_wait(&c->file);
    ctl__close_log(c);
    rl_unlock(c->opts.io, c->lock_fd);
    ctl__set_copy(c, NULL);
    topology_free(c->applied);
    mem_free(MEM_CLUSTER, c->kept, c->kept_count * sizeof *c->kept);
    mem_free(MEM_CLUSTER, c, sizeof *c);
}

const struct topology *ctl_topology(const struct ctl *c)
{
    return c->t;
}

struct topo_id ctl_me(const struct ctl *c)
{
    return c->me;
}

uint64_t ctl_incarnation(const struct ctl *c)
{
    return c->incarnation;
}

uint64_t ctl_listed_incarnation(const struct ctl *c)
{
    const struct topo_node *node = topology_node_find(c->t, c->me);
    if (node == NULL || c->is_halted || (c->is_member && node->info.incarnation != c->life))
        return 0;
    return node->info.incarnation;
}

bool ctl_is_member(const struct ctl *c)
{
    return c->is_member;
}

bool ctl_is_forgotten(const struct ctl *c)
{
    return c->is_member && topology_node_find(c->t, c->me) == NULL;
}

void ctl_status(const struct ctl *c, struct rl_status *out)
{
    if (c->log != NULL)
        c->driver->status(c->log, out);
    else
        *out = (struct rl_status){.state = RL_STOPPED, .id = c->raft_id};
    out->failure = ctl_failure(c);
}
