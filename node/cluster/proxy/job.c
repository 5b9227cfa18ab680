/* node/cluster/proxy/job.c: the queue of a client's forwarded requests (jobs), on its worker. A fragment is
 * the part of a job that goes to one node. It is resent only if it is known not to have run
 * (inquiry.c), or if it only reads. While a fragment awaits a retry, the client starts nothing new and the queue is
 * sent one job at a time, so a redirect never reorders requests. */
#include <stdio.h>

#include "node/access/workspace/workspace.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/member/silence.h"
#include "node/cluster/proxy/proxy_priv.h"
#include "node/core/cluster_hooks.h"
#include "node/data/replication/group/flow.h"
#include "node/data/replication/wait.h"
#include "node/requests/pubsub/tracking.h"
#include "shard/base/memory/account.h"
#include "shard/base/sha.h"
#include "shard/script/script.h"

#define RETRY_PAUSE_MS_MAX 100u
#define RETRY_MS_MAX 5000u    /* Total retry time, long enough for a failover. */
#define INQUIRY_MS_MAX 10000u /* An unknown outcome is worse than a longer wait. */
/* The limit for a node that does not answer, and the one for a node that has not for longer. */
#define CUT_MS_MAX 4500u
#define GONE_MS_MAX 300u

#define REQUEST_BYTES_MIN 256u /* A request takes at least this much of the window. */

/* Limits on the freed jobs that a worker keeps for reuse, with their buffers. Most jobs have one
 * short fragment. */
#define SPARE_JOBS_MAX 1024u
#define SPARE_BYTES_MAX 512u

struct proxy_job *job__new(struct conn *c, uint32_t flags, job_merge *merge)
{
    struct proxy_worker *pw = module_state(c->worker, proxy);
    struct proxy_job *j = pw->spare_jobs;
    struct fragment *spare = j != NULL ? j->fragments : NULL;
    if (j != NULL) {
        pw->spare_jobs = j->next;
        pw->spare_jobs_count--;
    } else {
        j = mem_alloc(MEM_REPLY, sizeof *j);
    }
    if (unlikely(tracking_of(c) != NULL) && !tracking_of(c)->keeps) flags |= JOB_UNTRACKED;
    if (proxy__client(c)->writes) flags |= JOB_WRITES;
    *j = (struct proxy_job){.client = proxy__client(c),
                            .map = slotmap_hold(c->worker->map),
                            .flags = flags,
                            .fragments = spare,
                            .capacity = spare != NULL,
                            .kept.tag = MEM_REPLY,
                            .scripts.tag = MEM_REPLY,
                            .merge = merge};
    return j;
}

/* Empties the job's list of fragments. They keep their buffers, which job__add() reuses. */
void job__drop_fragments(struct proxy_job *j)
{
    for (uint32_t i = 0; i < j->count; i++) {
        assert(j->fragments[i].state != FRAGMENT_SENT);
        j->client->unsent -= j->fragments[i].state == FRAGMENT_UNSENT;
        inquiry__end(&j->fragments[i]);
    }
    j->count = j->done = 0;
}

static void free_memory(struct proxy_job *j)
{
    for (uint32_t i = 0; i < j->capacity; i++) {
        buf_free(&j->fragments[i].request);
        buf_free(&j->fragments[i].reply);
    }
    mem_free(MEM_REPLY, j->fragments, j->capacity * sizeof *j->fragments);
    mem_free(MEM_REPLY, j, sizeof *j);
}

void job__free(struct proxy_job *j)
{
    struct proxy_worker *pw = module_state(j->client->worker, proxy);
    job__drop_fragments(j);
    if (timer_armed(&j->deadline))
        timer_cancel(j->client->worker->shard.reactor.timers, &j->deadline);
    slotmap_release(j->map);
    if (j->scripts.cap > 0) buf_free(&j->scripts);
    if (j->kept.cap > 0) buf_free(&j->kept);
    if (j->fragment_of != NULL)
        mem_free(MEM_REPLY, j->fragment_of, j->keys * sizeof *j->fragment_of);
    if (j->capacity != 1 || pw->spare_jobs_count == SPARE_JOBS_MAX ||
        j->fragments->request.cap > SPARE_BYTES_MAX || j->fragments->reply.cap > SPARE_BYTES_MAX) {
        free_memory(j);
        return;
    }
    j->next = pw->spare_jobs;
    pw->spare_jobs = j;
    pw->spare_jobs_count++;
}

void jobs__free_spares(struct worker *w)
{
    struct proxy_worker *pw = module_state(w, proxy);
    for (struct proxy_job *j; (j = pw->spare_jobs) != NULL; pw->spare_jobs_count--) {
        pw->spare_jobs = j->next;
        free_memory(j);
    }
}

