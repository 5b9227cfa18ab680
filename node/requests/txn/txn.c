/* TXN BEGIN, COMMIT and ABORT, and the requests between them. Commands run on a draft, the
 * transaction's private copies of its keys (engines/txn). Each request runs as a step on held
 * shards (dispatch_step()), one at a time, so the thread that runs it owns the draft. */
#include "node/requests/txn/txn.h"

#include <stdio.h>
#include <stdlib.h>

#include "engines/queue/edit.h"
#include "engines/txn/draft.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/member/cluster.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/migration/migration.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/operator/admin/info.h"
#include "node/requests/dispatch/admit.h"
#include "node/requests/dispatch/ask.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/receipt.h"
#include "node/requests/pubsub/channels.h"
#include "node/requests/txn/named.h"
#include "node/requests/txn/rights.h"
#include "shard/cmd/sort.h"
#include "shard/exec/block.h"
#include "shard/exec/links.h"
#include "shard/exec/shapes.h"

#define NOT_OPEN                                                                                   \
    "ERR not in a cross-store transaction: send TXN BEGIN first, on this same connection"
#define TOO_LONG                                                                                   \
    "ERR transaction too large: it has too many commands. Split it, or raise txn-max-bytes"
#define CONFLICT "-TXNCONFLICT"
#define NOT_HERE                                                                                   \
    "TXNCONFLICT slot %u is moving, or has moved to another node. Nothing was committed: retry "   \
    "the transaction"

enum outcome { ABORTED, COMMITTED, CONFLICTED, TIMED_OUT, OUTCOMES };

struct transaction {
    struct step step; /* Must be first: callbacks cast the struct step back to its transaction. */
    struct draft draft;
    struct worker *worker;
    /* NULL if the connection left the transaction while a request waited for its shards. */
    struct conn *conn;
    struct request rq; /* The request that is running. */
    bool read_committed, stepping, step_ok;
    bool has_used_data; /* On any node. */
    /* The transaction runs on another node, which counts its outcome (node/cluster/ways/txn.c). */
    bool is_away;
    bool is_share, has_come_to_commit; /* With `is_share`, another node has forwarded it. */
    struct timer hold;                 /* Armed while the commit waits for a repeated search. */
    uint64_t held_at;     /* The value of ask_releases() when the commit began to wait. */
    enum outcome outcome; /* How the transaction would be counted if it ended now. */
    uint64_t used_ms, bytes;
    struct cost cost;
    uint32_t refused;
    const char *first_refused;
    struct buf writes;   /* The transaction's writes, for txn_rights_recheck(). */
    struct buf conflict; /* The error text of a conflict that was reported before the commit. */
};

struct transactions { /* Per-worker state. */
    struct shard *shard[SHARDS_MAX];
    struct draft_queues queues;
    uint64_t open, bytes, ended[OUTCOMES];
};

static struct transactions *all_of(const struct worker *w)
{
    return module_state(w, txn);
}

static struct transaction *txn_of(const struct conn *c)
{
    return c->module[CONN_MODULE(txn)];
}

/* ---- ending a transaction */

static void note_use(struct transaction *t)
{
    stat_bump(&all_of(t->worker)->bytes, (uint64_t)t->draft.bytes - t->bytes);
    t->bytes = (uint64_t)t->draft.bytes;
    t->used_ms = reactor_mono_ms(&t->worker->shard.reactor);
}

static void roll_back(struct transaction *t)
{
    bool sees_expired = t->draft.sees_expired;
    draft_discard(&t->draft);
    t->draft.is_interactive = true; /* A transaction that went away may yet get a share here. */
    t->draft.sees_expired = sees_expired;
    buf_free(&t->writes);
    note_use(t);
}

static void note_cost(const struct cost *cost, enum outcome outcome, bool has_failed)
{
    if (cost->shape.text_len > 0)
        shapes_note(&cost->shape, clock_ticks_to_ns(cost->ticks),
                    outcome == CONFLICTED ? SHAPE_CONFLICT
                    : has_failed          ? SHAPE_ERROR
                                          : SHAPE_OK);
}

static void end(struct transaction *t)
{
    struct transactions *all = all_of(t->worker);
    if (timer_armed(&t->hold)) timer_cancel(t->worker->shard.reactor.timers, &t->hold);
    if (t->conn != NULL) {
        one_address.abort_txn(t->conn);
        t->conn->flags &= ~(uint32_t)CONN_TXN;
        t->conn->module[CONN_MODULE(txn)] = NULL;
        t->conn = NULL;
    }
    /* One of the transaction's requests is running. start() calls this function again when it is
     * done. */
    if (t->stepping) return;
    roll_back(t);
    stat_bump(&all->open, UINT64_MAX);
    if (t->outcome != TIMED_OUT && !t->is_away) stat_bump(&all->ended[t->outcome], 1);
    /* A share of a transaction across nodes ends without a commit of its own. */
    if (!t->is_away && (!t->is_share || t->has_come_to_commit))
        note_cost(&t->cost, t->outcome,
                  t->outcome != COMMITTED &&
                      (t->has_come_to_commit || t->refused > 0 || t->outcome == TIMED_OUT));
    buf_free(&t->conflict);
    mem_free(MEM_CONN, t, sizeof *t);
}

