/* node/data/cdc/commands.c: the command specs and argument parsing of the CDC commands, on the
 * client's worker. It also implements CDC.APPLY, which runs on the key's shard. */
#include "node/core/commands.h"

#include "engines/cdc/group.h"
#include "engines/rules/rules.h"
#include "node/cluster/member/cluster.h"
#include "node/core/cluster_hooks.h"
#include "node/data/cdc/cdc.h"
#include "node/data/cdc/client.h"
#include "node/data/cdc/member.h"
#include "node/data/replication/group/flow.h"
#include "shard/cmd/stream_args.h"
#include "shard/exec/engine_key.h"
#include "shard/exec/log_stream.h"
#include "shard/exec/replay.h"
#include "shard/resp/fields.h"

#define LIMIT_DEFAULT 256
#define CREDIT_DEFAULT 4096
#define LIMIT_MAX 10000
#define DEL_BYTES 64u /* WAL bytes to reserve for a DEL, in addition to its key. */
#define ERR_CURSOR                                                                                 \
    "ERR invalid cursor: give one that CDC.READ returned; a read may also begin at 0, at $ (the "  \
    "end) or at @slot"

/* ---- Argument parsing. Each function returns NULL or an error reply. */

static const char *parse_name(struct bytes name, struct cdc_request *rq)
{
    bool ok = name.len > 0 && name.len <= CDC_NAME_MAX;
    for (size_t i = 0; ok && i < name.len; i++)
        ok = name.data[i] > ' ';
    if (!ok) return "ERR the name of a slot has 1 to 64 bytes, and no blanks or control characters";
    memcpy(rq->slot, name.data, name.len);
    return NULL;
}

/* Decides whether this node or a coordinator thread serves a request about the named CDC slot. A
 * group without hash slots may not know the cluster's CDC slots, so it always uses a
 * coordinator. */
static void route_to_slot(struct cdc_request *rq)
{
    const struct worker *w = worker_self();
    if (w->map == NULL) return;
    uint16_t group = w->map->nodes[w->map_me].group;
    cdc_group_lock();
    const struct group_slot *s = cdc_group_find(rq->slot);
    rq->stream.of_cluster = s == NULL || s->of_cluster;
    if (s != NULL || group == SLOTMAP_NONE || w->map->groups[group].slots_count == 0)
        rq->route = CDC_OF_STREAM;
    cdc_group_unlock();
}

static const char *parse_start(struct bytes text, struct cdc_request *rq)
{
    /* Drop a trailing newline, since the cursor may come from a file. */
    if (text.len > 0) text = fields_cut(&text, '\n');
    if (bytes_is(text, "0") || bytes_is(text, "$")) {
        rq->start = text.data[0] == '0' ? CDC_FROM_ORIGIN : CDC_FROM_END;
        return rq->verb == CDC_SLOT_ADVANCE ? ERR_CURSOR : NULL;
    }
    if (rq->slot[0] == 0 && fields_skip(&text, "@")) {
        rq->start = CDC_FROM_SLOT;
        const char *error = parse_name(text, rq);
        route_to_slot(rq);
        return error;
    }
    return cdc_take_cursor(text, rq) ? NULL : ERR_CURSOR;
}

static bool in_range(struct bytes text, int64_t min, int64_t max, int64_t *out)
{
    return num_parse_i64(text, out) && *out >= min && *out <= max;
}

/* Returns true for "*" or the data directory's path, by which older clients name the WAL. No
 * file is opened by that name. */
static bool means_all_shards(struct bytes text)
{
    return bytes_is(text, "*") ||
           (fields_skip(&text, node.dir) && (text.len == 0 || bytes_is(text, "/log")));
}