struct fragment *job__add(struct proxy_job *j, struct whereabouts keys)
{
    if (j->count == j->capacity) {
        j->capacity = 2 * j->count + 1;
        j->fragments = mem_resize(MEM_REPLY, j->fragments, j->count * sizeof *j->fragments,
                                  j->capacity * sizeof *j->fragments);
        for (uint32_t i = j->count; i < j->capacity; i++)
            j->fragments[i] = (struct fragment){.request.tag = MEM_REPLY, .reply.tag = MEM_REPLY};
    }
    struct fragment *f = &j->fragments[j->count++];
    *f = (struct fragment){.job = j,
                           .slot = keys.slot,
                           .group =
                               keys.slot != NO_SLOT ? j->map->group_of[keys.slot] : SLOTMAP_NONE,
                           .several = keys.several,
                           .request = f->request,
                           .reply = f->reply};
    f->request.len = f->reply.len = 0;
    j->client->unsent++;
    return f;
}

struct fragment *job__add_at(struct proxy_job *j, struct topo_id id, const struct bytes *argv,
                             uint32_t argc)
{
    struct fragment *f = job__add(j, NOWHERE);
    f->node = id;
    fragment__add_command(f, argv, argc);
    return f;
}

void job__add_answered(struct proxy_job *j, struct bytes reply)
{
    struct fragment *f = job__add(j, NOWHERE);
    buf_add_bytes(&f->reply, reply);
    f->state = FRAGMENT_DONE;
    j->done++;
    j->client->unsent--;
}

void fragment__add_command(struct fragment *f, const struct bytes *argv, uint32_t argc)
{
    resp_write_command(&f->request, argv, argc);
    f->commands++;
}

struct request fragment__parse(const struct fragment *f, struct arena *arena)
{
    const struct resp_limits limits = {
        .multibulk_max = INT32_MAX, .bulk_max = INT64_MAX, .authenticated = true};
    struct resp_request parsed;
    enum resp_result result = resp_parse(&(struct resp_parser){.resume_at = 0}, &limits, arena,
                                         f->request.data, f->request.len, &parsed);
    assert(result == RESP_DONE);
    return (struct request){.spec = f->job->split, .argv = parsed.argv, .argc = parsed.argc};
}

void fragment__add_request(struct fragment *f, const struct request *rq)
{
    struct proxy_job *j = f->job;
    fragment__add_command(f, rq->argv, rq->argc);
    if (rq->spec->spread == SPREAD_SCRIPT) j->flags |= JOB_SCRIPT;
    if (likely(rq->spec->spread != SPREAD_SCRIPT) || (rq->spec->traits & TRAIT_CALLS_FUNCTION))
        return;
    if (!script_is_by_hash(rq->spec))
        script_learn(&j->client->worker->shard, rq->argv[1], workspace_scope(j->client->conn));
    else if (rq->argv[1].len == SHA1_TEXT)
        buf_add_bytes(&j->scripts, rq->argv[1]);
}

/* ---- Requests that go to all primaries */

static bool takes_part(const struct proxy_job *j, uint32_t index)
{
    const struct slotmap *m = j->map;
    const struct slotmap_node *n = &m->nodes[index];
    const struct slotmap_group *g = n->group != SLOTMAP_NONE ? &m->groups[n->group] : NULL;
    if ((j->flags & JOB_OWN_NODE) && index == j->client->worker->map_me) return true;
    if (g != NULL && g->primary != index) return false;
    if (g != NULL && g->slots_count > 0) return true;
    for (uint32_t i = 0; g != NULL && i < m->marks_count; i++)
        if (topo_id_equal(m->marks[i].importing_to, g->id)) return true;
    return (j->flags & JOB_SLOTLESS) && !n->down;
}

void job__add_primaries(struct proxy_job *j, const struct bytes *argv, uint32_t argc)
{
    j->asks_all = true;
    for (uint32_t i = 0; i < j->map->nodes_count; i++)
        if (takes_part(j, i) || ((j->flags & JOB_OWN_NODE) && !j->map->nodes[i].down))
            job__add_at(j, j->map->nodes[i].info.id, argv, argc)->is_optional = !takes_part(j, i);
}

/* Switches a forwarded request to the newest slot map. Answers given under different slot
 * assignments cannot be combined, so a request to all primaries then starts over. */
static void take_newest_map(struct proxy_job *j)
{
    struct slotmap *newest = j->client->worker->map;
    if (newest == j->map) return;
    bool start_over =
        (j->flags & JOB_SAME_LAYOUT) && j->asks_all && peer__layout(newest) != peer__layout(j->map);
    slotmap_release(j->map);
    j->map = slotmap_hold(newest);
    if (!start_over) return;
    struct arena *arena = &j->client->worker->args;
    struct arena_mark mark = arena_mark(arena);
    struct request rq = fragment__parse(j->fragments, arena);
    struct buf request = j->fragments[0].request;
    buf_init(&j->fragments[0].request, MEM_REPLY);
    job__drop_fragments(j);
    job__add_primaries(j, rq.argv, rq.argc);
    buf_free(&request);
    arena_rewind(arena, mark);
}

/* ---- Handling a fragment's reply or failure. */

/* A connection that is to close has recalled its blocking request (conn__recall()). If that had to
 * wait, the connection ends here without a reply, as in Redis. */
static void close_if_recalled(const struct fragment *f)
{
    struct conn *c = f->job->client->conn;
    if (c == NULL || c->pends_count == 0 || !(node.stopping || (c->flags & CONN_EOF)) ||
        !reply_is(&f->reply, node.stopping ? "-" : "-UNBLOCKED"))
        return;
    conn_pend_at(c, c->pends_head)->muted = true;
    conn_close_after_reply(c);
}

