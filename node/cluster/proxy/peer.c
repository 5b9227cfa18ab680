/* node/cluster/proxy/peer.c: the far end of an upstream, on the worker that accepted it. A peer is an
 * ordinary connection that stands in for the client: it has the same user, workspace, options, name and
 * address, so its requests are admitted, run and logged like the client's own. Once it has refused a request it
 * is fenced: it refuses all later ones until @RESUME, so that a pipeline cannot run out of
 * order. It has these extra commands:
 *
 *   @SESSION proto options durability layout user rules [workspace prefix]
 *                   sets how the following requests run; no reply. `options` has session.access in
 *                   its first byte, the database in its second, enum session_option in its third,
 *                   and session.trigger_depth in its fourth.
 *                   `rules` is empty.
 *   @CALLER address name id   says who the client is; no reply
 *   @TRACK …        sets the client's CLIENT TRACKING (node/requests/pubsub/tracking.h); no reply
 *   @LEARN text     makes a script known by its hash; no reply
 *   @TXN, @JOIN     TXN BEGIN, which is never refused; the second has no reply
 *   @ABORT          TXN ABORT; no reply
 *   @FLUSHED prefix drops the indexes and dictionaries that go with a flush
 *   @AUDIENCE kind channel   counts the subscribers who hear a message
 *   @PATTERNS       lists the patterns that have subscribers
 *   @TICKET, @RECEIPT   see inquiry.c
 *   @OUTCOME id     see node/cluster/across/outcome.c
 *   @PASS           passes on the baton of a wake-up (node/cluster/across/wake.c); no reply
 *   @NOP            replies as PING does
 *   @RESUME         lifts the fence; no reply
 *   @UNWATCH        UNWATCH without an ACL check; no reply
 *   @ASKING         ASKING without an ACL check
 *   @DBSIZE         counts the keys in this node's own slots
 *   @ASK request    sends a search request to all shards and returns their answers
 *   @ASKONE request the same if this group has all keys of the index; otherwise an empty array
 *   @CLOCK time     the same for one round of TEMPORAL.SNAPSHOT_AT
 *   @SERIES request the same for a time-series query by labels
 *   @LINKS request  the same for the edges that a search follows
 *
 * For a query inside a TXN, @ASK, @SERIES and @LINKS have another argument (node/cluster/across/txn.c). */
#include <pthread.h>
#include <stdio.h>

#include "engines/workspace/workspace.h"
#include "node/access/acl/acl.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/catalog/catalog.h"
#include "node/cluster/proxy/proxy_priv.h"
#include "node/core/commands.h"
#include "node/data/replication/group/client.h"
#include "node/operator/admin/client.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/pubsub/channels.h"
#include "node/requests/pubsub/tracking.h"
#include "node/requests/queue/trigger.h"
#include "node/requests/txn/txn.h"
#include "shard/base/crc.h"

#define CALLER_NAME_BYTES_MAX 1024u /* The slow log keeps no more either. */

static void begin(struct conn *c)
{
    c->session.user = ACL_PEER;
    c->session.authenticated = true;
    (void)proxy__client(c);
    c->flags |= CONN_PEER;
}

uint64_t peer__layout(const struct slotmap *m)
{
    uint64_t sum = 0;
    EACH_OWNER (g, m) {
        sum = crc64(sum, &m->nodes[g->primary].info.id, sizeof(struct topo_id));
        sum = crc64(sum, m->ranges + g->first_range, g->ranges_count * sizeof *m->ranges);
    }
    return (sum >> 1 | 1) ^ m->rules_version << 1;
}

bool peer__layout_held(struct call *c)
{
    const struct conn *conn = call_conn(c);
    bool held = conn != NULL && conn_is_peer(conn) &&
                proxy__of(conn)->peer.layout == peer__layout(conn->worker->map);
    if (!held) reply_error(c->reply, RESEND_ERROR);
    return held;
}

