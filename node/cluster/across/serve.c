/* node/cluster/across/serve.c: answers @PART, on the worker of the peer that it arrives on. Each message is
 * a step on held shards: it runs commands on a part's draft, or passes a verb to the state
 * machine. */
#include <stdlib.h>

#include "engines/temporal/temporal.h"
#include "engines/workspace/workspace.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/across/across_priv.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/migration/migration.h"
#include "node/core/commands.h"
#include "node/data/replication/group/client.h"
#include "node/data/replication/group/flow.h"
#include "node/data/replication/role.h"
#include "node/operator/admin/pause.h"
#include "node/requests/dispatch/claims.h"
#include "node/requests/txn/txn.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/planted.h"
#include "shard/db/cold.h"
#include "shard/db/reserved.h"
#include "shard/exec/evict.h"

/* A claim of all keys does not wait for a part of this age, because it would stop other groups for
 * just as long. */
#define SLOW_PART_MS 200u
#define PREFETCH_KEYS_MAX 128u

struct message {
    struct step step; /* Must be first: the step is cast back to its message. */
    struct conn *conn;
    struct head head;
    struct bytes body;
    struct buf keys; /* Each entry is a struct db_key that the items claim. */
    struct part *part;
    struct draft *draft; /* The part's draft, or that of a TXN. */
    struct conn *txn;    /* With HEAD_IN_TXN: the connection that has the TXN, or NULL. */
    uint64_t layout;     /* The argument of ITEM_ALL, or 0 if there is no such item. */
    struct bytes peers;  /* The arguments of ITEM_VOTE. The peers are empty if there is none. */
    uint64_t map_version;
    bool follows_links, has_peeked, adopts, flushes;
    bool lacks_turn;    /* Its workspace has had its share of this node's time. */
    uint8_t item_flags; /* The flags of the item that is running. */
    enum status status;
    struct buf results;
    struct work_memory memory; /* What `results` takes of the work budget. */
};

#define EACH_KEY(key, m) EACH_IN (const struct db_key, key, &(m)->keys)

const struct cmd_spec *serve__keyless;
static const struct cmd_spec *dump, *expire_time;
/* RESTORE for a value that only travels, so that a queue keeps its trigger. */
static struct cmd_spec carry;

void serve__init(void)
{
    serve__keyless = commands_by_own_name("ping");
    dump = commands_by_own_name("dump");
    carry = *commands_by_own_name("restore");
    carry.traits &= ~(uint32_t)TRAIT_RESTORES;
    expire_time = commands_by_own_name("pexpiretime");
}

static uint64_t shard_bit_of(uint16_t slot)
{
    return shard_bit(slot_shard(slot, node.shards));
}

static struct commit_table *table_of(const struct message *m)
{
    return &store__of(m->head.slot)->table;
}

static bool is_batch_claim(const struct message *m)
{
    return (m->head.flags & (HEAD_PIPELINE | HEAD_PEEKS)) == HEAD_PIPELINE;
}

static bool is_batch_peek(const struct message *m)
{
    return (m->head.flags & HEAD_PIPELINE) && (m->head.flags & HEAD_PEEKS);
}

static bool is_early_home(const struct message *m)
{
    return m->peers.len > 0 && memcmp(m->peers.data, &m->head.slot, sizeof m->head.slot) == 0;
}

static struct part *find_part(const struct message *m)
{
    struct commit_part *p = commit_find(table_of(m), m->head.id);
    return p != NULL && p->slot == m->head.slot ? container_of(p, struct part, commit) : NULL;
}

static bool is_serving(const struct worker *w)
{
    return store.is_primary && !node_loading() && flow_may_write(w) && cluster_is_primary(w) &&
           !w->map->unconfirmed;
}

/* Ends the attempt with this reply, or after a conflict lets the coordinator try again. */
static void refuse(struct message *m, struct bytes wire)
{
    bool may_retry = !(m->head.flags & HEAD_IN_TXN) && bytes_begins(wire, "-TXNCONFLICT");
    m->status = may_retry ? STATUS_NO : STATUS_FINAL;
    m->results.len = 0;
    wire__add_chunk(&m->results, wire);
}

static void refuse_with(struct message *m, const char *error)
{
    struct buf wire = {.tag = MEM_REPLY};
    reply_error(&(struct reply){.out = &wire, .proto = 2}, error);
    refuse(m, buf_bytes(&wire));
    buf_free(&wire);
}

/* ---- Running the items */

/* Returns false unless the arguments are a data command. */
static bool request_of(const struct message *m, const struct cmd_spec *spec,
                       const struct item *item, struct request *out)
{
    *out = (struct request){.spec = spec,
                            .argv = item->argv,
                            .argc = item->argc,
                            .key.db = item->db,
                            .access = m->conn->session.access};
    for (uint32_t i = 0; i < item->argc; i++)
        out->wire_bytes += (uint32_t)item->argv[i].len + 16;
    if (spec == NULL || spec->run == NULL || spec->spread == SPREAD_SCRIPT ||
        item->argc < (uint32_t)abs(spec->arity))
        return false;
    if (request_has_key(out)) out->key = db_key(item->db, item->argv[spec->keys.first]);
    return true;
}