/* The other node takes every recall for a CLIENT UNBLOCK. */
static void explain_dismissal(struct fragment *f)
{
    const struct conn *c = f->job->client->conn;
    if (c == NULL || !(c->flags & CONN_DISMISSED) || !reply_is(&f->reply, "-UNBLOCKED")) return;
    f->reply.len = 0;
    buf_addf(
        &f->reply,
        "-OOM the connection closes, because the node needs its memory. Reconnect and retry\r\n");
}

void job__end_waits(struct proxy_job *j)
{
    if (j->client->unsent > 0 || j->client->conn == NULL || (j->flags & JOB_UNBLOCKED)) return;
    j->flags &= ~(uint32_t)JOB_WAKES;
    (void)upstreams__unblock(j->client->conn, BYTES_LIT(""));
}

/* A request that has been taken back may have written anywhere. */
static void note_write(const struct fragment *f)
{
    const struct proxy_job *j = f->job;
    if (unlikely(j->flags & JOB_TAKEN_BACK)) {
        EACH_OWNER (g, j->map)
            written__note(j->client, j->map, (uint16_t)(g - j->map->groups));
    } else if (f->was_written) {
        written__note(j->client, j->map, f->group);
    }
}

static void finish(struct fragment *f)
{
    assert(f->state != FRAGMENT_DONE && f->job->done < f->job->count);
    if (unlikely(f->job->flags & JOB_UNBLOCKED)) {
        close_if_recalled(f);
        explain_dismissal(f);
    }
    if (unlikely(f->passed > 0) && f->merged == 0 && f->job->client->conn != NULL)
        conn_close_now(f->job->client->conn); /* Nothing else can follow half a reply. */
    if (f->job->flags & JOB_WRITES) note_write(f);
    f->state = FRAGMENT_DONE;
    f->job->done++;
    if (unlikely(f->inquires)) inquiry__end(f);
    if (unlikely(f->job->scatter != NULL)) scatter__note_time(f);
    if (unlikely(f->job->flags & JOB_WAKES)) job__end_waits(f->job);
}

void job__answer(struct proxy_job *j, struct bytes reply)
{
    assert(j->count == 1 && j->fragments->state == FRAGMENT_UNSENT && (j->flags & JOB_READS) &&
           reply.len > 0);
    buf_add_bytes(&j->fragments->reply, reply);
    j->client->unsent--;
    finish(j->fragments);
}

static void set_error(struct fragment *f, const char *code, const char *what)
{
    struct topo_id id = f->inquires ? f->question.primary.node : f->node;
    f->reply.len = 0;
    buf_addf(&f->reply, "-%s Node %s %s\r\n", code, topo_id_hex(id).text, what);
}

static uint32_t retry_limit_ms(const struct fragment *f)
{
    uint64_t cut_ms = cluster_cut_ms(f->node);
    if (f->inquires) return f->met_silence && cut_ms > 0 ? CUT_MS_MAX : INQUIRY_MS_MAX;
    return cut_ms == 0 ? RETRY_MS_MAX : cut_ms < RETRY_MS_MAX ? CUT_MS_MAX : GONE_MS_MAX;
}

static bool goes_to_replica(const struct fragment *f, const struct slotmap *m)
{
    return slotmap_is_replica(m, slotmap_node_find(m, f->node));
}

/* Schedules the fragment to be sent again. If the retry time is used up, the error in f->reply
 * becomes final. */
static void retry(struct fragment *f)
{
    assert(f->state != FRAGMENT_DONE && f->reply.len > 0);
    struct proxy_client *p = f->job->client;
    bool was_nearby = (f->job->flags & JOB_NEARBY) != 0;
    f->job->flags &= ~(uint32_t)JOB_NEARBY;
    /* Such a job has gone to the replicas too, so the successor of a lost primary has it. */
    f->is_optional |= (f->job->flags & JOB_OWN_NODE) && goes_to_replica(f, p->worker->map);
    if (unlikely(f->job->flags & JOB_LATE))
        set_error(f, "Timeout limit was reached:", "has not answered");
    if ((!was_nearby && p->waited_ms >= retry_limit_ms(f)) || f->is_optional ||
        (f->job->flags & JOB_LATE) || ((f->job->flags & JOB_ONCE) && !f->inquires) ||
        (f->job->flags & JOB_UNBLOCKED)) {
        finish(f);
        return;
    }
    f->state = FRAGMENT_UNSENT;
    f->job->is_resent = true;
    p->unsent++;
    if (timer_armed(&p->retry)) return;
    uint32_t pause_ms = p->waited_ms < RETRY_PAUSE_MS_MAX ? p->waited_ms : RETRY_PAUSE_MS_MAX;
    p->waited_ms += pause_ms + 1;
    reactor_arm(&p->worker->shard.reactor, &p->retry, pause_ms);
}

static void lose_txn(struct fragment *f)
{
    struct txn_place *place = away__find(f->job->client, f->node);
    if (place != NULL) place->tag = 0;
    set_error(f, "TXNCONFLICT",
              "has this transaction, and was lost. Nothing was committed: retry it");
    finish(f);
}