static void unblock(struct conn *c, bool by_error)
{
    proxy__of(c)->peer.unblocks = true;
    proxy__of(c)->peer.unblocks_by_error = by_error;
    proxy__wake(proxy__of(c));
}

/* New input means that the client's blocking request has been answered, so a pending CLIENT UNBLOCK
 * no longer applies. */
static void note_input(struct conn *c)
{
    if (proxy__of(c) != NULL) proxy__of(c)->peer.unblocks = false;
}

void peer__try_unblock(struct proxy_client *p)
{
    struct conn *c = p->conn;
    bool has_request = c->pends_count > 0 || conn_input(c).len > 0;
    if (!has_request || (!block_is_under_way(c) && client_unblock(c, p->peer.unblocks_by_error)))
        p->peer.unblocks = false;
    else if (!timer_armed(&p->retry))
        reactor_arm(&p->worker->shard.reactor, &p->retry, 1);
}

/* ---- @SESSION, which passes the client's user and options to its connection on the other node
 * (the peer). */

enum session_option {
    OPTION_LISTENS = 1 << 16, /* The client is a subscriber (listeners.c). */
    /* The client will not cache the keys that it reads next, so they need no tracking. */
    OPTION_UNTRACKED = 1 << 17,
    OPTION_PUBLISHES = 1 << 18, /* The client's node takes its messages back. */
    OPTION_READONLY = 1 << 19,
    OPTION_STANDALONE = 1 << 20, /* The client's address passes for one Redis. */
    /* The client's node takes back a request that needs other nodes. A member of 0.3 does not. */
    OPTION_TAKES_BACK = 1 << 21,
    OPTION_COORDINATES = 1
        << 22, /* The request has been taken back, and this is the client's node. */
    OPTION_KEEPS_READS = 1 << 23, /* Reads leave receipts too. */
};

/* The options that a client sets with CLIENT, which hold on whichever node has its keys. */
#define CHOSEN_ACCESS (ACCESS_NO_TOUCH | ACCESS_EXPIRED)

static uint32_t options_of(const struct proxy_job *j, const struct upstream *u)
{
    const struct conn *c = j->client->conn;
    uint32_t access = CHOSEN_ACCESS | (j->flags & JOB_ONE_NODE_EACH ? 0 : ACCESS_ONE_ADDRESS);
    uint32_t options = (c->session.access & access) | (uint32_t)c->session.db << 8 |
                       (uint32_t)c->session.trigger_depth << 24 | OPTION_PUBLISHES |
                       OPTION_TAKES_BACK;
    if (j->flags & JOB_TAKEN_BACK) options |= OPTION_COORDINATES;
    if (proxy_is_standalone(c)) options |= OPTION_STANDALONE;
    if (j->client->listens) options |= OPTION_LISTENS;
    if (j->count == 1 && j->fragments->is_sure)
        options |=
            j->flags & JOB_READS ? OPTION_KEEPS_READS : u->session.options & OPTION_KEEPS_READS;
    if (j->flags & JOB_NEARBY) options |= OPTION_READONLY;
    if (j->flags & JOB_UNTRACKED) options |= OPTION_UNTRACKED;
    return options;
}

static void write_caller(const struct conn *c, struct upstream *u, struct buf *out)
{
    struct bytes name = bytes_of(c->session.name != NULL ? c->session.name : "");
    if (name.len > CALLER_NAME_BYTES_MAX) name.len = CALLER_NAME_BYTES_MAX;
    uint64_t hash = name.len > 0 ? hash_bytes(name) | 2 : 1;
    if (likely(u->name == hash) || c->peer[0] == 0) return;
    u->name = hash;
    char id[NUM_I64_TEXT_MAX];
    const struct bytes argv[] = {BYTES_LIT("@CALLER"), bytes_of(c->peer), name,
                                 bytes_view(id, num_format_u64(id, c->id))};
    resp_write_command(out, argv, COUNT_OF(argv));
}