void txn_abort(struct conn *c)
{
    if (txn_of(c) != NULL) end(txn_of(c));
}

static bool has_id(const struct cmd_spec *spec, uint32_t argc)
{
    return argc == 1 + (uint32_t)-spec->arity;
}

/* Reached only outside a transaction, because txn_request() handles COMMIT inside one. */
static void run_commit(struct call *call)
{
    if (has_id(call->spec, call->argc))
        named__run_end(call, VERB_COMMIT);
    else
        reply_error(call->reply, call->argc == (uint32_t)-call->spec->arity
                                     ? NOT_OPEN
                                     : "ERR syntax error: use TXN COMMIT [id]");
}

bool txn_is_commit(const struct cmd_spec *spec)
{
    return spec != NULL && spec->run_conn == run_commit;
}

static void txn_refused(struct conn *c, const struct cmd_spec *spec)
{
    struct transaction *t = txn_of(c);
    if (t == NULL) return;
    if (txn_is_commit(spec))
        end(t);
    else if (t->refused++ == 0)
        t->first_refused = spec != NULL ? commands_full_name(spec) : "unknown command";
}

static void refuse(struct conn *c, const struct request *rq, const char *error)
{
    txn_refused(c, rq->spec);
    dispatch__reply_error(c, error);
}

/* The transaction cannot commit any more. A workspace's does not keep what the budget has refused. */
static void fail(struct transaction *t, const struct cmd_spec *spec)
{
    const struct draft *d = &t->draft;
    txn_refused(t->conn, spec);
    if (d->memory.tenant != 0 && d->bytes > (int64_t)(d->memory.held + DRAFT_TENANT_STEP_BYTES))
        roll_back(t);
}

/* Runs one request of the transaction on held shards. t may be freed by the time this returns. */
static void start(struct transaction *t, const struct request *rq, struct step step)
{
    if (step.shards == 0) step.shards = shard_bit(t->worker->index);
    t->step = step;
    t->rq = *rq;
    t->stepping = true;
    t->step_ok = false;
    uint64_t began = clock_ticks();
    bool is_answered = dispatch_step(t->conn, rq, &t->step);
    t->cost.ticks += clock_ticks() - began;
    t->stepping = false;
    note_use(t);
    if (t->conn == NULL || (is_answered && txn_is_commit(rq->spec)))
        end(t);
    else if (is_answered && !t->step_ok)
        fail(t, rq->spec);
}

static void note_conflict(struct transaction *t, struct bytes wire)
{
    if (wire.len < sizeof CONFLICT || memcmp(wire.data, CONFLICT, sizeof CONFLICT - 1) != 0) return;
    t->outcome = CONFLICTED;
    buf_add(&t->conflict, wire.data + 1, wire.len - 3);
    buf_add(&t->conflict, "", 1);
}

static void command_step(struct step *s, struct worker *w, struct reply *reply)
{
    struct transaction *t = (struct transaction *)s;
    (void)w;
    t->step_ok = draft_run(&t->draft, s->shards, &t->rq, reply);
    if (!t->step_ok && t->refused == 0) note_conflict(t, buf_bytes(reply->out));
}

static void push_step(struct step *s, struct worker *w, struct reply *reply)
{
    struct transaction *t = (struct transaction *)s;
    const char *refusal =
        t->draft.scope.len > 0 ? workspace_refuse_message(&w->shard, &t->rq) : NULL;
    if (refusal != NULL) reply_error(reply, refusal);
    t->step_ok = refusal == NULL && draft_keep_push(&t->draft, &t->rq, reply);
}

static void message_step(struct step *s, struct worker *w, struct reply *reply)
{
    struct transaction *t = (struct transaction *)s;
    (void)w;
    t->step_ok = draft_keep_message(&t->draft, &t->rq, reply);
}

static void listing_step(struct step *s, struct worker *w, struct reply *reply)
{
    struct transaction *t = (struct transaction *)s;
    struct buf wire = {.tag = MEM_REPLY};
    dispatch_run_held(&w->cross, &t->rq, &(struct reply){.out = &wire, .proto = reply->proto});
    reply->errored = wire.data[0] == '-';
    if (reply->errored)
        reply_raw(reply, buf_bytes(&wire));
    else
        draft_list_keys(&t->draft, &t->rq, buf_bytes(&wire), reply);
    buf_free(&wire);
    t->step_ok = true;
}