/* Asks the successor, if there may be one, until the retry time is used up. */
static void lose_outcome(struct fragment *f, bool may_ask)
{
    f->merged = 0;
    may_ask = may_ask && inquiry__begin(f);
    set_error(f, "IOERR", "was lost before it answered: the outcome of this command is unknown");
    (may_ask ? retry : finish)(f);
}

void fragment__not_delivered(struct fragment *f)
{
    if (unlikely(f->inquires)) {
        lose_outcome(f, true);
        return;
    }
    if (f->job->flags & JOB_IN_TXN) {
        lose_txn(f);
        return;
    }
    if (f->met_full_node)
        set_error(f, "OOM", "has no memory for the requests of this workspace. Send less at once");
    else
        set_error(f, "CLUSTERDOWN",
                  "is needed for this command and cannot be reached. See CLUSTER NODES");
    retry(f);
}

/* A read that was sent again could see the effect of a later request that is already on its way. */
static bool only_reads_follow(const struct proxy_job *j)
{
    while (j != NULL &&
           ((j->flags & JOB_READS) || (j->fragments->state == FRAGMENT_UNSENT && !j->is_resent)))
        j = j->next;
    return j == NULL;
}

void fragment__outcome_unknown(struct fragment *f)
{
    assert(f->state == FRAGMENT_SENT);
    /* Only a receipt has the rest of a reply that the client has in part. */
    if (f->passed > 0 && !f->inquires) {
        lose_outcome(f, !(f->job->flags & JOB_READS));
        return;
    }
    /* These requests are safe to resend: a JOB_SAME_LAYOUT job other than an EXEC only reads, and a
     * TXN has no effect before its commit. */
    if (only_reads_follow(f->job) ||
        ((f->job->flags & (JOB_SAME_LAYOUT | JOB_EXEC)) == JOB_SAME_LAYOUT &&
         !f->job->client->saw_eof) ||
        (f->job->flags & (JOB_IN_TXN | JOB_COMMITS_TXN)) == JOB_IN_TXN) {
        fragment__not_delivered(f);
        return;
    }
    lose_outcome(f, true);
}

static bool is_redirect(const struct fragment *f, const char *kind)
{
    char start[24];
    (void)snprintf(start, sizeof start, "-%s %u ", kind, f->slot);
    if (f->several) start[strlen(kind) + 2] = 0;
    return reply_is(&f->reply, start);
}

/* Returns true if the reply proves that the command did not run. It compares more than the error
 * code, because a script that did run can return any code. */
static bool has_not_run(const struct fragment *f)
{
    struct bytes reply = buf_bytes(&f->reply);
    if (likely(reply.data[0] != '-') || (f->job->flags & JOB_IN_TXN)) return false;
    /* The primary answers a search that a replica could not. */
    if (f->job->scatter != NULL && goes_to_replica(f, f->job->map)) return true;
    if (f->several && f->job->split != NULL && bytes_begins(reply, "-CROSSSLOT")) return true;
    return is_redirect(f, "MOVED") || is_redirect(f, "ASK") ||
           bytes_begins(reply, "-" RESEND_ERROR) ||
           ((f->job->flags & JOB_READS) && bytes_equal(reply, BYTES_LIT(WAIT_DEMOTED))) ||
           bytes_begins(reply, "-TRYAGAIN Multiple keys request");
}

/* Returns true if the request has not run because it needs other nodes than this node's map says. */
static bool needs_others(const struct fragment *f)
{
    const struct conn *c = f->job->client->conn;
    if (likely(f->reply.data[0] != '-') || (f->job->flags & JOB_IN_TXN) || c == NULL) return false;
    return reply_is(&f->reply, "-" RESEND_ACROSS_ERROR) ||
           (f->several && reply_is(&f->reply, "-" CROSS_SLOT_ERROR) && proxy_is_one_address(c) &&
            cluster_crosses_slots());
}

/* The request goes to this node itself, which coordinates it (node/cluster/ways/peer.c). */
static void take_back(struct proxy_job *j)
{
    assert(j->count == 1 && !j->is_claimed && !j->fragments->inquires);
    j->flags = (j->flags & ~(uint32_t)JOB_PIPELINED) | JOB_TAKEN_BACK;
    proxy__count(j->client->worker, WAY_TAKEN_BACK);
    /* The later scripts may leave too, and all behind each would be refused once more. */
    for (struct proxy_job *later = j->next; later != NULL; later = later->next)
        if (later->flags & JOB_SCRIPT) later->flags &= ~(uint32_t)JOB_PIPELINED;
}

/* Handles a successor's answer. Returns true if that was the reply of the request itself. */
static bool take_finding(struct fragment *f)
{
    enum inquiry_answer answer = inquiry__read(f);
    if (f->passed > 0 && answer == INQUIRY_NOT_RUN) answer = INQUIRY_UNKNOWN;
    if (answer == INQUIRY_REPLY) f->merged = f->passed;
    if (answer == INQUIRY_LATER || answer == INQUIRY_UNKNOWN) {
        lose_outcome(f, answer == INQUIRY_LATER);
        return false;
    }
    inquiry__end(f);
    f->job->client->waited_ms = 0;
    if (answer == INQUIRY_REPLY) return true;
    if (f->job->flags & JOB_IN_TXN) f->node = f->question.primary.node; /* The error names it. */
    fragment__not_delivered(f);
    return false;
}

