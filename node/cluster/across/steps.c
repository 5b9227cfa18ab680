/* node/cluster/across/steps.c: the steps of one attempt, on its fiber. It collects items for each group,
 * sends them at once or in the order that rules out deadlocks, and drives the commit (cluster/commit). */
#include "node/cluster/across/across_priv.h"
#include "node/cluster/member/group.h"
#include "node/cluster/member/silence.h"
#include "node/requests/pubsub/tracking.h"
#include "shard/base/crc.h"

#define UNKNOWN_ERROR                                                                              \
    "IOERR A node was lost during the commit: the outcome of this command is unknown"
#define LOST_ERROR "CLUSTERDOWN A node that this command needs was lost. The command did not run"
#define MOVING_ERROR                                                                               \
    "TRYAGAIN The command did not run: its slots are moving, or their node is paused or changes "  \
    "its role"

/* A part hears nothing while another takes in and logs its values, or sends its results. */
#define GRACE_MS_PER_MIB 500u
#define WANTED_BYTES_MAX (1u << 20)
#define GAP_WAIT_MS 500u
#define COLD_TRIES_MAX                                                                             \
    200u /* About a millisecond each. After that a part waits for the disk itself. */

struct commit_id steps__new_id(void)
{
    static _Thread_local struct commit_id last;
    if (last.origin == 0) rng_secret(&last, sizeof last);
    last.serial++;
    return last;
}

void steps__begin(struct attempt *a)
{
    assert(a->members == NULL && a->job == NULL);
    a->id = steps__new_id();
    a->map = slotmap_hold(a->worker->map);
    a->failure = a->conn != NULL ? FAILED_NOT : FAILED_FINAL;
    a->error.len = a->messages.len = a->result_bytes = a->item_bytes = 0;
    a->has_met_others = a->meets_cut = a->is_unknown = a->names_several = a->is_complete = false;
    a->touched_ms = attempt__now_ms(a);
    assert(a->gatherings == NULL);
    a->time_ms = 0;
}

uint32_t steps__grace_ms(size_t bytes)
{
    return (uint32_t)(bytes >> 20) * GRACE_MS_PER_MIB;
}

void steps__end(struct attempt *a)
{
    if (a->result_bytes > a->fetched_bytes) a->fetched_bytes = a->result_bytes;
    for (struct member *m; (m = a->members) != NULL; mem_free(MEM_CONN, m, sizeof *m)) {
        a->members = m->next;
        buf_free(&m->items);
        buf_free(&m->targets);
        buf_free(&m->reply);
    }
    command__free_scratch(a, NULL);
    slotmap_release(a->map);
}

void steps__fail_with(struct attempt *a, enum failure failure, struct bytes wire)
{
    if (failure <= a->failure) return;
    a->failure = failure;
    a->error.len = 0;
    if (wire.len > 0) buf_add_bytes(&a->error, wire);
}

void steps__fail(struct attempt *a, enum failure failure, const char *error)
{
    if (failure <= a->failure) return;
    steps__fail_with(a, failure, BYTES_LIT(""));
    reply_error(&(struct reply){.out = &a->error, .proto = 2}, error);
}

/* A rank comes from the group's id, so that coordinators with different maps agree on the order. */
struct member *steps__member(struct attempt *a, uint16_t slot)
{
    uint16_t group = a->map->group_of[slot];
    EACH_MEMBER (m, a)
        if (m->group == group) return m;
    struct member *m = mem_alloc(MEM_CONN, sizeof *m), **at = &a->members;
    *m = (struct member){.group = group,
                         .slot = slot,
                         .node = route__primary_of(a->map, slot),
                         .items.tag = MEM_CONN,
                         .targets.tag = MEM_CONN,
                         .reply.tag = MEM_REPLY};
    if (group == SLOTMAP_NONE)
        steps__fail(a, FAILED_FINAL, "CLUSTERDOWN Hash slot not served");
    else
        m->rank = (int32_t)(crc32c(0, &a->map->groups[group].id, sizeof(struct topo_id)) >> 1);
    while (*at != NULL && (*at)->rank <= m->rank)
        at = &(*at)->next;
    m->next = *at;
    return *at = m;
}

