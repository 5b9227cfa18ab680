/* TXN BEGIN WITHID, and the commands that take its id, on the client's worker. An id names the member and
 * the worker that have the transaction. Another member gets the errand from this node's own connection, as
 * "TXN DO @ order text", and wraps the reply in a string. */
#include <inttypes.h>
#include <stdio.h>

#include "cluster/topology/slotmap.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/requests/txn/named.h"
#include "shard/base/memory/budget.h"
#include "shard/exec/reply_room.h"

#define RELAY_MS 120000u /* The link notices a dead member much sooner. */
#define MEMBER_BYTES 6u
#define ID_DIGITS (2 * MEMBER_BYTES + 2 + 12 + 16) /* The member, the worker and the key. */

#define MISSED NAMED_CONFLICT("a TXN DO of this connection was refused, or has not arrived")
#define NOT_REACHED NAMED_CONFLICT("the node that has this transaction does not answer")
#define END_NOT_REACHED                                                                            \
    "-IOERR the node that has this transaction does not answer, so its outcome is unknown. Send "  \
    "this command again\r\n"
#define OF_CONNECTION                                                                              \
    "-EXECABORT TXN DO cannot run a command that is about a connection or a transaction. Nothing " \
    "was committed: send that command by itself\r\n"

struct sender *named__sender(struct conn *c)
{
    void **state = &c->module[CONN_MODULE(named_txn)];
    return *state != NULL ? *state : (*state = mem_zalloc(MEM_CONN, sizeof(struct sender)));
}

static void note_miss(struct conn *c)
{
    named__sender(c)->misses++;
    named__sender(c)->must_not_commit = true;
}

/* ---- Ids */

static uint64_t member_number(const struct worker *w, uint32_t member)
{
    uint64_t number = 0;
    for (uint32_t i = 0; w->map != NULL && i < MEMBER_BYTES; i++)
        number = number << 8 | w->map->nodes[member].info.id.bytes[i];
    return number;
}

void named__run_begin(struct call *call, bool read_committed)
{
    struct conn *c = call_conn(call);
    struct stream_id key;
    char id[ID_DIGITS + 8];
    const char *error = named__begin(c, read_committed, &key);
    if (error != NULL) {
        reply_error(call->reply, error);
        return;
    }
    (void)snprintf(id, sizeof id, "%012" PRIx64 "%02x%012" PRIx64 "%016" PRIx64,
                   member_number(c->worker, c->worker->map_me), (uint8_t)c->worker->index, key.ms,
                   key.seq);
    reply_bulk_text(call->reply, id);
}

static uint64_t take_hex(const uint8_t **at, uint32_t digits)
{
    uint64_t number = 0;
    while (digits-- > 0)
        number = number << 4 | (uint64_t)byte_hex_value(*(*at)++);
    return number;
}

/* Parses "id" or "id/step". A malformed step is one that never comes, so that it ends the transaction. */
static bool parse_id(struct bytes text, struct order *o, uint64_t *member_out)
{
    uint64_t step = 0;
    if (text.len < ID_DIGITS) return false;
    for (uint32_t i = 0; i < ID_DIGITS; i++)
        if (byte_hex_value(text.data[i]) < 0) return false;
    const uint8_t *at = text.data;
    *member_out = take_hex(&at, 2 * MEMBER_BYTES);
    o->worker = (uint8_t)take_hex(&at, 2);
    o->key.ms = take_hex(&at, 12);
    o->key.seq = take_hex(&at, 16);
    if (text.len == ID_DIGITS) return true;
    bool has_step = num_parse_u64(bytes_view(at + 1, text.len - ID_DIGITS - 1), &step);
    o->step = has_step && step > 0 && step < UINT32_MAX ? (uint32_t)step : UINT32_MAX;
    return *at == '/';
}

/* ---- Sending errands */

void named__come_home(struct errand *e)
{
    struct conn *c = e->conn;
    if (e->caller != NULL) one_address.caller_free(e->caller);
    if (c != NULL) {
        struct buf wrapped = {.tag = MEM_REPLY};
        named__sender(c)->out = NULL;
        if (e->is_lost && e->order.verb == VERB_DO) note_miss(c);
        if (e->is_relayed)
            reply_bulk(&(struct reply){.out = &wrapped, .proto = 2}, buf_bytes(&e->text));
        conn_answer_from(c, e->pend, e->is_relayed ? &wrapped : &e->text);
        buf_free(&wrapped);
    }
    named__of(e->home)->errands_out--;
    buf_free(&e->text);
    mem_free(MEM_CONN, e, sizeof *e);
}

