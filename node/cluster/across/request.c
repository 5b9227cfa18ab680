/* node/cluster/across/request.c: runs a client's request as a transaction across nodes. It starts on the
 * client's worker and goes on there on a fiber, which makes attempts until one commits, the request
 * is refused, or its time is up. */
#include "node/access/acl/acl.h"
#include "node/cluster/across/across_priv.h"
#include "shard/base/sha.h"
#include "shard/db/reserved.h"

#define CUT_PATIENCE_MS 4500u /* A request that cannot reach a node is refused after this long. */
#define RETRY_PAUSE_MS_MAX 50u

bool across_is_on(const struct conn *c)
{
    const struct slotmap *m = c->worker->map;
    return proxy_is_one_address(c) && cluster_crosses_slots() && !route__is_one_group(m) &&
           config.databases <= RESERVED_DB;
}

static struct queued_call *calls_of(const struct attempt *a)
{
    return (struct queued_call *)(void *)a->calls.data;
}

/* ---- One attempt */

static void claim(struct attempt *a, struct bytes name)
{
    steps__queue(a, slot_of_key(name), &(struct item){.kind = ITEM_CLAIM, .argc = 1, .argv = &name},
                 NULL, NULL);
}

/* Claims what is known in advance, so that the groups can be asked in the order of their ranks. A
 * pop claims its keys as it comes to them, because it seldom needs all, and MSET and its like name all
 * in their first items. */
static void claim_known_keys(struct attempt *a, const struct attempt *of)
{
    EACH_IN (struct queued_call, call, &of->calls) {
        const struct request *rq = &call->rq;
        struct arena_mark mark = arena_mark(&a->arena);
        if (a == of && !a->is_exec &&
            (command__is_pop(rq->spec) || split__merge_of(rq->spec) != NULL))
            continue;
        if (route__covers_all_keys(rq->spec) && a->conn != NULL && across_covers(a->conn, rq))
            all__claim(a);
        for (uint32_t *at, k = 0, keys = route__keys(&a->arena, rq, &at); k < keys; k++)
            claim(a, rq->argv[at[k]]);
        arena_rewind(&a->arena, mark);
    }
}

/* Returns false if a condition of the EXEC `of` is not met. Its reply is then complete. */
static bool meets_conditions(struct attempt *a, struct attempt *of)
{
    struct reply reply = {.out = &of->reply,
                          .proto = of->conn != NULL ? of->conn->session.proto : 2};
    bool are_met = true;
    if (!steps__flush(a)) return false;
    for (const struct queued_call *call = calls_of(of);
         are_met && call < calls_of(of) + of->conditions; call++)
        are_met = condition_holds(call->condition, buf_bytes(call->reply), &reply);
    return are_met;
}

/* Runs the commands of the request `of`, which is `a` itself or a member of its batch. */
static void run_calls(struct attempt *a, struct attempt *of)
{
    size_t published = a->messages.len;
    of->reply.len = of->messages.len = 0;
    a->running = of;
    a->use = (struct family_use){.is_apart = false};
    if (of == a && a->is_exec) watched__show_to_agent(a);
    EACH_IN (struct queued_call, call, &of->calls) {
        struct buf *out = call->reply = of->is_exec ? command__scratch(a) : &of->reply;
        if (call->denied != NULL)
            reply_error(&(struct reply){.out = out, .proto = call->proto}, call->denied);
        else
            command__run(a, &call->rq, call->proto, out);
        if (call + 1 == calls_of(of) + of->conditions && !meets_conditions(a, of)) break;
    }
    of->use = a->use;
    /* A member publishes for itself, so that the messages keep their order with its client's others. */
    if (of != a && a->messages.len > published)
        buf_add(&of->messages, a->messages.data + published, a->messages.len - published);
}

static void join_replies(struct attempt *of)
{
    if (of->reply.len > 0) return;
    reply_array(&(struct reply){.out = &of->reply, .proto = 2},
                (int64_t)(COUNT_IN(struct queued_call, &of->calls) - of->conditions));
    EACH_IN (struct queued_call, call, &of->calls)
        if (call->condition.kind == NO_CONDITION) buf_add_bytes(&of->reply, buf_bytes(call->reply));
}