static bool may_write(const struct item *item)
{
    const struct cmd_spec *spec =
        item->kind == ITEM_CALL ? wire__command(item->argv, item->argc) : NULL;
    return spec != NULL && route__may_change(spec);
}

void steps__queue(struct attempt *a, uint16_t slot, const struct item *item, struct buf *first,
                  struct buf *second)
{
    struct member *m = steps__member(a, slot);
    if (a->failure != FAILED_NOT) return;
    struct item flagged = *item;
    flagged.flags |= a->item_flags;
    m->may_write = m->may_write || may_write(item);
    size_t before = m->items.len;
    wire__add_item(&m->items, &flagged);
    a->item_bytes += m->items.len - before;
    if (m->items.len > WORK_STEP_BYTES / 4 && !attempt__fits(a))
        steps__fail(a, FAILED_FINAL, ERR_BUDGET);
    if (first != NULL) buf_add(&m->targets, &first, sizeof(struct buf *));
    if (second != NULL) buf_add(&m->targets, &second, sizeof(struct buf *));
    if ((int64_t)m->items.len > txn_settings.bytes_max)
        steps__fail(a, FAILED_FINAL, ACROSS_TOO_LARGE);
}

bool steps__have_written(const struct attempt *a)
{
    EACH_MEMBER (m, a)
        if (m->writes) return true;
    return false;
}

/* ---- Sending */

struct fragment *steps__add_message(struct proxy_job *j, struct topo_id to, struct head head,
                                    struct bytes body)
{
    const struct bytes argv[] = {BYTES_LIT("@PART"), bytes_view(&head, sizeof head), body};
    struct fragment *f = job__add(j, NOWHERE);
    f->node = to;
    (void)buf_room(&f->request, 3 * sizeof head + body.len);
    fragment__add_command(f, argv, COUNT_OF(argv));
    return f;
}

void steps__tell(const struct proxy_client *p, struct topo_id to, struct head head)
{
    const struct bytes argv[] = {BYTES_LIT("@PART"), bytes_view(&head, sizeof head), BYTES_LIT("")};
    upstream__tell(upstream__find(p, to), argv, COUNT_OF(argv));
}

static void tell(struct attempt *a, const struct member *m, enum commit_verb verb)
{
    steps__tell(proxy__of(a->conn), m->node, (struct head){a->id, m->slot, (uint8_t)verb, 0, 0});
}

/* Returns the status for a reply that is an error of the proxy or of the other node's dispatch. */
static enum status take_error(struct attempt *a, const struct buf *reply)
{
    bool is_later = reply_is(reply, "-CLUSTERDOWN") || reply_is(reply, "-BUSY");
    if (reply_is(reply, "-IOERR"))
        steps__fail(a, FAILED_RETRY, LOST_ERROR);
    else
        steps__fail_with(a, is_later ? FAILED_RETRY : FAILED_FINAL, buf_bytes(reply));
    return is_later ? STATUS_LATER : STATUS_LOST;
}

/* Reads a member's reply. Unless the status is STATUS_YES, it also notes why the attempt fails. */
static struct answer take_answer(struct attempt *a, struct member *m)
{
    if (a->conn == NULL || m->reply.len == 0) {
        steps__fail(a, FAILED_FINAL, UNKNOWN_ERROR);
        return (struct answer){.status = STATUS_LOST};
    }
    struct answer said = wire__answer(&m->reply);
    struct bytes error;
    if (said.chunks.data == NULL) return (struct answer){.status = take_error(a, &m->reply)};
    a->has_met_others |= said.status == STATUS_BUSY || said.status == STATUS_NO;
    m->writes |= said.flags & PART_WRITES;
    m->has_voted = said.flags & PART_HAS_VOTED;
    bool is_final = said.status == STATUS_FINAL || (said.status == STATUS_NO && a->commits_txn);
    if (is_final && wire__take_chunk(&said.chunks, &error))
        steps__fail_with(a, FAILED_FINAL, error);
    else if (said.status != STATUS_YES)
        steps__fail(a, FAILED_RETRY, said.status == STATUS_LATER ? MOVING_ERROR : BUSY_ERROR);
    return said;
}

