/* Queue triggers, on the thread of the queue's shard. A trigger's command is sent over a socket
 * pair to an ordinary connection of the trigger's user. So it is checked, routed and logged like
 * any client's command, whatever shards it needs. */
#include "node/requests/queue/trigger.h"

#include <unistd.h>

#include "node/access/acl/acl.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/member/cluster.h"
#include "node/core/commands.h"
#include "node/requests/pubsub/channels.h"
#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/rt/sock.h"

#define DEBOUNCE_DEFAULT_MS 1000
#define DEPTH_MAX 8u
/* The most trigger commands running at once in a node. Each takes two file descriptors. */
#define RUNS_MAX 64u
/* A workspace leaves this many runs free for each that it has. */
#define FREE_RUNS_FOR_EACH 3u

struct trigger_run {
    atomic_bool is_taken;
    _Atomic uint64_t tenant;
    struct io_stream stream;
    struct queue *queue; /* NULL if the queue has been freed. */
    struct buf request;
};
static struct trigger_run runs[RUNS_MAX];

/* The depths of the newest connections that run a trigger's command, by their ids. An MQ PUSH may run
 * on any thread, which cannot read the session. Each entry is an id times DEPTHS, plus the depth. */
#define DEPTHS (DEPTH_MAX + 1)
static _Atomic uint64_t depths[4096];

void queue_trigger_set_depth(struct conn *c, uint32_t depth)
{
    c->session.trigger_depth = (uint8_t)(depth < DEPTH_MAX ? depth : DEPTH_MAX);
    depths[c->id % COUNT_OF(depths)] = c->id * DEPTHS + c->session.trigger_depth;
}

static uint32_t depth_of(uint64_t conn_id)
{
    uint64_t entry = depths[conn_id % COUNT_OF(depths)];
    return entry / DEPTHS == conn_id ? (uint32_t)(entry % DEPTHS) : 0;
}

/* Returns the connection whose command runs on this thread. */
static struct for_conn queue_asker(void)
{
    const struct worker *w = worker_self();
    if (w->running == NULL) return w->running_for;
    return (struct for_conn){.id = w->running->id, .user = w->running->session.user};
}

static struct bytes channel_of(struct exec *x, struct bytes key)
{
    struct bytes prefix = scope_add(scope_of(key), BYTES_LIT("mq:trigger:"), x->scratch);
    key = scope_strip(key);
    uint8_t *name = arena_alloc(x->scratch, prefix.len + key.len);
    memcpy(name, prefix.data, prefix.len);
    if (key.len > 0) memcpy(name + prefix.len, key.data, key.len);
    return bytes_view(name, prefix.len + key.len);
}

/* ---- Running a trigger's command */

static void end_run(struct io_stream *s, int32_t err)
{
    struct trigger_run *run = container_of(s, struct trigger_run, stream);
    (void)err;
    if (run->queue != NULL) queue_trigger_detach(run->queue);
    io_stream_close(worker_self()->shard.io, s);
}

/* The trigger's command is finished once the first bytes of its reply arrive. */
static void on_reply(struct io_stream *s, const uint8_t *data, size_t len)
{
    if (len > 3 && data[0] == '-')
        log_warning("queue", "the command of a trigger failed: %.*s{reason}", (int)(len - 3),
                    (const char *)data + 1);
    end_run(s, 0);
}

static void on_sent(struct io_stream *s, int32_t err)
{
    if (err != 0) end_run(s, err);
}

static void on_gone(struct io_stream *s)
{
    struct trigger_run *run = container_of(s, struct trigger_run, stream);
    buf_free(&run->request);
    run->is_taken = false;
}

static const struct io_stream_events run_events = {
    .on_data = on_reply, .on_close = end_run, .on_sent = on_sent, .on_gone = on_gone};

/* A workspace's commands can wait long for its share of time, and keep their runs meanwhile. */
static bool has_enough_runs(uint64_t tenant)
{
    uint32_t own = 0, unused = 0;
    for (uint32_t i = 0; i < RUNS_MAX; i++) {
        unused += !runs[i].is_taken;
        own += runs[i].is_taken && runs[i].tenant == tenant;
    }
    return own * FREE_RUNS_FOR_EACH >= unused;
}