static void digest_rights(const struct attempt *a, char out[SHA256_TEXT])
{
    memset(out, 0, SHA256_TEXT);
    if (a->conn != NULL && !acl_may_all(a->conn->session.user))
        acl_digest(a->conn->session.user, out);
}

/* `batch` is `a` itself unless a line runs the attempt. */
static bool try_once(struct attempt *a, struct attempt *batch, struct buf *ends)
{
    struct arena_mark mark = arena_mark(&a->arena);
    struct bytes wanted = buf_bytes(&a->wanted);
    char rights[SHA256_TEXT], rights_now[SHA256_TEXT];
    uint64_t began = clock_ticks();
    digest_rights(a, rights);
    steps__begin(a);
    if (a->wants_all) all__claim(a);
    for (struct bytes name; wire__take_chunk(&wanted, &name);)
        claim(a, name);
    EACH_REQUEST (of, a->peeks ? NULL : batch)
        claim_known_keys(a, of);
    if (a->is_exec) watched__queue(a);
    if (a->is_blocking) wake__note_ends(a, &calls_of(a)->rq, ends);
    EACH_REQUEST (of, batch)
        run_calls(a, of);
    a->is_complete = true;
    EACH_REQUEST (of, command__finish(a) ? batch : NULL)
        if (of->is_exec) join_replies(of);
    digest_rights(a, rights_now);
    if (memcmp(rights, rights_now, sizeof rights) != 0)
        steps__fail(a, FAILED_RETRY,
                    "TRYAGAIN The command did not run, because its user was changed meanwhile");
    bool is_committed = steps__commit(a);
    a->is_orderly |= a->has_met_others;
    EACH_REQUEST (of, is_committed ? batch : NULL)
        families_note(&of->use, clock_ticks_to_ns(clock_ticks() - began) / 1000);
    steps__end(a);
    arena_rewind(&a->arena, mark);
    return is_committed;
}

/* ---- The attempts of a request */

static bool may_peek(struct attempt *batch)
{
    EACH_REQUEST (of, batch)
        EACH_IN (struct queued_call, call, &of->calls)
            if (route__writes(&call->rq)) return false;
    return across_uses(SHORTCUT_PEEK);
}

bool request__try_batch(struct attempt *a, struct attempt *batch, bool is_retry)
{
    if (!is_retry) a->wanted.len = 0;
    a->is_orderly = is_retry;
    a->peeks = !is_retry && may_peek(batch);
    across_stats.retries += is_retry;
    return try_once(a, batch, NULL);
}

static void give_up(struct attempt *a)
{
    a->reply.len = 0;
    if (a->error.len > 0) buf_add_bytes(&a->reply, buf_bytes(&a->error));
    if (reply_is(&a->error, "-")) across_stats.refusals++;
    if (a->is_exec || split__merge_of(calls_of(a)->rq.spec) == NULL ||
        !reply_is(&a->error, "-ERR transaction too large"))
        return;
    a->reply.len -= 2;
    buf_addf(&a->reply,
             ". With cluster-proxy-split-keys yes, it has no limit and is not atomic\r\n");
}

/* A request that only reads first tries without claims, and is valid if nothing has changed. */
static void try_until_done(struct attempt *a, struct buf *ends)
{
    uint64_t began_ms = attempt__now_ms(a);
    if (batch__join(a)) return;
    a->is_orderly = false;
    a->next_in_batch = NULL;
    a->peeks = may_peek(a) && a->conn != NULL && proxy__of(a->conn)->watch.list.len == 0;
    bool is_committed = try_once(a, a, ends);
    batch__hand_over(a);
    for (uint32_t tries = 0; !is_committed; tries++) {
        uint32_t patience_ms =
            a->meets_cut ? CUT_PATIENCE_MS : ACROSS_PATIENCE_MS + steps__grace_ms(a->fetched_bytes);
        if (a->failure == FAILED_FINAL || attempt__now_ms(a) >= began_ms + patience_ms) {
            give_up(a);
            return;
        }
        across_stats.retries++;
        a->peeks &= !a->has_met_others;
        if (tries >= 2)
            attempt__sleep(a, tries < RETRY_PAUSE_MS_MAX ? tries - 1 : RETRY_PAUSE_MS_MAX);
        is_committed = try_once(a, a, ends);
    }
    across_stats.commits++;
}