/* The next attempt claims the keys of these items in advance, and so may wait for them. */
static void want_keys(struct attempt *a, const struct member *m)
{
    struct arena_mark mark = arena_mark(&a->arena);
    struct bytes rest = buf_bytes(&m->items);
    for (struct item item; wire__take_item(&rest, &a->arena, &item);
         arena_rewind(&a->arena, mark)) {
        struct request rq = {.argv = item.argv, .argc = item.argc};
        a->wants_all |= item.kind == ITEM_ALL;
        if (item.kind == ITEM_FETCH) wire__add_chunk(&a->wanted, item.argv[0]);
        if (item.kind != ITEM_CALL || (rq.spec = wire__command(item.argv, item.argc)) == NULL)
            continue;
        for (uint32_t *at, i = route__keys(&a->arena, &rq, &at); i-- > 0;)
            wire__add_chunk(&a->wanted, rq.argv[at[i]]);
    }
}

static void take_time(struct attempt *a, struct bytes chunks)
{
    struct bytes chunk;
    int64_t ms;
    if (wire__take_chunk(&chunks, &chunk) && READ_AS(ms, chunk) && ms > a->time_ms) a->time_ms = ms;
}

/* True if no part has been asked to vote, and none works on a client's TXN. */
static bool can_be_dropped(const struct attempt *a)
{
    EACH_MEMBER (m, a)
        if (m->is_named) return false;
    return !a->is_in_txn && !a->commits_txn;
}

/* The work budget admits any number of results that are each below its step. */
static bool must_give_up(const struct attempt *a)
{
    return a->result_bytes > SMALL_OUTPUT_BYTES && can_be_dropped(a) &&
           account_must_stop(a->memory.tenant, 0);
}

static void take_results(struct attempt *a, struct member *m, bool may_wait)
{
    struct answer said = take_answer(a, m);
    struct bytes chunk;
    if (said.status == STATUS_BUSY && !may_wait && !a->peeks && a->wanted.len < WANTED_BYTES_MAX)
        want_keys(a, m);
    a->result_bytes += m->reply.len;
    if (!attempt__fits(a) || must_give_up(a)) steps__fail(a, FAILED_FINAL, ERR_BUDGET);
    EACH_IN (struct buf *, target, &m->targets) {
        if (a->failure == FAILED_NOT && !wire__take_chunk(&said.chunks, &chunk))
            steps__fail(a, FAILED_FINAL, &MALFORMED_ERROR[1]);
        if (a->failure != FAILED_NOT) break;
        buf_add_bytes(*target, chunk);
    }
    if (a->failure == FAILED_NOT) take_time(a, said.chunks);
    m->items.len = m->targets.len = 0;
    m->is_due = m->may_write = false;
    m->has_part |= said.status != STATUS_BUSY;
}

/* Returns true if the member has been refused, and is to get its items again and wait. */
static bool waits_after_all(const struct attempt *a, const struct member *m, int32_t highest)
{
    return wire__answer(&m->reply).status == STATUS_BUSY && !a->peeks && !a->is_in_txn &&
           commit_may_wait_after_all(highest, m->rank);
}

/* A node opens no new parts while a request such as FLUSHALL waits for the old ones to end. Other
 * requests run again then, but a TXN would have to report a conflict. */
static bool is_asked_again(const struct attempt *a, const struct member *m, bool awaits_gap)
{
    enum status status = wire__answer(&m->reply).status;
    return status == STATUS_COLD || (status == STATUS_BUSY && awaits_gap && a->commits_txn);
}

static void take_all_results(struct attempt *a, bool may_wait, bool awaits_gap)
{
    int32_t highest = -1;
    EACH_MEMBER (m, a)
        if (m->has_part || (m->is_due && wire__answer(&m->reply).status != STATUS_BUSY))
            highest = m->rank;
    EACH_MEMBER (m, a) {
        if (m->is_due && !may_wait && waits_after_all(a, m, highest)) m->is_due = false;
        if (m->is_due && !is_asked_again(a, m, awaits_gap)) take_results(a, m, may_wait);
    }
}

