#include "engines/engines.h"
#include "engines/queue/dead_letters.h"
#include "shard/base/sha.h"
#include "shard/cmd/stream_args.h"

/* ---- CREATE, DROP */

static void run_create(struct exec *x)
{
    struct queue_edit e;
    const char *error = queue_dead_refusal(x, x->argv[2]);
    if (error != NULL) {
        reply_error(x->reply, error);
        return;
    }
    if (!queue_open(&e, x, x->argv[2])) return;
    struct queue_settings s = e.q != NULL ? e.q->settings : queue_defaults;
    const struct queue_option options[] = {
        {"MAXDELIVERY", &s.max_deliveries, 0, UINT32_MAX},
        {"LEASE", &s.lease_ms, 1, QUEUE_SPAN_MAX_MS},
        {"MAXLEN", &s.max_len, 0, INT64_MAX},
        {"DEBOUNCE", &s.debounce_ms, 0, QUEUE_SPAN_MAX_MS},
        {"DEDUPWINDOW", &s.dedup_window_ms, 1, QUEUE_SPAN_MAX_MS}};
    if (!queue_options(x, 3, options, COUNT_OF(options)) || !engine_key_create(x, &e.key)) return;
    e.q = queue_of(e.key.value);
    queue_change(&e, QUEUE_SETTINGS, &s);
    if (queue_close(&e, "mq-create")) reply_ok(x->reply);
}

static void run_drop(struct exec *x)
{
    int64_t force = 0;
    struct queue_edit e;
    if (!queue_options(x, 3, &(struct queue_option){"FORCE", &force, 0, 0}, 1) ||
        (force && !(queue_dead_are_here(x, x->argv[2]) && queue_dead_may_change(x, x->argv[2]))) ||
        !queue_open_existing(&e, x, x->argv[2]))
        return;
    if (!force && queue_len(e.q) > 0) {
        reply_errorf(x->reply,
                     "PENDINGEXISTS the queue has %llu unacknowledged messages: consume them, or "
                     "add FORCE to "
                     "delete them and the dead letters",
                     (unsigned long long)queue_len(e.q));
        return;
    }
    exec_log_group_begin(x);
    engine_key_delete(x, &e.key, "mq-drop");
    if (force) queue_delete_dead(x, x->argv[2]);
    exec_log_group_end(x);
    reply_ok(x->reply);
}

/* ---- PUSH */

struct push_args {
    uint32_t count; /* The number of fields and values. */
    int64_t delay_ms;
    struct bytes dedup; /* The DEDUP id, or empty. */
};

/* Options are parsed from the end of the arguments, each at most once. So a client that ends the
 * command with DELAY 0 DEDUP "" can use any field names, even DELAY and DEDUP. */
static bool parse_push(struct exec *x, struct push_args *a)
{
    *a = (struct push_args){.count = x->argc - 3};
    if (a->count % 2 != 0) {
        reply_error(x->reply, "ERR wrong number of arguments for 'mq|push' command: give each "
                              "field and option a value");
        return false;
    }
    const struct queue_option delay = {"DELAY", &a->delay_ms, 0, QUEUE_SPAN_MAX_MS};
    for (bool has_delay = false, has_dedup = false; a->count > 2; a->count -= 2) {
        const struct bytes *pair = &x->argv[3 + a->count - 2];
        if (!has_delay && bytes_is(pair[0], delay.name)) {
            has_delay = true;
            if (!queue_option_value(x, pair[1], &delay)) return false;
        } else if (!has_dedup && bytes_is(pair[0], "DEDUP")) {
            has_dedup = true;
            a->dedup = pair[1];
        } else {
            break;
        }
    }
    return true;
}

/* Returns the first half of the id's SHA-256. A collision would lose a message, so it must be
 * infeasible to make one. */