static void search_step(struct step *s, struct worker *w, struct reply *reply)
{
    struct transaction *t = (struct transaction *)s;
    (void)w;
    t->step_ok = draft_show_documents(&t->draft, &t->rq, reply);
    if (t->step_ok)
        ask_run_held(t->conn, &t->rq, reply);
    else if (t->refused == 0)
        note_conflict(t, buf_bytes(reply->out));
    draft_withdraw_documents(&t->draft, &t->rq);
}

/* ---- COMMIT */

static void publish(void *shard, const struct request *rq)
{
    struct buf none = {.tag = MEM_REPLY};
    (void)channel_run_in_script(shard, rq, &(struct reply){.out = &none, .muted = true});
}

/* Checks all the transaction's writes together against the workspace's quota, since each command
 * was checked only against committed data. Returns false after replying the refusal. */
bool txn_fits_quota(const struct draft *d, struct reply *reply)
{
    int64_t keys, bytes;
    bool grows = d->flags & CMD_DENYOOM;
    if (d->scope.len == 0 || d->written == 0 || !(grows || d->may_grow)) return true;
    draft_growth(d, &keys, &bytes);
    struct bytes scope = scope_bytes(&d->scope);
    return grows ? workspace_make_room(d->shards, scope, keys, bytes, reply)
                 : workspace_takes_commit(d->shard[__builtin_ctzll(d->written)], scope, keys, bytes,
                                          reply);
}

static void commit_step(struct step *s, struct worker *w, struct reply *reply)
{
    struct transaction *t = (struct transaction *)s;
    struct draft *d = &t->draft;
    uint64_t began = clock_ticks();
    if (across.threatens(d))
        reply_error(reply, "TXNCONFLICT a transaction across nodes is changing what this one has "
                           "listed. Nothing was committed: retry the transaction");
    if (!reply->errored && txn_fits_quota(d, reply) && draft_commit(d, node_txid(w), reply)) {
        reply_ok(reply);
        if (s->writes) receipt_issue(receipt_ticket(t->conn, CMD_WRITE), d->written, reply->out, 0);
        if (d->documents > 1) ask_note_commit();
        /* Publish from a shard that the transaction has written to, so that the messages wait for
         * its WAL as the reply does. */
        draft_each_message(d, publish,
                           d->shard[__builtin_ctzll(s->writes ? d->written : s->shards)]);
        t->outcome = COMMITTED;
    } else {
        note_conflict(t, buf_bytes(reply->out));
        stat_bump(&w->shard.cmd_stats[t->rq.spec->id].failed, 1);
    }
    draft_discard(d);
    for (uint64_t left = s->shards; left != 0; left &= left - 1)
        draft_collect(d->shard[__builtin_ctzll(left)]);
    uint64_t spent = clock_ticks() - began;
    stat_bump(&w->shard.stats.commands, 1);
    shard_count_call(&w->shard.cmd_stats[t->rq.spec->id], spent, clock_ticks_to_ns(spent));
}

/* Refuses the commit and returns false if this node does not serve the slot. That includes a
 * migrating slot, whose keys may be on either node. */
static bool is_served_here(void *arg, const struct db_key *key)
{
    uint16_t slot = key->slot;
    struct transaction *t = arg;
    struct conn *c = t->conn;
    const struct worker *w = t->worker;
    const struct slotmap_group *owner = slotmap_owner(w->map, slot);
    bool reads_copy = c->session.readonly && t->draft.written == 0 &&
                      w->map->group_of[slot] == w->map->nodes[w->map_me].group;
    if (owner != NULL && (owner->primary == w->map_me || reads_copy) &&
        !migration_is_migrating(w, slot))
        return true;
    char error[160];
    (void)snprintf(error, sizeof error, NOT_HERE, slot);
    t->outcome = CONFLICTED;
    end(t);
    dispatch__reply_error(c, error);
    return false;
}

static bool admit(struct conn *c, struct request *rq)
{
    struct worker *w = c->worker;
    bool is_of_coordinator = rq->spec == NULL && conn_is_peer(c); /* That node notes any error. */
    enum admission outcome = admit__request(w, c, rq);
    bool is_forwarded = outcome == ADMISSION_TAKEN && (c->pends_count > 0 || is_of_coordinator);
    /* A forwarded commit ends the transaction here just as a refused one does. */
    if (outcome != ADMISSION_RUN && outcome != ADMISSION_WAIT &&
        (!is_forwarded || txn_is_commit(rq->spec)))
        txn_refused(c, rq->spec);
    return outcome == ADMISSION_RUN && txn_of(c) != NULL;
}

/* Admits the commit as a read or a write without keys, so that roles, pauses, leases and frozen
 * slots apply to it. */