static const char *parse_option(struct bytes name, struct bytes value, struct cdc_request *rq)
{
    bool reads = rq->verb == CDC_READ;
    if (bytes_is(name, reads ? "LIMIT" : "CREDIT"))
        return in_range(value, 1, INT64_MAX, &rq->limit)
                   ? NULL
                   : "ERR LIMIT and CREDIT take a positive number of events";
    if (reads && bytes_is(name, "BLOCK"))
        return in_range(value, 0, INT64_MAX, &rq->block_ms)
                   ? NULL
                   : "ERR BLOCK takes milliseconds; 0 waits for ever";
    if (bytes_is(name, "DB"))
        return in_range(value, 0, worker_self()->shard.databases - 1, &rq->view.db)
                   ? NULL
                   : "ERR DB index is out of range";
    if (bytes_is(name, "FORMAT")) {
        rq->view.for_standby = bytes_is(value, "STANDBY");
        rq->view.shows_parts |= rq->view.for_standby;
        rq->view.as_resp = rq->view.for_standby || bytes_is(value, "RESP");
        return rq->view.as_resp || bytes_is(value, "JSON") ? NULL : "ERR FORMAT is JSON or RESP";
    }
    if (bytes_is(name, "PARTS")) {
        rq->view.shows_parts = bytes_is(value, "YES");
        return rq->view.shows_parts || bytes_is(value, "NO") ? NULL : "ERR PARTS is YES or NO";
    }
    if (!bytes_is(name, "MATCH")) return ERR_SYNTAX;
    if (value.len > CDC_PREFIX_MAX) return "ERR MATCH takes a prefix of at most 1024 bytes";
    if (value.len > 0) memcpy(rq->view.prefix, value.data, value.len);
    /* Ignore a trailing *, which users type out of habit from SCAN. */
    rq->view.prefix_len = value.len - (value.len > 0 && value.data[value.len - 1] == '*');
    return NULL;
}

static const char *parse_stream(const struct call *c, struct cdc_request *rq)
{
    rq->view.shard = rq->view.db = rq->block_ms = -1;
    if (!means_all_shards(c->argv[1]) && !in_range(c->argv[1], 0, node.shards - 1, &rq->view.shard))
        return "ERR no such shard: give * for all, or a number below CONFIG GET shards";
    const char *error = parse_start(c->argv[2], rq);
    if (error == NULL && (rq->start == CDC_FROM_ORIGIN || rq->start == CDC_FROM_END) &&
        one_address.is_standalone(call_conn(c)) && cluster_has_other_groups(worker_self()))
        return "ERR this address has several primaries, and 0 and $ would show the changes of one "
               "node only: create a slot with CDC.SLOT CREATE, and read from @name";
    for (uint32_t i = 3; error == NULL && i < c->argc; i += 2)
        error = i + 1 < c->argc ? parse_option(c->argv[i], c->argv[i + 1], rq) : ERR_SYNTAX;
    return error;
}

static void ask_unless(const char *error, struct call *c, const struct cdc_request *rq)
{
    if (error == NULL)
        cdc_ask(c, rq);
    else if (strcmp(error, ERR_SYNTAX) == 0)
        reply_errorf(c->reply, ERR_SYNTAX ": use %s %s", c->spec->name, c->spec->syntax);
    else
        reply_error(c->reply, error);
}

/* ---- The commands that read the change stream. */

static void run_read(struct call *c)
{
    struct cdc_request rq = {.verb = CDC_READ, .limit = LIMIT_DEFAULT};
    const char *error = parse_stream(c, &rq);
    if (rq.limit > LIMIT_MAX) rq.limit = LIMIT_MAX;
    ask_unless(error, c, &rq);
}

static void run_subscribe(struct call *c)
{
    struct cdc_request rq = {.verb = CDC_SUBSCRIBE, .limit = CREDIT_DEFAULT};
    if (c->reply->proto < 3)
        reply_error(
            c->reply,
            "ERR CDC.SUBSCRIBE needs RESP3: send HELLO 3 first, or use CDC.READ with BLOCK");
    else if (cdc_is_subscribed(call_conn(c)))
        reply_error(c->reply,
                    "ERR this connection has subscribed already: send CDC.UNSUBSCRIBE first");
    else
        ask_unless(parse_stream(c, &rq), c, &rq);
}

static void run_ack(struct call *c)
{
    cdc_acknowledge(c, c->argv[1]);
}

static void run_unsubscribe(struct call *c)
{
    cdc_unsubscribe(call_conn(c));
    reply_ok(c->reply);
}

/* ---- CDC.SLOT verb [name [cursor] [CLUSTER]] */

/* Decides whether a new CDC slot belongs to this node or to its group. It belongs to the group,
 * unless it starts at a node cursor or is created on a replica. */
