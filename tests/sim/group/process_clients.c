/* tests/sim/group/process_clients.c: the clients of one node, replacing node/core/conn.c and
 * node/requests/dispatch. A request goes through flow_admit() and runs on the shard of its key. Its reply
 * is a struct operation in conn.out, which goes through flow_commit_wait(). */
#include <stdio.h>

#include "cluster/topology/slotmap.h"
#include "node/core/commands.h"
#include "node/data/replication/group/flow_priv.h" /* lint: allow private-headers: the judge reads its state */
#include "node/requests/dispatch/barrier.h"
#include "shard/types/str.h"
#include "tests/sim/group/process_priv.h"

#define CLIENTS 6u
#define PIPELINE_MAX 4u
#define MAX_LAG_MS 300u
#define MAX_LAG_TEXT "300"
/* In runs with transactions, this key is written atomically together with TWIN_KEY. */
#define PAIRED_KEY 1u
#define TWIN_KEY HISTORY_KEYS

enum request_stage { REQUEST_NONE, REQUEST_RECEIVED, REQUEST_ADMITTED, REQUEST_RAN };
enum read_bound { BOUND_NONE, BOUND_LAG, BOUND_TOKEN, BOUND_COUNT };

static struct client {
    struct conn conn;
    enum request_stage stage;
    enum read_bound bound;
    bool writes, failed;
    struct operation op;
} clients[CLIENTS];
static uint32_t runnable[WORLD_SHARDS_MAX],
    dirty[WORLD_SHARDS_MAX]; /* For each worker, this has one bit per client. */
static struct db_key keys[HISTORY_KEYS + 1], large_key;
static struct buf reply_text;

/* ---- keys */

static struct shard *shard_of(const struct db_key *key)
{
    return &node.workers[slot_shard(key->slot, node.shards)]->shard;
}

static bool is_paired(uint16_t key)
{
    return key == PAIRED_KEY && this_node->world->has_transactions;
}

uint16_t clients_version(uint16_t key)
{
    char digits[NUM_I64_TEXT_MAX];
    const struct record *r = db_find(shard_of(&keys[key])->ks, &keys[key]);
    return r == NULL ? 0 : history_version_of(this_node->world, str_view(r, digits));
}

static void run_write(enum opcode opcode, const struct db_key *key, struct bytes value)
{
    const struct cmd_spec *spec = command_rows()[opcode];
    const struct bytes argv[] = {bytes_of(spec->name), key->name, value};
    const struct request rq = {
        .spec = spec, .argv = argv, .argc = value.len > 0 ? 3 : 2, .key = *key};
    struct reply reply = {.out = &reply_text, .proto = 2};
    struct slab *own = slab_use(shard_of(key)->slab);
    reply_text.len = 0;
    shard_run(shard_of(key), &rq, &reply);
    assert(!reply.errored);
    (void)slab_use(own);
}

/* Appends to both paired keys in one transaction, as a script over two slots does: on one thread,
 * while the other shards are paused. */
static void append_to_pair(struct bytes value)
{
    struct shard *both[] = {shard_of(&keys[PAIRED_KEY]), shard_of(&keys[TWIN_KEY])};
    uint32_t count = both[0] == both[1] ? 1 : 2;
    uint64_t txid = count > 1 ? node_txid(worker_self()) : 0;
    uint64_t mask = count > 1 ? 1u << both[0]->index | 1u << both[1]->index : 0;
    if (!barrier_begin(worker_self())) return;
    for (uint32_t i = 0; i < count; i++)
        shard_tx_begin(both[i], txid, mask);
    run_write(OP_APPEND, &keys[PAIRED_KEY], value);
    run_write(OP_APPEND, &keys[TWIN_KEY], value);
    for (uint32_t i = 0; i < count; i++) {
        shard_tx_end(both[i]);
        workers_write_log(both[i]);
    }
    barrier_end();
}

/* Writes a value that is larger than a replication message and than the backlog. */
static void write_large(void)
{
    static const uint8_t zeros[FLOW_BODY_MAX + 1];
    this_node->large_write_due = false;
    run_write(OP_SET, &large_key, bytes_view(zeros, sizeof zeros));
    run_write(OP_DEL, &large_key, bytes_of(""));
}