static struct stream_id hash_of(struct bytes dedup)
{
    char hex[SHA256_TEXT];
    uint64_t half[2] = {0, 0};
    sha256_text(dedup, hex);
    for (uint32_t i = 0; i < 32; i++)
        half[i / 16] =
            half[i / 16] << 4 | (uint64_t)(hex[i] <= '9' ? hex[i] - '0' : hex[i] - 'a' + 10);
    return (struct stream_id){half[0], half[1]};
}

static void push(struct queue_edit *e, const struct push_args *a)
{
    struct exec *x = e->x;
    struct dedup_head head = {.id = 0};
    if (a->dedup.len > 0) {
        head.hash = hash_of(a->dedup);
        const struct dedup *known = idtree_find(&e->q->dedup_by_hash, head.hash);
        if (known != NULL && queue_dedup_end_ms(e->q, known) > x->now_ms) {
            stream_reply_id(x->reply, queue_id_split(known->head.id));
            return;
        }
    }
    const char *error = queue_push(e, x->argv + 3, a->count, a->delay_ms);
    head.id = e->q->last_id;
    if (error != NULL) {
        reply_error(x->reply, error);
    } else if (a->dedup.len > 0 && !queue_change(e, QUEUE_REMEMBER, &head)) {
        queue_change(e, QUEUE_REMOVE, &head.id);
        exec_reply_nomem(x);
    } else {
        stream_reply_id(x->reply, queue_id_split(head.id));
    }
}

static void run_push(struct exec *x)
{
    struct push_args a;
    struct queue_edit e;
    if (!parse_push(x, &a) || !queue_open_existing(&e, x, x->argv[2])) return;
    push(&e, &a);
    queue_close(&e, "mq-push");
}

bool queue_may_push(struct exec *x, int64_t ahead)
{
    struct push_args a;
    struct engine_value *v;
    if (!parse_push(x, &a) || !engine_key_read(x, x->argv[2], &queue_type, &v)) return false;
    if (v != NULL && !queue_is_full(queue_of(v), (uint64_t)ahead)) return true;
    reply_error(x->reply, v == NULL ? ERR_NOQUEUE : ERR_QUEUEFULL);
    return false;
}

/* Runs only outside a transaction. Inside one, MQ PUBLISH is buffered and runs as MQ PUSH at the
 * commit. */
static void run_publish(struct exec *x)
{
    reply_error(x->reply, "ERR MQ PUBLISH requires an active transaction (use TXN BEGIN first)");
}

/* ---- LEN, DLQLEN, INFO */

static void run_len(struct exec *x)
{
    struct engine_value *v;
    if (engine_key_read(x, x->argv[2], &queue_type, &v))
        reply_i64(x->reply, v != NULL ? (int64_t)queue_len(queue_of(v)) : 0);
}

static void run_dlqlen(struct exec *x)
{
    struct engine_value *v;
    if (engine_key_read(x, x->argv[2], &queue_type, &v) && queue_dead_are_here(x, x->argv[2]))
        reply_i64(x->reply, (int64_t)queue_dead_count(x, x->argv[2]));
}