static const char *route_new_slot(struct cdc_request *rq, bool of_cluster)
{
    bool at_cursor = rq->start == CDC_FROM_CURSOR, has_groups = worker_self()->map != NULL;
    if (of_cluster && has_groups && at_cursor &&
        !(rq->route == CDC_OF_STREAM && rq->stream.of_cluster))
        return "ERR a slot of the cluster begins at 0, at $, or at a cursor of the cluster's "
               "stream";
    if (!has_groups || at_cursor || (!of_cluster && role_is_replica())) return NULL;
    rq->route = CDC_OF_STREAM;
    rq->stream.of_cluster = of_cluster;
    return NULL;
}

/* CDC.SLOT CREATE name @name CLUSTER widens a CDC slot of this node to the cluster. */
static const char *route_widening(struct bytes start, struct cdc_request *rq)
{
    const struct worker *w = worker_self();
    if (!bytes_equal(start, bytes_of(rq->slot))) return ERR_CURSOR;
    if (w->map == NULL || role_is_replica() || cluster_has_other_groups(w))
        return "ERR a slot can be widened only on the primary of a cluster with one group: do it "
               "after CLUSTER ENABLE, and before other nodes get hash slots";
    rq->start = CDC_FROM_SLOT;
    rq->route = CDC_OF_STREAM;
    rq->stream.of_cluster = true;
    return NULL;
}

static void run_slot(struct call *c, enum cdc_verb verb)
{
    bool of_cluster =
        verb == CDC_SLOT_CREATE && c->argc > 3 && bytes_is(c->argv[c->argc - 1], "CLUSTER");
    uint32_t argc = c->argc - of_cluster;
    struct cdc_request rq = {
        .verb = verb, .start = argc > 3 ? CDC_FROM_CURSOR : CDC_FROM_ORIGIN, .block_ms = -1};
    const char *error = argc > 2 ? parse_name(c->argv[2], &rq) : NULL;
    struct bytes start = c->argv[argc - 1];
    if (error == NULL && of_cluster && argc == 4 && fields_skip(&start, "@")) {
        ask_unless(route_widening(start, &rq), c, &rq);
        return;
    }
    if (error == NULL && argc > 3) error = argc == 4 ? parse_start(c->argv[3], &rq) : ERR_SYNTAX;
    /* A client that takes the cluster for one node cannot know that it must ask for all of it. */
    of_cluster |= rq.start != CDC_FROM_CURSOR && one_address.is_standalone(call_conn(c));
    if (error == NULL && verb == CDC_SLOT_CREATE) error = route_new_slot(&rq, of_cluster);
    if (verb == CDC_SLOT_DROP) route_to_slot(&rq);
    ask_unless(error, c, &rq);
}

static void run_create(struct call *c)
{
    run_slot(c, CDC_SLOT_CREATE);
}

static void run_advance(struct call *c)
{
    run_slot(c, CDC_SLOT_ADVANCE);
}

static void run_drop(struct call *c)
{
    run_slot(c, CDC_SLOT_DROP);
}

static void run_list(struct call *c)
{
    run_slot(c, CDC_SLOT_LIST);
}

/* ---- CDC.PART verb cursor number [limit protocol form shard db prefix]; see member.h */

static bool parse_part_view(const struct call *c, struct cdc_request *rq)
{
    int64_t proto, form;
    if (c->argc != 10 || !in_range(c->argv[4], 1, INT64_MAX, &rq->limit) ||
        !in_range(c->argv[5], 2, 3, &proto) ||
        !in_range(c->argv[6], 0, PART_AS_RESP | PART_SHOWS_PARTS | PART_FOR_STANDBY, &form) ||
        !in_range(c->argv[7], -1, SHARDS_MAX, &rq->view.shard) ||
        !in_range(c->argv[8], -1, DATABASES_MAX, &rq->view.db) || c->argv[9].len > CDC_PREFIX_MAX)
        return false;
    rq->view.proto = (uint8_t)proto;
    rq->view.as_resp = form & PART_AS_RESP;
    rq->view.shows_parts = form & PART_SHOWS_PARTS;
    rq->view.for_standby = form & PART_FOR_STANDBY;
    rq->view.prefix_len = c->argv[9].len;
    if (c->argv[9].len > 0) memcpy(rq->view.prefix, c->argv[9].data, c->argv[9].len);
    return true;
}