static void run_request(struct client *c)
{
    struct world *w = this_node->world;
    struct operation *op = &c->op;
    op->version = clients_version(op->key);
    op->on_partial_copy = flows.loading || promoted_while_loading;
    if (is_paired(op->key) && !op->on_partial_copy && op->version != clients_version(TWIN_KEY))
        history_violation(w, "half of a transaction is there");
    c->failed = c->writes && node.shared.refusing != 0;
    if (!c->writes || c->failed) return;
    if (this_node->large_write_due && shard_of(&large_key) == &worker_self()->shard) write_large();
    op->version = history_new_version(w, op->version);
    if (is_paired(op->key))
        append_to_pair(bytes_view(&op->version, sizeof op->version));
    else
        run_write(OP_APPEND, &keys[op->key], bytes_view(&op->version, sizeof op->version));
}

/* ---- Functions that node/data/replication/group calls */

static void schedule(const struct client *c, uint32_t worker)
{
    runnable[worker] |= 1u << c->conn.index;
    workers_wake(worker);
}

void worker_each_conn(struct worker *w, void (*fn)(struct conn *c, void *ctx), void *ctx)
{
    for (uint32_t i = w->index; i < CLIENTS; i += node.shards)
        if (!(clients[i].conn.flags & CONN_CLOSING)) fn(&clients[i].conn, ctx);
}

void conn__dirty(struct conn *c)
{
    dirty[c->worker->index] |= 1u << c->index;
}

void conn_resume(struct conn *c, uint32_t reasons)
{
    c->waits &= ~reasons;
    schedule(&clients[c->index], c->worker->index);
}

/* A request that is on its way to another shard still runs there. */
void conn_close_now(struct conn *c)
{
    flow_module.conn_closed(c);
    buf_free(&c->out);
    c->flags = CONN_CLOSING;
    c->waits = 0;
    c->session.readonly = false;
    if (clients[c->index].stage == REQUEST_RECEIVED) clients[c->index].stage = REQUEST_NONE;
}

/* ---- requests */

static void call(struct client *c, cmd_run_conn *run, const char *option, const char *value)
{
    const struct bytes argv[] = {bytes_of(""), bytes_of(option), bytes_of(value)};
    struct reply reply = {.out = &reply_text, .proto = 2};
    reply_text.len = 0;
    run(&(struct call){
        .argv = argv, .argc = *option != '\0' ? 3 : 1, .reply = &reply, .conn = &c->conn});
    c->failed = reply.errored;
}

static cmd_run_conn *command(const struct cmd_spec *rows, const char *name)
{
    while (strcmp(rows->name, name) != 0)
        rows++;
    return rows->run_conn;
}

static void take_token(struct client *c)
{
    struct history *h = &this_node->world->history;
    bool failed = c->failed;
    call(c, command(flow_cmds.rows[0].subs, "TOKEN"), "", "");
    c->failed = failed;
    buf_add_byte(&reply_text, 0);
    (void)sscanf((const char *)reply_text.data, "%*s %127s", h->token.text);
    memcpy(h->token.seen, h->seen, sizeof h->seen);
}

/* Sends READONLY with a random staleness bound, and returns the oldest version that a read may then
 * return. */
static uint16_t bound_read(struct client *c)
{
    static const char *const options[] = {"", "MAXLAG", "AFTER"};
    const struct world *w = this_node->world;
    call(c, command(flow_cmds.rows, "READONLY"), options[c->bound],
         c->bound == BOUND_LAG ? MAX_LAG_TEXT : w->history.token.text);
    if (c->failed || c->bound == BOUND_NONE) return 0;
    return c->bound == BOUND_LAG ? history_seen_ago(w, c->op.key, MAX_LAG_MS + WORLD_STEP_MS)
                                 : w->history.token.seen[c->op.key];
}

static void admit(struct worker *w, struct client *c)
{
    const struct history *h = &this_node->world->history;
    struct operation *op = &c->op;
    struct cmd_spec spec = *command_rows()[c->writes ? OP_APPEND : OP_NONE];
    c->conn.last_spec = command_rows()[OP_NONE];
    op->on_replica = w->map->groups[0].primary != w->map_me;
    op->floor = op->on_replica ? bound_read(c) : h->seen[op->key];
    op->floor_tenure = h->seen_tenure;
    op->tenure = flows.orders.history;
    if (is_paired(op->key) && !op->on_replica) spec.spread = SPREAD_SCRIPT;
    if (flow_admit(w, &c->conn, &(struct request){.spec = &spec, .key = keys[op->key]}) !=
        ADMISSION_RUN) {
        if (!(c->conn.waits & WAIT_PAUSE)) c->stage = REQUEST_NONE;
        return;
    }
    c->stage = REQUEST_ADMITTED;
    c->conn.pends_count++;
    w->outstanding++;
}