/* A fast read needs no draft, unless it has guests, a script's time, or offloaded values to wait for. */
static bool reads_in_place(const struct message *m, const struct request *rq)
{
    const uint32_t fast_read = CMD_READONLY | CMD_FAST;
    return (m->head.flags & (HEAD_PEEKS | HEAD_MAY_BLOCK)) == HEAD_PEEKS && request_has_key(rq) &&
           (rq->spec->flags & (fast_read | CMD_LINKED | CMD_BLOCKING)) == fast_read &&
           m->draft->keys == 0 && !m->draft->is_in_script && !m->draft->is_helper;
}

static bool try_command(struct message *m, const struct request *rq, struct reply *reply)
{
    struct worker *w = m->conn->worker;
    if (reads_in_place(m, rq)) {
        dispatch_run_held(&w->cross, rq, reply);
        m->has_peeked = true;
        return true;
    }
    if (!route__covers_all_keys(rq->spec))
        return draft_try(m->draft, dispatch__shards_of(w, rq) & m->step.shards, rq, reply);
    struct predicate p = predicate_of(m->draft, rq);
    if ((m->txn != NULL ? !txn_reads_committed(m->txn) : !m->part->claims_all) &&
        !draft_watches(m->draft, &p))
        draft_watch(m->draft, &p);
    struct request confined = *rq;
    confined.spec = workspace_spec(m->conn, rq->spec);
    if (!workspace_is_bound(m->conn) || confined.spec != rq->spec ||
        rq->spec->spread == SPREAD_CURSOR)
        return all__answer(w, m->draft, &confined, reply);
    reply_error(reply, "TRYAGAIN A node does not have the workspace. Nothing was changed");
    return false;
}

/* The buffer of results doubles, and is then copied into the reply. The coordinator asks its budget
 * for as much when they arrive (attempt__fits()). */
static void add_result(struct message *m, struct bytes wire)
{
    size_t bytes = m->results.len + wire.len;
    if (m->memory.held == 0 && bytes > WORK_STEP_BYTES / 4)
        m->memory = work_memory_for(workspace_scope(m->conn));
    /* A pipeline's long replies are sent in turn, so that they wait for their client here. */
    if ((int64_t)bytes > (is_batch_peek(m) ? MUX_CREDIT_BYTES / 2 : txn_settings.bytes_max))
        refuse_with(m, ACROSS_TOO_LARGE);
    else if (!work_memory_resize(&m->memory, 3 * bytes) ||
             (bytes > SMALL_OUTPUT_BYTES && account_must_stop(m->conn->unread.tenant, 0)))
        refuse_with(m, ERR_BUDGET);
    else
        wire__add_chunk(&m->results, wire);
}

/* Runs a command on the draft. Unless its reply is a result, an error ends the attempt. */
static void run(struct message *m, const struct request *rq, uint8_t proto, bool is_result)
{
    struct buf *wire = &m->conn->worker->part_reply; /* The step replies only at its end. */
    struct reply reply = {.out = wire, .proto = proto};
    if (m->status != STATUS_YES) return;
    bool is_unreported = m->draft->is_helper && workspace_is_bound(m->conn);
    uint64_t began = is_unreported ? clock_ticks() : 0;
    bool goes_on = try_command(m, rq, &reply);
    if (is_unreported)
        workspace_charge_time(&m->conn->worker->shard, rq,
                              clock_ticks_to_ns(clock_ticks() - began));
    if (!goes_on && (m->item_flags & ITEM_MAY_BE_REFUSED) && reply_is(wire, "-" ERR_OOM_PREFIX)) {
        stat_bump(&m->conn->worker->shard.cmd_stats[rq->spec->id].rejected, 1);
        goes_on = true;
    }
    /* The next command might delete what this one could not read. A TXN's client decides for itself. */
    if (reply.errored && m->txn == NULL && reply_is(wire, "-" ERR_BUDGET)) goes_on = false;
    if (!goes_on || (reply.errored && !is_result))
        refuse(m, buf_bytes(wire));
    else if (is_result)
        add_result(m, buf_bytes(wire));
    wire->len = 0;
}

static void run_own(struct message *m, const struct cmd_spec *spec, uint8_t db,
                    const struct bytes *argv, uint32_t argc)
{
    struct request rq;
    m->draft->is_helper = m->draft->is_silent = m->draft->allows_oom = true;
    if (request_of(m, spec, &(struct item){.db = db, .argv = argv, .argc = argc}, &rq))
        run(m, &rq, 2, spec != &carry);
}

static void call(struct message *m, const struct item *item)
{
    struct worker *w = m->conn->worker;
    struct request rq;
    const char *error =
        request_of(m, wire__command(item->argv, item->argc), item, &rq)
            ? (rq.spec->opcode == OP_SWAPDB ? NULL : cluster_refuses(&rq))
            : "ERR A command of this transaction is unknown to the node of its keys";
    if (error == NULL && (item->flags & ITEM_DECLARES_WRITES))
        error = role_script_refusal(true, false);
    if (error == NULL) error = module_steps.admit_call[CALL_ROLE](w, &rq, false);
    if (error == NULL && !m->draft->is_helper)
        error = workspace_refuse_part(&w->shard, &rq, &w->args);
    if (error != NULL) {
        refuse_with(m, error);
        return;
    }
    if (!m->draft->is_helper) (void)module_steps.admit_call[CALL_TRACKING](w, &rq, false);
    /* Other writes are measured when the part commits. */
    if (!m->draft->is_helper && rq.spec->temporal == HISTORY_GROWS)
        rq.spec = workspace_spec(m->conn, rq.spec);
    if (m->draft->is_helper && rq.spec->id == carry.id) rq.spec = &carry;
    m->follows_links |= (rq.spec->flags & CMD_LINKED) != 0;
    run(m, &rq, item->proto, true);
}