static void address_share(struct attempt *a, const struct member *m, struct head *head)
{
    head->flags |= HEAD_IN_TXN;
    struct txn_place *place = away__join(a->conn, m->node, m->slot);
    if (place != NULL) place->may_write |= m->may_write;
    if (place != NULL) return;
    head->flags |= HEAD_OF_CLIENT;
    head->id = (struct commit_id){a->conn->id, a->conn->index};
}

static bool is_any_due(const struct attempt *a)
{
    EACH_MEMBER (m, a)
        if (m->is_due) return a->failure == FAILED_NOT;
    return false;
}

/* Waiting is free of deadlocks only above all groups in which the attempt has claims. */
static inline bool outranks_all_parts(const struct member *m)
{
    for (const struct member *later = m->next; later != NULL; later = later->next)
        if (later->has_part) return false;
    return true;
}

/* Sends the members that are due their items, and takes the results. */
static void send_items(struct attempt *a, bool may_wait)
{
    uint64_t gap_until_ms = may_wait ? attempt__now_ms(a) + GAP_WAIT_MS : 0;
    for (uint32_t tries = 0; a->conn != NULL && is_any_due(a); tries++) {
        struct proxy_job *j = job__new(a->conn, can_be_dropped(a) ? JOB_MAY_FAIL : 0, NULL);
        int flags = (may_wait ? HEAD_MAY_WAIT : 0) | (a->peeks ? HEAD_PEEKS : 0) |
                    (tries >= COLD_TRIES_MAX ? HEAD_MAY_BLOCK : 0);
        EACH_MEMBER (m, a) {
            if (!m->is_due) continue;
            assert(!a->peeks || !m->writes);
            assert_slow(!may_wait || outranks_all_parts(m));
            struct head head = {a->id, m->slot, COMMIT_NOTHING,
                                (uint8_t)(flags | (m->has_part ? 0 : HEAD_FIRST)),
                                steps__grace_ms(a->item_bytes + a->fetched_bytes)};
            if (a->is_in_txn) address_share(a, m, &head);
            steps__add_message(j, m->node, head, buf_bytes(&m->items))->taker = &m->reply;
        }
        attempt__await(a, j);
        take_all_results(a, may_wait, attempt__now_ms(a) < gap_until_ms);
        if (is_any_due(a)) attempt__sleep(a, 1);
    }
    if (a->conn == NULL) steps__fail(a, FAILED_FINAL, UNKNOWN_ERROR);
}

bool steps__touch(struct attempt *a)
{
    uint64_t now_ms = attempt__now_ms(a);
    uint32_t lease_ms = cluster_group_settings.lease_ms;
    uint32_t lapse_ms = lease_ms < COMMIT_SILENCE_MS ? lease_ms : COMMIT_SILENCE_MS;
    if (a->is_in_txn || now_ms < a->touched_ms + lapse_ms / 4) return false;
    a->touched_ms = now_ms;
    EACH_MEMBER (m, a)
        m->is_due = m->has_part && !m->has_voted;
    return true;
}

/* Names the parts that write or may, so that they can vote with their last items. A home that is asked
 * first need not know. */
static void queue_votes(struct attempt *a)
{
    struct buf peers = {.tag = MEM_CONN};
    EACH_MEMBER (m, a)
        if (m->writes || m->may_write) buf_add(&peers, &m->slot, sizeof m->slot);
    const struct bytes argv[] = {buf_bytes(&peers),
                                 bytes_view(&a->map->map_version, sizeof a->map->map_version)};
    EACH_MEMBER (m, a) {
        m->is_named = (m->writes || m->may_write) && peers.len > sizeof m->slot;
        if (m->is_named && (!a->is_orderly || m != a->members))
            steps__queue(a, m->slot, &(struct item){.kind = ITEM_VOTE, .argc = 2, .argv = argv},
                         NULL, NULL);
    }
    buf_free(&peers);
}

static uint32_t count_with_items(const struct attempt *a)
{
    uint32_t count = 0;
    EACH_MEMBER (m, a)
        count += m->items.len > 0;
    return count;
}

/* The groups get their items at once, and do not wait. After a conflict, those that may wait follow in
 * the order of rank instead. */
