/* node/data/cdc/coordinator.c: serves one request for a group's or cluster's change stream, on a fiber
 * of the client's worker. It passes the cursor from group to group; each adds its events and
 * updates its own position.
 *
 * Groups do not wait for each other, except where a hash slot has moved. Reading from the move's
 * target group then pauses until the cursor has passed the move in the source group. */
#include "node/data/cdc/coordinator.h"

#include <stdio.h>
#include <unistd.h>

#include "engines/paced/fiber.h"
#include "node/cluster/member/cluster.h"
#include "node/core/cluster_hooks.h"
#include "node/core/push.h"
#include "node/data/cdc/cdc.h"
#include "node/data/cdc/member.h"
#include "node/data/cdc/ticker.h"
#include "shard/link/link.h"
#include "shard/resp/fields.h"

/* How long to wait for a group without a primary. A failover takes less. */
#define PATIENCE_MS 10000u
#define REPLY_MS 8000u
#define POLL_MS 10u
#define SETTLE_MS 1000u /* How long they get to finish before a CDC slot begins. */
#define ERR_UNREACHED "TRYAGAIN a member that has some of the changes cannot be reached"
#define ERR_NOT_RECEIVED                                                                           \
    "OOM there is no memory to pass on the next events: read them with FORMAT RESP LIMIT 1, "      \
    "which takes less, or from another member with the same cursor"
#define ERR_NO_CLUSTER                                                                             \
    "CLUSTERDOWN this node knows no group with hash slots: wait until it has joined its cluster, " \
    "or ask another member"

/* A coordinator serves one request after another, because its stack and channels cost more than a
 * request does. */
struct coordinator {
    struct worker *worker;
    struct fiber *fiber;
    struct proxy_caller *caller;
    struct timer nap;
    struct run *run;
    struct cdc_job *job;
    bool has_succeeded; /* The last member asked has given its part. */
    struct coordinator *next_idle;
};
static struct coordinator *idle[SHARDS_MAX]; /* Each list belongs to its worker. */

static void resume(struct worker *w, struct bytes body)
{
    struct coordinator *k;
    (void)w;
    memcpy(&k, body.data, sizeof(struct coordinator *));
    fiber_resume(k->fiber);
}

static void resume_soon(struct coordinator *k)
{
    worker_post(k->worker->index, resume, bytes_view(&k, sizeof(struct coordinator *)));
}

static void on_nap_over(struct timer *t)
{
    resume_soon(container_of(t, struct coordinator, nap));
}

/* ---- querying one member */

struct run {
    struct coordinator *coordinator;
    struct cdc_job *job;
    struct slotmap *map;
    uint16_t me;
    struct buf text;
    const char *error;     /* The error from the last member queried. */
    struct buf error_text; /* Its storage. It may hold a cursor. */
    struct buf owned;      /* For CREATE: each group's bitmap of hash slots. */
    bool has_more;         /* Some member has more changes than it returned. */
    bool is_held_up;       /* Some group could not be read in this round. */
    uint32_t turn;
};

static bool take_reply(struct run *r, const struct resp_value *reply)
{
    struct cdc_job *job = r->job;
    r->error_text.len = 0;
    buf_add_bytes(&r->error_text, reply->text);
    buf_add_byte(&r->error_text, 0);
    r->error = (const char *)r->error_text.data;
    if (reply->count != 4) return false;
    job->moved |= !bytes_equal(reply->items[0].text, buf_bytes(&r->text));
    if (!stream_cursor_parse(reply->items[0].text, NULL, &job->rq.stream, &job->rq.cursor))
        return false;
    r->has_more |= reply->items[1].integer != 0;
    job->events += (uint64_t)reply->items[2].integer;
    buf_add_bytes(job->rq.verb == CDC_SLOT_CREATE ? &r->owned : &job->out, reply->items[3].text);
    return true;
}

static bool says(const struct run *r, const char *word, uint64_t *number_out)
{
    struct bytes text = bytes_of(r->error);
    return bytes_is(fields_cut(&text, ' '), word) &&
           (number_out == NULL || num_parse_u64(text, number_out));
}