/* Returns false if the user of a blocked client has lost its right, which is then the reply. */
static bool may_go_on(struct attempt *a, const struct request *rq)
{
    if (a->conn == NULL || acl_may_all(a->conn->session.user)) return true;
    struct acl_verdict v = acl_check(a->conn->session.user, rq);
    if (v.denied == ACL_OK) return true;
    acl_note(a->conn, NULL, v, rq, ACL_TOPLEVEL);
    a->reply.len = 0;
    reply_error(&(struct reply){.out = &a->reply, .proto = 2},
                acl_why(a->conn->session.user, v, rq, ACL_TOPLEVEL));
    return false;
}

/* Between its attempts a blocked client claims nothing. It waits for a wake-up, never for a pop. */
static void try_until_served(struct attempt *a)
{
    struct request *rq = &calls_of(a)->rq;
    struct buf ends = {.tag = MEM_CONN};
    int64_t timeout_ms = 0;
    const char *error =
        block_timeout_of(rq, reactor_now_ms(&a->worker->shard.reactor), &timeout_ms);
    uint64_t until_ms = timeout_ms > 0 ? attempt__now_ms(a) + (uint64_t)timeout_ms : UINT64_MAX;
    if (error != NULL) reply_error(&(struct reply){.out = &a->reply, .proto = 2}, error);
    for (uint32_t futile = 0; error == NULL && may_go_on(a, rq);) {
        try_until_done(a, &ends);
        wake__pass(a);
        uint64_t now_ms = attempt__now_ms(a);
        if (a->conn == NULL || !command__is_null(&a->reply)) break;
        /* Without the wait, a move replies as it does inside MULTI. */
        a->reply.len = 0;
        reply_null_array(&(struct reply){.out = &a->reply, .proto = calls_of(a)->proto});
        if (now_ms >= until_ms) break;
        if (!wake__await(a, rq, buf_bytes(&ends), until_ms - now_ms)) break;
        if (attempt__now_ms(a) >= until_ms) break;
        futile = attempt__now_ms(a) <= now_ms + 1 ? futile + 1 : 0;
        if (futile > 3)
            attempt__sleep(a, futile < RETRY_PAUSE_MS_MAX ? futile : RETRY_PAUSE_MS_MAX);
    }
    wake__pass(a);
    buf_free(&ends);
}

/* A request from a member of 0.3 that goes on across nodes writes on other groups, which give it no receipt. So
 * the replicas must first know that it may have run. Returns false after replying an error. */
static bool awaits_receipt(struct attempt *a)
{
    attempt__ask(a, NO_SLOT, &BYTES_LIT("@RECEIPT"), 1, &a->reply);
    if (a->conn == NULL || reply_is(&a->reply, ":")) return a->conn != NULL;
    a->reply.len = 0;
    reply_error(&(struct reply){.out = &a->reply, .proto = 2}, RESEND_ERROR);
    proxy__of(a->conn)->peer.fenced = true;
    return false;
}

static void run(struct attempt *a)
{
    if (a->conn == NULL) return;
    if (a->is_blocking)
        try_until_served(a);
    else if (!a->has_receipt || awaits_receipt(a))
        try_until_done(a, NULL);
    if (a->conn != NULL && !a->is_exec && a->reply.data[0] == '+' &&
        route__drops_indexes(BYTES_LIT(""), &calls_of(a)->rq, calls_of(a)->rq.key.db))
        attempt__ask(a, NO_SLOT, (struct bytes[]){BYTES_LIT("@FLUSHED"), BYTES_LIT("")}, 2,
                     &a->reply);
    struct conn *c = a->conn;
    if (c == NULL) return;
    a->is_blocking = false;
    if (a->reply.data[0] == '-') shard_count_error(&a->worker->shard, a->reply.data, a->reply.len);
    if (!a->is_exec) {
        conn_answer(c, a->pend, buf_bytes(&a->reply));
        return;
    }
    transaction__explain(&a->reply);
    transaction__unwatch(c);
    multi_come_back(c, a->pend, buf_bytes(&a->reply));
}

