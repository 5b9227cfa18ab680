/* The commands for idempotent producers: XCFGSET, and XIDMPRECORD, which occurs in Redis's
 * files. */
#include "shard/cmd/cmd.h"
#include "shard/cmd/stream_args.h"
#include "shard/exec/long_names.h"

/* ---- XCFGSET. In the WAL it also carries the parts of a stream's state that no other command can
 * set. */

/* Replays the idempotency IDs that producers have sent, given as triples of producer, idempotency
 * ID and entry ID. */
static bool record_iids(struct exec *x, struct stream *s)
{
    for (uint32_t i = 3; i + 2 < x->argc; i += 3) {
        struct stream_id id;
        if (!stream_arg_id(x, i + 2, 0, &id)) return false;
        if (!stream_idmp_try_add(s, x->argv[i], x->argv[i + 1], id)) {
            exec_reply_nomem(x);
            return false;
        }
    }
    return true;
}

/* Replays one block of a few dozen stream entries, which the WAL record holds in packed form. */
static void replay_node(struct exec *x)
{
    struct change c;
    struct stream_node n = {.elements = x->argv[6]};
    int64_t live, dead;
    if (!stream_arg_id(x, 3, 0, &n.first) || !exec_arg_range(x, 4, 1, UINT32_MAX, NULL, &live) ||
        !exec_arg_range(x, 5, 0, UINT32_MAX, NULL, &dead) ||
        !exec_open_as(x, x->argv[1], VALUE_STREAM, &c))
        return;
    n.live = (uint32_t)live;
    n.dead = (uint32_t)dead;
    bool is_new = c.e.record == NULL;
    if (is_new) c.e.record = stream_try_new(c.key.name, -1);
    enum rc rc = c.e.record == NULL ? RC_NOMEM : stream_try_add_node(stream_of(c.e.record), &n);
    if (rc == RC_OK) {
        if (exec_commit(x, &c, NOTIFY_STREAM, NULL)) exec_log_same(x, &c);
    } else if (rc == RC_NOMEM) {
        exec_abandon(x, &c);
    } else {
        exec_put_back(x, &c);
        reply_error(x->reply, "ERR this is no run of entries, or not behind the others");
    }
}

static bool parse_settings(struct exec *x, int64_t *duration, int64_t *size)
{
    if (x->argc == 2) {
        reply_error(x->reply, "ERR At least one parameter must be specified");
        return false;
    }
    *duration = *size = 0;
    for (uint32_t i = 2; i < x->argc; i += 2) {
        bool of_time = bytes_is(x->argv[i], "IDMP-DURATION");
        if (i + 1 == x->argc || (!of_time && !bytes_is(x->argv[i], "IDMP-MAXSIZE"))) {
            reply_error(x->reply, ERR_SYNTAX);
            return false;
        }
        int64_t *to = of_time ? duration : size;
        if (*to != 0) {
            reply_error(x->reply, of_time ? "ERR IDMP-DURATION specified multiple times"
                                          : "ERR IDMP-MAXSIZE specified multiple times");
            return false;
        }
        if (!exec_arg_i64(x, i + 1, to)) return false;
        if (*to >= 1 && *to <= (of_time ? 86400 : 10000)) continue;
        reply_error(x->reply, of_time ? "ERR IDMP-DURATION must be between 1 and 86400 seconds"
                                      : "ERR IDMP-MAXSIZE must be between 1 and 10000 entries");
        return false;
    }
    return true;
}