static bool is_too_large(const struct db_key *key)
{
    const struct record *r = db_peek(store__shard(key->slot)->ks, key);
    return r != NULL && (int64_t)value_bytes(r) > txn_settings.bytes_max;
}

static void fetch(struct message *m, const struct item *item)
{
    struct db_key key = db_key(item->db, item->argv[0]);
    if (item->kind == ITEM_RETURN && !draft_has_written(m->draft, &key)) {
        wire__add_chunk(&m->results, BYTES_LIT(""));
        wire__add_chunk(&m->results, BYTES_LIT(""));
    } else if (item->kind == ITEM_FETCH && is_too_large(&key)) {
        refuse_with(m,
                    "ERR transaction too large: a value would have to travel to another node. Give "
                    "the keys one hash tag, or raise txn-max-bytes");
    } else {
        const struct bytes argv[] = {BYTES_LIT("DUMP"), key.name};
        const struct request read = {.spec = dump, .argv = argv, .argc = COUNT_OF(argv)};
        /* The client of a command that only reads may cache what this key has gone into. */
        if (item->kind == ITEM_FETCH && !(item->flags & ITEM_IS_HELPER))
            (void)module_steps.admit_call[CALL_TRACKING](m->conn->worker, &read, false);
        run_own(m, dump, item->db, argv, COUNT_OF(argv));
        run_own(m, expire_time, item->db, (struct bytes[]){BYTES_LIT("PEXPIRETIME"), key.name}, 2);
    }
}

static void add_guest(struct message *m, const struct item *item)
{
    struct db_key key = db_key(item->db, item->argv[0]);
    struct buf error = {.tag = MEM_REPLY};
    if (!draft_add_guest(m->draft, &key, &(struct reply){.out = &error, .proto = 2}))
        refuse(m, buf_bytes(&error));
    buf_free(&error);
    if (item->argc < 3) return;
    const struct bytes argv[] = {BYTES_LIT("RESTORE"), key.name, item->argv[2], item->argv[1],
                                 BYTES_LIT("ABSTTL")};
    run_own(m, &carry, item->db, argv, COUNT_OF(argv));
    if (m->status == STATUS_YES) draft_settle_guest(m->draft, &key);
}

/* An event travels as an item whose arguments are its class, its name and its fields. */
static void add_event(void *events, uint32_t cls, const char *name, const struct bytes *fields,
                      uint32_t count)
{
    struct bytes *argv = arena_alloc(&worker_self()->args, (count + 2) * sizeof *argv);
    argv[0] = bytes_view(&cls, sizeof cls);
    argv[1] = bytes_of(name);
    if (count > 0) memcpy(argv + 2, fields, count * sizeof *argv);
    wire__add_item(events, &(struct item){.argc = count + 2, .argv = argv});
}

static void pass_events(struct message *m, const struct item *item)
{
    struct db_key key = db_key(item->db, item->argv[0]);
    struct buf events = {.tag = MEM_REPLY};
    struct bytes rest = item->argc > 1 ? item->argv[1] : BYTES_LIT("");
    uint32_t cls;
    for (struct item e; wire__take_item(&rest, &m->conn->worker->args, &e) && e.argc >= 2 &&
                        READ_AS(cls, e.argv[0]);)
        draft_add_event(m->draft, &key, cls, e.argv[1], e.argv + 2, e.argc - 2);
    if (item->kind == ITEM_NOTIFY) return;
    draft_each_event(m->draft, &key, add_event, &events);
    wire__add_chunk(&m->results, buf_bytes(&events));
    buf_free(&events);
}

static struct watch_ticket ticket_of(const struct message *m, const struct item *item)
{
    struct watch_proof proof;
    if (!READ_AS(proof, item->argv[0]) || proof.keys > multi_watched(m->conn))
        return (struct watch_ticket){.is_spoiled = true};
    if (proof.keys > 0) return multi_watch_ticket(m->conn);
    proof.ticket.shards &= shards_all();
    return proof.ticket;
}

static void check_watch(struct message *m, const struct item *item)
{
    struct watch_ticket ticket = ticket_of(m, item);
    bool has_changed = ticket.is_spoiled != 0;
    EACH_SHARD (i, ticket.shards)
        has_changed |= shard_watch_changed(&node.workers[i]->shard, ticket.watcher,
                                           m->conn->worker->shard.run.now_ms);
    if (has_changed && !planted(WATCH_UNCHECKED))
        refuse(m, item->proto == 3 ? BYTES_LIT("_\r\n") : BYTES_LIT("*-1\r\n"));
}

struct conn *serve__find_conn(const struct worker *w, struct for_conn of)
{
    struct conn *c = of.index < w->conns_cap ? w->conns[of.index] : NULL;
    return c != NULL && c->id == of.id && !(c->flags & CONN_CLOSING) ? c : NULL;
}