/* ---- Starting */

static void add_call(void *attempt, const struct request *rq, uint8_t proto, const char *denied)
{
    struct attempt *a = attempt;
    struct queued_call call = {.rq = *rq, .proto = proto, .denied = denied};
    struct bytes *argv = arena_alloc(&a->arena, rq->argc * sizeof *argv);
    for (uint32_t i = 0; i < rq->argc; i++) {
        /* wake.c writes a stream's ID over "$". */
        size_t room = rq->argv[i].len == 1 ? 48 : rq->argv[i].len + 1;
        argv[i] =
            bytes_view(memcpy(arena_alloc(&a->arena, room), rq->argv[i].data, rq->argv[i].len),
                       rq->argv[i].len);
    }
    call.rq.argv = argv;
    if (request_has_key(rq)) call.rq.key.name = argv[rq->spec->keys.first];
    buf_add(&a->calls, &call, sizeof call);
}

static void add_condition(void *attempt, const struct request *read, struct condition condition,
                          const char *denied)
{
    struct attempt *a = attempt;
    add_call(a, read, 2, denied);
    condition.value.data = memcpy(arena_alloc(&a->arena, condition.value.len + 1),
                                  condition.value.data, condition.value.len);
    calls_of(a)[a->conditions++].condition = condition;
}

struct attempt *request__take(struct conn *c, const struct request *rq,
                              void (*run_fiber)(struct attempt *a))
{
    struct attempt *a = attempt__new(c, run_fiber);
    if (a != NULL && across__conn(c)->left_ticks != 0) a->began_ticks = across__conn(c)->left_ticks;
    across__conn(c)->left_ticks = 0;
    if (a == NULL) {
        dispatch_refuse(c, rq, ACROSS_OOM_ERROR);
        return NULL;
    }
    a->is_exec = rq->spec->traits & TRAIT_RUNS_MULTI;
    a->request_bytes = a->is_exec ? multi_bytes(c) : rq->wire_bytes;
    if (!attempt__fits(a)) {
        a->conn = NULL;
        across__conn(c)->attempt = NULL;
        dispatch_refuse(c, rq, ERR_BUDGET);
        return NULL;
    }
    if (a->is_exec) {
        multi_each_condition(c, add_condition, a);
        a->pend = multi_send_away(c, add_call, a);
    } else {
        struct request own = *rq;
        own.key.db = c->session.db;
        own.access = c->session.access;
        add_call(a, &own, c->session.proto, NULL);
        a->is_blocking = route__may_block(rq);
        a->pend = conn_pend(c);
    }
    a->has_socket = true;
    a->replies_early = !a->is_blocking && conn_pend_at(c, a->pend)->join == NULL;
    conn_wait(c, WAIT_ORDER);
    return a;
}

void across_start(struct conn *c, const struct request *rq)
{
    struct ticket ticket = receipt_ticket(c, CMD_WRITE);
    /* After a script was undone, its reply no longer rests on this node's lease. */
    if (conn_output_bytes(c) == 0) c->flags &= ~(uint32_t)CONN_COMMITS;
    /* Only the client's node coordinates, unless that is a member of 0.3. */
    assert(!conn_is_peer(c) || proxy__of(c)->peer.coordinates || !proxy__of(c)->peer.gives_back);
    if (!conn_is_peer(c)) proxy__count(c->worker, WAY_ACROSS);
    struct attempt *a = request__take(c, rq, run);
    if (a == NULL || ticket.channel == 0) return;
    receipt_hooks.issue(ticket, shard_bit(c->worker->index), BYTES_LIT(""));
    a->has_receipt = true;
}