/* A node that has accepted MULTI, and then refuses EXEC, wraps its reason. */
static void unwrap_refusal(struct buf *reply)
{
    const size_t wrapping = strlen(DISCARDED_BECAUSE) - 1;
    if (likely(!reply_is(reply, DISCARDED_BECAUSE RESEND_ERROR))) return;
    reply->len -= wrapping;
    memmove(reply->data + 1, reply->data + 1 + wrapping, reply->len - 1);
}

void fragment__answered(struct fragment *f)
{
    assert(f->state == FRAGMENT_SENT && f->replies_due == 0 && f->reply.len > 0);
    if (unlikely(f->inquires) && !take_finding(f)) return;
    unwrap_refusal(&f->reply);
    if (unlikely(reply_is(&f->reply, "-" RESEND_USER_ERROR))) {
        set_error(f, "TRYAGAIN", "does not know your user yet, so the command did not run");
        (f->job->flags & JOB_IN_TXN ? finish : retry)(f);
        return;
    }
    /* Only a member of 0.3 says this. The peer takes memory there for as long as the client is connected. */
    if (unlikely(reply_is(&f->reply, "-" RESEND_SEAT_ERROR))) {
        set_error(f, "OOM", "has no memory for more connections of this workspace. Close some");
        if (f->job->client->conn != NULL) conn_close_after_reply(f->job->client->conn);
        finish(f);
        return;
    }
    /* A command of a TXN cannot go to another member, so its client learns why it has not run. */
    if (unlikely(f->job->flags & JOB_IN_TXN) && reply_is(&f->reply, "-" RESEND_ERROR))
        set_error(f, "LOADING", "is needed for this transaction, and is loading its data");
    if (unlikely(f->reply.data[0] == '-') && f->slot != NO_SLOT &&
        (fence_was_up(f->job->client->worker) ||
         fence_is_redirect(f->job->map, buf_bytes(&f->reply))))
        fence_follow_redirect(buf_bytes(&f->reply), &f->slot, &f->several);
    bool is_parted = needs_others(f);
    if (!is_parted && !has_not_run(f)) {
        f->job->client->waited_ms = 0;
        finish(f);
        return;
    }
    f->job->flags &= ~(uint32_t)JOB_TAKEN_BACK;
    if (is_parted && (f->job->flags & JOB_HAS_RECEIPT) && f->job->split == NULL) take_back(f->job);
    f->asking = is_redirect(f, "ASK");
    set_error(f, "TRYAGAIN", "cannot run this command while its slots are moving");
    (is_parted && f->job->watches ? finish : retry)(f);
}

/* ---- Choosing each fragment's node and sending it. */

/* Returns the group to send the fragment to. The address in a redirect is ignored, because the
 * Raft log brings the same change to this node's map. */
static uint16_t group_for(struct fragment *f)
{
    const struct slotmap *m = f->job->map;
    const struct topo_slot_marks *marks = f->asking ? slotmap_marks(m, f->slot) : NULL;
    uint16_t target = marks != NULL ? slotmap_group_find(m, marks->migrating_to) : SLOTMAP_NONE;
    f->asking = target != SLOTMAP_NONE;
    return f->asking ? target : m->group_of[f->slot];
}

/* Consumes the client's forwarded WATCH, and returns true if it is still valid. It is valid for one
 * attempt, and only on the channel on which it was made. */
static bool use_watch(const struct fragment *f)
{
    struct proxy_client *p = f->job->client;
    const struct upstream *u = upstream__find(p, f->node);
    bool holds = u != NULL && u->tag == p->watch.tag;
    p->watch.tag = 0;
    return holds;
}

static bool has_lost_txn(const struct fragment *f)
{
    if ((f->job->flags & (JOB_IN_TXN | JOB_BEGINS_TXN)) != JOB_IN_TXN || f->inquires) return false;
    const struct upstream *u = upstream__find(f->job->client, f->node);
    const struct txn_place *place = away__find(f->job->client, f->node);
    return u == NULL || u->lost || place == NULL || u->tag != place->tag;
}

static bool can_answer(const struct slotmap_node *n)
{
    return !n->down && cluster_cut(n->info.id).ms == 0 && !cluster_is_behind(n->info.id);
}

/* Returns the member of the group that should answer a read after READONLY: the primary, unless only an
 * in-sync replica is in this node's zone. Each client keeps to one such replica. */
static uint16_t nearest_member(const struct proxy_job *j, const struct slotmap_group *g)
{
    const struct slotmap *m = j->map;
    struct bytes zone = j->client->worker->map->nodes[j->client->worker->map_me].info.az;
    if (bytes_equal(m->nodes[g->primary].info.az, zone)) return g->primary;
    for (uint32_t i = 0; i < g->members_count; i++) {
        uint16_t index = m->members[g->first_member + (j->client->conn->id + i) % g->members_count];
        if (bytes_equal(m->nodes[index].info.az, zone) && can_answer(&m->nodes[index]))
            return index;
    }
    return g->primary;
}