bool steps__flush(struct attempt *a)
{
    int32_t highest = -1;
    if (a->conn == NULL) steps__fail(a, FAILED_FINAL, UNKNOWN_ERROR);
    (void)steps__touch(a);
    if (a->is_complete && across_uses(SHORTCUT_EARLY_VOTE) && across_held_verb != COMMIT_VOTE &&
        (a->is_orderly ? a->commits_txn && count_with_items(a) == 2 : count_with_items(a) > 0))
        queue_votes(a);
    bool at_once = a->peeks || a->is_in_txn || (!a->is_orderly && count_with_items(a) > 1);
    EACH_MEMBER (m, a) {
        if (m->has_part) highest = m->rank;
        a->meets_cut |= cluster_cut_ms(m->node) > 0;
    }
    if (a->meets_cut) steps__fail(a, FAILED_RETRY, LOST_ERROR);
    EACH_MEMBER (m, a)
        m->is_due |= m->items.len > 0 && (at_once || !commit_may_wait(highest, m->rank));
    send_items(a, false);
    EACH_MEMBER (m, a) {
        if (m->items.len == 0) continue;
        m->is_due = true;
        send_items(a, commit_may_wait(highest, m->rank));
        highest = m->rank;
    }
    return a->failure == FAILED_NOT;
}

/* ---- The commit */

static enum commit_answer answer_of(enum status status)
{
    return status <= STATUS_LATER ? (enum commit_answer)status : COMMIT_LATER;
}

/* Ends a round whose attempt is over. Each member that writes has a fragment. */
static void take_applied(struct proxy_job *j)
{
    struct commit_round *r = j->owner;
    const struct fragment *f = j->fragments;
    struct conn *c = j->client->conn;
    for (uint32_t i = 0; c != NULL && i < r->count; i++)
        if (r->members[i].writes)
            r->members[i].answer = answer_of(wire__answer(&f++->reply).status);
    f = j->fragments;
    for (uint32_t i = 0; c != NULL && i < r->count; i++) {
        if (i == 0) (void)commit_round_step(r);
        const struct head head = {r->id, r->members[i].slot, (uint8_t)r->members[i].verb, 0, 0};
        if (r->members[i].writes) steps__tell(j->client, f++->node, head);
    }
    if (c != NULL) conn_answer(c, j->pend, BYTES_LIT(""));
    commit_round_free(r);
    mem_free(MEM_CONN, r, sizeof *r);
}

/* The job gets the round, and a place without a reply that keeps the connection open. */
static void apply_afterwards(struct attempt *a, struct commit_round *r, struct proxy_job *j)
{
    struct conn *c = a->conn;
    assert(r->stage == ROUND_APPLIES && !r->is_recovery);
    j->owner = memcpy(mem_alloc(MEM_CONN, sizeof *r), r, sizeof *r);
    *r = (struct commit_round){.stage = ROUND_OVER, .outcome = COMMIT_COMMITTED};
    j->flags |= JOB_ONCE;
    j->only_applies = true;
    j->deliver = take_applied;
    if (a->has_socket) {
        j->pend = conn_pend(c);
        conn_pend_at(c, j->pend)->muted = true;
        conn_resume(c, WAIT_ORDER);
    }
    job__submit(j);
}

/* A flush, the client's cache and its messages would show that the other parts are yet to apply. */
static bool may_reply(const struct attempt *a, const struct commit_round *r)
{
    return r->outcome == COMMIT_COMMITTED && a->replies_early && a->messages.len == 0 &&
           across_uses(SHORTCUT_EARLY_REPLY) && tracking_of(a->conn) == NULL &&
           across_held_verb == COMMIT_NOTHING;
}