static bool admit_commit(struct conn *c, const struct request *rq, const struct draft *d)
{
    struct cmd_spec spec = *rq->spec;
    struct request as = *rq;
    if (d->shards != 0) spec.flags = d->written != 0 ? CMD_WRITE : CMD_READONLY;
    as.spec = &spec;
    bool admitted = admit(c, &as);
    c->last_spec = rq->spec;
    return admitted;
}

static void poll_hold(struct timer *timer)
{
    struct transaction *t = container_of(timer, struct transaction, hold);
    if (t->held_at == ask_releases())
        reactor_arm(&t->worker->shard.reactor, timer, 1);
    else
        conn_resume(t->conn, WAIT_PAUSE);
}

/* Stalls a multi-document commit while searches are being repeated (node/requests/dispatch/ask.h), and
 * then returns true. The commit waits only until ask_releases() next increases. */
static bool waits_for_searches(struct transaction *t)
{
    if (t->draft.documents < 2) return false;
    /* Read the counter first, so that no release is missed. */
    if (t->hold.fire == NULL) t->held_at = ask_releases();
    if (!ask_holds_commits() || t->held_at != ask_releases()) return false;
    t->hold.fire = poll_hold;
    reactor_arm(&t->worker->shard.reactor, &t->hold, 1);
    conn_postpone(t->conn, WAIT_PAUSE);
    return true;
}

static bool each_key(struct step *s, bool (*each)(void *ctx, const struct db_key *key), void *ctx)
{
    return draft_each_key(&((struct transaction *)s)->draft, each, ctx);
}

/* Returns true if the transaction can no longer commit, and then writes the reason to `error`. */
static bool is_doomed(struct transaction *t, char error[static TXN_ERROR_BYTES])
{
    const char *text = NULL;
    if (t->refused > 0 && t->outcome != CONFLICTED) {
        (void)snprintf(error, TXN_ERROR_BYTES,
                       "EXECABORT TXN.COMMIT discarded because of previous errors: %u "
                       "operation(s) rejected inside the transaction (first: %s) -- rolled "
                       "back and NOT committed. Correct that command, and retry from TXN BEGIN",
                       t->refused, t->first_refused);
        return true;
    }
    if (t->refused > 0)
        text = (const char *)t->conflict.data;
    else if (t->outcome == TIMED_OUT)
        text = TXN_IDLE_ERROR;
    else if (txn_rights_recheck(&t->writes, t->conn) != NULL)
        text = "NOPERM the user has lost the right to a write of this transaction, which was "
               "rolled back. ACL LOG names it";
    if (text != NULL) (void)snprintf(error, TXN_ERROR_BYTES, "%s", text);
    return text != NULL;
}

static void commit(struct transaction *t, const struct request *rq)
{
    struct draft *d = &t->draft;
    char error[TXN_ERROR_BYTES];
    if (is_doomed(t, error)) {
        refuse(t->conn, rq, error);
        return;
    }
    if (waits_for_searches(t)) return;
    if (t->worker->map != NULL && !draft_each_key(d, is_served_here, t)) return;
    if (admit_commit(t->conn, rq, d))
        start(t, rq,
              (struct step){.run = commit_step,
                            .each_key = each_key,
                            .shards = d->shards,
                            .writes = d->written != 0});
}

/* ---- The requests between BEGIN and COMMIT */

/* Registers what a search or listing depends on. This comes before the read, so that no change
 * falls between the two. Returns false after refusing the request. */
static bool watch(struct transaction *t, const struct request *rq)
{
    struct predicate p = predicate_of(&t->draft, rq);
    if (t->read_committed || draft_watches(&t->draft, &p)) return true;
    if (p.kind != PREDICATE_NAMES && one_address.searches_other_nodes(t->worker)) {
        refuse(
            t->conn, rq,
            ask_is_query(rq->spec)
                ? "CROSSSLOT a search reads other nodes, which a transaction cannot validate. Use "
                  "TXN BEGIN READCOMMITTED, or send CLIENT CAPA proxy"
                : "CROSSSLOT this command depends on other nodes, which a transaction cannot "
                  "validate. "
                  "Use TXN BEGIN READCOMMITTED, or send it outside of the transaction");
        return false;
    }
    if (!barrier_begin(t->worker)) {
        refuse(t->conn, rq, STOPS_ERROR);
        return false;
    }
    draft_watch(&t->draft, &p);
    barrier_end();
    return true;
}

/* True if the call would block, or use keys that its arguments do not name. */
static bool has_refused_option(const struct request *rq)
{
    if (rq->spec->spread == SPREAD_WAIT_READ) return block_read_place(rq) != 0;
    if (rq->spec->any_key != NULL) return sort_has_patterns(rq->spec, rq->argv, rq->argc);
    return rq->argc > 4 && (rq->spec->traits & TRAIT_DB_OPTION);
}

/* Returns the request's rule inside a TXN. An unknown or too short request counts as plain,
 * because admission refuses it anyway. */