/* Returns the attempt that holds the draft which the item names, or NULL for the peer's own TXN. */
static struct attempt *holder_of(const struct message *m, const struct item *item)
{
    struct for_conn of;
    struct conn *c = READ_AS(of, item->argv[0]) ? serve__find_conn(m->conn->worker, of) : NULL;
    return c != NULL ? across__conn(c)->attempt : NULL;
}

static const struct draft *draft_of(const struct message *m, const struct item *item)
{
    const struct attempt *holder = holder_of(m, item);
    return holder != NULL ? holder->draft : item->argv[0].len == 0 ? txn_draft(m->conn) : NULL;
}

static void adopt(struct message *m, const struct item *item)
{
    struct attempt *holder = holder_of(m, item);
    struct draft *d = m->draft;
    struct buf out = {.tag = MEM_REPLY};
    char error[TXN_ERROR_BYTES] = "TXNCONFLICT a node has lost its share of the transaction";
    if (draft_of(m, item) == NULL || d->shards != 0 ||
        (holder == NULL && !txn_hand_over(m->conn, d, error))) {
        refuse_with(m, error);
        return;
    }
    if (holder != NULL) *d = *holder->draft;
    if (holder != NULL) holder->draft = NULL;
    d->is_part = m->follows_links = true;
    if (draft_run_pushes(d, &(struct reply){.out = &out, .proto = 2})) {
        out.len = 0;
        draft_each_message(d, wire__add_request, &out);
        wire__add_chunk(&m->results, buf_bytes(&out));
    } else {
        refuse(m, buf_bytes(&out));
    }
    buf_free(&out);
}

static void run_item(struct message *m, const struct item *item)
{
    m->item_flags = item->flags;
    if (is_batch_claim(m) && m->part != NULL && (item->flags & ITEM_WRITES))
        store__set_pending(m->part, true);
    m->draft->is_in_script = item->flags & ITEM_IN_SCRIPT;
    m->draft->allows_oom = item->flags & ITEM_ALLOWS_OOM;
    m->draft->is_helper = item->flags & ITEM_IS_HELPER;
    m->draft->is_silent = item->flags & ITEM_IS_SILENT;
    if (item->kind == ITEM_CALL) call(m, item);
    if (item->kind == ITEM_FETCH || item->kind == ITEM_RETURN) fetch(m, item);
    if (item->kind == ITEM_GUEST) add_guest(m, item);
    if (item->kind == ITEM_DISMISS) draft_drop_guests(m->draft);
    if (item->kind == ITEM_WATCH) check_watch(m, item);
    if (item->kind == ITEM_ADOPT) adopt(m, item);
    if (item->kind == ITEM_EVENTS || item->kind == ITEM_NOTIFY) pass_events(m, item);
    m->draft->is_in_script = m->draft->allows_oom = m->draft->is_helper = m->draft->is_silent =
        false;
}

static bool claims_all(const struct message *m)
{
    return m->layout != 0 && !(m->head.flags & (HEAD_PEEKS | HEAD_IN_TXN)) &&
           (m->part == NULL || !m->part->claims_all);
}

static uint32_t scope_of_part(const struct message *m)
{
    return m->part != NULL ? m->part->scope : key_locks_scope(workspace_scope(m->conn));
}

/* Returns the oldest part that keeps the message from claiming all keys, and then asks for a gap. */
static const struct part *meet_rival(const struct message *m)
{
    const struct part *rival = claims_all(m) ? store__rival(scope_of_part(m), m->part) : NULL;
    if (rival == NULL) return NULL;
    if (scope_of_part(m) == 0) store.awaits_gap = true;
    claims_ask_for_gap(m->conn->worker, scope_of_part(m));
    return rival;
}

/* A gap is for a wide claim of its own scope, and for no other new part. */
static bool must_leave_gap(const struct message *m, const struct worker *w)
{
    bool is_of_node = (claims.parts > 0 || store.awaits_gap) &&
                      reactor_mono_ms(&w->shard.reactor) < claims.yield_until_ms;
    if (claims_all(m)) return is_of_node && scope_of_part(m) != 0;
    return is_of_node || claims_want_gap_in(w, scope_of_part(m));
}

static enum status admit_part(const struct message *m, const struct worker *w)
{
    if (m->part != NULL) {
        if (m->part->commit.stage != COMMIT_OPEN) return STATUS_NO;
    } else if (!commit_may_open(m->head.flags & HEAD_FIRST) ||
               commit_find(table_of(m), m->head.id) != NULL ||
               (is_early_home(m) && !commit_may_open_home(table_of(m), m->head.id,
                                                          w->map->map_version > m->map_version))) {
        return STATUS_NO;
    } else if (!migration_is_stable(w, m->head.slot)) {
        return STATUS_LATER;
    } else if (must_leave_gap(m, w) || order__is_forsaken(m->conn)) {
        return STATUS_BUSY;
    }
    return meet_rival(m) == NULL ? STATUS_YES : STATUS_BUSY;
}

/* Looked up one by one, each key of an MGET or MSET would wait for three cache misses. */
static void prefetch(const struct db_key *keys, uint32_t count)
{
    const struct table_bucket *buckets[PREFETCH_KEYS_MAX];
    uint64_t hashes[PREFETCH_KEYS_MAX];
    if (count > PREFETCH_KEYS_MAX) count = PREFETCH_KEYS_MAX;
    for (uint32_t i = 0; i < count; i++) {
        const struct shard *s = store__shard(keys[i].slot);
        db_prefetch_slot(s->ks, &keys[i]);
        if (s->locks.count > 1) key_locks_prefetch(&s->locks, keys[i].hash);
    }
    for (uint32_t i = 0; i < count; i++) {
        buckets[i] = db_prefetch_bucket(store__shard(keys[i].slot)->ks, &keys[i]);
        hashes[i] = keys[i].hash;
    }
    db_prefetch_records(buckets, hashes, count);
}