static void hear(void *coordinator, struct bytes wire)
{
    struct coordinator *k = coordinator;
    struct resp_value reply;
    struct arena items;
    arena_init(&items);
    k->has_succeeded = resp_value_parse(&items, wire.data, wire.len, &reply, &(size_t){0}) == 1 &&
                       take_reply(k->run, &reply);
    arena_free(&items);
    resume_soon(k);
}

/* Sends CDC.PART to a member and waits for the reply. Returns false with the reason in r->error. */
static bool ask(struct run *r, uint16_t member, const char *verb, uint64_t number)
{
    const struct cdc_request *rq = &r->job->rq;
    int form = (rq->view.as_resp ? PART_AS_RESP : 0) |
               (rq->view.shows_parts ? PART_SHOWS_PARTS : 0) |
               (rq->view.for_standby ? PART_FOR_STANDBY : 0);
    const int64_t numbers[] = {(int64_t)number, rq->limit - (int64_t)r->job->events,
                               rq->view.proto,  form,
                               rq->view.shard,  rq->view.db};
    char texts[COUNT_OF(numbers)][NUM_I64_TEXT_MAX];
    struct bytes words[4 + COUNT_OF(numbers)] = {BYTES_LIT("CDC.PART"), bytes_of(verb)};
    struct coordinator *k = r->coordinator;
    r->text.len = 0;
    stream_cursor_format(rq->slot, &rq->stream, &rq->cursor, &r->text);
    words[2] = buf_bytes(&r->text);
    for (size_t i = 0; i < COUNT_OF(numbers); i++)
        words[3 + i] = bytes_view(texts[i], num_format_i64(texts[i], numbers[i]));
    words[COUNT_OF(words) - 1] = bytes_view(rq->view.prefix, rq->view.prefix_len);
    r->error = ERR_UNREACHED;
    if (node.stopping) return false;
    one_address.call(k->caller, r->map->nodes[member].info.id, words,
                     strcmp(verb, "READ") == 0 ? COUNT_OF(words) : 4, REPLY_MS, hear, k);
    fiber_suspend(k->fiber);
    return k->has_succeeded;
}

static bool may_pass(const struct run *r)
{
    return says(r, "TRYAGAIN", NULL) || says(r, "LOADING", NULL) || says(r, "BUSY", NULL) ||
           says(r, "CLUSTERDOWN", NULL);
}

/* The proxy replaces a member's reply that this node cannot hold. */
static bool is_refused_on_arrival(const char *error)
{
    struct bytes text = bytes_of(error);
    return !fields_skip(&text, CDC_NO_MEMORY) && fields_skip(&text, "OOM");
}

static void fail(struct run *r, const char *error)
{
    if (r->job->error != NULL) return;
    if (strcmp(error, PART_NO_SLOT) == 0) error = ERR_NO_SLOT;
    if (r->job->rq.verb == CDC_READ && is_refused_on_arrival(error)) error = ERR_NOT_RECEIVED;
    r->job->text.len = 0;
    buf_add_bytes(&r->job->text, bytes_of(error));
    (void)cdc_job_end_with_text(r->job);
}

/* Handles a group's error. A group without hash slots may be unreachable or not know the CDC
 * slot. That is ignored, because if it does have changes, the group that took its hash slots
 * waits for them. */
static void take_failure(struct run *r, const struct slotmap_group *g)
{
    if (g->slots_count == 0 && r->job->rq.stream.of_cluster &&
        (may_pass(r) || says(r, PART_NO_SLOT, NULL)))
        return;
    if (may_pass(r))
        r->is_held_up = true;
    else
        fail(r, r->error);
}

static const struct slotmap_group *group_numbered(const struct run *r, uint32_t number)
{
    for (uint32_t i = 0; i < r->map->groups_count; i++)
        if (stream_number(&r->map->groups[i].id) == number) return &r->map->groups[i];
    return NULL;
}

static const struct slotmap_group *own_group(const struct run *r)
{
    uint16_t group = r->map->nodes[r->me].group;
    return group != SLOTMAP_NONE ? &r->map->groups[group] : NULL;
}

static bool is_in_stream(const struct run *r, const struct slotmap_group *g)
{
    const struct stream_cursor *c = &r->job->rq.stream;
    return c->of_cluster ||
           (c->count > 0 ? stream_number(&g->id) == c->places[0].group : g == own_group(r));
}
#define EACH_GROUP_OF(g, r)                                                                        \
    for (const struct slotmap_group *g = (r)->map->groups;                                         \
         g < (r)->map->groups + (r)->map->groups_count; g++)

