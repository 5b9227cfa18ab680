/* Loads cold values before requests run, on the connection's worker. Before a connection's first
 * request in a batch, the keys of all its requests in that batch are looked up. The cold ones are
 * loaded and pinned together, so a pipeline's disk reads overlap. No request has begun
 * while the connection waits, so ordering, transactions and scripts are unaffected. This is only an
 * optimization: if a value is cold after all, the lookup reads it and blocks the shard. */
#include <errno.h>

#include "engines/queue/dead_letters.h"
#include "node/access/workspace/workspace.h"
#include "node/core/node.h"
#include "node/data/offload/offload_priv.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/dispatch/script.h"
#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/cmd/sort.h"
#include "shard/exec/engines.h"
#include "shard/exec/links.h"
#include "shard/types/cold.h"
#include "shard/types/engine_value.h"

#define RECHECK_MS 1u
/* A connection's pinned values are unpinned after this long if it waits for something else, such as
 * a pause. A blocked command needs them only for its first run. */
#define FETCH_MS_MAX 2000u
#define BLOCKED_MS_MAX 50u

/* A script that needs an undeclared key whose value is on disk is restarted at most this many
 * times. */
#define SCRIPT_WAITS_MAX 64u

#define TENANTS 16384u
#define PINNED_LIMITS 2u /* A workspace starts no fetch while it pins so many times its limit. */
#define PINNED_FREE_BYTES (4u << 20)
#define UNSEEN_BYTES (2u << 20) /* The charge for a value on a shard that is too busy to look. */

struct client {
    /* NULL once the connection has closed. This struct is freed when the shards have answered all
     * its fetches. */
    struct conn *conn;
    struct client *next;
    struct fetch *granted;
    uint32_t asking;
    uint64_t batch;      /* The last batch that was checked for cold keys. */
    uint64_t seen_until; /* The number of the last request that was checked for cold keys. */
    /* The number of a request that must be checked for cold keys again, with the later ones, when
     * it is next to run. 0 for none. */
    uint64_t put_off;
    uint64_t rechecked; /* The last request that was checked a second time. */
    uint64_t refused;   /* The request whose values do not fit into memory, plus one. */
    uint64_t granted_ms;
    _Atomic uint64_t request_bytes; /* See struct fetch. */
    /* The number of the last script request that was restarted. `script_waits` counts its
     * restarts. */
    uint64_t script;
    uint32_t script_waits;
    uint64_t tenant; /* The workspace that pays for its fetches. */
    bool is_active, waits_for_memory, waits_for_pins;
};

static struct client *client_of(struct conn *c)
{
    struct client *client = c->module[CONN_MODULE(offload)];
    if (client != NULL) return client;
    client = c->module[CONN_MODULE(offload)] = mem_zalloc(MEM_CONN, sizeof *client);
    client->conn = c;
    return client;
}

static void stall(struct worker *w, struct client *client)
{
    struct offload *o = offload_of(w);
    conn_postpone(client->conn, WAIT_DISK);
    if (client->is_active) return;
    client->is_active = true;
    client->next = o->active;
    o->active = client;
}

/* ---- What a workspace pins. Values stay pinned while their request waits for anything else, so
 * many connections, or one long pipeline, could load far more than fits. */

/* Indexed by the hash of a workspace, like the work budget's table. All other clients count as 0. */
static _Atomic uint64_t pinned_bytes[TENANTS];

static void charge(const struct client *client, uint64_t before, uint64_t now)
{
    pinned_bytes[client->tenant % TENANTS] += now - before;
}

static bool pins_too_much(uint64_t tenant)
{
    uint64_t bytes = pinned_bytes[tenant % TENANTS];
    if (likely(bytes < PINNED_FREE_BYTES)) return false;
    if (tenant == 0) return !headroom_has(headroom_reserve());
    uint64_t limit = account_limit(tenant);
    return limit != 0 &&
           (bytes / PINNED_LIMITS >= limit || !headroom_has(bytes + headroom_reserve()));
}