static struct trigger_run *take_run(uint64_t tenant)
{
    if (tenant != 0 && has_enough_runs(tenant)) return NULL;
    for (uint32_t i = 0; i < RUNS_MAX; i++) {
        if (atomic_exchange(&runs[i].is_taken, true)) continue;
        runs[i].tenant = tenant;
        return &runs[i];
    }
    return NULL;
}

static bool connect_run(struct worker *w, struct trigger_run *run, const struct session *session,
                        struct bytes scope)
{
    int ends[2];
    if (sock_pair(ends) != 0) return false;
    atomic_fetch_add_explicit(&node.clients, 1, memory_order_relaxed);
    struct conn *c = conn__open(w, ends[0], CONN_UNIX);
    run->stream = (struct io_stream){.events = &run_events};
    if (c == NULL || io_stream_open(w->shard.io, &run->stream, ends[1]) != RC_OK) {
        (void)close(ends[1]);
        return false;
    }
    c->session = *session;
    queue_trigger_set_depth(c, session->trigger_depth);
    /* Binding fails if the workspace has been dropped. */
    if (scope.len > 0 && workspace_bind(c, scope) != NULL) conn_close_now(c);
    return true;
}

static const struct cmd_spec *spec_of(const struct bytes *argv, uint32_t argc)
{
    const struct cmd_spec *spec = commands_find(argv[0]);
    if (spec == NULL || spec->subs == NULL) return spec;
    return argc > 1 ? commands_find_sub(spec, argv[1]) : NULL;
}

static bool fits_arity(const struct cmd_spec *spec, uint32_t argc)
{
    return spec->arity >= 0 ? argc == (uint32_t)spec->arity : argc >= (uint32_t)-spec->arity;
}

/* True if the command has a key outside of the queue's slot. It must then be forwarded, because
 * nobody would follow a redirect. */
static bool leaves_slot(struct arena *scratch, uint16_t slot, struct bytes words)
{
    uint32_t argc = queue_words_count(words);
    struct bytes *argv = arena_alloc(scratch, argc * sizeof *argv);
    for (uint32_t i = 0; i < argc; i++)
        if (!queue_words_next(&words, &argv[i])) return false;
    const struct cmd_spec *spec = argc > 0 ? spec_of(argv, argc) : NULL;
    if (spec == NULL || !fits_arity(spec, argc)) return false;
    uint32_t *at = arena_alloc(scratch, argc * sizeof *at);
    for (uint32_t n = spec_key_positions(spec, argv, argc, at); n > 0; n--)
        if (cluster_slot_of(spec, argv[at[n - 1]]) != slot) return true;
    return false;
}

/* Sends the trigger's command. Returns false if that must be retried later. */
static bool start_command(struct queue_edit *e, struct bytes user, struct bytes words)
{
    struct worker *w = worker_self();
    struct queue *q = e->q;
    const struct db_key *key = &e->key.change.key;
    struct session session = {
        .db = key->db, .proto = 2, .trigger_depth = (uint8_t)(q->trigger_depth + 1)};
    if (!acl_become(&session, user)) {
        log_warning("queue", "a trigger did not run: its user was deleted or disabled. Set it "
                             "again with MQ TRIGGER");
        return true;
    }
    struct trigger_run *run =
        q->trigger_run == NULL ? take_run(work_memory_for(key->name).tenant) : NULL;
    if (run == NULL) return false;
    session.wants_proxy = w->map != NULL && leaves_slot(e->x->scratch, key->slot, words);
    if (!connect_run(w, run, &session, scope_of(key->name))) {
        run->is_taken = false;
        return false;
    }
    run->queue = q;
    q->trigger_run = run;
    buf_init(&run->request, MEM_CONN);
    struct reply request = {.out = &run->request, .proto = 2};
    reply_array(&request, queue_words_count(words));
    for (struct bytes word; queue_words_next(&words, &word);)
        reply_bulk(&request, word);
    io_stream_send(w->shard.io, &run->stream, run->request.data, run->request.len);
    return true;
}

void queue_trigger_detach(struct queue *q)
{
    if (q->trigger_run != NULL) q->trigger_run->queue = NULL;
    q->trigger_run = NULL;
}

/* ---- Scheduling and firing triggers */

void queue_trigger_take_depth(struct queue *q)
{
    q->trigger_depth = depth_of(queue_asker().id);
}