static void run_xcfgset(struct exec *x)
{
    int64_t duration = 0, size = 0;
    struct change c;
    if (x->replay && x->argc == 7 && bytes_is(x->argv[2], "NODE")) {
        replay_node(x);
        return;
    }
    bool records = x->replay && x->argc > 2 && bytes_is(x->argv[2], "RECORD");
    if ((!records && !parse_settings(x, &duration, &size)) ||
        !exec_open_as(x, x->argv[1], VALUE_STREAM, &c))
        return;
    if (c.e.record == NULL) {
        reply_error(x->reply, ERR_NO_KEY);
        return;
    }
    struct stream *s = stream_of(c.e.record);
    if (duration == 0) duration = s->idmp != NULL ? s->idmp->duration_s : STREAM_IDMP_DURATION_S;
    if (size == 0) size = s->idmp != NULL ? s->idmp->max_size : STREAM_IDMP_SIZE;
    bool is_same = s->idmp != NULL && s->idmp->duration_s == duration && s->idmp->max_size == size;
    if (records ? !record_iids(x, s)
                : !is_same && !stream_idmp_try_set(s, (uint32_t)duration, (uint32_t)size)) {
        exec_abandon(x, &c);
        return;
    }
    exec_commit_aside(x, &c);
    exec_log_same(x, &c);
    reply_ok(x->reply);
}

/* ---- XIDMPRECORD key producer iid id */

/* Returns NULL if the ID may be recorded, or else an error. */
static const char *refuse_record(const struct exec *x, const struct stream *s, struct stream_id id)
{
    struct stream_id known;
    if (x->argv[2].len == 0) return "ERR producer ID must be non-empty";
    if (x->argv[3].len == 0) return "ERR idempotent ID must be non-empty";
    if (!stream_has(s, id)) return "ERR No such message in stream";
    if (stream_idmp_find(s, x->argv[2], x->argv[3], x->now_ms, &known) &&
        (known.ms != id.ms || known.seq != id.seq))
        return "ERR IID already exists for this producer with a different stream ID";
    return NULL;
}

static void run_xidmprecord(struct exec *x)
{
    struct stream_id id, known;
    struct change c;
    if (!stream_arg_id(x, 4, 0, &id) || !exec_open_as(x, x->argv[1], VALUE_STREAM, &c)) return;
    const char *error =
        c.e.record == NULL ? ERR_NO_KEY : refuse_record(x, stream_of(c.e.record), id);
    if (error != NULL) {
        reply_error(x->reply, error);
        return;
    }
    struct stream *s = stream_of(c.e.record);
    bool is_known = stream_idmp_find(s, x->argv[2], x->argv[3], x->now_ms, &known);
    struct stream_growth more = {.producer = x->argv[2], .records = 1};
    if (!is_known && !exec_afford_stream(x, c.key.name, s, more)) return;
    if (!is_known && !stream_idmp_try_add(s, x->argv[2], x->argv[3], id)) {
        exec_abandon(x, &c);
        return;
    }
    exec_commit_aside(x, &c);
    struct bytes args[5] = {c.key.name, BYTES_LIT("RECORD"), x->argv[2], x->argv[3], x->argv[4]};
    if (!is_known) exec_log(x, &c, OP_XCFGSET, args, 5);
    reply_ok(x->reply);
}

/* ---- Command specs. */

#define OF_STREAM                                                                                  \
    .acl = ACL_STREAM, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "stream",                 \
    .key_flags = KEY_RW | KEY_UPDATE, .copy = COPIES_IF_OPTIONS

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "XCFGSET", .run = run_xcfgset, .arity = -2, .flags = CMD_WRITE | CMD_FAST, OF_STREAM, .preset = PRESET_DATA, .temporal = HISTORY_GROWS,
     .opcode = OP_XCFGSET, .since = "8.6.0", .complexity = "O(N), N the number of IDs that producers gave",
     .summary = "Sets how long and how many IDs that producers gave to messages are known.",
     .syntax = "key [IDMP-DURATION idmp-duration] [IDMP-MAXSIZE idmp-maxsize]"},
    {.name = "XIDMPRECORD", .run = run_xidmprecord, .arity = 5, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, OF_STREAM, .preset = PRESET_DATA,
     .since = "8.6.2", .complexity = "O(1)", .summary = "Notes which ID a producer gave to an entry.", .syntax = "key pid iid stream-id"},
};
// clang-format on

const struct cmd_table stream_producer_cmds = {.rows = rows, .count = COUNT_OF(rows)};