/* Answers HOLD and RELEASE, whose number is the coordinator's token. The reply has the form of the
 * other verbs', and says that there is more while a part is undecided. */
static void hold_commits(struct call *c, uint64_t token)
{
    if (!(bytes_is(c->argv[1], "HOLD") ? across.hold(token) : across.release(token))) {
        reply_error(c->reply,
                    "TRYAGAIN another CDC slot is being created, or this one took too long");
        return;
    }
    reply_array(c->reply, 4);
    reply_bulk(c->reply, c->argv[2]);
    reply_i64(c->reply, !across.is_settled() || rules_state.stage != RULES_SETTLED);
    reply_i64(c->reply, 0);
    reply_bulk_text(c->reply, "");
}

static void run_part(struct call *c)
{
    static const char *const verbs[] = {
        [CDC_READ] = "READ",      [CDC_SLOT_CREATE] = "CREATE", [CDC_SLOT_ADVANCE] = "ADVANCE",
        [CDC_SLOT_DROP] = "DROP", [CDC_PART_FIND] = "FIND",     [CDC_PART_ARRIVAL] = "ARRIVAL"};
    struct cdc_request rq = {.block_ms = -1, .view.proto = 2};
    uint16_t user = call_conn(c)->session.user;
    int64_t number;
    bool is_hold = bytes_is(c->argv[1], "HOLD") || bytes_is(c->argv[1], "RELEASE");
    while (rq.verb < COUNT_OF(verbs) &&
           (verbs[rq.verb] == NULL || !bytes_is(c->argv[1], verbs[rq.verb])))
        rq.verb++;
    if ((user != ACL_PEER && user != ACL_NODE) || (rq.verb == COUNT_OF(verbs) && !is_hold) ||
        !cdc_take_cursor(c->argv[2], &rq) || rq.route != CDC_OF_STREAM ||
        !in_range(c->argv[3], 0, INT64_MAX, &number) ||
        (rq.verb == CDC_READ && !parse_part_view(c, &rq))) {
        reply_error(c->reply,
                    "ERR CDC.PART is for the nodes of a cluster: use CDC.READ and CDC.SLOT");
        return;
    }
    if (is_hold) {
        hold_commits(c, (uint64_t)number);
        return;
    }
    /* The cursor's place in the new group would be looked for in the WAL of the old one. */
    if (!flow_is_in_group_of_map(call_conn(c)->worker)) {
        reply_error(c->reply, "TRYAGAIN a member is changing its group");
        return;
    }
    rq.route = CDC_OF_MEMBER;
    rq.until_tick = rq.verb == CDC_READ ? (uint64_t)number : 0;
    rq.start = rq.verb == CDC_SLOT_CREATE && number <= CDC_FROM_SLOT ? (enum cdc_start)number
                                                                     : CDC_FROM_CURSOR;
    cdc_ask(c, &rq);
}

/* ---- CDC.APPLY: effects that no other command can repeat */

static void repeat_effect(struct exec *x, enum opcode op, const struct bytes *args, uint32_t argc)
{
    struct journal_record record = {
        .opcode = op, .args = args, .argc = argc, .slot = slot_of_key(args[0]), .db = x->key.db};
    if (shard_apply_admitted(x->shard, record))
        reply_ok(x->reply);
    else
        exec_reply_nomem(x);
}

static void expire_elements(struct exec *x, enum value_type type)
{
    struct record *r;
    int64_t number;
    if (!exec_arg_range(x, 3, 0, INT64_MAX, NULL, &number) ||
        !exec_arg_range(x, 4, 0, INT64_MAX, NULL, &number) ||
        !exec_read_as(x, x->argv[1], type, &r))
        return;
    const struct bytes args[] = {x->argv[1], x->argv[3], x->argv[4]};
    if (r == NULL || !(r->flags & RECORD_TIMED))
        reply_ok(x->reply);
    else
        repeat_effect(x, type == VALUE_SET ? OP_SPEXPIREAT : OP_HPEXPIREAT, args, COUNT_OF(args));
}