void queue_trigger_schedule(struct queue_edit *e, int64_t ready_ms)
{
    struct queue *q = e->q;
    int64_t due_ms = ready_ms + q->trigger_debounce_ms;
    if (due_ms >= q->trigger_due_ms && q->trigger_depth == 0) return;
    uint32_t depth = depth_of(queue_asker().id);
    if (depth >= DEPTH_MAX) {
        log_warning("queue",
                    "%u triggers in a row have pushed messages, which looks like a loop: the next "
                    "one does not fire",
                    DEPTH_MAX);
        return;
    }
    if (due_ms < q->trigger_due_ms || depth < q->trigger_depth) q->trigger_depth = depth;
    if (due_ms < q->trigger_due_ms) queue_change(e, QUEUE_TRIGGER_DUE, &due_ms);
}

/* Resets the trigger, so that it is due only for the next message that is still delayed. */
static void schedule_for_delayed(struct queue_edit *e)
{
    const struct queue *q = e->q;
    const struct message *m =
        q->trigger.len > 0 ? queue_due_after(q, MESSAGE_DELAYED, e->x->now_ms) : NULL;
    int64_t due_ms = m != NULL ? m->head.due_ms + q->trigger_debounce_ms : QUEUE_NEVER;
    queue_change(e, QUEUE_TRIGGER_DUE, &due_ms);
}

/* Returns false if it must be retried later. */
static bool publish(struct exec *x, struct bytes key, struct bytes message)
{
    if (!channel_may_queue(key)) return false;
    struct bytes channel = channel_of(x, key);
    uint64_t before = account_enter(work_memory_for(key).tenant);
    (void)channel_publish_everywhere(worker_self(), CHANNEL_PLAIN, channel, message);
    (void)account_enter(before);
    return true;
}

void queue_trigger_fire(struct queue_edit *e)
{
    const struct db_key *key = &e->key.change.key;
    struct bytes first, rest = buf_bytes(&e->q->trigger);
    if (!queue_words_next(&rest, &first) ||
        (rest.len == 0 ? publish(e->x, key->name, first) : start_command(e, first, rest)))
        schedule_for_delayed(e);
}

/* ---- MQ TRIGGER */

static bool is_forwarded(uint16_t user)
{
    return user == ACL_NODE || user == ACL_PEER;
}

static bool may_publish(uint16_t user, struct bytes channel)
{
    const struct cmd_spec *spec = commands_by_own_name("PUBLISH");
    const struct bytes argv[] = {bytes_of(spec->name), channel, BYTES_LIT("")};
    const struct request rq = {.spec = spec, .argv = argv, .argc = COUNT_OF(argv)};
    return acl_may_all(user) || acl_check(user, &rq).denied == ACL_OK;
}

/* True if the trigger runs a command as that user. A trigger is either a message, or a user and
 * a command. */
static bool runs_as(const struct queue *q, uint16_t user)
{
    struct bytes first, rest = buf_bytes(&q->trigger);
    return queue_words_next(&rest, &first) && rest.len > 0 &&
           bytes_equal(first, bytes_of(acl_user_name(user)));
}

/* TRAIT_DB_OPTION identifies COPY, and TRAIT_RESTORES identifies RESTORE. */
void queue_trigger_check_copied(struct queue *q, const struct exec *x)
{
    if (x->replay || x->now_ms == 0 || x->spec == NULL ||
        !(x->spec->traits & (TRAIT_RESTORES | TRAIT_DB_OPTION)))
        return;
    uint16_t user = queue_asker().user;
    bool is_own = (x->spec->traits & TRAIT_DB_OPTION) && runs_as(q, user);
    if (is_forwarded(user) || !(acl_may_all(user) || is_own)) q->trigger.len = 0;
}

static const char *refuse_command(uint16_t user, const struct db_key *key, const struct bytes *argv,
                                  uint32_t argc)
{
    const struct cmd_spec *spec = spec_of(argv, argc);
    if (spec == NULL) return "ERR unknown command after CMD: COMMAND LIST names them all";
    if (!fits_arity(spec, argc))
        return "ERR wrong number of arguments for the command after CMD: COMMAND DOCS describes "
               "them";
    if ((spec->flags & (CMD_ADMIN | CMD_PROTECTED | CMD_BLOCKING)) ||
        (spec->acl & (ACL_CONNECTION | ACL_TRANSACTION)))
        return "ERR a trigger cannot block, administer the node or change its connection: give it "
               "a data command, "
               "PUBLISH, EVAL or FCALL";
    if (is_forwarded(user))
        return "ERR a forwarded script has no user for the trigger to run as: send MQ TRIGGER "
               "outside of the script";
    if (scope_of(key->name).len > 0)
        /* In a workspace, rights apply to the prefixed keys, so they are checked when the
         * command runs. */
        return NULL;
    struct request rq = {.spec = spec, .argv = argv, .argc = argc, .key.db = key->db};
    struct acl_verdict verdict = acl_check(user, &rq);
    return verdict.denied == ACL_OK ? NULL : acl_why(user, verdict, &rq, ACL_TOPLEVEL);
}