/* Draws the member of the group that answers a search after READONLY. All rounds of one search draw the
 * same, because the later ones refer to that member's versions of the documents. */
static uint16_t drawn_member(const struct proxy_job *j, const struct slotmap_group *g)
{
    const uint64_t lot[] = {j->client->conn->id, j->client->conn->commands, g->primary};
    uint16_t index =
        j->map
            ->members[g->first_member + hash_bytes(bytes_view(lot, sizeof lot)) % g->members_count];
    return can_answer(&j->map->nodes[index]) ? index : g->primary;
}

/* A TXN or a WATCH lives on its channel, so it keeps trying that for as long as the link lasts. */
static bool is_unreachable(const struct fragment *f, uint16_t index)
{
    const struct slotmap *m = f->job->map;
    if (index == SLOTMAP_NONE || m->nodes[index].down || (f->job->flags & JOB_LATE)) return true;
    return cluster_cut_ms(f->node) > 0 &&
           (!(f->job->flags & (JOB_IN_TXN | JOB_WATCHED)) || (f->job->flags & JOB_BEGINS_TXN));
}

static void send_fragment(struct fragment *f)
{
    assert(f->state == FRAGMENT_UNSENT && f->job->client->unsent > 0 && f->commands > 0);
    assert(!f->job->is_peeked && (f->passed == 0 || f->inquires));
    const struct slotmap *m = f->job->map;
    struct reply r = {.out = &f->reply, .proto = f->job->client->conn->session.proto};
    uint16_t group = f->inquires          ? slotmap_group_find(m, f->lost_group)
                     : f->slot != NO_SLOT ? group_for(f)
                                          : SLOTMAP_NONE;
    uint16_t index =
        group != SLOTMAP_NONE ? m->groups[group].primary : slotmap_node_find(m, f->node);
    if (unlikely(f->job->flags & JOB_NEARBY) && group != SLOTMAP_NONE)
        index =
            (f->job->scatter != NULL ? drawn_member : nearest_member)(f->job, &m->groups[group]);
    bool is_own = f->job->flags & JOB_TAKEN_BACK;
    if (unlikely(is_own)) index = f->job->client->worker->map_me;
    if (group != SLOTMAP_NONE) f->node = m->nodes[index].info.id;
    f->group = index != SLOTMAP_NONE ? m->nodes[index].group : SLOTMAP_NONE;
    f->job->client->unsent--;
    f->reply.len = 0;
    if (f->inquires && group == SLOTMAP_NONE) {
        lose_outcome(f, false);
    } else if (f->slot != NO_SLOT && group == SLOTMAP_NONE) {
        reply_error(&r, "CLUSTERDOWN Hash slot not served");
        finish(f);
    } else if ((f->job->flags & JOB_WATCHED) && !f->inquires && !use_watch(f)) {
        reply_null_array(&r);
        finish(f);
    } else if (has_lost_txn(f)) {
        lose_txn(f);
    } else if (f->job->is_claimed && f->job->is_resent && !f->inquires) {
        set_error(f, "TRYAGAIN",
                  "did not run this command, because later ones of its pipeline may already show");
        finish(f);
    } else if (is_unreachable(f, index)) {
        fragment__not_delivered(f);
    } else {
        upstream__send(f, !is_own && inquiry__has_successor(m, f->group));
    }
}

void job__send(struct proxy_job *j)
{
    take_newest_map(j);
    if (j->split != NULL) split__again(j);
    for (uint32_t i = 0; i < j->count; i++)
        if (j->fragments[i].state == FRAGMENT_UNSENT) send_fragment(&j->fragments[i]);
    if (j->done == j->count) proxy__wake(j->client);
}

/* Returns true if j may be sent while the job before it is in flight. Strict order allows that only
 * on the same upstream, whose peer runs requests in order. */
static bool may_follow(const struct proxy_job *before, const struct proxy_job *j)
{
    const struct slotmap *m = before->map;
    const struct fragment *sent = before->fragments, *next = j->fragments;
    if (before->only_applies) return !(j->flags & JOB_NEARBY);
    if (!(before->flags & j->flags & JOB_PIPELINED) || j->map != m || j->client->inquiries > 0)
        return false;
    if (((before->flags ^ j->flags) & JOB_NEARBY) || before->is_claimed) return false;
    /* After this job, a failover would leave an earlier one neither a receipt nor the right to run again. */
    if (!(j->flags & JOB_READS) && inquiry__promises(m, m->group_of[next->slot]) &&
        (j->client->bare_reads > 0 || (before->flags & ~j->flags & JOB_HAS_RECEIPT)))
        return false;
    return sent->state != FRAGMENT_UNSENT && !sent->asking && !next->asking &&
           (!config.strict_order || m->group_of[sent->slot] == m->group_of[next->slot]);
}

/* Sends the oldest job, and the later ones that need not wait for its answer. */
static void send_run(struct proxy_client *p)
{
    struct proxy_job *j = p->jobs;
    job__send(j);
    while (config.strict_order && j->next != NULL && may_follow(j, j->next))
        job__send(j = j->next);
}