static enum cmd_txn rule_of(const struct request *rq)
{
    if (rq->spec == NULL || rq->argc < (uint32_t)abs(rq->spec->arity)) return IN_TXN_PLAIN;
    enum cmd_txn rule = rq->spec->txn;
    return rule == 0 || (rule == IN_TXN_KEYS && has_refused_option(rq)) ? IN_TXN_REFUSED : rule;
}

/* Starts or refuses a query that must see the transaction's own writes. Returns false, with nothing
 * done, if the request is not one. */
static bool searches_draft(struct transaction *t, const struct request *rq)
{
    struct worker *w = t->worker;
    if (!ask_is_query(rq->spec)) return false;
    if (draft_is_hidden_from(&t->draft, rq)) {
        dispatch__reply_error(t->conn, TXN_HIDDEN_ERROR);
        return true;
    }
    if (rq->spec->preset != PRESET_SEARCH || !draft_changes_search(&t->draft, &w->shard, rq))
        return false;
    if (one_address.searches_other_nodes(w))
        dispatch__reply_error(
            t->conn, "CROSSSLOT a search reads other nodes, so it cannot see the documents "
                     "that this transaction has written. Search before writing them, or "
                     "after TXN COMMIT");
    else if (ask_awaits_index(w, rq))
        conn_postpone(t->conn, WAIT_TURN);
    else
        start(t, rq, (struct step){.run = search_step, .shards = shards_all()});
    return true;
}

static bool run_admitted(struct transaction *t, struct request *rq, enum cmd_txn rule)
{
    struct step step = {.run = message_step};
    rq->key.db = t->conn->session.db;
    rq->access = t->conn->session.access;
    if (t->writes.len > (uint64_t)txn_settings.bytes_max) {
        refuse(t->conn, rq, TOO_LONG);
        return false;
    }
    txn_rights_note(&t->writes, t->conn, rq);
    if (rule == IN_TXN_KEYS || rule == IN_TXN_PUSH) {
        step = (struct step){.run = rule == IN_TXN_KEYS ? command_step : push_step,
                             .shards = dispatch__shards_of(t->worker, rq)};
        if (rq->spec->spread == SPREAD_SCRIPT)
            step.shards |= links_of_keys(rq->spec, rq->argv, rq->argc, &t->worker->args);
    } else if (rule != IN_TXN_MESSAGE) {
        if (across.asks_shares(t->conn, rq->spec)) return true;
        if (!watch(t, rq) || searches_draft(t, rq)) return false;
        if (rule != IN_TXN_LISTING || t->draft.written == 0) return true;
        step = (struct step){.run = listing_step, .shards = UINT64_MAX >> (64 - node.shards)};
    }
    start(t, rq, step);
    return false;
}

bool txn_fix_access(struct conn *c)
{
    struct transaction *t = txn_of(c);
    bool sees_expired = c->session.access & ACCESS_EXPIRED;
    if (!t->has_used_data && t->draft.shards == 0) t->draft.sees_expired = sees_expired;
    t->has_used_data = true;
    return t->draft.sees_expired == sees_expired;
}

static enum admission txn_request(struct conn *c, struct request *rq)
{
    struct transaction *t = txn_of(c);
    char error[256];
    if (c->pends_count > 0) return conn_postpone(c, WAIT_ORDER);
    enum cmd_txn rule = rule_of(rq);
    note_use(t);
    t->has_come_to_commit = txn_is_commit(rq->spec);
    if (rule != IN_TXN_PLAIN) shape_add_command(&t->cost.shape, rq->spec, rq->argv, rq->argc);
    if (t->outcome == TIMED_OUT && (rule != IN_TXN_PLAIN || txn_is_commit(rq->spec))) {
        refuse(c, rq, TXN_IDLE_ERROR);
    } else if (txn_is_commit(rq->spec) && rq->argc > (uint32_t)-rq->spec->arity) {
        refuse(c, rq,
               "ERR this connection's own transaction has no id, and was rolled back. End it with "
               "TXN COMMIT alone");
    } else if (txn_is_commit(rq->spec)) {
        commit(t, rq);
    } else if (rule == IN_TXN_NESTED) {
        (void)snprintf(error, sizeof error, "ERR cannot use %s while in TXN block", rq->spec->name);
        dispatch__reply_error(c, error);
    } else if (rule == IN_TXN_REFUSED) {
        (void)snprintf(error, sizeof error,
                       "ERR this use of '%s' is not allowed inside TXN, and the transaction "
                       "cannot commit now. Send TXN ABORT, and run the command outside",
                       commands_full_name(rq->spec));
        refuse(c, rq, error);
    } else if (rule != IN_TXN_PLAIN && !txn_fix_access(c)) {
        refuse(c, rq,
               "ERR CLIENT IMPORT-SOURCE was switched after this transaction had used data. Send "
               "TXN ABORT, and switch it before the first command");
    } else if (admit(c, rq)) {
        if (rule == IN_TXN_PLAIN || run_admitted(t, rq, rule)) return ADMISSION_RUN;
    }
    return conn_is_postponed(c) ? ADMISSION_WAIT : ADMISSION_TAKEN;
}