struct trigger_args {
    const struct bytes *words; /* The trigger's arguments, as struct queue stores them. */
    uint32_t count, options_at;
};

/* Parses and authorizes MQ TRIGGER. Returns NULL, or the error text. */
static const char *parse_trigger(struct exec *x, struct trigger_args *a)
{
    uint16_t user = queue_asker().user;
    uint64_t argc;
    *a = (struct trigger_args){.words = &x->argv[3], .count = x->argv[3].len > 0, .options_at = 4};
    if (!bytes_is(x->argv[3], "CMD")) {
        if (a->count == 0 || may_publish(user, channel_of(x, x->argv[2]))) return NULL;
        return "NOPERM the trigger publishes on the channel mq:trigger:<key>: ask for access to it "
               "and for PUBLISH";
    }
    if (x->argc < 6 || !num_parse_u64(x->argv[4], &argc) || argc == 0 || argc > x->argc - 5)
        return "ERR CMD takes the number of words, then the command: CMD 2 INCR counter";
    struct bytes *words = arena_alloc(x->scratch, (1 + argc) * sizeof *words);
    words[0] = bytes_of(acl_user_name(user));
    memcpy(words + 1, x->argv + 5, argc * sizeof *words);
    *a = (struct trigger_args){
        .words = words, .count = 1 + (uint32_t)argc, .options_at = 5 + (uint32_t)argc};
    const struct db_key key = exec_key(x, x->argv[2]);
    return refuse_command(user, &key, words + 1, (uint32_t)argc);
}

void queue_run_trigger(struct exec *x)
{
    struct trigger_args a;
    const char *error = parse_trigger(x, &a);
    if (error != NULL) {
        reply_error(x->reply, error);
        return;
    }
    int64_t ms = -1;
    struct queue_edit e;
    if (!queue_options(x, a.options_at,
                       &(struct queue_option){"DEBOUNCE", &ms, 0, QUEUE_SPAN_MAX_MS}, 1) ||
        !exec_reserve(x, x->argv[2].len + QUEUE_TRIGGER_BYTES_MAX) ||
        !queue_open_existing(&e, x, x->argv[2]))
        return;
    if (ms < 0)
        ms = e.q->settings.debounce_ms > 0 ? e.q->settings.debounce_ms : DEBOUNCE_DEFAULT_MS;
    if (queue_change_words(&e, QUEUE_TRIGGER, &ms, a.words, a.count) == RC_OK) {
        if (a.count == 0 || e.q->trigger_due_ms == QUEUE_NEVER) schedule_for_delayed(&e);
        reply_ok(x->reply);
    } else {
        reply_error(
            x->reply,
            "ERR a trigger is limited to 64 KiB: load a long script as a function, and use FCALL");
    }
    queue_close(&e, "mq-trigger");
}

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "TRIGGER", .run = queue_run_trigger, .arity = -4, .flags = CMD_WRITE | CMD_DENYOOM, .key_flags = KEY_RW | KEY_UPDATE,
     .keys = {2, 2, 1}, .spread = SPREAD_KEY, .acl = ACL_STREAM, .group = "queue", .since = "1.0.0", .preset = PRESET_DATA, .txn = IN_TXN_REFUSED, .secrets = {.from = 5, .command = true},
     .complexity = "O(1)", .summary = "Sets a message to publish, or a command to run, after pushes.",
     .syntax = "key <message | CMD count arg [arg ...]> [DEBOUNCE milliseconds]"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .acl = ACL_STREAM, .spread = SPREAD_CONN, .group = "queue", .since = "1.0.0", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT,
     .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
};
// clang-format on
static const struct cmd_spec rows[] = {{.name = "MQ", .subs = subs, .subs_count = COUNT_OF(subs)}};
const struct cmd_table queue_cmds = {.rows = rows, .count = COUNT_OF(rows)};