static void enqueue(struct proxy_job *j)
{
    assert(j->client->unsent >= j->count - j->done &&
           (j->client->jobs == NULL) == (j->client->jobs_bytes == 0));
    struct proxy_client *p = j->client;
    bool has_place = j->deliver == NULL;
    if (has_place && !(j->flags & JOB_EXEC)) j->pend = conn_pend(p->conn);
    if (has_place && !(j->flags & JOB_BLOCKS) && (p->jobs != NULL || p->conn->out.len > 0))
        proxy__linger(p);
    *(p->jobs == NULL ? &p->jobs : &p->last_job->next) = j;
    p->last_job = j;
    size_t bytes = j->count > 0 ? j->fragments->request.len : 0;
    j->number = ++p->last_number;
    if (!(j->flags & JOB_READS)) p->last_write = j->number;
    j->bytes = bytes < REQUEST_BYTES_MIN ? REQUEST_BYTES_MIN
               : bytes < WINDOW_BYTES    ? (uint32_t)bytes
                                         : WINDOW_BYTES;
    p->jobs_bytes += j->bytes;
}

void job__hold(struct proxy_job *j)
{
    enqueue(j);
    proxy__wake(j->client);
}

void job__submit(struct proxy_job *j)
{
    struct proxy_client *p = j->client;
    bool is_held = p->jobs != NULL && (j->flags & JOB_PIPELINED) && !may_follow(p->last_job, j);
    enqueue(j);
    if (!is_held && p->unsent == j->count - j->done) job__send(j);
    if (unlikely(j->flags & JOB_WAKES) && j->done > 0) job__end_waits(j);
}

static void deliver_to_ask(struct proxy_job *j)
{
    flow_count_question(j->client->worker, -1);
    worker_answer(j->client->worker, j->owner);
}

void job__submit_ask(struct worker *w, struct everywhere *ask, void *job)
{
    struct proxy_job *j = job;
    flow_count_question(w, 1);
    j->flags |= JOB_ASKS;
    j->deliver = deliver_to_ask;
    j->owner = ask;
    job__submit(j);
}

/* Closing a channel also cancels the work at its far end. */
static void expire(struct timer *t)
{
    struct proxy_job *j = container_of(t, struct proxy_job, deadline);
    j->flags |= JOB_LATE;
    for (struct upstream *u = j->client->upstreams; u != NULL; u = u->next)
        u->lost |= u->sent != NULL && u->sent->job == j;
    proxy__wake(j->client);
}

void job__set_deadline(struct proxy_job *j, uint64_t ms)
{
    j->deadline.fire = expire;
    reactor_arm(&j->client->worker->shard.reactor, &j->deadline, ms);
}

static bool has_bad_way(const struct fragment *f)
{
    struct cluster_cut cut = cluster_cut(f->node);
    return cut.is_only_slow || !topo_id_is_none(cut.detour);
}

/* A detour or a slow link keeps showing signs of life, so its watch may never end it. A request
 * that has met such a way gets RETRY_MS_MAX in all, unless it blocks or much has to travel. */
void jobs__limit_bad_way(struct proxy_client *p)
{
    const struct proxy_job *j = p->jobs;
    if (j == NULL || j->deliver != NULL || j->bytes >= WINDOW_BYTES ||
        (j->flags & (JOB_HAS_RECEIPT | JOB_BLOCKS | JOB_IN_SLICES)) != JOB_HAS_RECEIPT)
        return;
    p->oldest.seconds++;
    EACH_FRAGMENT (f, j) {
        if (f->state == FRAGMENT_DONE || (f->state == FRAGMENT_SENT && f->reply.len > 0)) continue;
        p->oldest.met_bad_way |= has_bad_way(f);
        if (!p->oldest.met_bad_way || p->oldest.seconds < RETRY_MS_MAX / 1000) continue;
        struct upstream *u = upstream__find(p, f->node);
        if (u != NULL) u->lost = true;
        p->waited_ms = INQUIRY_MS_MAX;
        proxy__wake(p);
    }
}

/* ---- Answering the client. */

struct bytes job__error(const struct proxy_job *j)
{
    if (j->count == 0 || j->done < j->count)
        return BYTES_LIT("-CLUSTERDOWN The cluster is down\r\n");
    uint32_t excused = 0;
    for (uint32_t i = 0; i < j->count; i++) {
        struct bytes reply = buf_bytes(&j->fragments[i].reply);
        /* A list must not silently lack the part for which there was no memory. */
        bool is_given_up = (j->flags & JOB_MAY_FAIL) && bytes_begins(reply, "-OOM");
        if (reply.data[0] != '-' || (j->fragments[i].is_optional && !is_given_up)) continue;
        if ((j->flags & JOB_PROBES) &&
            (bytes_begins(reply, "-ERR") || bytes_begins(reply, "-WRONGTYPE")))
            continue;
        if (!(j->flags & JOB_CATALOG) || !bytes_begins(reply, "-ERR workspace not found") ||
            ++excused == j->count)
            return reply;
    }
    return bytes_view(NULL, 0);
}

