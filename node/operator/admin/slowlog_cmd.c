/* node/operator/admin/slowlog_cmd.c: SLOWLOG, and COMMANDLOG, which covers all three kinds of log. Every
 * worker answers with its entries, and the connection's worker merges them. */
#include "node/core/commands.h"
#include "node/operator/admin/slowlog.h"

#define GET_DEFAULT 10

/* ---- GET. Each worker answers with a struct slowlog_head and the RESP bytes for each entry. */

struct get {
    enum slowlog_kind kind;
    uint64_t count_max;
};

static void get_on_worker(struct worker *w, void *arg, struct buf *out)
{
    const struct get *get = arg;
    slowlog_copy(w, get->kind, get->count_max, out);
}

static struct slowlog_head read_head(struct bytes part)
{
    struct slowlog_head head;
    memcpy(&head, part.data, sizeof head);
    return head;
}

/* Returns the index of the answer whose first entry is the newest, or `count` if all are used
 * up. */
static uint32_t find_newest(const struct bytes *answers, uint32_t count)
{
    uint32_t best = count;
    uint64_t best_id = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (answers[i].len == 0) continue;
        uint64_t id = read_head(answers[i]).id;
        if (best < count && id < best_id) continue;
        best = i;
        best_id = id;
    }
    return best;
}

static void get_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct get *get = arg;
    struct bytes rest[SHARDS_MAX];
    memcpy(rest, answers, count * sizeof *rest);
    struct reply_later list = reply_later(c->reply, '*');
    uint64_t shown = 0;
    for (; shown < get->count_max; shown++) {
        uint32_t from = find_newest(rest, count);
        if (from == count) break;
        size_t len = read_head(rest[from]).len;
        struct bytes *part = &rest[from];
        reply_raw(c->reply, bytes_view(part->data + sizeof(struct slowlog_head), len));
        *part = bytes_view(part->data + sizeof(struct slowlog_head) + len,
                           part->len - sizeof(struct slowlog_head) - len);
    }
    reply_later_done(c->reply, list, (int64_t)shown);
    mem_free(MEM_EXEC, get, sizeof *get);
}

/* Replies with up to `count` entries, or all if it is -1. */
static void get(struct call *c, enum slowlog_kind kind, int64_t count)
{
    struct get *get = mem_alloc(MEM_EXEC, sizeof *get);
    *get = (struct get){.kind = kind, .count_max = slowlog_opts.max_len[kind]};
    if (count >= 0 && (uint64_t)count < get->count_max) get->count_max = (uint64_t)count;
    worker_everywhere(c, get_on_worker, get_join, get);
}

static bool read_count(struct call *c, int64_t *out)
{
    if (num_parse_i64(c->argv[2], out) && *out >= -1) return true;
    reply_error(c->reply, "ERR count should be greater than or equal to -1");
    return false;
}

/* ---- LEN and RESET. The workers get a pointer into `kinds` as their argument. */

static const enum slowlog_kind kinds[SLOWLOG_KINDS] = {SLOWLOG_SLOW, SLOWLOG_LARGE_REQUEST,
                                                       SLOWLOG_LARGE_REPLY};

static void len_on_worker(struct worker *w, void *arg, struct buf *out)
{
    uint32_t count = slowlog_count(w, *(const enum slowlog_kind *)arg);
    buf_add(out, &count, sizeof count);
}

static void len_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    uint64_t sum = 0, most = slowlog_opts.max_len[*(const enum slowlog_kind *)arg];
    for (uint32_t i = 0; i < count; i++) {
        uint32_t one;
        memcpy(&one, answers[i].data, sizeof one);
        sum += one;
    }
    reply_i64(c->reply, (int64_t)(sum < most ? sum : most));
}

static void len(struct call *c, enum slowlog_kind kind)
{
    worker_everywhere(c, len_on_worker, len_join, (void *)(uintptr_t)&kinds[kind]);
}

static void reset_on_worker(struct worker *w, void *arg, struct buf *out)
{
    (void)out;
    slowlog_clear(w, *(const enum slowlog_kind *)arg);
}

static void reset(struct call *c, enum slowlog_kind kind)
{
    worker_everywhere(c, reset_on_worker, everywhere_reply_ok, (void *)(uintptr_t)&kinds[kind]);
}

/* ---- SLOWLOG */