/* Returns the most that a cold value takes in memory. */
static uint64_t expected_bytes(struct worker *w, uint32_t shard, const struct db_key *key)
{
    if (shard != w->index && !borrow__take(w, shard)) return UNSEEN_BYTES;
    const struct record *r = db_peek(node.workers[shard]->shard.ks, key);
    return r != NULL && record_is_cold(r) ? cold_loaded_bytes(r) : 0;
}

/* ---- finding the cold keys */

struct survey {
    struct client *client;
    struct fetch *fetches; /* The fetches being built, at most one per shard. */
    uint64_t request;
};

static bool may_be_cold(struct worker *w, uint32_t shard, const struct db_key *key)
{
    struct tier *tier = offload_of(node.workers[shard])->tier;
    if (shard == w->index || borrow__take(w, shard)) return tier_find_cold(tier, key) != NULL;
    return !tier_seems_resident(tier, key);
}

static void add_to_fetch(struct survey *s, uint32_t shard, const struct db_key *key)
{
    const struct conn *c = s->client->conn;
    struct fetch **link = &s->fetches;
    while (*link != NULL && (*link)->shard != shard)
        link = &(*link)->next;
    if (*link == NULL) {
        *link = fetch__new(s->client, c->worker->index, shard, c->commands);
        (*link)->is_bound = workspace_is_bound(c);
        (*link)->request_bytes = &s->client->request_bytes;
    }
    if ((*link)->is_bound) (*link)->charged_bytes += expected_bytes(c->worker, shard, key);
    fetch__add(*link, key, s->request);
}

/* A request that has pinned nothing yet may have to wait instead, and is then checked again. */
static void send_fetches(const struct survey *s)
{
    struct client *client = s->client;
    if (s->fetches == NULL) return;
    if (client->granted == NULL && client->asking == 0)
        client->tenant = client->conn->unread.tenant;
    bool has_begun = client->granted != NULL && client->granted->first == client->conn->commands;
    if (!has_begun && client->asking == 0) client->request_bytes = 0;
    client->waits_for_pins = !has_begun && pins_too_much(client->tenant);
    client->waits_for_memory |= client->waits_for_pins;
    if (client->waits_for_pins) client->seen_until = 0;
    for (struct fetch *fetch = s->fetches, *next; fetch != NULL; fetch = next) {
        next = fetch->next;
        if (client->waits_for_pins) {
            fetch__end(fetch);
            continue;
        }
        client->asking++;
        charge(client, 0, fetch->charged_bytes);
        fetch__ask(fetch);
    }
}

static void survey_key(struct conn *c, struct survey *s, const struct db_key *key, bool reads)
{
    struct worker *w = c->worker;
    uint32_t shard = slot_shard(key->slot, w->shard.count);
    /* All shards have the same definitions, so this shard's engines can answer for any key. */
    if (!reads && !engines_need_value(&w->shard, key)) return;
    if (!may_be_cold(w, shard, key)) {
        stat_bump(&offload_of(w)->memory_hits, 1);
        return;
    }
    add_to_fetch(s, shard, key);
}

/* Arranges for the request to be checked for cold keys again when it is next to run. */
static void look_again(const struct survey *s)
{
    struct client *client = s->client;
    if (client->put_off == 0 || s->request < client->put_off) client->put_off = s->request;
}

struct sort_survey {
    struct sort_ahead ahead;
    struct survey *survey;
    uint8_t db;
    bool met_cold;
};

static const struct record *peek_for_sort(struct sort_ahead *ahead, struct bytes name)
{
    struct sort_survey *sort = container_of(ahead, struct sort_survey, ahead);
    struct conn *c = sort->survey->client->conn;
    struct db_key key = db_key(sort->db, name);
    uint32_t shard = slot_shard(key.slot, c->worker->shard.count);
    survey_key(c, sort->survey, &key, true);
    if (shard == c->worker->index || borrow__take(c->worker, shard)) {
        const struct record *r = db_peek(node.workers[shard]->shard.ks, &key);
        if (r == NULL || !record_is_cold(r)) return r;
        sort->met_cold = true;
    }
    ahead->has_missed = true;
    return NULL;
}