static void run_step(struct attempt *a, struct commit_round *r, struct member **of)
{
    struct proxy_job *j = NULL;
    uint8_t flags = commit_is_alone(r->count, a->names_several) && !r->is_recovery ? HEAD_ALONE : 0;
    for (uint32_t i = 0; i < r->count; i++) {
        struct commit_message m = commit_round_message(r, i);
        if (m.verb != COMMIT_NOTHING && !commit_has_answer(m.verb)) tell(a, of[i], m.verb);
        if (!commit_has_answer(m.verb)) continue;
        if (j == NULL) j = job__new(a->conn, 0, NULL);
        /* Without a prepared part to ask, only a receipt can tell how a lost decision has ended. */
        if (m.verb == COMMIT_DECIDE && m.peers.len == 0) j->flags |= JOB_HAS_RECEIPT;
        const struct head head = {m.id, m.slot, (uint8_t)m.verb, flags, (uint32_t)a->time_ms};
        steps__add_message(j, of[i]->node, head, m.peers)->taker = &of[i]->reply;
    }
    if (j == NULL) return;
    if (may_reply(a, r)) {
        apply_afterwards(a, r, j);
        return;
    }
    attempt__await(a, j);
    for (uint32_t i = 0; i < r->count; i++) {
        if (!commit_has_answer(r->members[i].verb)) continue;
        struct answer said = take_answer(a, of[i]);
        if (said.status == STATUS_YES) take_time(a, said.chunks);
        r->members[i].answer = answer_of(said.status);
        assert_slow(r->members[i].verb != COMMIT_APPLY || r->members[i].answer != COMMIT_NO);
    }
}

static bool is_held(const struct commit_round *r)
{
    for (uint32_t i = 0; unlikely(across_held_verb != COMMIT_NOTHING) && i < r->count; i++)
        if (r->members[i].verb == across_held_verb) return true;
    return false;
}

void steps__run_round(struct attempt *a, struct commit_round *r, struct member **of)
{
    while (a->conn != NULL && commit_round_step(r)) {
        while (a->conn != NULL && is_held(r))
            attempt__sleep(a, 2);
        if (a->conn != NULL) run_step(a, r, of);
    }
}

/* The record of an early vote says which parts write. Returns false if another has written too. */
static bool take_early_votes(struct attempt *a)
{
    bool has_any = false;
    EACH_MEMBER (m, a)
        has_any |= m->has_voted;
    EACH_MEMBER (m, a) {
        if (has_any && m->writes && !m->is_named) steps__fail(a, FAILED_RETRY, BUSY_ERROR);
        m->writes |= has_any && m->is_named;
    }
    a->is_orderly |= a->failure != FAILED_NOT;
    return a->failure == FAILED_NOT;
}

bool steps__commit(struct attempt *a)
{
    struct commit_round r;
    struct member **of =
        arena_alloc(&a->arena, (a->map->groups_count + 1) * sizeof(struct member *));
    a->is_complete = true;
    if (!steps__flush(a) || !take_early_votes(a)) {
        EACH_MEMBER (m, a)
            if (m->has_part && a->conn != NULL) tell(a, m, COMMIT_ABORT);
        return false;
    }
    bool has_votes = false, has_unnamed = false;
    commit_round_begin(&r, a->id);
    EACH_MEMBER (m, a) {
        assert(m->items.len == 0 && (m->has_part || !m->writes) && !(a->peeks && m->writes));
        assert(m->next == NULL || m->rank <= m->next->rank);
        has_votes |= m->has_voted;
        has_unnamed |= m->writes != m->is_named;
        assert(!has_votes || !has_unnamed);
        if (!m->has_part) continue;
        assert(r.count <= a->map->groups_count);
        of[r.count] = m;
        commit_round_add(&r, m->slot, m->writes, m->has_voted);
    }
    if (r.count == 0) r.outcome = COMMIT_COMMITTED;
    if (r.count > 0) steps__run_round(a, &r, of);
    assert(a->conn == NULL || r.count == 0 || r.stage == ROUND_OVER);
    enum commit_outcome outcome = r.outcome;
    for (uint32_t i = r.home + 1; outcome == COMMIT_UNKNOWN && i < r.count; i++) {
        if (!of[i]->writes) continue;
        outcome = outcome__find(a, of[i]);
        break;
    }
    commit_round_free(&r);
    assert(outcome != COMMIT_ABORTED || a->failure != FAILED_NOT);
    if (outcome != COMMIT_ABORTED) a->failure = FAILED_NOT;
    if ((a->is_unknown = outcome == COMMIT_UNKNOWN)) steps__fail(a, FAILED_FINAL, UNKNOWN_ERROR);
    if (outcome == COMMIT_COMMITTED && a->has_socket)
        scripts__publish(&a->worker->shard, buf_bytes(&a->messages), &a->arena);
    return outcome == COMMIT_COMMITTED;
}