static void answer(struct worker *w, struct client *c)
{
    c->stage = REQUEST_NONE;
    c->conn.pends_count--;
    w->outstanding--;
    if (c->failed || (c->conn.flags & CONN_CLOSING)) return;
    buf_add(&c->conn.out, &c->op, sizeof c->op);
    conn__dirty(&c->conn);
}

/* Runs the request as far as this worker can, and then hands it to the next worker. */
static void advance(struct worker *w, struct client *c)
{
    uint32_t home = c->conn.worker->index;
    uint32_t owner = is_paired(c->op.key) ? home : shard_of(&keys[c->op.key])->index;
    if (c->stage == REQUEST_RECEIVED) admit(w, c);
    if (c->stage == REQUEST_ADMITTED && w->index == owner) {
        run_request(c);
        c->stage = REQUEST_RAN;
    }
    if (c->stage == REQUEST_RAN && w->index == home) answer(w, c);
    if (c->stage >= REQUEST_ADMITTED) schedule(c, c->stage == REQUEST_RAN ? home : owner);
}

void clients_run(struct worker *w)
{
    for (uint32_t *left = &runnable[w->index]; *left != 0; *left &= *left - 1)
        advance(w, &clients[__builtin_ctz(*left)]);
}

size_t conn_release_output(struct conn *c)
{
    return c->flags & CONN_COMMITS ? flow_commit_wait(c, c->out.len) : c->out.len;
}

static void flush(struct client *c)
{
    struct conn *conn = &c->conn;
    size_t open = conn_release_output(conn);
    for (size_t at = 0; at < open; at += sizeof(struct operation)) {
        struct operation op;
        memcpy(&op, conn->out.data + at, sizeof op);
        history_reply(this_node->world, &op);
        if (!op.on_replica && world_draw(this_node->world, 8) == 0) take_token(c);
    }
    if (open > 0) buf_consume(&conn->out, open);
    conn->out_begin += open;
}

void clients_flush(struct worker *w)
{
    for (uint32_t *left = &dirty[w->index]; *left != 0; *left &= *left - 1)
        flush(&clients[__builtin_ctz(*left)]);
}

/* Sends a random request. Low-numbered keys are picked often, so that commands conflict.
 * High-numbered keys are often missing. */
void clients_send(bool to_primary)
{
    struct world *w = this_node->world;
    if (world_draw(w, to_primary ? 2 : 16) != 0) return;
    struct client *c = &clients[world_draw(w, CLIENTS)];
    if (c->stage != REQUEST_NONE || c->conn.out.len == PIPELINE_MAX * sizeof c->op) return;
    c->conn.flags &= ~(uint32_t)CONN_CLOSING; /* The client reconnects. */
    c->stage = REQUEST_RECEIVED;
    c->writes = world_draw(w, w->faulty ? w->commands_per_write : 6) == 0;
    c->bound = (enum read_bound)world_draw(w, BOUND_COUNT);
    c->op.key = (uint16_t)world_draw(w, 1 + world_draw(w, HISTORY_KEYS));
    schedule(c, c->conn.worker->index);
}

void clients_open(void)
{
    static const char *const names[] = {"a",    "b",    "c", "d", "e", "f",   "g",
                                        "{a}1", "{c}1", "h", "i", "j", "mate"};
    for (uint32_t i = 0; i < COUNT_OF(keys); i++)
        keys[i] = db_key(0, bytes_of(names[i]));
    large_key = db_key(0, bytes_of("{a}large"));
    for (uint32_t i = 0; i < CLIENTS; i++)
        clients[i].conn = (struct conn){.worker = node.workers[i % node.shards], .index = i};
}

void clients_close(void)
{
    for (uint32_t i = 0; i < CLIENTS; i++)
        conn_close_now(&clients[i].conn);
    buf_free(&reply_text);
}