static void hear_member(void *errand, struct bytes reply)
{
    struct errand *e = errand;
    e->is_lost = !bytes_begins(reply, "$");
    if (e->is_lost) {
        reply = e->order.verb == VERB_DO ? BYTES_LIT(NOT_REACHED) : BYTES_LIT(END_NOT_REACHED);
    } else {
        const uint8_t *text = (const uint8_t *)memchr(reply.data, '\n', reply.len) + 1;
        reply = bytes_view(text, reply.len - (size_t)(text - reply.data) - 2);
    }
    e->text.len = 0;
    buf_add_bytes(&e->text, reply);
    e->is_answered = true;
    named__post(e->home, e);
}

/* Takes `text`. The connection's later requests wait for the reply. */
static struct errand *new_errand(struct conn *c, const struct order *o, struct buf text)
{
    struct errand *e = mem_alloc(MEM_CONN, sizeof *e);
    *e = (struct errand){
        .order = *o, .text = text, .home = c->worker, .conn = c, .pend = conn_pend(c)};
    assert(named__sender(c)->out == NULL);
    named__sender(c)->out = e;
    named__of(c->worker)->errands_out++;
    conn_wait(c, WAIT_ORDER);
    return e;
}

static void relay(struct errand *e, struct topo_id to)
{
    const struct bytes argv[] = {BYTES_LIT("TXN"), BYTES_LIT("DO"), BYTES_LIT("@"),
                                 bytes_view(&e->order, sizeof e->order), buf_bytes(&e->text)};
    e->caller = one_address.caller_new(e->home);
    one_address.call(e->caller, to, argv, COUNT_OF(argv), RELAY_MS, hear_member, e);
}

static void take_relayed(struct call *call)
{
    struct order o;
    struct buf text = {.tag = MEM_CONN};
    memcpy(&o, call->argv[3].data, sizeof o);
    if (o.worker >= node.shards) {
        reply_bulk(call->reply, BYTES_LIT(NAMED_UNKNOWN));
        return;
    }
    buf_add_bytes(&text, call->argv[4]);
    struct errand *e = new_errand(call_conn(call), &o, text);
    e->is_relayed = true;
    named__post(node.workers[o.worker], e);
}

/* Returns the member's index, or SLOTMAP_NONE. An id from before CLUSTER ENABLE names none, and is this
 * node's. */
static uint32_t find_member(const struct worker *w, uint64_t number)
{
    if (number == 0) return w->map_me;
    for (uint32_t i = 0; w->map != NULL && i < w->map->nodes_count; i++)
        if (member_number(w, i) == number) return i;
    return SLOTMAP_NONE;
}

/* Takes `text`. */
static void send(struct call *call, struct bytes id, struct order o, struct buf text)
{
    struct conn *c = call_conn(call);
    struct worker *w = c->worker;
    uint64_t number = 0;
    bool is_id = parse_id(id, &o, &number);
    uint32_t member = find_member(w, number);
    bool is_here = w->map == NULL ? number == 0 : member == w->map_me;
    if (!is_id || (is_here ? o.worker >= node.shards : member == SLOTMAP_NONE)) {
        reply_errorf(call->reply, "%.*s", (int)sizeof NAMED_UNKNOWN - 4, &NAMED_UNKNOWN[1]);
        buf_free(&text);
        return;
    }
    o.owner = named__owner(c);
    o.sender = c->id + (named__sender(c)->misses << 53);
    o.proto = c->session.proto;
    if (o.verb == VERB_COMMIT && w->map != NULL) one_address.note_writes_anywhere(c);
    struct errand *e = new_errand(c, &o, text);
    if (is_here)
        named__post(node.workers[o.worker], e);
    else
        relay(e, w->map->nodes[member].info.id);
}