static void reply_info(struct exec *x, const struct queue *q)
{
    int64_t due[TIMED_STATES], later[TIMED_STATES];
    for (enum message_state state = 0; state < TIMED_STATES; state++) {
        due[state] = (int64_t)queue_count_due(q, state, x->now_ms);
        later[state] = (int64_t)q->by_due[state].count - due[state];
    }
    const struct message *oldest = queue_message_from(q, 0);
    const struct {
        const char *name;
        int64_t value;
    } fields[] = {
        {"length", (int64_t)queue_len(q)},
        {"ready", (int64_t)q->fresh.count + due[MESSAGE_DELAYED] + due[MESSAGE_RETURNED] +
                      due[MESSAGE_LEASED]},
        {"delayed", later[MESSAGE_DELAYED] + later[MESSAGE_RETURNED]},
        {"in-flight", later[MESSAGE_LEASED] + later[MESSAGE_LAST_LEASE]},
        {"exhausted", due[MESSAGE_LAST_LEASE]},
        {"dead-letters", (int64_t)queue_dead_count(x, x->argv[2])},
        {"oldest-age-ms", oldest != NULL ? x->now_ms - queue_id_ms(oldest->head.id) : 0},
        {"dedup-ids", (int64_t)q->dedup_by_id.count},
        {"max-delivery", q->settings.max_deliveries},
        {"max-length", q->settings.max_len},
        {"lease-ms", q->settings.lease_ms},
        {"dedup-window-ms", q->settings.dedup_window_ms},
        {"debounce-ms", q->trigger.len > 0 ? q->trigger_debounce_ms : q->settings.debounce_ms},
    };
    reply_map(x->reply, COUNT_OF(fields) + 1);
    for (size_t i = 0; i < COUNT_OF(fields); i++) {
        reply_bulk_text(x->reply, fields[i].name);
        reply_i64(x->reply, fields[i].value);
    }
    uint32_t words = queue_words_count(buf_bytes(&q->trigger));
    reply_bulk_text(x->reply, "trigger");
    reply_bulk_text(x->reply, words == 0 ? "none" : words == 1 ? "message" : "command");
}

static void run_info(struct exec *x)
{
    struct engine_value *v;
    if (!engine_key_read(x, x->argv[2], &queue_type, &v)) return;
    if (v == NULL)
        reply_error(x->reply, ERR_NOQUEUE);
    else if (queue_dead_are_here(x, x->argv[2]))
        reply_info(x, queue_of(v));
}

/* ---- Command specs. */

static void run_unknown(struct call *c)
{
    reply_error(c->reply, "ERR unknown MQ subcommand. Try MQ HELP.");
}

// clang-format off
#define OF_MQ .group = "queue", .since = "1.0.0"
#define KEY_AT(i) .keys = {i, i, 1}, .spread = SPREAD_KEY, .acl = ACL_STREAM, OF_MQ
#define READS(more) .flags = CMD_READONLY | (more), .key_flags = KEY_RO | KEY_ACCESS, KEY_AT(2)
#define WRITES(more, how) .flags = CMD_WRITE | (more), .key_flags = KEY_RW | (how), KEY_AT(2)
#define EACH "O(log N) for each message"
/* Subcommands are searched in this order, so the frequent ones come first. node/requests/queue/trigger.c
 * adds TRIGGER and HELP. */