static void run_get(struct call *c)
{
    int64_t count = GET_DEFAULT;
    if (c->argc > 3)
        reply_errorf(
            c->reply,
            "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try SLOWLOG HELP.",
            (int)c->argv[1].len, (const char *)c->argv[1].data);
    else if (c->argc < 3 || read_count(c, &count))
        get(c, SLOWLOG_SLOW, count);
}

static void run_len(struct call *c)
{
    len(c, SLOWLOG_SLOW);
}

static void run_reset(struct call *c)
{
    reset(c, SLOWLOG_SLOW);
}

/* ---- COMMANDLOG */

static bool read_kind(struct call *c, uint32_t arg, enum slowlog_kind *out)
{
    static const char *const names[SLOWLOG_KINDS] = {"slow", "large-request", "large-reply"};
    for (*out = 0; *out < SLOWLOG_KINDS; (*out)++)
        if (bytes_is(c->argv[arg], names[*out])) return true;
    reply_error(c->reply,
                "ERR type should be one of the following: slow, large-request, large-reply");
    return false;
}

static void run_get_kind(struct call *c)
{
    enum slowlog_kind kind;
    int64_t count;
    if (read_kind(c, 3, &kind) && read_count(c, &count)) get(c, kind, count);
}

static void run_len_kind(struct call *c)
{
    enum slowlog_kind kind;
    if (read_kind(c, 2, &kind)) len(c, kind);
}

static void run_reset_kind(struct call *c)
{
    enum slowlog_kind kind;
    if (read_kind(c, 2, &kind)) reset(c, kind);
}

#define SUB_SINCE(version)                                                                         \
    .flags = CMD_ADMIN | CMD_LOADING | CMD_STALE, .group = "server", .since = version
#define SUB SUB_SINCE("2.2.12")
#define KIND_SUB SUB_SINCE("8.1.0")

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "GET", .run_conn = run_get, .arity = -2, SUB, .preset = PRESET_ADMIN, .complexity = "O(N), N the number of entries returned", .summary = "Returns the newest slow commands.", .syntax = "[count]",
     .tips = "request_policy:all_nodes nondeterministic_output", .history = "4.0.0:Added client IP address, port and name to the reply."},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "server", .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS, .since = "6.2.0", .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "LEN", .run_conn = run_len, .arity = 2, SUB, .preset = PRESET_ADMIN, .complexity = "O(1)", .summary = "Returns the number of entries in the slow log.", .syntax = "",
     .tips = "request_policy:all_nodes response_policy:agg_sum nondeterministic_output"},
    {.name = "RESET", .run_conn = run_reset, .arity = 2, SUB, .preset = PRESET_ADMIN, .complexity = "O(N), N the number of entries", .summary = "Removes all entries from the slow log.", .syntax = "",
     .tips = "request_policy:all_nodes response_policy:all_succeeded"},
};
static const struct cmd_spec kind_subs[] = {
    {.name = "GET", .run_conn = run_get_kind, .arity = 4, KIND_SUB, .preset = PRESET_ADMIN, .complexity = "O(N), N the number of entries returned", .summary = "Returns the newest slow commands, or those with large requests or replies.",
     .syntax = "count <slow | large-request | large-reply>", .tips = "request_policy:all_nodes nondeterministic_output"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "server", .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS, .since = "8.1.0", .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "LEN", .run_conn = run_len_kind, .arity = 3, KIND_SUB, .preset = PRESET_ADMIN, .complexity = "O(1)", .summary = "Returns the number of entries of a type.", .syntax = "<slow | large-request | large-reply>",
     .tips = "request_policy:all_nodes response_policy:agg_sum nondeterministic_output"},
    {.name = "RESET", .run_conn = run_reset_kind, .arity = 3, KIND_SUB, .preset = PRESET_ADMIN, .complexity = "O(N), N the number of entries", .summary = "Removes all entries of a type.", .syntax = "<slow | large-request | large-reply>",
     .tips = "request_policy:all_nodes response_policy:all_succeeded"},
};
static const struct cmd_spec rows[] = {
    {.name = "COMMANDLOG", .arity = -2, .group = "server", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "8.1.0", .complexity = "Depends on subcommand.", .summary = "A container for commands about notable commands.", .syntax = "", .subs = kind_subs, .subs_count = COUNT_OF(kind_subs)},
    {.name = "SLOWLOG", .arity = -2, .group = "server", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "2.2.12", .complexity = "Depends on subcommand.", .summary = "A container for commands about slow commands.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table slowlog_cmds = {.rows = rows, .count = COUNT_OF(rows)};