/* A loaded value stays in memory while its part is open, and any number of parts can be. */
static bool lacks_room_to_load(const struct db_key *key)
{
    const struct shard *s = store__shard(key->slot);
    const struct record *r = unlikely(db_tier(s->ks) != NULL) ? db_peek(s->ks, key) : NULL;
    if (r == NULL || !record_is_cold(r)) return false;
    bool is_overloaded = workspace_is_overloaded(s, scope_of(key->name));
    return !headroom_has(is_overloaded ? headroom_reserve() : headroom_reserve() / 4);
}

static enum status admit_cold_keys(struct message *m)
{
    bool is_warm = true, lacks_room = false;
    size_t wave_bytes = 0;
    EACH_KEY (key, m) {
        lacks_room = lacks_room || lacks_room_to_load(key);
        is_warm &=
            !lacks_room && db_prefetch_in_wave(store__shard(key->slot)->ks, key, &wave_bytes);
    }
    if (is_warm) return STATUS_YES;
    if (!(m->head.flags & HEAD_MAY_BLOCK)) return STATUS_COLD;
    if (!lacks_room) return STATUS_YES;
    refuse_with(m, ERR_BUDGET);
    return STATUS_FINAL;
}

static enum status admit_items(struct message *m, const struct worker *w)
{
    if (!is_serving(w) || (fence_is_up() && m->layout != 0)) return STATUS_LATER;
    if (m->layout != 0 && (m->layout != peer__layout(w->map) || !migration_is_adopted(w)))
        return STATUS_LATER;
    if (m->flushes && migration_delays_flush(w)) return STATUS_LATER;
    enum status status = m->head.flags & HEAD_IN_TXN ? STATUS_YES : admit_part(m, w);
    if (status != STATUS_YES) return status;
    if (m->lacks_turn) return STATUS_BUSY;
    /* A pipeline's reads are then sent in turn, so that MONITOR shows each, and once. */
    if (is_batch_peek(m) && node.monitors != 0) return STATUS_BUSY;
    prefetch((const void *)m->keys.data, (uint32_t)COUNT_IN(struct db_key, &m->keys));
    bool is_first_claim = m->part == NULL && !(m->head.flags & (HEAD_PEEKS | HEAD_IN_TXN));
    EACH_KEY (key, m) {
        if (!migration_is_stable(w, key->slot) || fence_holds_key(key->name)) return STATUS_LATER;
        if (store__is_locked(m->part, key)) return STATUS_BUSY;
        if (is_first_claim && !claims_all(m) && claims_must_drain(w, key)) return STATUS_BUSY;
    }
    if (is_first_claim && !(m->head.flags & HEAD_MAY_WAIT) &&
        order__first_awaited(m->conn, &m->keys) != NULL)
        return STATUS_BUSY;
    if (is_batch_claim(m) && !(m->head.flags & HEAD_MAY_WAIT) &&
        !pipeline__may_claim(m->conn, m->body))
        return STATUS_BUSY;
    return admit_cold_keys(m);
}

static void run_each_item(struct message *m, struct worker *w)
{
    struct bytes rest = m->body;
    for (struct item item; m->status == STATUS_YES && wire__take_item(&rest, &w->args, &item);)
        run_item(m, &item);
}

/* Returns the node's time in history, which is no earlier than any change or snapshot so far. */
static int64_t history_time(const struct message *m)
{
    int64_t latest_ms = 0;
    EACH_SHARD (i, m->step.shards) {
        const struct shard *s = &node.workers[i]->shard;
        int64_t ms = temporal_is_on(s) ? temporal_now_ms(s) : 0;
        if (ms > latest_ms) latest_ms = ms;
    }
    return latest_ms;
}

static void run_items(struct message *m, struct worker *w)
{
    if ((m->status = admit_items(m, w)) != STATUS_YES) return;
    if (config.databases > RESERVED_DB) {
        refuse_with(m, "ERR A transaction across nodes needs `databases` below 256 on all nodes");
        return;
    }
    if (m->part == NULL) {
        m->part = store__open(w, &m->head, workspace_scope(m->conn));
        m->part->origin = mux_origin_of(m->conn);
    }
    m->draft = &m->part->draft;
    m->part->commit.due_ms = reactor_mono_ms(&w->shard.reactor) + COMMIT_SILENCE_MS;
    m->part->commit.grace_ms = m->head.time;
    m->part->shards |= m->step.shards;
    if (m->layout != 0) m->part->layout = m->layout;
    if (claims_all(m)) store__claim_all(m->part);
    EACH_KEY (key, m)
        store__claim(m->part, key);
    order__leave(across__conn(m->conn));
    if (is_batch_claim(m)) pipeline__open(m->conn, m->part);
    m->draft->sees_expired = m->conn->session.access & ACCESS_EXPIRED;
    run_each_item(m, w);
    if (m->has_peeked)
        draft_note_peeks(m->draft, (const void *)m->keys.data, COUNT_IN(struct db_key, &m->keys));
    /* A command may have followed a link to another key of its slot. */
    if (m->status == STATUS_YES && m->follows_links && !store__claim_draft(m->part))
        m->status = STATUS_NO;
    assert(m->part->commit.stage == COMMIT_OPEN && (m->draft->shards & ~m->part->shards) == 0);
    assert(!m->part->peeks || m->part->commit.claims.len == 0);
    m->part->commit.writes = m->draft->written != 0;
    int64_t time_ms = m->part->time_ms = history_time(m);
    if (time_ms != 0) wire__add_chunk(&m->results, bytes_view(&time_ms, sizeof time_ms));
}

