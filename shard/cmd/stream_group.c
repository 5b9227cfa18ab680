/* XGROUP manages a stream's groups and their consumers. The effects of all subcommands are logged
 * as XGROUP (exec/opcode.def). */
#include "shard/cmd/cmd.h"
#include "shard/cmd/stream_args.h"
#include "shard/cmd/stream_deliver.h"
#include "shard/exec/log_stream.h"
#include "shard/exec/long_names.h"

/* ---- Helpers of the subcommands. */

/* Opens the stream at argv[2] and finds the group argv[3], or NULL. Returns false after an error
 * reply. */
static bool open_group(struct exec *x, struct change *c, struct stream_group **group_out)
{
    *group_out = NULL;
    if (!exec_open_as(x, x->argv[2], VALUE_STREAM, c)) return false;
    if (c->e.record != NULL) {
        *group_out = stream_group_find(stream_of(c->e.record), x->argv[3]);
        return true;
    }
    reply_error(x->reply, "ERR The XGROUP subcommand requires the key to exist. Note that for "
                          "CREATE you may want to use the MKSTREAM option to create an empty "
                          "stream automatically.");
    return false;
}

/* Like open_group(), but a missing group is an error. */
static bool open_known_group(struct exec *x, struct change *c, struct stream_group **group_out)
{
    if (!open_group(x, c, group_out)) return false;
    struct bytes key = exec_shown(x, x->argv[2]), name = x->argv[3];
    if (*group_out == NULL)
        reply_errorf(x->reply, "NOGROUP No such consumer group '%.*s' for key name '%.*s'",
                     (int)name.len, (const char *)name.data, (int)key.len, (const char *)key.data);
    return *group_out != NULL;
}

static void log_place(struct exec *x, const struct change *c, const char *word,
                      const struct stream_group *g)
{
    struct bytes args[] = {c->key.name, bytes_of(word), stream_group_name(g), log_id(x, g->last),
                           log_number(x, g->read)};
    exec_log(x, c, OP_XGROUP, args, COUNT_OF(args));
}

/* ---- CREATE and SETID */

struct place { /* The position at which a group begins to read. */
    struct stream_id last;
    int64_t read;
    bool makes_stream;
};

/* Parses the options after the ID. Returns false after an error reply. */
static bool read_place(struct exec *x, bool creates, struct place *p)
{
    *p = (struct place){.read = STREAM_READ_UNKNOWN};
    for (uint32_t i = 5; i < x->argc; i++) {
        if (creates && bytes_is(x->argv[i], "MKSTREAM")) {
            p->makes_stream = true;
        } else if (i + 1 < x->argc && bytes_is(x->argv[i], "ENTRIESREAD")) {
            if (!exec_arg_i64(x, ++i, &p->read)) return false;
            if (p->read >= STREAM_READ_UNKNOWN) continue;
            reply_error(x->reply, "ERR value for ENTRIESREAD must be positive or -1");
            return false;
        } else {
            reply_errorf(x->reply,
                         "ERR unknown subcommand or wrong number of arguments for '%.*s'. "
                         "Try XGROUP HELP.",
                         (int)x->argv[1].len, (const char *)x->argv[1].data);
            return false;
        }
    }
    return true;
}

/* Parses the ID, where "$" is the stream's current end. SETID also takes "-" and "+". Returns false
 * after an error reply. */
static bool read_last(struct exec *x, bool creates, const struct change *c, struct stream_id *out)
{
    struct bytes text = x->argv[4];
    char word = text.len == 1 ? (char)text.data[0] : 0;
    if (word == '$')
        *out = c->e.record == NULL ? STREAM_ID_MIN : stream_of(c->e.record)->last;
    else if (!creates && (word == '-' || word == '+'))
        *out = word == '-' ? STREAM_ID_MIN : STREAM_ID_MAX;
    else
        return stream_arg_id(x, 4, 0, out);
    return true;
}

/* Opens the stream, which may be missing if MKSTREAM is given. */
static bool open_for_create(struct exec *x, const struct place *p, struct change *c,
                            struct stream_group **group_out)
{
    if (!p->makes_stream) return open_group(x, c, group_out);
    if (!exec_open_as(x, x->argv[2], VALUE_STREAM, c)) return false;
    *group_out = c->e.record == NULL ? NULL : stream_group_find(stream_of(c->e.record), x->argv[3]);
    return true;
}

/* Returns NULL after an error reply, with nothing changed, if memory runs out. */
static struct stream_group *make_group(struct exec *x, struct change *c, struct bytes name,
                                       const struct place *p)
{
    struct stream_group *g = NULL;
    bool is_new = c->e.record == NULL;
    if (is_new) c->e.record = stream_try_new(c->key.name, -1);
    if (c->e.record != NULL)
        g = stream_group_try_new(stream_of(c->e.record), name, p->last, p->read);
    if (g == NULL) {
        exec_abandon(x, c);
        return NULL;
    }
    if (!is_new)
        exec_commit_aside(x, c);
    else if (!exec_commit(x, c, NOTIFY_STREAM, NULL))
        return NULL;
    exec_notify(x, &c->key, NOTIFY_STREAM, "xgroup-create");
    return g;
}