/* Returns the member that holds the snapshot, or SLOTMAP_NONE if it has left the group. */
static uint16_t snapshot_holder(const struct run *r, const struct stream_place *p)
{
    for (uint32_t i = 0; i < r->map->nodes_count; i++)
        if (stream_number(&r->map->nodes[i].info.id) == p->node &&
            r->map->nodes[i].group != SLOTMAP_NONE &&
            stream_number(&r->map->groups[r->map->nodes[i].group].id) == p->group)
            return (uint16_t)i;
    return SLOTMAP_NONE;
}

/* ---- Reading changes from the groups. */

/* Fetches the CDC slot's position. This node's group is asked first, because no other group is
 * needed if the CDC slot is private to this one. */
static void find_slot(struct run *r)
{
    struct cdc_request *rq = &r->job->rq;
    rq->stream.count = 0;
    rq->stream.of_cluster = true;
    if (own_group(r) != NULL && !ask(r, own_group(r)->primary, "FIND", 0))
        take_failure(r, own_group(r));
    EACH_GROUP_OF (g, r) {
        if (!rq->stream.of_cluster || g == own_group(r) || r->job->error != NULL) continue;
        if (!ask(r, g->primary, "FIND", 0)) take_failure(r, g);
        /* The CDC slot is private to another group. */
        if (!rq->stream.of_cluster) fail(r, PART_NO_SLOT);
    }
    if (rq->stream.count == 0 && !r->is_held_up) fail(r, PART_NO_SLOT);
    if (!r->is_held_up) rq->start = CDC_FROM_CURSOR;
}

/* Handles a member's answer that its next changes follow those of group `source`. */
static void wait_for(struct run *r, uint64_t source)
{
    if (group_numbered(r, (uint32_t)source) != NULL)
        r->is_held_up = true;
    else
        fail(r, "CURSORTOOOLD a group was removed from the cluster before its changes were read: "
                "empty your copy and create the slot again");
}

static void read_replicas(struct run *r, const struct slotmap_group *g, uint64_t until_tick)
{
    bool all_lack_it = true;
    for (uint32_t i = 1; i < g->members_count && until_tick != 0; i++) {
        uint64_t source;
        if (ask(r, r->map->members[g->first_member + i], "READ", until_tick)) return;
        if (says(r, PART_WAITS, &source)) {
            wait_for(r, source);
            return;
        }
        /* A member that cannot read its WAL at the moment may still have the changes. */
        all_lack_it &= !may_pass(r) && !says(r, "IOERR", NULL) && !says(r, "OOM", NULL);
    }
    if (all_lack_it && until_tick != 0)
        fail(r, ERR_CURSOR_TOO_OLD);
    else
        r->is_held_up = true;
}

/* Returns the error for a group that has hash slots, but neither the CDC slot nor a place in the
 * cursor. The other groups show whether the CDC slot was dropped. This overwrites the cursor. */
static const char *why_slot_is_missing(struct run *r)
{
    struct stream_cursor *c = &r->job->rq.stream;
    const char *why = PART_NO_SLOT;
    EACH_GROUP_OF (g, r) {
        c->count = 0;
        c->of_cluster = true;
        if (ask(r, g->primary, "FIND", 0) && c->of_cluster)
            return "CURSORTOOOLD a group received hash slots without an atomic migration: empty "
                   "your copy and create the slot again";
        if (says(r, "CURSORTOOOLD", NULL)) return r->error;
        if (may_pass(r) && g->slots_count > 0) why = ERR_UNREACHED;
    }
    return why;
}

static void read_group(struct run *r, const struct slotmap_group *g)
{
    uint64_t number;
    bool is_known = stream_cursor_find(&r->job->rq.stream, stream_number(&g->id)) != NULL;
    if (ask(r, g->primary, "READ", 0)) return;
    if (says(r, PART_HOLE, &number))
        read_replicas(r, g, number);
    else if (says(r, PART_WAITS, &number))
        wait_for(r, number);
    else if (says(r, PART_NO_SLOT, NULL) && !is_known && g->slots_count > 0 && r->job->events == 0)
        fail(r, why_slot_is_missing(r));
    else
        take_failure(r, g);
}