static struct conn *txn_of(const struct message *m)
{
    const struct for_conn of = {.id = m->head.id.origin, .index = (uint32_t)m->head.id.serial};
    return m->head.flags & HEAD_OF_CLIENT ? serve__find_conn(m->conn->worker, of) : m->conn;
}

/* The coordinator reports any status but STATUS_YES and STATUS_FINAL as a conflict. */
static void run_in_txn(struct message *m, struct worker *w)
{
    m->txn = txn_of(m);
    m->draft = m->txn != NULL ? txn_use_draft(m->txn) : NULL;
    m->status = m->draft != NULL ? admit_items(m, w) : STATUS_NO;
    run_each_item(m, w);
    if (m->draft != NULL) (void)txn_use_draft(m->txn);
}

/* ---- Passing a verb to the state machine */

/* A pause stops new commits, and lets those that are under way finish. */
static enum status admit_verb(struct message *m, const struct worker *w,
                              const struct commit_message *said)
{
    enum commit_verb verb = said->verb;
    bool is_open = m->part != NULL && m->part->commit.stage == COMMIT_OPEN;
    bool begins_writing = is_open && commit_names_writer(said);
    if (is_open && !commit_has_answer(verb)) return STATUS_YES;
    if (!is_serving(w) || (begins_writing && (pause_on() || across_is_held()))) return STATUS_LATER;
    if (m->part == NULL &&
        !commit_may_answer_absent(w->map->group_of[m->head.slot] == w->map->nodes[w->map_me].group,
                                  migration_may_have_left(w, m->head.slot)))
        return STATUS_LATER;
    bool only_confirms =
        m->part != NULL && m->part->commit.stage >= COMMIT_DECIDED && commit_has_answer(verb);
    if (!is_open && !only_confirms && node.shared.refusing != 0) return STATUS_LATER;
    const char *error =
        begins_writing ? flow__write_refusal(flow__level(flow__client(m->conn))) : NULL;
    if (error == NULL) return STATUS_YES;
    refuse_with(m, error);
    return STATUS_FINAL;
}

/* A message has the low bits of the transaction's time. No record stores it, so a part that was
 * rebuilt learns it again from the home. */
static void agree_on_time(struct message *m, const struct worker *w)
{
    struct part *p = m->part;
    int64_t now_ms = reactor_now_ms(&w->shard.reactor);
    if (p->commit.stage == COMMIT_OPEN && p->time_ms != 0)
        p->time_ms =
            m->head.time == 0 ? 0 : p->time_ms + (uint32_t)(m->head.time - (uint32_t)p->time_ms);
    if (p->commit.is_inherited && m->head.time != 0)
        p->time_ms = now_ms + (int32_t)(m->head.time - (uint32_t)now_ms);
    if (m->head.verb == COMMIT_ASK && p->commit.stage == COMMIT_DECIDED && p->time_ms != 0)
        wire__add_chunk(&m->results, bytes_view(&p->time_ms, sizeof p->time_ms));
}

static void run_verb(struct message *m, struct worker *w, enum commit_verb verb, struct bytes peers)
{
    const struct commit_message message = {verb, m->head.id, m->head.slot, peers};
    if ((m->status = admit_verb(m, w, &message)) != STATUS_YES) return;
    if (m->part != NULL) agree_on_time(m, w);
    struct commit_reply r = commit_take(table_of(m), &message, reactor_mono_ms(&w->shard.reactor));
    assert(r.answer != COMMIT_YES || r.awaits_replicas || verb == COMMIT_APPLY);
    m->status = (enum status)r.answer;
    if (store__refusal.len > 0) refuse(m, buf_bytes(&store__refusal));
    buf_free(&store__refusal);
    if (!r.awaits_replicas || !flows.leads) return;
    struct flow_client *fc = flow__client(m->conn);
    flow_commit_wait_output(m->conn);
    /* A transaction of one group is only as durable as any request there. */
    if (!(m->head.flags & HEAD_ALONE) && fc->level < TOPO_SYNC) fc->level = TOPO_SYNC;
}

/* ---- The step */

/* A part that keeps history needs the time of all parts for its vote. */
static bool may_vote_early(const struct message *m)
{
    return m->status == STATUS_YES && m->peers.len > 0 && !is_early_home(m) &&
           m->part->time_ms == 0 && commit_may_vote_early(store__has_written_claims(m->part));
}

static struct served *find_served(const struct message *m)
{
    struct across_conn *own = across__conn(m->conn);
    for (struct served *s = own->served; s < own->served + COUNT_OF(own->served); s++)
        if (s->shards != 0 && memcmp(&s->head.id, &m->head.id, sizeof m->head.id) == 0) return s;
    return NULL;
}