static void fail(struct call *call, struct bytes id, struct bytes error)
{
    struct buf text = {.tag = MEM_CONN};
    buf_add_bytes(&text, error);
    send(call, id, (struct order){.verb = VERB_FAIL}, text);
}

static bool is_refused_in_multi(struct call *call)
{
    bool is_inside = call_conn(call)->flags & CONN_MULTI;
    if (is_inside) reply_error(call->reply, "ERR cannot use TXN while in MULTI block");
    return is_inside;
}

static const struct cmd_spec *spec_of(const struct bytes *argv, uint32_t argc)
{
    const struct cmd_spec *spec = commands_find(argv[0]);
    return spec != NULL && spec->subs != NULL && argc > 1 ? commands_find_sub(spec, argv[1]) : spec;
}

void named__run_do(struct call *call)
{
    struct conn *c = call_conn(call);
    struct buf text = {.tag = MEM_CONN};
    size_t bytes = 16;
    if (conn_is_peer(c) && c->session.user == ACL_PEER && call->argc == 5 &&
        call->argv[3].len == sizeof(struct order)) {
        take_relayed(call);
        return;
    }
    if (is_refused_in_multi(call)) return;
    const struct cmd_spec *spec = spec_of(call->argv + 3, call->argc - 3);
    for (uint32_t i = 3; i < call->argc; i++)
        bytes += reply_bulk_bytes(call->argv[i].len);
    if (spec != NULL && spec->script == IN_SCRIPT_REFUSED &&
        (spec->txn == IN_TXN_PLAIN || spec->txn == IN_TXN_NESTED)) {
        fail(call, call->argv[2], BYTES_LIT(OF_CONNECTION));
    } else if (!conn__try_room(c, &text, bytes)) {
        fail(call, call->argv[2], BYTES_LIT("-" ERR_BUDGET "\r\n"));
    } else {
        bool writes = spec != NULL && (spec->flags & (CMD_WRITE | CMD_MAY_REPLICATE | CMD_PUBSUB));
        resp_write_command(&text, call->argv + 3, call->argc - 3);
        send(call, call->argv[2], (struct order){.verb = VERB_DO, .writes = writes}, text);
    }
}

void named__run_end(struct call *call, enum verb verb)
{
    struct sender *s = named__sender(call_conn(call));
    struct bytes id = call->argv[call->argc - 1];
    struct buf text = {.tag = MEM_CONN};
    if (is_refused_in_multi(call)) return;
    /* A numbered COMMIT shows by itself whether a request is missing. */
    bool may_lack_one = s->must_not_commit && id.len == ID_DIGITS;
    s->must_not_commit = false;
    if (verb == VERB_COMMIT && may_lack_one) {
        fail(call, id, BYTES_LIT(MISSED));
        return;
    }
    resp_write_command(&text, call->argv, call->argc - 1);
    send(call, id, (struct order){.verb = (uint8_t)verb}, text);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static void conn_refused(struct conn *c, const struct cmd_spec *spec)
{
    if (spec != NULL && spec->run_conn == named__run_do) note_miss(c);
}

static void conn_closed(struct conn *c)
{
    struct sender *s = c->module[CONN_MODULE(named_txn)];
    if (s == NULL) return;
    if (s->out != NULL) s->out->conn = NULL;
    c->module[CONN_MODULE(named_txn)] = NULL;
    if (s->cost != NULL) mem_free(MEM_CONN, s->cost, sizeof *s->cost);
    mem_free(MEM_CONN, s, sizeof *s);
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    const struct sender *s = c->module[CONN_MODULE(named_txn)];
    t->runs_elsewhere |= s != NULL && s->out != NULL;
}

static bool may_move(struct conn *c)
{
    return named__sender(c)->out == NULL;
}

static bool has_pending_work(const struct worker *w)
{
    return named__of(w)->errands_out > 0;
}

const struct worker_module named_txn_module = {.state_bytes = sizeof(struct all_named),
                                               .on_demand = true,
                                               .open = named__open,
                                               .go_on = named__go_on,
                                               .pending = named__pending,
                                               .cron = named__cron,
                                               .close = named__close,
                                               .conn_refused = conn_refused,
                                               .conn_closed = conn_closed,
                                               .conn_describe = describe,
                                               .conn_may_move = may_move,
                                               .has_pending_work = has_pending_work};