const char *txn_admit_call(const struct conn *c, const struct request *rq)
{
    enum cmd_txn rule = rule_of(rq);
    if (rule == IN_TXN_PLAIN) return NULL;
    if (rule != IN_TXN_KEYS) return "ERR inside TXN a script may not call this command";
    if (txn_of(c)->writes.len > (uint64_t)txn_settings.bytes_max) return TOO_LONG;
    txn_rights_note(&txn_of(c)->writes, c, rq);
    return NULL;
}

static const char *txn_refuses_call(struct worker *w, const struct request *rq, bool wrote)
{
    const struct conn *c = w->running;
    (void)wrote;
    if (c == NULL || !(c->flags & CONN_TXN)) return NULL;
    struct arena *arena = &c->worker->args;
    const char *error = txn_admit_call(c, rq);
    if (error != NULL || rule_of(rq) == IN_TXN_PLAIN) return error;
    struct arena_mark mark = arena_mark(arena);
    uint32_t *at = arena_alloc(arena, rq->argc * sizeof *at);
    bool declared = true;
    for (uint32_t i = 0, n = spec_key_positions(rq->spec, rq->argv, rq->argc, at); i < n; i++) {
        struct db_key key = db_key(rq->key.db, rq->argv[at[i]]);
        declared &= draft_is_mounted(&txn_of(c)->draft, &key);
    }
    arena_rewind(arena, mark);
    return declared ? NULL : "ERR inside TXN a script may use only the keys that it gets in KEYS";
}

/* ---- In a cluster */

bool txn_reads_committed(const struct conn *c)
{
    return txn_of(c)->read_committed;
}

bool txn_is_empty(const struct conn *c)
{
    return txn_of(c)->draft.shards == 0;
}

void txn_send_away(struct conn *c, void (*each)(void *ctx, const struct request *rq), void *ctx)
{
    draft_each_message(&txn_of(c)->draft, each, ctx);
    roll_back(txn_of(c));
    txn_of(c)->is_away = true;
}

const struct draft *txn_draft(const struct conn *c)
{
    return txn_of(c) != NULL ? &txn_of(c)->draft : NULL;
}

struct draft *txn_use_draft(struct conn *c)
{
    struct transaction *t = txn_of(c);
    if (t == NULL || t->outcome != ABORTED) return NULL;
    note_use(t);
    return &t->draft;
}

void txn_note_reply(struct conn *c, const struct request *rq, struct bytes reply, bool has_run)
{
    struct transaction *t = txn_of(c);
    if (t == NULL) return;
    txn_rights_note(&t->writes, c, rq);
    if (has_run && (reply.data[0] != '-' || (rq->spec->flags & CMD_READONLY)) &&
        t->writes.len <= (uint64_t)txn_settings.bytes_max)
        return;
    if (t->refused == 0 && t->outcome == ABORTED) note_conflict(t, reply);
    txn_refused(c, rq->spec);
}

static void keep_cost(const struct transaction *t)
{
    struct sender *s = named__sender(t->conn);
    if (s->cost == NULL) s->cost = mem_alloc(MEM_CONN, sizeof *s->cost);
    *s->cost = t->cost;
}

bool txn_hand_over(struct conn *c, struct draft *out, char error[static TXN_ERROR_BYTES])
{
    struct transaction *t = txn_of(c);
    bool may_commit = !is_doomed(t, error);
    if (may_commit) {
        *out = t->draft;
        t->draft = txn_empty_draft(t->worker, scope_bytes(&out->scope));
    }
    if (!t->is_share) keep_cost(t);
    t->is_away = true;
    end(t);
    return may_commit;
}

void txn_count_outcome(struct conn *c, struct bytes reply)
{
    enum outcome outcome = reply.data[0] != '-'            ? COMMITTED
                           : bytes_begins(reply, CONFLICT) ? CONFLICTED
                                                           : ABORTED;
    stat_bump(&all_of(c->worker)->ended[outcome], 1);
    struct sender *s = named__sender(c);
    if (s->cost == NULL) return;
    note_cost(s->cost, outcome, outcome == ABORTED);
    mem_free(MEM_CONN, s->cost, sizeof *s->cost);
    s->cost = NULL;
}

static bool is_of_own_group(void *worker, const struct db_key *key)
{
    const struct worker *w = worker;
    return w->map->group_of[key->slot] == w->map->nodes[w->map_me].group;
}