static void run_create(struct exec *x)
{
    struct place p;
    struct change c;
    struct stream_group *g;
    if (!read_place(x, true, &p) || !open_for_create(x, &p, &c, &g) ||
        !read_last(x, true, &c, &p.last))
        return;
    if (g != NULL) {
        reply_error(x->reply, "BUSYGROUP Consumer Group name already exists");
        return;
    }
    struct stream_growth more = {.records = 1};
    if (c.e.record != NULL && !exec_afford_stream(x, c.key.name, stream_of(c.e.record), more))
        return;
    g = make_group(x, &c, x->argv[3], &p);
    if (g == NULL) return;
    log_place(x, &c, "CREATE", g);
    reply_ok(x->reply);
}

static void run_setid(struct exec *x)
{
    struct place p;
    struct change c;
    struct stream_group *g;
    if (!read_place(x, false, &p) || !open_known_group(x, &c, &g) ||
        !read_last(x, false, &c, &p.last))
        return;
    stream_group_place(stream_of(c.e.record), g, p.last, p.read);
    exec_commit_aside(x, &c);
    exec_notify(x, &c.key, NOTIFY_STREAM, "xgroup-setid");
    log_place(x, &c, "SETID", g);
    reply_ok(x->reply);
}

/* ---- DESTROY */

static void destroy(struct exec *x, struct change *c, struct stream_group *g, struct bytes name)
{
    struct record *rest;
    struct bytes args[] = {c->key.name, BYTES_LIT("DESTROY"), name};
    stream_group_remove(stream_of(c->e.record), g, &rest);
    exec_commit_aside(x, c);
    exec_wake(x, c); /* Clients that are blocked on the group get an error. */
    exec_notify(x, &c->key, NOTIFY_STREAM, "xgroup-destroy");
    exec_log(x, c, OP_XGROUP, args, COUNT_OF(args));
    if (rest != NULL) exec_free_replaced(x, c, rest);
}

static void run_destroy(struct exec *x)
{
    struct change c;
    struct stream_group *g;
    if (!open_group(x, &c, &g)) return;
    if (g != NULL) destroy(x, &c, g, x->argv[3]);
    reply_i64(x->reply, g != NULL);
}

/* ---- consumers */

static void run_createconsumer(struct exec *x)
{
    struct change c;
    struct stream_group *g;
    if (!open_known_group(x, &c, &g)) return;
    bool is_new = stream_consumer_find(g, x->argv[4]) == NULL;
    struct stream_growth more = {.group = g, .records = 1};
    if (is_new && !exec_afford_stream(x, c.key.name, stream_of(c.e.record), more)) return;
    if (!is_new || stream_make_consumer(x, x->argv[2], g, x->argv[4]) != NULL)
        reply_i64(x->reply, is_new);
}

static void delete_consumer(struct exec *x, struct change *c, struct stream_group *g,
                            struct stream_consumer *k, struct bytes name)
{
    struct bytes args[] = {c->key.name, BYTES_LIT("DELCONSUMER"), stream_group_name(g), name};
    stream_consumer_remove(stream_of(c->e.record), g, k);
    exec_commit_aside(x, c);
    exec_notify(x, &c->key, NOTIFY_STREAM, "xgroup-delconsumer");
    exec_log(x, c, OP_XGROUP, args, COUNT_OF(args));
}

static void run_delconsumer(struct exec *x)
{
    struct change c;
    struct stream_group *g;
    if (!open_known_group(x, &c, &g)) return;
    struct stream_consumer *k = stream_consumer_find(g, x->argv[4]);
    if (k == stream_nobody(g)) k = NULL;
    uint64_t pending = k == NULL ? 0 : k->pending.count;
    if (k != NULL) delete_consumer(x, &c, g, k, x->argv[4]);
    reply_i64(x->reply, (int64_t)pending);
}

/* ---- Replay, which uses the spec of XGROUP itself. */

static bool replay_place(struct exec *x, struct change *c, struct stream_group *g)
{
    struct place p;
    if (x->argc < 6 || !stream_arg_id(x, 4, 0, &p.last) || !exec_arg_i64(x, 5, &p.read))
        return false;
    if (g == NULL) return make_group(x, c, x->argv[3], &p) != NULL;
    stream_group_place(stream_of(c->e.record), g, p.last, p.read);
    exec_commit_aside(x, c);
    return true;
}

static bool replay_consumer(struct exec *x, struct change *c, struct stream_group *g)
{
    int64_t seen, active = -1;
    if (x->argc < 6 || !exec_arg_i64(x, 5, &seen) || (x->argc > 6 && !exec_arg_i64(x, 6, &active)))
        return false;
    struct stream_consumer *k =
        stream_consumer_try_new(stream_of(c->e.record), g, x->argv[4], seen);
    if (k == NULL) {
        exec_abandon(x, c);
        return false;
    }
    k->active_ms = active;
    exec_commit_aside(x, c);
    return true;
}