/* Reads one round of changes. Snapshots come first, one after another. After that each round
 * starts with a different group, so that none starves. */
static void read_round(struct run *r)
{
    struct stream_cursor *c = &r->job->rq.stream;
    const struct stream_place *snapshot = stream_cursor_in_snapshot(c);
    uint16_t holder = snapshot != NULL ? snapshot_holder(r, snapshot) : SLOTMAP_NONE;
    if (snapshot != NULL
            ? holder == SLOTMAP_NONE
            : !c->of_cluster && (c->count != 1 || group_numbered(r, c->places[0].group) == NULL)) {
        fail(r, ERR_CURSOR_TOO_OLD);
    } else if (snapshot != NULL) {
        r->has_more = ask(r, holder, "READ", 0);
        r->is_held_up = !r->has_more && may_pass(r);
        if (!r->has_more && !r->is_held_up) fail(r, r->error);
    }
    r->turn++;
    for (uint32_t i = 0; snapshot == NULL && i < r->map->groups_count && r->job->error == NULL &&
                         !cdc_job_is_full(r->job);
         i++) {
        const struct slotmap_group *g = &r->map->groups[(r->turn + i) % r->map->groups_count];
        if (is_in_stream(r, g)) read_group(r, g);
    }
    /* Deliver the events now; the next request will meet the error again. */
    if (r->job->events > 0) r->job->error = NULL;
}

/* ---- Commands on CDC slots, which are sent to each group. */

static void advance_round(struct run *r)
{
    struct stream_cursor *c = &r->job->rq.stream;
    for (uint32_t i = 0; i < c->count && r->job->error == NULL; i++) {
        const struct slotmap_group *g = group_numbered(r, c->places[i].group);
        bool in_snapshot = c->places[i].node != 0;
        if (g == NULL || (in_snapshot && &c->places[i] != stream_cursor_in_snapshot(c))) continue;
        uint16_t member = in_snapshot ? snapshot_holder(r, &c->places[i]) : g->primary;
        if (member != SLOTMAP_NONE && !ask(r, member, "ADVANCE", 0)) take_failure(r, g);
    }
}

/* Drops the CDC slot in each group. *dropped counts the groups that had it, across all rounds. */
static void drop_round(struct run *r, uint32_t *dropped)
{
    EACH_GROUP_OF (g, r) {
        if (!is_in_stream(r, g)) continue;
        if (ask(r, g->primary, "DROP", 0))
            ++*dropped;
        else if (!says(r, PART_NO_SLOT, NULL))
            take_failure(r, g);
    }
    if (*dropped == 0 && !r->is_held_up) fail(r, PART_NO_SLOT);
}

/* Returns true if the groups' snapshots cover each hash slot exactly once. The groups start at
 * different times, so a hash slot that moved in between is in two of them or in none. */
static bool covers_cluster(const struct run *r)
{
    uint64_t all[SLOT_COUNT / 64] = {0}, bits;
    uint32_t count = 0;
    for (size_t at = 0; at + sizeof bits <= r->owned.len; at += sizeof bits) {
        uint64_t *word = &all[at / sizeof bits % COUNT_OF(all)];
        memcpy(&bits, r->owned.data + at, sizeof bits);
        if (*word & bits) return false;
        *word |= bits;
        count += (uint32_t)__builtin_popcountll(bits);
    }
    return count == r->map->slots_count;
}

static void nap(struct coordinator *k, uint32_t ms)
{
    reactor_arm(&k->worker->shard.reactor, &k->nap, ms);
    fiber_suspend(k->fiber);
}

/* Sends HOLD or RELEASE to each primary with slots. Returns true if a part is still undecided. */
static bool ask_about_commits(struct run *r, const char *verb, uint64_t token)
{
    r->has_more = false;
    EACH_GROUP_OF (g, r) {
        if (g->slots_count == 0 || ask(r, g->primary, verb, token)) continue;
        take_failure(r, g);
        /* A coordinator that cannot hold one group asks no later group, so that two coordinators
         * never hold a part each. */
        if (strcmp(verb, "HOLD") == 0) break;
    }
    bool is_undecided = r->has_more;
    r->has_more = false;
    return is_undecided;
}