static void note_served(const struct message *m)
{
    struct served *known = find_served(m), *all = across__conn(m->conn)->served;
    if (known == NULL && m->part == NULL) return;
    if (known == NULL && all[0].shards != 0) all[1] = all[0];
    *(known != NULL ? known : all) =
        (struct served){m->head, m->part != NULL ? m->part->shards : 0};
}

static void run_in_part(struct message *m, struct worker *w)
{
    if ((m->head.verb != COMMIT_NOTHING || m->body.len > 0) && !is_batch_peek(m))
        across__conn(m->conn)->batch = NULL;
    m->part = find_part(m);
    if (m->part != NULL && (m->part->shards & ~m->step.shards) != 0)
        m->status = STATUS_LATER; /* The part was rebuilt with other shards meanwhile. */
    else if (m->head.verb != COMMIT_NOTHING)
        run_verb(m, w, m->head.verb, m->body);
    else
        run_items(m, w);
    if (may_vote_early(m)) run_verb(m, w, COMMIT_VOTE, m->peers);
    /* The attempt has failed, so those who wait need not wait for its coordinator to say so. */
    if (m->status == STATUS_FINAL && m->head.verb == COMMIT_NOTHING)
        (void)commit_take(
            table_of(m),
            &(struct commit_message){.verb = COMMIT_ABORT, .id = m->head.id, .slot = m->head.slot},
            0);
    m->part = find_part(m);
    note_served(m);
}

static void run_step(struct step *s, struct worker *w, struct reply *reply)
{
    struct message *m = (struct message *)s;
    const struct part *decided = m->head.verb == COMMIT_DECIDE ? find_part(m) : NULL;
    assert(worker_holds(w) & shard_bit_of(m->head.slot));
    uint64_t logs = decided != NULL ? decided->draft.written | decided->draft.shards : 0;
    (m->head.flags & HEAD_IN_TXN ? run_in_txn : run_in_part)(m, w);
    EACH_SHARD (i, s->shards) /* Any number of steps can follow in this loop iteration. */
        db_keep_up_with_loads(node.workers[i]->shard.ks);
    uint8_t *out = reply_bulk_space(reply, 2 + m->results.len);
    if (out == NULL) return;
    out[0] = (uint8_t)m->status;
    out[1] = m->part != NULL && m->part->commit.writes ? PART_WRITES : 0;
    if (m->part != NULL && m->part->commit.stage == COMMIT_PREPARED) out[1] |= PART_HAS_VOTED;
    if (m->results.len > 0) memcpy(out + 2, m->results.data, m->results.len);
    if (logs != 0 && m->status == STATUS_YES)
        receipt_issue(receipt_ticket(m->conn, CMD_WRITE), logs, reply->out, 0);
}

/* Makes the step wait for its keys, if the order of the groups allows that. */
static bool each_awaited_key(struct step *s, bool (*each)(void *ctx, const struct db_key *key),
                             void *ctx)
{
    const struct message *m = (struct message *)s;
    const struct worker *w = m->conn->worker;
    if (!(m->head.flags & HEAD_IN_TXN) &&
        (!(m->head.flags & HEAD_MAY_WAIT) || commit_find(table_of(m), m->head.id) != NULL))
        return true;
    const struct part *other = meet_rival(m);
    if (other != NULL) {
        return other->since_ms + SLOW_PART_MS < reactor_mono_ms(&w->shard.reactor) ||
               each(ctx,
                    &(struct db_key){.hash = claim_of_presence(0), .slot = other->commit.slot});
    }
    EACH_KEY (key, m)
        if (!each(ctx, key)) return false;
    return true;
}

static void add_key(struct message *m, struct db_key key, const struct key_locks *guests)
{
    m->step.shards |= shard_bit_of(key.slot);
    if (!key_locks_has(guests, key.hash)) buf_add(&m->keys, &key, sizeof key);
}

static bool add_drafted_key(void *message, const struct db_key *key)
{
    buf_add(&((struct message *)message)->keys, key, sizeof *key);
    return true;
}

static bool are_slots(struct bytes peers)
{
    for (size_t at = 0; at + 1 < peers.len; at += 2)
        if (peers.data[at + 1] >= SLOT_COUNT >> 8) return false;
    return peers.len % 2 == 0;
}

/* Adds the keys and shards of an item. Returns false if it is malformed. */
static bool survey_item(struct message *m, const struct item *item, struct key_locks *guests)
{
    struct request rq;
    if (item->kind == ITEM_DISMISS) return true;
    if (item->kind >= ITEM_KINDS || item->db >= config.databases || item->argc == 0) return false;
    if (item->kind == ITEM_GUEST) key_locks_add(guests, hash_bytes(item->argv[0]), LOCK_CLAIM);
    if (item->kind == ITEM_ALL) {
        if (!READ_AS(m->layout, item->argv[0])) return false;
        m->step.shards = shards_all();
    } else if (item->kind == ITEM_VOTE) {
        if (item->argc != 2 || !READ_AS(m->map_version, item->argv[1])) return false;
        return are_slots(m->peers = item->argv[0]);
    } else if (item->kind == ITEM_WATCH) {
        m->step.shards |= ticket_of(m, item).shards;
    } else if (item->kind == ITEM_ADOPT) {
        const struct draft *d = draft_of(m, item);
        m->adopts = true;
        if (d != NULL && draft_each_key(d, add_drafted_key, m)) m->step.shards |= d->shards;
    } else if (item->kind != ITEM_CALL) {
        for (uint32_t i = 0; i < (item->kind == ITEM_CLAIM ? item->argc : 1); i++)
            add_key(m, db_key(item->db, item->argv[i]), guests);
    } else if (request_of(m, wire__command(item->argv, item->argc), item, &rq)) {
        uint32_t *at, count = route__keys(&m->conn->worker->args, &rq, &at);
        if (count > 0) (void)buf_room(&m->keys, count * sizeof(struct db_key));
        for (uint32_t i = 0; i < count; i++)
            add_key(m,
                    at[i] == (uint32_t)rq.spec->keys.first ? rq.key
                                                           : db_key(item->db, rq.argv[at[i]]),
                    guests);
        m->flushes |= count == 0 && (rq.spec->flags & CMD_WRITE);
        return count > 0 || (m->layout != 0 && route__covers_all_keys(rq.spec));
    }
    return true;
}