/* The fragments are freed before the reply is copied into the output. */
static void answer_merged(struct conn *c, struct proxy_job *j)
{
    struct buf merged = {.tag = MEM_REPLY};
    job__merge(j, &(struct reply){.out = &merged, .proto = c->session.proto});
    EACH_FRAGMENT (f, j)
        buf_free(&f->reply);
    conn_answer(c, j->pend, buf_bytes(&merged));
    buf_free(&merged);
}

static void answer(struct conn *c, struct proxy_job *j)
{
    assert(j->deliver == NULL && j->done == j->count);
    if (unlikely(j->watches) && job__error(j).len > 0) multi_note_refused_watch(c);
    if (j->count == 1 && j->merge == replies__first) {
        struct fragment *f = j->fragments;
        if (unlikely(j->flags & JOB_EXEC)) transaction__explain(&f->reply);
        (j->flags & JOB_EXEC ? multi_come_back : conn_answer)(
            c, j->pend, bytes_view(f->reply.data + f->merged, f->reply.len - f->merged));
        return;
    }
    answer_merged(c, j);
}

void job__follow_flush(struct proxy_job *j)
{
    struct proxy_client *p = j->client;
    const struct bytes argv[] = {BYTES_LIT("@FLUSHED"), workspace_scope(p->conn)};
    job__drop_fragments(j);
    j->flags = 0;
    j->next_step = NULL;
    (void)job__add_at(j, p->worker->map->nodes[p->worker->map_me].info.id, argv, COUNT_OF(argv));
}

/* The replies of many connections must not pile up here while each waits for its rest. */
static bool is_long(const struct conn *c, const struct fragment *f)
{
    return f->reply.len >= MUX_CREDIT_BYTES ||
           (f->reply.len >= SMALL_OUTPUT_BYTES && proxy__is_short(c));
}

static bool can_pass_on(const struct proxy_job *j)
{
    if (j->count != 1 || j->merge != replies__first || j->next_step != NULL || j->deliver != NULL ||
        j->fragments->inquires || reply_is(&j->fragments->reply, "-"))
        return false;
    const struct pend *place = conn_pend_at(j->client->conn, j->pend);
    return place->join == NULL && !place->muted;
}

/* Passes a long reply on while it arrives, so that only the client's own limits on output apply. Its
 * first byte stays, to show that it is no error. */
static void pass_on(struct conn *c, const struct proxy_job *j)
{
    struct fragment *f = j->fragments;
    if (j->count != 1 || f->state != FRAGMENT_SENT ||
        !(f->merged > 0 ? f->reply.len > 1 : is_long(c, f)) || !can_pass_on(j) ||
        !conn_is_next(c, j->pend) || !conn__try_room(c, &c->out, f->reply.len))
        return;
    buf_add(&c->out, f->reply.data + f->merged, f->reply.len - f->merged);
    conn__dirty(c);
    f->passed += f->reply.len - f->merged;
    f->reply.len = f->merged = 1;
}

bool jobs__may_go_on(const struct proxy_client *p, uint32_t ignored)
{
    return p->conn != NULL && p->jobs != NULL && p->in_flight <= ignored && !timer_armed(&p->retry);
}

void jobs__advance(struct proxy_client *p)
{
    assert(worker_is_self(p->worker));
    while (p->jobs != NULL &&
           (p->jobs->done == p->jobs->count || (p->conn == NULL && p->in_flight == 0))) {
        struct proxy_job *j = p->jobs;
        if (unlikely(j->next_step != NULL) && p->conn != NULL && job__error(j).len == 0) {
            j->next_step(j);
            job__send(j);
            continue;
        }
        p->jobs = j->next;
        p->oldest = (struct job_age){0};
        p->batch.skips -= p->batch.skips > 0;
        if (j->is_claimed && p->conn != NULL && --p->batch.jobs == 0) p->batch.hooks->release(p);
        if ((p->jobs_bytes -= j->bytes) == 0) p->waited_ms = 0;
        assert(p->jobs != NULL ? p->jobs->number > j->number
                               : p->jobs_bytes == 0 && p->inquiries <= j->count);
        if (unlikely(j->deliver != NULL))
            j->deliver(j);
        else if (p->conn != NULL)
            answer(p->conn, j);
        job__free(j);
    }
    if (p->jobs != NULL && p->conn != NULL) pass_on(p->conn, p->jobs);
    if (p->batch.hooks != NULL ? p->batch.hooks->advance(p) : jobs__may_go_on(p, 0)) send_run(p);
}

/* A client no longer waits once its reply is being passed on, so no message may be sent at once. */
static bool awaits(const struct proxy_client *p, uint32_t kinds)
{
    return p != NULL && p->jobs != NULL && (p->jobs->flags & kinds) &&
           p->jobs->done < p->jobs->count && p->jobs->fragments->passed == 0;
}

bool proxy_blocks(const struct conn *c)
{
    return awaits(proxy__of(c), JOB_BLOCKS);
}

bool proxy_shows_blocked(const struct conn *c)
{
    return awaits(proxy__of(c), JOB_BLOCKS | JOB_IN_SLICES);
}