/* CDC.APPLY key XPENDING group consumer id delivered deliveries */
static void make_pending(struct exec *x)
{
    struct record *r;
    struct stream_id id;
    int64_t number;
    if (!stream_arg_id(x, 5, 0, &id) || !exec_arg_range(x, 6, 0, INT64_MAX, NULL, &number) ||
        !exec_arg_range(x, 7, 0, INT64_MAX, NULL, &number) ||
        !exec_read_as(x, x->argv[1], VALUE_STREAM, &r))
        return;
    const struct stream *s = r != NULL ? stream_of(r) : NULL;
    const struct stream_group *g = s != NULL ? stream_group_find(s, x->argv[3]) : NULL;
    if (g == NULL || stream_consumer_find(g, x->argv[4]) == NULL || stream_id_is_zero(id)) {
        reply_error(x->reply, "ERR the stream lacks that group or consumer, or the ID is 0-0: "
                              "apply all events, in their order");
        return;
    }
    bool is_fresh =
        s->count == 0 && stream_id_is_zero(s->last) && stream_id_is_zero(s->max_deleted);
    const struct bytes args[] = {
        x->argv[1],    x->argv[3], x->argv[4], log_number(x, is_fresh ? LOG_SEEN_GONE : -1),
        log_id(x, id), x->argv[6], x->argv[7]};
    repeat_effect(x, OP_XCLAIM, args, COUNT_OF(args));
}

/* Logs the key's whole value after a failed change. A change meant for a different value may
 * fail halfway, and the WAL and replicas must get what it left behind. */
static void log_whole_value(struct exec *x, const struct engine_type *type)
{
    struct engine_key k;
    if (strcmp(type->name, "graphdata") == 0) return; /* A graph rolls a failed change back. */
    if (!engine_key_open(x, x->argv[1], type, &k) || k.value == NULL ||
        !exec_try_reserve(x,
                          exec_value_log_bytes(k.change.e.record) + x->argv[1].len + DEL_BYTES) ||
        !exec_commit(x, &k.change, NOTIFY_MODULE, NULL))
        return;
    exec_log(x, &k.change, OP_DEL, &x->argv[1], 1);
    exec_log_value(x, &k.change);
}

static void apply_effect(struct exec *x, const struct engine_type *type)
{
    struct engine_key k;
    uint64_t checksum;
    if (!num_parse_u64(x->argv[4], &checksum) || checksum != cdc_checksum(type->id, x->argv[3])) {
        reply_error(x->reply, "ERR the change does not match its checksum: send the bytes that the "
                              "event has, with _b64 decoded");
        return;
    }
    if (!engine_key_open(x, x->argv[1], type, &k)) return;
    bool may_be_empty = type->may_be_empty || k.value == NULL || type->len(k.value) == 0;
    exec_log_group_begin(x);
    if (engine_key_apply(x, &k, x->argv[3], NULL)) {
        if (!may_be_empty && type->len(k.value) == 0 && engine_key_open(x, x->argv[1], type, &k))
            engine_key_delete(x, &k, NULL);
        reply_ok(x->reply);
    } else {
        log_whole_value(x, type);
    }
    exec_log_group_end(x);
}

static void run_apply(struct exec *x)
{
    bool pends = bytes_is(x->argv[2], "XPENDING");
    if (x->argc != (pends ? 8 : 5)) {
        exec_reply_arity(x);
        return;
    }
    if (pends) {
        make_pending(x);
        return;
    }
    if (bytes_is(x->argv[2], "HEXPIRED") || bytes_is(x->argv[2], "SEXPIRED")) {
        expire_elements(x, bytes_is(x->argv[2], "SEXPIRED") ? VALUE_SET : VALUE_HASH);
        return;
    }
    for (uint32_t id = ENGINE_TYPE_FIRST; id <= ENGINE_TYPE_LAST; id++) {
        const struct engine_type *type = engine_type_by_id(id);
        if (type == NULL || !bytes_is(x->argv[2], type->name)) continue;
        apply_effect(x, type);
        return;
    }
    reply_error(
        x->reply, ERR_SYNTAX
        ": send CDC.APPLY as a change event has it, to a node of the same version or a newer one");
}