static void survey_sort(struct survey *s, const struct request *rq, uint8_t db,
                        const struct record *r)
{
    struct worker *w = s->client->conn->worker;
    struct sort_survey sort = {.ahead = {.peek = peek_for_sort,
                                         .arena = &w->args,
                                         .now_ms = reactor_now_ms(&w->shard.reactor)},
                               .survey = s,
                               .db = db};
    sort_look_ahead(rq->argv, rq->argc, r, &sort.ahead);
    /* Check again only if the look-ahead stopped at a cold value. If it stopped at a busy shard,
     * that shard may stay busy, so do not wait for it. */
    if (sort.ahead.is_unfinished && sort.met_cold) look_again(s);
}

/* Finds the cold keys that a value refers to: those formed by SORT's patterns, and the other end of
 * a time series' compaction rule. If the value itself is on disk, it is examined again once it has
 * been loaded. A value on a busy shard cannot be read from here, so the command itself loads the
 * keys that it refers to. */
static void survey_named_keys(struct survey *s, const struct request *rq, const struct db_key *key)
{
    struct client *client = s->client;
    struct worker *w = client->conn->worker;
    uint32_t shard = slot_shard(key->slot, w->shard.count);
    if (shard != w->index && !borrow__take(w, shard)) return;
    const struct record *r = db_peek(node.workers[shard]->shard.ks, key);
    struct bytes name;
    if (r == NULL) return;
    if (record_is_cold(r)) {
        look_again(s);
    } else if (!(rq->spec->flags & CMD_LINKED)) {
        survey_sort(s, rq, key->db, r);
    } else if (record_is_engine(r) && engine_value_of(r)->type->link != NULL) {
        const struct engine_value *v = engine_value_of(r);
        for (uint32_t i = 0; v->type->link(v, i, &name); i++) {
            struct db_key other = db_key(key->db, scope_add(scope_of(key->name), name, &w->args));
            survey_key(client->conn, s, &other, true);
        }
    }
}

/* Adds a queue's dead-letter key to the keys to load. Commands that push, take or acknowledge
 * messages never read that key, and are skipped. */
static void survey_dead_letters(struct survey *s, const struct cmd_spec *spec,
                                const struct db_key *queue)
{
    struct conn *c = s->client->conn;
    struct db_key dead;
    uint32_t shard = slot_shard(queue->slot, c->worker->shard.count);
    if ((spec->flags & (CMD_DENYOOM | CMD_BLOCKING | CMD_SHRINKS)) ||
        (shard != c->worker->index && !borrow__take(c->worker, shard)))
        return;
    const struct record *r = db_peek(node.workers[shard]->shard.ks, queue);
    if (r == NULL || record_type(r) != queue_type.id) return;
    struct exec x = {.key = *queue, .scratch = &c->worker->args};
    if (queue_dead_key(&x, queue->name, &dead)) survey_key(c, s, &dead, true);
}

static void survey_request(struct conn *c, const struct request *rq, uint8_t db, struct survey *s)
{
    struct worker *w = c->worker;
    bool reads = (c->flags & CONN_TXN) || spec_reads_values(rq->spec, rq->argv, rq->argc);
    if (!reads && (w->shard.engines_listen == 0 || !(rq->spec->flags & CMD_WRITE))) return;
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    for (uint32_t i = 0; i < count; i++) {
        struct bytes name = rq->argv[at[i]];
        bool routed = (int32_t)at[i] == rq->spec->keys.first && rq->key.name.data == name.data;
        struct db_key key = routed ? rq->key : db_key(db, name);
        key.db = db;
        survey_key(c, s, &key, reads);
        if (rq->spec->acl & ACL_STREAM) survey_dead_letters(s, rq->spec, &key);
        if (reads && (links_are_followed(rq->spec, rq->argv, rq->argc) ||
                      (i == 0 && rq->spec->any_key != NULL &&
                       sort_has_patterns(rq->spec, rq->argv, rq->argc))))
            survey_named_keys(s, rq, &key);
    }
}