/* Holds new commits across nodes back, and waits for those under way. The stream then begins between
 * two transactions in every group, so it has all parts of each. An answer counts only once all groups
 * hold. */
static void settle_commits(struct run *r, uint64_t token)
{
    uint64_t until_ms = clock_now_ms() + SETTLE_MS;
    (void)ask_about_commits(r, "HOLD", token);
    while (!r->is_held_up && r->job->error == NULL && ask_about_commits(r, "HOLD", token)) {
        if (clock_now_ms() > until_ms)
            fail(r, "TRYAGAIN a transaction across nodes is undecided: see `moonctl cluster "
                    "transactions`");
        nap(r->coordinator, 1);
    }
}

static void create_round(struct run *r)
{
    struct cdc_request *rq = &r->job->rq;
    bool at_cursor = rq->start == CDC_FROM_CURSOR;
    struct buf made = {.tag = MEM_CLUSTER};
    r->owned.len = 0;
    if (!at_cursor) rq->stream.count = 0;
    if (rq->stream.of_cluster && r->map->marks_count > 0)
        fail(r, "TRYAGAIN a hash slot is being moved key by key: finish that first");
    uint64_t token = 0;
    if (rq->stream.of_cluster && !at_cursor && r->job->error == NULL) {
        rng_secret(&token, sizeof token);
        token = token >> 1 | 1;
        settle_commits(r, token);
    }
    EACH_GROUP_OF (g, r) {
        if (r->job->error != NULL || r->is_held_up || !is_in_stream(r, g) ||
            (rq->stream.of_cluster && g->slots_count == 0 && !at_cursor))
            continue;
        if (at_cursor && g->slots_count == 0 &&
            stream_cursor_find(&rq->stream, stream_number(&g->id)) == NULL)
            continue;
        bool ok = ask(r, g->primary, "CREATE", rq->start);
        if (ok || may_pass(r)) buf_add(&made, &g->primary, sizeof g->primary);
        if (!ok) take_failure(r, g);
    }
    if (token != 0) (void)ask_about_commits(r, "RELEASE", token);
    if (rq->stream.of_cluster && !at_cursor && !covers_cluster(r)) r->is_held_up = true;
    for (size_t at = 0; (r->job->error != NULL || r->is_held_up) && at < made.len;
         at += sizeof(uint16_t))
        (void)ask(r, *(const uint16_t *)(const void *)(made.data + at), "DROP", 0);
    buf_free(&made);
}

/* ---- Serving one request. */

/* True if the request would succeed without doing anything. A DROP notices that by itself. */
static bool has_nobody_to_ask(const struct run *r)
{
    const struct cdc_request *rq = &r->job->rq;
    return rq->stream.of_cluster && r->map->slots_count == 0 && rq->verb != CDC_SLOT_DROP;
}

static void run_round(struct run *r, uint32_t *dropped)
{
    struct cdc_request *rq = &r->job->rq;
    r->has_more = false;
    r->map = slotmap_hold(r->coordinator->worker->map);
    r->me = r->coordinator->worker->map_me;
    r->is_held_up = r->map->unconfirmed;
    if (!r->is_held_up && has_nobody_to_ask(r))
        fail(r, ERR_NO_CLUSTER);
    else if (!r->is_held_up && rq->start == CDC_FROM_SLOT && rq->verb != CDC_SLOT_CREATE)
        find_slot(r);
    if (!r->is_held_up && r->job->error == NULL) {
        if (rq->verb == CDC_READ) read_round(r);
        if (rq->verb == CDC_SLOT_CREATE) create_round(r);
        if (rq->verb == CDC_SLOT_ADVANCE) advance_round(r);
        if (rq->verb == CDC_SLOT_DROP) drop_round(r, dropped);
    }
    slotmap_release(r->map);
}