static bool survey(struct message *m)
{
    struct arena *arena = &m->conn->worker->args;
    struct arena_mark mark = arena_mark(arena);
    struct bytes rest = m->body;
    struct key_locks guests = {.count = 0};
    bool ok = true;
    for (struct item item; ok && wire__take_item(&rest, arena, &item); arena_rewind(arena, mark))
        ok = survey_item(m, &item, &guests);
    key_locks_free(&guests);
    return ok && rest.len == 0;
}

/* Items meet workspace-time-share like a claimed key: they wait if they may, and are refused otherwise.
 * A part that has claims runs to its end. The commands of a pipeline or an adopted TXN have their own turns. */
static bool awaits_turn(struct message *m)
{
    const uint8_t flags = m->head.flags, claims_nothing = HEAD_PEEKS | HEAD_IN_TXN;
    m->lacks_turn = m->head.verb == COMMIT_NOTHING && (flags & (HEAD_FIRST | claims_nothing)) &&
                    !is_batch_claim(m) && !m->adopts && workspace_owes_time(m->conn);
    if (!m->lacks_turn || !(flags & (HEAD_MAY_WAIT | claims_nothing))) return false;
    workspace_await_turn(m->conn);
    return true;
}

static void serve(struct conn *c, const struct request *rq, struct message *m)
{
    const struct served *known = find_served(m);
    enum commit_verb verb = m->head.verb;
    uint8_t reply_mode = c->session.reply_mode;
    bool is_new = verb == COMMIT_NOTHING && (m->head.flags & HEAD_FIRST);
    struct request as = *rq;
    as.spec = c->last_spec = serve__keyless;
    if ((m->head.flags & HEAD_IN_TXN) && m->layout != 0 && across_stops_read(c)) return;
    if (awaits_turn(m)) return;
    if (is_new && (m->head.flags & HEAD_MAY_WAIT) && order__postpones(c, &m->keys)) return;
    m->step.shards |= shard_bit_of(m->head.slot);
    if (!(m->head.flags & HEAD_IN_TXN))
        m->step.shards |= known != NULL ? known->shards : is_new ? 0 : shards_all();
    else if (txn_of(m) != NULL && txn_draft(txn_of(m)) != NULL)
        m->step.shards |= txn_draft(txn_of(m))->shards;
    m->step.writes = commit_has_answer(verb) || m->peers.len > 0;
    if (verb != COMMIT_NOTHING && !commit_has_answer(verb)) c->session.reply_mode = REPLY_OFF;
    (void)dispatch_step(c, &as, &m->step);
    c->session.reply_mode = reply_mode;
}

enum admission across_peer_command(struct conn *c, struct request *rq)
{
    if (rq->argc != 3 || !bytes_equal(rq->argv[0], BYTES_LIT("@PART"))) {
        rq->spec = bytes_is(rq->argv[0], "@OUTCOME") ? &outcome__command : wake__find(rq->argv[0]);
        return ADMISSION_RUN;
    }
    if (c->pends_count > 0) return conn_postpone(c, WAIT_ORDER);
    struct message m = {.step = {.run = run_step, .each_key = each_awaited_key},
                        .conn = c,
                        .body = rq->argv[2],
                        .keys.tag = MEM_CLUSTER,
                        .results.tag = MEM_REPLY};
    bool ok = READ_AS(m.head, rq->argv[1]);
    /* Until this node knows the caller's user, the peer has rights that the caller may lack. The
     * coordinator then names the user again, and resends. Verbs need no rights, and must be able to
     * finish a part in any case. */
    if (ok && m.head.verb == COMMIT_NOTHING && proxy__of(c)->peer.lacks_user)
        dispatch__reply_error(c, RESEND_USER_ERROR);
    else if (ok && m.head.slot < SLOT_COUNT && m.head.verb < COMMIT_VERBS &&
             (m.head.verb == COMMIT_NOTHING ? survey(&m) : are_slots(m.body)))
        serve(c, rq, &m);
    else
        dispatch__reply_error(
            c, "ERR Another node cannot read this transaction. Set `databases` alike on all nodes");
    if (c->waits & WAIT_KEY_LOCK) across_stats.waits++;
    buf_free(&m.keys);
    buf_free(&m.results);
    work_memory_release(&m.memory);
    return conn_is_postponed(c) ? ADMISSION_WAIT : ADMISSION_TAKEN;
}