static void survey_queued(struct conn *c, const struct request *rq, void *ctx)
{
    survey_request(c, rq, rq->key.db, ctx);
}

/* True if looking ahead is safe for this request. A connection command such as SELECT may change
 * what later keys mean. */
static bool is_plain(const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    return rq->argc > 0 && spec != NULL && spec->spread != SPREAD_CONN &&
           rq->argc >= (uint32_t)(spec->arity < 0 ? -spec->arity : spec->arity);
}

/* Returns the request after rq in the batch, if it belongs to c and may be checked now. */
static const struct request *next_of(const struct conn *c, const struct request *rq)
{
    const struct worker *w = c->worker;
    size_t at = ((uintptr_t)rq - (uintptr_t)w->batch) / sizeof *w->batch + 1;
    if (at >= w->batch_count || w->batch[at].conn != c) return NULL;
    /* In a workspace, a request's keys get their prefix only when it is next to run, so looking
     * ahead is impossible. */
    if (workspace_is_bound(c)) return NULL;
    return is_plain(rq) && is_plain(&w->batch[at].rq) ? &w->batch[at].rq : NULL;
}

static void fetch_cold_keys(struct client *client, const struct request *rq)
{
    struct conn *c = client->conn;
    struct survey s = {.client = client, .request = c->commands};
    for (; rq != NULL; rq = next_of(c, rq), s.request++) {
        if (s.request <= client->seen_until) continue;
        client->seen_until = s.request;
        if (rq->spec->spread == SPREAD_CONN) multi_each_of_exec(c, rq, survey_queued, &s);
        survey_request(c, rq, c->session.db, &s);
    }
    send_fetches(&s);
}

/* ---- Keys that a script has not declared */

static bool may_restart(struct client *client)
{
    if (client->script != client->conn->commands) client->script_waits = 0;
    client->script = client->conn->commands;
    return ++client->script_waits <= SCRIPT_WAITS_MAX;
}