void peer__write_session(const struct proxy_job *j, struct upstream *u, struct buf *out)
{
    const struct conn *c = j->client->conn;
    const struct flow_client *fc = c->module[CONN_MODULE(flow)];
    const struct peer_session s = {.is_set = true,
                                   .user = j->flags & JOB_AS_NODE ? ACL_NODE : c->session.user,
                                   .is_scoped = workspace_is_bound(c),
                                   .proto = c->session.proto,
                                   .options = options_of(j, u),
                                   .durability = fc != NULL ? (uint16_t)fc->durability : 0,
                                   .layout = j->flags & JOB_SAME_LAYOUT ? peer__layout(j->map) : 0};
    write_caller(c, u, out);
    if (memcmp(&s, &u->session, sizeof s) == 0) return;
    u->session = s;
    struct reply r = {.out = out, .proto = 2};
    reply_array(&r, 7 + s.is_scoped);
    reply_bulk_text(&r, "@SESSION");
    reply_bulk_i64(&r, s.proto);
    reply_bulk_i64(&r, (int64_t)s.options);
    reply_bulk_i64(&r, s.durability);
    reply_bulk_i64(&r, (int64_t)s.layout);
    reply_bulk_text(&r, acl_user_name(s.user));
    reply_bulk_text(&r, "");
    if (workspace_is_bound(c)) reply_bulk(&r, workspace_scope(c));
}

/* A new peer can wait long before its @SESSION runs. Its workspace pays for its input meanwhile, so that a full
 * node can tell a neighbour's channel from those of a crowd. Only @UNWATCH and @CALLER come earlier. */
void peer__find_payer(struct conn *c, struct bytes in)
{
    const struct resp_limits limits = {.multibulk_max = 8, .bulk_max = 4096, .authenticated = true};
    struct arena *args = &c->worker->args;
    struct arena_mark mark = arena_mark(args);
    struct resp_request rq;
    for (size_t i = 0, at = 0; i < 3 && at < in.len; i++, at += rq.wire_bytes) {
        struct resp_parser parser = {.resume_at = 0};
        if (resp_parse(&parser, &limits, args, in.data + at, in.len - at, &rq) != RESP_DONE) break;
        if (rq.argc == 8 && bytes_is(rq.argv[0], "@SESSION"))
            c->unread = work_memory_for(rq.argv[7]);
    }
    arena_rewind(args, mark);
}

static uint64_t number_at(const struct call *call, uint32_t i)
{
    uint64_t value;
    return num_parse_u64(call->argv[i], &value) ? value : 0;
}

/* The ids of the clients for which the peers of all workers stand. */
static struct caller_id *ids;
static pthread_mutex_t ids_lock = PTHREAD_MUTEX_INITIALIZER;

static void note_id(struct proxy_client *p, uint64_t client)
{
    struct caller_id *id = &p->peer.id;
    if (id->client != 0 || client == 0) return;
    (void)pthread_mutex_lock(&ids_lock);
    *id = (struct caller_id){p->conn->id, client, ids, &ids};
    if (ids != NULL) ids->from = &id->next;
    ids = id;
    (void)pthread_mutex_unlock(&ids_lock);
}

void peer__forget_id(struct proxy_client *p)
{
    struct caller_id *id = &p->peer.id;
    if (id->client == 0) return;
    (void)pthread_mutex_lock(&ids_lock);
    *id->from = id->next;
    if (id->next != NULL) id->next->from = id->from;
    (void)pthread_mutex_unlock(&ids_lock);
}

uint64_t proxy_client_id(uint64_t conn_id)
{
    (void)pthread_mutex_lock(&ids_lock);
    const struct caller_id *id = ids;
    while (id != NULL && id->own != conn_id)
        id = id->next;
    uint64_t client = id != NULL ? id->client : conn_id;
    (void)pthread_mutex_unlock(&ids_lock);
    return client;
}