/* Replays "XGROUP key word group …", as opcode.def describes it. */
static void replay_xgroup(struct exec *x)
{
    struct change c;
    struct stream_group *g = NULL;
    if (x->argc < 4) {
        exec_reply_arity(x);
        return;
    }
    if (!exec_open_as(x, x->argv[1], VALUE_STREAM, &c)) return;
    if (c.e.record != NULL) g = stream_group_find(stream_of(c.e.record), x->argv[3]);
    struct bytes word = x->argv[2];
    if (g == NULL ? bytes_is(word, "CREATE") : bytes_is(word, "SETID")) {
        if (replay_place(x, &c, g)) exec_log_same(x, &c);
    } else if (g == NULL) {
        reply_error(x->reply, "ERR no such group");
    } else if (bytes_is(word, "DESTROY")) {
        destroy(x, &c, g, x->argv[3]);
    } else if (x->argc > 4 && bytes_is(word, "DELCONSUMER")) {
        struct stream_consumer *k = stream_consumer_find(g, x->argv[4]);
        if (k != NULL) delete_consumer(x, &c, g, k, x->argv[4]);
    } else if (x->argc > 4 && bytes_is(word, "CREATECONSUMER") &&
               stream_consumer_find(g, x->argv[4]) == NULL) {
        if (replay_consumer(x, &c, g)) exec_log_same(x, &c);
    } else {
        reply_error(x->reply, ERR_SYNTAX);
    }
}

/* ---- Command specs. */

#define OF_GROUP .acl = ACL_STREAM, .keys = {2, 2, 1}, .spread = SPREAD_KEY, .group = "stream"

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "CREATE", .run = run_create, .copy = COPIES_IF_OPTIONS, .arity = -5, .flags = CMD_WRITE | CMD_DENYOOM, OF_GROUP, .key_flags = KEY_RW | KEY_INSERT, .preset = PRESET_DATA,
     .since = "5.0.0", .complexity = "O(1)", .summary = "Creates a group of consumers.",
     .syntax = "key group <id | $> [MKSTREAM] [ENTRIESREAD entries-read]", .history = "7.0.0:Added the `entries_read` named argument."},
    {.name = "CREATECONSUMER", .run = run_createconsumer, .copy = COPIES_IF_OPTIONS, .arity = 5, .flags = CMD_WRITE | CMD_DENYOOM, OF_GROUP, .key_flags = KEY_RW | KEY_INSERT, .preset = PRESET_DATA,
     .since = "6.2.0", .complexity = "O(1)", .summary = "Creates a consumer in a group.", .syntax = "key group consumer"},
    {.name = "DELCONSUMER", .run = run_delconsumer, .traits = TRAIT_RUNS_WHEN_FULL, .copy = COPIES_IF_OPTIONS, .arity = 5, .flags = CMD_WRITE, OF_GROUP, .key_flags = KEY_RW | KEY_DELETE,
     .since = "5.0.0", .complexity = "O(N), N the number of entries pending for it", .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .summary = "Removes a consumer from a group; returns how much was pending for it.", .syntax = "key group consumer"},
    {.name = "DESTROY", .run = run_destroy, .traits = TRAIT_RUNS_WHEN_FULL, .copy = COPIES_IF_OPTIONS, .arity = 4, .flags = CMD_WRITE, OF_GROUP, .key_flags = KEY_RW | KEY_DELETE, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .since = "5.0.0", .complexity = "O(1); what was pending is freed in slices", .summary = "Removes a group.", .syntax = "key group"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .acl = ACL_STREAM, .spread = SPREAD_CONN, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT,
     .group = "stream", .since = "5.0.0", .complexity = "O(1)", .summary = "Tells what the subcommands of XGROUP do.", .syntax = ""},
    {.name = "SETID", .run = run_setid, .copy = COPIES_IF_OPTIONS, .arity = -5, .flags = CMD_WRITE, OF_GROUP, .key_flags = KEY_RW | KEY_UPDATE, .preset = PRESET_DATA, .temporal = HISTORY_GROWS,
     .since = "5.0.0", .complexity = "O(1)", .summary = "Sets the entry after which a consumer group continues to read.",
     .syntax = "key group <id | $> [ENTRIESREAD entries-read]", .history = "7.0.0:Added the optional `entries_read` argument."},
};

static const struct cmd_spec rows[] = {
    {.name = "XGROUP", .run = replay_xgroup, .opcode = OP_XGROUP, .arity = -2, .group = "stream", .since = "5.0.0", .complexity = "Depends on subcommand.", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN,
     .subs = subs, .subs_count = COUNT_OF(subs), .summary = "Container of commands about groups of consumers.", .syntax = ""},
};
// clang-format on

const struct cmd_table stream_group_cmds = {.rows = rows, .count = COUNT_OF(rows)};