// clang-format off
#define OF_CDC .group = "cdc", .since = "1.0.0"
#define ASKS(more) .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_MULTI | CMD_STALE | (more), .spread = SPREAD_CONN, OF_CDC
#define FILTERS "[FORMAT <JSON | RESP>] [MATCH prefix] [DB index] [PARTS <YES | NO>]"
static const struct cmd_spec slot_subs[] = {
    {.name = "ADVANCE", .run_conn = run_advance, .arity = 4, ASKS(0), .preset = PRESET_ADMIN, .rights = NEEDS_CAPTURE, .complexity = "O(1)", .summary = "Moves a CDC slot forward, which releases the WAL before it.", .syntax = "name cursor"},
    {.name = "CREATE", .run_conn = run_create, .arity = -3, ASKS(0), .preset = PRESET_ADMIN, .rights = NEEDS_CAPTURE, .complexity = "O(1)", .summary = "Creates a CDC slot, which retains the WAL from a cursor on (by default 0); with CLUSTER, that of all groups.", .syntax = "name [cursor] [CLUSTER]"},
    {.name = "DROP", .run_conn = run_drop, .arity = 3, ASKS(0), .preset = PRESET_ADMIN, .rights = NEEDS_CAPTURE, .complexity = "O(1)", .summary = "Deletes a slot.", .syntax = "name"},
    {.name = "LIST", .run_conn = run_list, .arity = 2, ASKS(0), .preset = PRESET_ADMIN, .rights = NEEDS_CAPTURE, .complexity = "O(N), N the slots", .summary = "Returns the slots with their state and lag.", .syntax = ""},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .spread = SPREAD_CONN, OF_CDC, .preset = PRESET_ADMIN,
     .complexity = "O(1)", .summary = "Tells what the subcommands of CDC.SLOT do.", .syntax = ""},
};
static const struct cmd_spec rows[] = {
    {.name = "CDC.READ", .run_conn = run_read, .arity = -3, ASKS(CMD_BLOCKING), .complexity = "O(N), N the changes read, on a thread of its own", .preset = PRESET_ADMIN, .rights = NEEDS_CAPTURE,
     .summary = "Returns the next cursor and the changes after a cursor.", .syntax = "shard cursor [LIMIT count] [BLOCK milliseconds] " FILTERS},
    {.name = "CDC.SUBSCRIBE", .run_conn = run_subscribe, .arity = -3, ASKS(0), .complexity = "O(1)", .preset = PRESET_ADMIN, .rights = NEEDS_CAPTURE,
     .summary = "Subscribes to the changes after a cursor.", .syntax = "shard cursor [CREDIT count] " FILTERS},
    {.name = "CDC.ACK", .run_conn = run_ack, .arity = 2, ASKS(0), .complexity = "O(N), N the batches", .preset = PRESET_ADMIN, .rights = NEEDS_CAPTURE,
     .summary = "Acknowledges pushed changes, so that more are sent.", .syntax = "cursor"},
    {.name = "CDC.UNSUBSCRIBE", .run_conn = run_unsubscribe, .arity = 1, ASKS(0), .preset = PRESET_ADMIN, .rights = NEEDS_CAPTURE, .complexity = "O(1)", .summary = "Ends the pushing of changes.", .syntax = ""},
    {.name = "CDC.PART", .run_conn = run_part, .arity = -4, ASKS(CMD_SKIP_MONITOR | CMD_SKIP_SLOWLOG), .preset = PRESET_ADMIN, .rights = NEEDS_CAPTURE, .complexity = "O(N), N the changes read, on a thread of its own",
     .summary = "Asks a member for its group's part in a change stream. Only nodes send it.", .syntax = "verb cursor number [argument [argument ...]]"},
    {.name = "CDC.SLOT", .arity = -2, .subs = slot_subs, .subs_count = COUNT_OF(slot_subs), OF_CDC, .complexity = "Depends on subcommand.", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN,
     .summary = "Container of commands about cursors that keep the WAL.", .syntax = ""},
    {.name = "CDC.APPLY", .run = run_apply, .arity = -5, .flags = CMD_WRITE | CMD_DENYOOM | CMD_ADMIN | CMD_NOSCRIPT, .keys = {1, 1, 1}, .spread = SPREAD_KEY,
     .key_flags = KEY_RW | KEY_UPDATE, OF_CDC, .complexity = "O(N), N the size of the change", .preset = PRESET_ADMIN, .proxy = VIA_SLOT, .rights = NEEDS_CAPTURE,
     .summary = "Repeats a captured change that no other command can express.", .syntax = "key kind change detail [detail ...]"},
};
// clang-format on

const struct cmd_table cdc_cmds = {.rows = rows, .count = COUNT_OF(rows)};