static void run_caller(struct call *call)
{
    struct conn *c = call_conn(call);
    (void)snprintf(c->peer, sizeof c->peer, "%.*s", (int)call->argv[1].len,
                   (const char *)call->argv[1].data);
    client_set_name(&c->session, call->argv[2]);
    note_id(proxy__of(c), number_at(call, 3));
}

static void run_session(struct call *call)
{
    struct conn *c = call_conn(call);
    struct proxy_client *p = proxy__of(c);
    uint64_t options = number_at(call, 2), durability = number_at(call, 3);
    c->session.proto = number_at(call, 1) == 3 ? 3 : 2;
    c->session.access = (uint8_t)((options & (CHOSEN_ACCESS | ACCESS_ONE_ADDRESS)) |
                                  (c->session.access & ACCESS_SCOPED));
    c->session.db = (uint8_t)(options >> 8);
    if (options >> 24 != 0) queue_trigger_set_depth(c, (uint8_t)(options >> 24));
    if (options & OPTION_PUBLISHES) c->flags |= CONN_RETURNS_MESSAGES;
    c->session.readonly = (options & OPTION_READONLY) != 0;
    p->peer.is_standalone = (options & OPTION_STANDALONE) != 0;
    p->peer.gives_back = (options & OPTION_TAKES_BACK) != 0;
    p->peer.coordinates = (options & OPTION_COORDINATES) != 0;
    p->peer.keeps_reads = (options & OPTION_KEEPS_READS) != 0;
    listeners__set_peer(p, options & OPTION_LISTENS);
    tracking_set_keeps(c, !(options & OPTION_UNTRACKED));
    c->session.user = ACL_PEER;
    if (durability <= TOPO_SYNC_FSYNC) flow__client(c)->durability = (enum topo_mode)durability;
    p->peer.layout = number_at(call, 4);
    /* Users are the cluster's. One that has been switched off keeps its connections, as in Redis. */
    p->peer.lacks_user = call->argv[5].len > 0 && !acl_find_user(call->argv[5], &c->session.user);
    if (call->argc > 7) (void)workspace_bind(c, call->argv[7]);
}

/* ---- Fencing: after one refusal, a forwarded connection (a peer) refuses all requests until
 * @RESUME. */

static void run_resume(struct call *call)
{
    proxy__of(call_conn(call))->peer.fenced = false;
}

bool peer__admits(struct conn *c, const struct request *rq)
{
    const struct proxy_client *p = proxy__of(c);
    const struct slotmap *m = c->worker->map;
    /* Commands about the connection itself always run. */
    if (rq->spec->flags & CMD_NO_AUTH) return true;
    if (p->peer.lacks_user)
        dispatch_refuse(c, rq, RESEND_USER_ERROR);
    else if (p->peer.fenced || (p->peer.layout != 0 && p->peer.layout != peer__layout(m)))
        dispatch_refuse(c, rq, RESEND_ERROR);
    else if (node_loading()) /* Another member may serve the slots meanwhile. */
        dispatch_refuse(c, rq,
                        inquiry__has_successor(m, m->nodes[c->worker->map_me].group)
                            ? RESEND_ERROR
                            : "LOADING Redis is loading the dataset in memory");
    else if (c->session.db >= config.databases)
        dispatch_refuse(c, rq,
                        "ERR This command runs on another node, which lacks the selected database. "
                        "Set `databases` alike on all nodes");
    else
        return true;
    /* Refuse all later requests too: if the refused command was MULTI, the commands after it must
     * not run one by one. */
    proxy__of(c)->peer.fenced = true;
    return false;
}

/* ---- Internal commands, which only other nodes may send. */

static struct cmd_spec commands[24];

static void run_unwatch(struct call *call)
{
    multi_reset(call_conn(call));
}