static const struct cmd_spec subs[] = {
    {.name = "PUSH", .run = run_push, .arity = -5, WRITES(CMD_DENYOOM | CMD_FAST, KEY_INSERT), .tips = "nondeterministic_output", .preset = PRESET_DATA,
     .complexity = "O(log N)", .summary = "Adds a message to a queue.", .syntax = "key field value [field value ...] [DELAY milliseconds] [DEDUP id]"},
    {.name = "POP", .run = queue_run_pop, .traits = TRAIT_RUNS_WHEN_FULL, .arity = -3, .flags = CMD_WRITE | CMD_BLOCKING, .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE,
     .keys = {2, 2, 1}, .spread = SPREAD_WAIT_READ, .acl = ACL_STREAM | ACL_BLOCKING, OF_MQ, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .complexity = EACH, .summary = "Leases messages; they are delivered again unless acknowledged in time.",
     .syntax = "key [COUNT count] [BLOCK milliseconds] [LEASE milliseconds] [WITHRECEIPTS]"},
    {.name = "ACK", .run = queue_run_ack, .arity = -4, WRITES(CMD_FAST | CMD_SHRINKS, KEY_DELETE), .preset = PRESET_DATA, .temporal = HISTORY_RECORDED, .copy = COPIES_ELEMENTS,
     .complexity = EACH, .summary = "Deletes leased messages whose work is done.", .syntax = "key id [id ...]"},
    {.name = "NACK", .run = queue_run_nack, .traits = TRAIT_RUNS_WHEN_FULL, .arity = -4, WRITES(CMD_FAST, KEY_UPDATE), .preset = PRESET_DATA, .txn = IN_TXN_REFUSED, .temporal = HISTORY_RECORDED,
     .complexity = EACH, .summary = "Gives leased messages back.", .syntax = "key id [id ...] [DELAY milliseconds]"},
    {.name = "EXTEND", .run = queue_run_extend, .traits = TRAIT_RUNS_WHEN_FULL, .arity = -4, WRITES(CMD_FAST, KEY_UPDATE), .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .complexity = EACH, .summary = "Renews leases, counting from now.", .syntax = "key id [id ...] [LEASE milliseconds]"},
    {.name = "CREATE", .run = run_create, .arity = -3, WRITES(CMD_DENYOOM | CMD_FAST, KEY_UPDATE), .preset = PRESET_DATA,
     .complexity = "O(1)", .summary = "Creates a queue, or changes its settings.",
     .syntax = "key [MAXDELIVERY count] [LEASE milliseconds] [MAXLEN count] [DEBOUNCE milliseconds] [DEDUPWINDOW milliseconds]"},
    {.name = "DLQ", .run = queue_run_dlq, .arity = -4, .flags = CMD_WRITE, .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, KEY_AT(3), .preset = PRESET_DATA, .txn = IN_TXN_REFUSED, .temporal = HISTORY_RECORDED,
     .complexity = EACH, .summary = "Returns the oldest dead letters, or moves them back into their queue.", .syntax = "<READ | REPLAY> key [COUNT count]"},
    {.name = "DLQLEN", .run = run_dlqlen, .arity = 3, READS(CMD_FAST), .preset = PRESET_DATA, .txn = IN_TXN_REFUSED,
     .complexity = "O(1)", .summary = "Returns the number of dead letters of a queue.", .syntax = "key"},
    {.name = "DROP", .run = run_drop, .arity = -3, WRITES(CMD_SHRINKS, KEY_DELETE), .preset = PRESET_DATA, .txn = IN_TXN_REFUSED, .temporal = HISTORY_RECORDED,
     .complexity = "O(1)", .summary = "Deletes an empty queue; with FORCE any queue, and its dead letters.", .syntax = "key [FORCE]"},
    {.name = "INFO", .run = run_info, .arity = 3, READS(0), .tips = "nondeterministic_output", .preset = PRESET_DATA, .txn = IN_TXN_REFUSED,
     .complexity = "O(M), M the messages whose delay or lease has ended", .summary = "Returns the counts and settings of a queue.", .syntax = "key"},
    {.name = "LEN", .run = run_len, .arity = 3, READS(CMD_FAST), .preset = PRESET_DATA,
     .complexity = "O(1)", .summary = "Returns the number of unacknowledged messages.", .syntax = "key"},
    {.name = "PEEK", .run = queue_run_peek, .arity = -3, READS(0), .preset = PRESET_DATA,
     .complexity = "O(M), M the count", .summary = "Returns the next messages without leasing them.", .syntax = "key [COUNT count]"},
    {.name = "PUBLISH", .run = run_publish, .arity = -5, WRITES(CMD_DENYOOM | CMD_FAST, KEY_INSERT), .preset = PRESET_DATA, .txn = IN_TXN_PUSH,
     .complexity = "O(log N)", .summary = "Adds a message when the open TXN commits.", .syntax = "key field value [field value ...] [DELAY milliseconds] [DEDUP id]"},
};
static const struct cmd_spec rows[] = {
    {.name = "MQ", .run_conn = run_unknown, .arity = -2, .subs = subs, .subs_count = COUNT_OF(subs), OF_MQ, .preset = PRESET_SESSION,
     .complexity = "Depends on subcommand.", .summary = "Container of commands about message queues.", .syntax = ""},
};
// clang-format on

static const struct cmd_table cmds = {.rows = rows, .count = COUNT_OF(rows)};
const struct engine queue_engine = {
    .name = "queue", .id = ENGINE_ID(queue), .cmds = &cmds, .types = &queue_type, .types_count = 1};