/* Makes the commit report a conflict because this node does not serve the slot, unless an earlier
 * error already makes it fail. */
static void note_not_here(struct transaction *t, uint16_t slot)
{
    if (t->refused > 0 || t->outcome != ABORTED) return;
    buf_addf(&t->conflict, NOT_HERE, slot);
    buf_add(&t->conflict, "", 1);
    t->outcome = CONFLICTED;
}

void txn_reply_not_here(const struct conn *c, uint16_t slot, struct reply *reply)
{
    struct transaction *t = txn_of(c);
    /* A TXN that may span nodes gets here only if the slot has just moved. */
    if (!across.is_on(c) && !txn_is_empty(c) &&
        !is_of_own_group(c->worker, &(struct db_key){.slot = slot}) &&
        draft_each_key(&t->draft, is_of_own_group, c->worker)) {
        reply_error(reply, "CROSSSLOT outside proxy mode the keys of a transaction must be on one "
                           "node, and these are "
                           "not: send CLIENT CAPA proxy, or give them one hash tag");
        return;
    }
    note_not_here(t, slot);
    reply_errorf(reply, NOT_HERE, slot);
}

static bool is_unfenced(void *slot_out, const struct db_key *key)
{
    *(uint16_t *)slot_out = key->slot;
    return !fence_holds_key(key->name);
}

void txn_fence(struct conn *c)
{
    struct transaction *t = txn_of(c);
    uint16_t slot;
    if (t->stepping || draft_each_key(&t->draft, is_unfenced, &slot)) return;
    note_not_here(t, slot);
    txn_refused(c, NULL);
    roll_back(t);
}

/* ---- BEGIN and ABORT */

struct draft txn_empty_draft(const struct worker *w, struct bytes scope)
{
    return (struct draft){
        .shard = all_of(w)->shard, .queues = &all_of(w)->queues, .scope = scope_copy(scope)};
}

void txn__begin(struct conn *c, bool read_committed)
{
    struct transaction *t = mem_alloc(MEM_CONN, sizeof *t);
    *t = (struct transaction){.draft = txn_empty_draft(c->worker, workspace_scope(c)),
                              .worker = c->worker,
                              .conn = c,
                              .writes.tag = MEM_CONN,
                              .conflict.tag = MEM_CONN,
                              .read_committed = read_committed};
    t->draft.is_interactive = true;
    t->draft.sees_expired = c->session.access & ACCESS_EXPIRED;
    t->is_share = conn_is_peer(c);
    t->cost.shape = (struct shape){.scope = c->scope, .command = "txn"};
    c->module[CONN_MODULE(txn)] = t;
    c->flags |= CONN_TXN;
    note_use(t);
    stat_bump(&all_of(c->worker)->open, 1);
}

static void run_begin(struct call *call)
{
    struct conn *c = call_conn(call);
    uint32_t first = (uint32_t)-call->spec->arity;
    bool read_committed = false, with_id = false;
    for (uint32_t i = first; i < call->argc; i++) {
        read_committed |= bytes_is(call->argv[i], "READCOMMITTED");
        with_id |= bytes_is(call->argv[i], "WITHID");
    }
    if (call->argc != first + read_committed + with_id) {
        reply_error(call->reply, "ERR syntax error: use TXN BEGIN [WITHID] [READCOMMITTED]");
    } else if (c->flags & CONN_MULTI) {
        reply_error(call->reply, "ERR cannot use TXN while in MULTI block");
    } else if (c->flags & CONN_TXN) {
        reply_error(
            call->reply,
            "ERR already in a cross-store transaction: end it with TXN COMMIT or TXN ABORT");
    } else if (with_id) {
        named__run_begin(call, read_committed);
    } else {
        txn__begin(c, read_committed);
        reply_ok(call->reply);
    }
}

static void run_abort(struct call *call)
{
    if (has_id(call->spec, call->argc)) {
        named__run_end(call, VERB_ABORT);
    } else if (call->argc != (uint32_t)-call->spec->arity) {
        reply_error(call->reply, "ERR syntax error: use TXN ABORT [id]");
    } else if (txn_of(call_conn(call)) == NULL) {
        reply_error(call->reply, NOT_OPEN);
    } else {
        txn_abort(call_conn(call));
        reply_ok(call->reply);
    }
}