static void run_learn(struct call *call)
{
    const struct conn *c = call_conn(call);
    script_learn(&c->worker->shard, call->argv[1], workspace_scope(c));
}

static void run_join(struct call *call)
{
    struct call muted = *call;
    muted.reply = &(struct reply){.muted = true};
    commands_by_own_name("txn.begin")->run_conn(&muted);
}

static void run_abort(struct call *call)
{
    txn_abort(call_conn(call));
}

static void run_pass(struct call *call)
{
    block_pass_baton(call_conn(call));
}

/* Builds the command spec of an internal command, which is admitted and counted like the public
 * command `like`. */
struct cmd_spec peer__derive(const char *like, const char *name, int16_t arity, cmd_run_conn *run)
{
    const struct cmd_spec *model = commands_by_own_name(like);
    /* This program was built without the engine that has that command. */
    if (model == NULL) return (struct cmd_spec){.name = NULL};
    struct cmd_spec spec = *model;
    spec.name = name;
    spec.arity = arity;
    spec.spread = SPREAD_CONN;
    spec.run_conn = run;
    spec.traits = spec.rights = 0;
    spec.flags |= CMD_SKIP_MONITOR | CMD_SKIP_SLOWLOG;
    return spec;
}

void peer__init(void)
{
    struct cmd_spec dbsize = peer__derive("dbsize", "@DBSIZE", 1, NULL);
    dbsize.spread = SPREAD_EVERY_SUM;
    dbsize.run = foreign__run_dbsize;
    const struct cmd_spec all[] = {
        peer__derive("hello", "@SESSION", -7, run_session),
        peer__derive("hello", "@CALLER", 4, run_caller),
        peer__derive("hello", "@RESUME", 1, run_resume),
        peer__derive("hello", "@UNWATCH", 1, run_unwatch),
        peer__derive("hello", "@TRACK", -3, tracking_run_for_peer),
        peer__derive("hello", "@LEARN", 2, run_learn),
        peer__derive("hello", "@TXN", -1, commands_by_own_name("txn.begin")->run_conn),
        peer__derive("hello", "@JOIN", -1, run_join),
        peer__derive("hello", "@ABORT", 1, run_abort),
        peer__derive("hello", "@PASS", 1, run_pass),
        peer__derive("hello", "@FLUSHED", 2, catalog_run_flushed),
        peer__derive("hello", "@AUDIENCE", 3, channel_run_audience),
        peer__derive("hello", "@PATTERNS", 1, channel_run_patterns),
        peer__derive("hello", "@TICKET", 2, inquiry__run_ticket),
        peer__derive("hello", "@RECEIPT", -1, inquiry__run_receipt),
        peer__derive("hello", "@NOP", 1, commands_by_own_name("ping")->run_conn),
        peer__derive("hello", "@SCOPE", 2, scope__run),
        peer__derive("hello", "@ASKING", 1, commands_by_own_name("asking")->run_conn),
        dbsize,
        peer__derive("ft.search", "@ASK", 2, scatter__answer),
        peer__derive("ft.search", "@ASKONE", 2, scatter__answer_alone),
        peer__derive("ft.search", "@LINKS", 2, scatter__answer),
        peer__derive("temporal.snapshot_at", "@CLOCK", 2, scatter__answer),
        peer__derive("ts.mget", "@SERIES", 2, scatter__answer)};
    static_assert(sizeof all == sizeof commands, "one place for each command");
    memcpy(commands, all, sizeof all);
    mux_hooks = (struct mux_hooks){upstream__hear, upstream__lose, begin,
                                   note_input,     unblock,        peer__find_payer};
    workspace_foreign_slots = foreign__slots_of;
}

const struct cmd_spec *peer__command(struct bytes name)
{
    for (uint32_t i = 0; i < COUNT_OF(commands); i++)
        if (commands[i].name != NULL && bytes_equal(name, bytes_of(commands[i].name)))
            return &commands[i];
    return NULL;
}