static void coordinate(struct coordinator *k)
{
    static _Atomic uint32_t turns;
    struct cdc_job *job = k->job;
    struct run r = {.coordinator = k,
                    .job = job,
                    .error = "",
                    .error_text.tag = MEM_CLUSTER,
                    .text.tag = MEM_CLUSTER,
                    .owned.tag = MEM_CLUSTER,
                    .turn = turns++};
    uint64_t begin_ms = clock_now_ms(), calm_ms = begin_ms;
    uint32_t dropped = 0;
    int64_t block_ms = job->rq.block_ms;
    k->run = &r;
    for (;;) {
        run_round(&r, &dropped);
        uint64_t now_ms = clock_now_ms();
        bool is_over = block_ms != 0 && (int64_t)(now_ms - begin_ms) >= block_ms,
             stops = job->hurried || node.stopping;
        if (job->error != NULL || job->events > 0) break;
        if (r.has_more || !r.is_held_up) calm_ms = now_ms;
        if (r.is_held_up && (stops || (is_over && now_ms - calm_ms > PATIENCE_MS)))
            fail(&r, ERR_UNREACHED);
        if (job->error != NULL || stops || (is_over && !r.is_held_up && !r.has_more)) break;
        if (r.has_more) continue;
        nap(k, POLL_MS);
    }
    buf_free(&r.text);
    buf_free(&r.error_text);
    buf_free(&r.owned);
    k->run = NULL;
}

static void fiber_main(void *coordinator)
{
    for (struct coordinator *k = coordinator;; fiber_suspend(k->fiber)) {
        coordinate(k);
        cdc_job_return(k->job);
        k->next_idle = idle[k->worker->index];
        idle[k->worker->index] = k;
    }
}

static struct coordinator *coordinator_new(struct worker *w)
{
    struct coordinator *k = mem_alloc(MEM_CLUSTER, sizeof *k);
    *k = (struct coordinator){.worker = w,
                              .fiber = fiber_new(fiber_main, k, FIBER_THREAD_BYTES),
                              .nap.fire = on_nap_over};
    if (k->fiber == NULL) {
        mem_free(MEM_CLUSTER, k, sizeof *k);
        return NULL;
    }
    k->caller = one_address.caller_new(w);
    return k;
}

void cdc_coordinate(struct cdc_job *job)
{
    struct coordinator *k = idle[job->home];
    if (k != NULL)
        idle[job->home] = k->next_idle;
    else
        k = coordinator_new(node.workers[job->home]);
    if (k == NULL) {
        job->error = "OOM there is no memory for the stack of this request: try again";
        cdc_job_return(job);
        return;
    }
    k->job = job;
    resume_soon(k);
}

void cdc_free_idle_coordinators(struct worker *w)
{
    for (struct coordinator *k; (k = idle[w->index]) != NULL;) {
        idle[w->index] = k->next_idle;
        one_address.caller_free(k->caller);
        fiber_free(k->fiber);
        mem_free(MEM_CLUSTER, k, sizeof *k);
    }
}

/* ---- Handing the change stream over during a slot migration. */

static bool await_tick(uint64_t ticket, uint64_t *time_out)
{
    enum ticket state = TICKET_WAITS;
    for (uint64_t until_ms = clock_now_ms() + REPLY_MS / 2;
         state == TICKET_WAITS && clock_now_ms() < until_ms && !node.stopping; (void)usleep(1000)) {
        cdc_group_lock();
        state = ticker_look(ticket);
        *time_out = ticker_confirmed();
        cdc_group_unlock();
    }
    return state == TICKET_CONFIRMED;
}

int32_t cdc_hand_over(struct link *to_target, const struct topo_id *own_group_id)
{
    /* Static storage is safe, because a node runs one migration at a time. */
    static struct stream_cursor at = {.of_cluster = true, .count = 1};
    struct buf text = {.tag = MEM_CLUSTER};
    int32_t count = 0;
    if (cdc_group.cluster_count == 0) return 0;
    cdc_group_lock();
    uint64_t ticket = ticker_note_change(true);
    cdc_group_unlock();
    at.places[0].group = stream_number(own_group_id);
    if (!await_tick(ticket, &at.places[0].tick)) return -1;
    cdc_group_lock();
    EACH_GROUP_SLOT (s) {
        if (!s->of_cluster || s->broken) continue;
        text.len = 0;
        stream_cursor_format(s->name, &at, NULL, &text);
        LINK_ADD(to_target, BYTES_LIT("CDC.PART"), BYTES_LIT("ARRIVAL"), buf_bytes(&text),
                 BYTES_LIT("0"));
        count++;
    }
    cdc_group_unlock();
    buf_free(&text);
    return count;
}