static bool fetch_for_script(struct conn *c, struct shard *sh, const struct request *rq)
{
    struct survey s = {.client = NULL};
    bool reads = spec_reads_values(rq->spec, rq->argv, rq->argc);
    uint32_t *at = arena_alloc(&sh->scratch, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    for (uint32_t i = 0; i < count; i++) {
        struct db_key key = db_key(rq->key.db, rq->argv[at[i]]);
        uint32_t shard = slot_shard(key.slot, sh->count);
        if (!reads && !((rq->spec->flags & CMD_WRITE) && engines_need_value(sh, &key))) continue;
        if (tier_find_cold(offload_of(node.workers[shard])->tier, &key) == NULL) continue;
        if (c == NULL) return true;
        if (s.client == NULL) {
            s = (struct survey){.client = client_of(c), .request = c->commands};
            if (!may_restart(s.client)) return false;
        }
        add_to_fetch(&s, shard, &key);
    }
    if (s.client == NULL) return false;
    send_fetches(&s);
    stall(c->worker, s.client);
    return true;
}

/* ---- The admission step, which stalls a request until its values are loaded */

static void note_flags(struct conn *c, const struct request *rq, void *ctx)
{
    (void)c;
    *(bool *)ctx |= (rq->spec->flags & CMD_DENYOOM) ||
                    (rq->spec->spread == SPREAD_SCRIPT && !(rq->spec->flags & CMD_READONLY));
}

static bool may_need_memory(struct conn *c, const struct request *rq)
{
    bool needs = false;
    note_flags(c, rq, &needs);
    multi_each_of_exec(c, rq, note_flags, &needs);
    return needs;
}

/* True if the request's value went to disk while the connection waited for other values. */
static bool went_cold(struct worker *w, const struct client *client, const struct request *rq)
{
    const struct conn *c = client->conn;
    int32_t first = rq->spec->keys.first;
    if (client->granted == NULL || c->commands == client->rechecked) return false;
    if (first <= 0 || (uint32_t)first >= rq->argc ||
        slot_shard(rq->key.slot, w->shard.count) != w->index)
        return false;
    struct db_key key = rq->key;
    key.db = c->session.db;
    return spec_reads_values(rq->spec, rq->argv, rq->argc) &&
           tier_find_cold(offload_of(w)->tier, &key) != NULL;
}

static enum admission admit(struct conn *c, struct request *rq)
{
    struct worker *w = c->worker;
    struct offload *o = offload_of(w);
    if ((c->flags & CONN_MULTI) && !(rq->spec->flags & CMD_AT_ONCE)) return ADMISSION_RUN;
    struct client *client = client_of(c);
    if (unlikely(client->refused == c->commands + 1)) {
        client->refused = client->seen_until = 0;
        return dispatch_refuse(c, rq, ERR_BUDGET);
    }
    /* Writes wait while offloading lags. A client with pinned values does not wait, because those
     * values may be what fills the memory. */
    if (tier_is_behind(o->tier) && client->granted == NULL && may_need_memory(c, rq)) {
        client->waits_for_memory = true;
        /* More values are offloaded during the wait, so check all keys again afterwards. */
        client->seen_until = 0;
        stat_bump(&o->write_waits, 1);
        stall(w, client);
        return ADMISSION_WAIT;
    }
    if ((client->put_off != 0 && c->commands >= client->put_off) || went_cold(w, client, rq)) {
        client->seen_until = client->put_off = 0;
        client->rechecked = c->commands;
    }
    if (client->batch == w->batch_id && c->commands <= client->seen_until) return ADMISSION_RUN;
    client->batch = w->batch_id;
    fetch_cold_keys(client, rq);
    if (client->asking == 0 && !client->waits_for_pins) return ADMISSION_RUN;
    stall(w, client);
    return ADMISSION_WAIT;
}

void offload__granted(struct fetch *fetch)
{
    struct client *client = fetch->client;
    if (fetch->put_off != 0) {
        fetch->last = fetch->put_off - 1;
        if (client->put_off == 0 || fetch->put_off < client->put_off)
            client->put_off = fetch->put_off;
    }
    charge(client, fetch->charged_bytes, fetch->loaded_bytes);
    fetch->charged_bytes = fetch->loaded_bytes;
    if (fetch->is_too_large) client->refused = fetch->first + 1;
    fetch->next = client->granted;
    client->granted = fetch;
    if (--client->asking > 0 || client->conn == NULL) return;
    client->granted_ms = reactor_mono_ms(&client->conn->worker->shard.reactor);
    conn_resume(client->conn, WAIT_DISK);
}

/* ---- Ending fetches, which unpins their values */

static void end_fetches(struct client *client, uint64_t now_ms)
{
    const struct conn *c = client->conn;
    uint64_t most_ms = c != NULL && (c->waits & WAIT_BLOCKED) ? BLOCKED_MS_MAX : FETCH_MS_MAX;
    bool all = c == NULL || (client->asking == 0 && now_ms > client->granted_ms + most_ms);
    if (all && client->granted != NULL) client->seen_until = 0;
    for (struct fetch **link = &client->granted, *fetch; (fetch = *link) != NULL;) {
        /* Unpin the values once all requests that need them have run. Requests still in flight on
         * other shards are the latest ones. Replies queued after them share placeholders, so allow
         * for BATCH_MAX more. */
        if (all ||
            c->commands >= fetch->last + (c->pends_count == 0 ? 0 : c->pends_count + BATCH_MAX)) {
            *link = fetch->next;
            charge(client, fetch->charged_bytes, 0);
            fetch__end(fetch);
        } else {
            link = &fetch->next;
        }
    }
}

static void iteration_end(struct worker *w)
{
    struct offload *o = offload_of(w);
    struct reactor *r = &w->shard.reactor;
    for (struct client **link = &o->active, *client; (client = *link) != NULL;) {
        end_fetches(client, reactor_mono_ms(r));
        if (client->waits_for_memory && !timer_armed(&o->recheck))
            reactor_arm(r, &o->recheck, RECHECK_MS);
        if (client->waits_for_memory || client->asking > 0 || client->granted != NULL) {
            link = &client->next;
            continue;
        }
        *link = client->next;
        client->is_active = false;
        if (client->conn == NULL) mem_free(MEM_CONN, client, sizeof *client);
    }
}

static void go_on(struct worker *w)
{
    struct offload *o = offload_of(w);
    tier_poll(o->tier);
    fetch__take_all(w);
    if (tier_is_behind(o->tier)) return;
    for (struct client *client = o->active; client != NULL; client = client->next) {
        if (!client->waits_for_memory) continue;
        if (client->waits_for_pins && pins_too_much(client->tenant)) continue;
        client->waits_for_memory = client->waits_for_pins = false;
        if (client->conn != NULL) conn_resume(client->conn, WAIT_DISK);
    }
}

static bool pending(const struct worker *w)
{
    return inbox_pending(&offload_of(w)->fetches) || tier_pending(offload_of(w)->tier);
}

static void conn_closed(struct conn *c)
{
    struct client *client = c->module[CONN_MODULE(offload)];
    if (client == NULL) return;
    c->module[CONN_MODULE(offload)] = NULL;
    client->conn = NULL;
    if (!client->is_active) mem_free(MEM_CONN, client, sizeof *client);
}

static bool conn_may_move(struct conn *c)
{
    const struct client *client = c->module[CONN_MODULE(offload)];
    if (client->is_active) return false;
    conn_closed(c);
    return true;
}

/* Another shard may have freed memory, so cause a loop iteration. The iteration checks memory
 * and arms the timer again. */
static void on_recheck(struct timer *t)
{
    (void)t;
    io_wake(worker_self()->shard.io);
}

/* ---- Switching offload on, at startup or later */

static bool open_tier(struct worker *w)
{
    if (!tier_settings.in_use) return true;
    offload_of(w)->recheck.fire = on_recheck;
    offload_of(w)->tier = tier_open(&w->shard);
    return true;
}

static bool init(void)
{
    if (!tier_settings.enabled || tier_can_use(tier_settings.dir)) return true;
    log_warning("offload",
                "cannot create a file in disk-offload-dir '%s{dir}': %s{reason}. Name a directory "
                "that this user can write to",
                tier_settings.dir[0] != '\0' ? tier_settings.dir : ".", strerror(errno));
    return false;
}

static void mark_conn(struct conn *c, void *unused)
{
    (void)unused;
    c->flags |= CONN_OFFLOADS;
}

void offload__apply_switch(void)
{
    if (!tier_settings.enabled || tier_settings.in_use) return;
    script_fetch_values(fetch_for_script);
    tier_settings.in_use = true;
    if (worker_is_self(NULL)) return; /* At startup, each worker opens its own tier. */
    assert(workers_are_paused());
    for (uint32_t i = 0; i < node.shards; i++) {
        (void)open_tier(node.workers[i]);
        worker_each_conn(node.workers[i], mark_conn, NULL);
    }
    modules_list_steps();
}

const struct worker_module offload_module = {.state_bytes = sizeof(struct offload),
                                             .only_if = &tier_settings.in_use,
                                             .init = init,
                                             .open = open_tier,
                                             .go_on = go_on,
                                             .iteration_end = iteration_end,
                                             .pending = pending,
                                             .conn_closed = conn_closed,
                                             .conn_may_move = conn_may_move,
                                             .admit[ADMIT_OFFLOAD] = admit};