// clang-format off
#define OF_TXN .group = "transactions", .since = "1.0.0"
#define ROW(more) .flags = CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_AT_ONCE | (more), .acl = ACL_TRANSACTION, OF_TXN
#define ABORT .run_conn = run_abort, ROW(CMD_FAST), .complexity = "O(N), N the number of its keys and writes", .summary = "Ends a transaction and drops its writes.", .syntax = "[id]"
#define BEGIN .run_conn = run_begin, ROW(CMD_FAST), .complexity = "O(1)", .summary = "Begins a transaction whose commands answer at once and take effect at its commit.", .syntax = "[WITHID] [READCOMMITTED]"
#define COMMIT .run_conn = run_commit, ROW(0), .complexity = "O(N), N the number of its keys and writes", .summary = "Applies all writes of a transaction, unless something that it used has changed.", .syntax = "[id]"
static const struct cmd_spec subs[] = {
    {.name = "ABORT", .arity = -2, .preset = PRESET_SESSION, ABORT},
    {.name = "BEGIN", .arity = -2, .preset = PRESET_SESSION, BEGIN},
    {.name = "COMMIT", .arity = -2, .preset = PRESET_SESSION, COMMIT},
    {.name = "DO", .run_conn = named__run_do, .arity = -4, .preset = PRESET_SESSION, ROW(CMD_SKIP_MONITOR | CMD_SKIP_SLOWLOG), .secrets = {.from = 3, .command = true},
     .complexity = "That of the command.", .summary = "Runs a command inside the transaction with that id.", .syntax = "id command [arg [arg ...]]"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, OF_TXN, .preset = PRESET_SESSION, .script = IN_SCRIPT_RUNS, .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
};
static const struct cmd_spec rows[] = {
    {.name = "TXN", .arity = -2, OF_TXN, .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .complexity = "Depends on subcommand.", .summary = "A container for commands about interactive transactions.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
    {.name = "TXN.ABORT", .arity = -1, .preset = PRESET_SESSION, ABORT},
    {.name = "TXN.BEGIN", .arity = -1, .preset = PRESET_SESSION, BEGIN},
    {.name = "TXN.COMMIT", .arity = -1, .preset = PRESET_SESSION, COMMIT},
};
// clang-format on

const struct cmd_table txn_cmds = {.rows = rows, .count = COUNT_OF(rows)};

/* ---- Hooks that the worker calls (node/core/module.h) */

void transactions_info(struct info_writer *w, const struct info_sums *t)
{
    struct transactions sum = {.open = 0};
    (void)t;
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct transactions *all = all_of(node.workers[i]);
        sum.open += stat_get(&all->open);
        sum.bytes += stat_get(&all->bytes);
        for (uint32_t k = 0; k < OUTCOMES; k++)
            sum.ended[k] += stat_get(&all->ended[k]);
    }
    info_u64(w, "txn_open", sum.open);
    info_u64(w, "txn_used_memory", sum.bytes);
    info_u64(w, "txn_commits", sum.ended[COMMITTED]);
    info_u64(w, "txn_conflicts", sum.ended[CONFLICTED]);
    info_u64(w, "txn_aborts", sum.ended[ABORTED]);
    info_u64(w, "txn_timeouts", sum.ended[TIMED_OUT]);
}

/* Rolls back an idle transaction. The connection stays inside it, because otherwise its
 * remaining writes would take effect one by one. */
static void time_out(struct conn *c, void *ctx)
{
    struct transaction *t = txn_of(c);
    (void)ctx;
    if (t == NULL || t->stepping || t->outcome == TIMED_OUT) return;
    if (c->waits & (WAIT_ORDER | WAIT_FLUSH | WAITS_IN_QUEUE | WAIT_PAUSE)) note_use(t);
    uint64_t idle_ms = reactor_mono_ms(&t->worker->shard.reactor) - t->used_ms;
    if (idle_ms <= (uint64_t)txn_settings.idle_s * 1000) return;
    roll_back(t);
    t->outcome = TIMED_OUT;
    stat_bump(&all_of(t->worker)->ended[TIMED_OUT], 1);
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (all_of(w)->open > 0 && txn_settings.idle_s > 0) worker_each_conn(w, time_out, NULL);
    draft_collect(&w->shard);
}

static bool open_module(struct worker *w)
{
    for (uint32_t i = 0; i < node.shards; i++)
        all_of(w)->shard[i] = &node.workers[i]->shard;
    all_of(w)->queues = (struct draft_queues){
        .push = commands_find_sub(commands_by_own_name("MQ"), BYTES_LIT("PUSH")),
        .may_push = queue_may_push};
    return true;
}

static void close_module(struct worker *w)
{
    draft_collect(&w->shard);
}

static size_t conn_bytes(const struct conn *c)
{
    const struct transaction *t = txn_of(c);
    return t == NULL ? 0 : sizeof *t + t->bytes + t->writes.cap;
}

const struct worker_module txn_module = {.state_bytes = sizeof(struct transactions),
                                         .open = open_module,
                                         .cron = cron,
                                         .conn_closed = txn_abort,
                                         .conn_bytes = conn_bytes,
                                         .close = close_module,
                                         .admit[ADMIT_TXN] = txn_request,
                                         .admit_call[CALL_TXN] = txn_refuses_call,
                                         .conn_reset = txn_abort,
                                         .conn_refused = txn_refused};
