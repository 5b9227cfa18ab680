/* BLESS protects keys from eviction. The mark belongs to the key: it outlasts new values, moves with
 * RENAME and MOVE, and ends when the key is deleted or expires. BLESS SCAN is in scan.c. */
#include "shard/cmd/cmd.h"
#include "shard/cmd/scan_args.h"
#include "shard/exec/engines.h"
#include "shard/exec/exec.h"

static bool has_known_flag(struct exec *x, uint32_t i)
{
    return bytes_is(x->argv[i], "NO-EVICT") ||
           exec_refuse(x, "ERR syntax error: the only flag of BLESS is NO-EVICT");
}

static void change(struct exec *x, struct bytes key, bool is_blessed)
{
    struct change c;
    engine_opener = x;
    exec_open(x, key, &c);
    engine_opener = NULL;
    if (c.e.record == NULL) {
        reply_error(x->reply, ERR_NO_KEY);
        return;
    }
    bool changes = is_blessed != ((c.e.record->flags & RECORD_BLESSED) != 0);
    reply_i64(x->reply, changes);
    if (!changes) return;
    db_bless(&c.e, is_blessed);
    /* The key exists, so this cannot fail. */
    (void)exec_commit(x, &c, NOTIFY_GENERIC, is_blessed ? "bless" : "unbless");
    exec_log(x, &c, OP_BLESS, (struct bytes[]){key, bytes_of(is_blessed ? "SET" : "CLEAR")}, 2);
}

static void run_set(struct exec *x)
{
    if (has_known_flag(x, 3) && exec_may_log_new(x)) change(x, x->argv[2], true);
}

static void run_clear(struct exec *x)
{
    if (has_known_flag(x, 3)) change(x, x->argv[2], false);
}

static void replay(struct exec *x)
{
    if (x->argc == 3)
        change(x, x->argv[1], bytes_is(x->argv[2], "SET"));
    else
        exec_reply_arity(x);
}

static void run_get(struct exec *x)
{
    const struct record *r = exec_look(x, x->argv[2]);
    if (r == NULL) {
        reply_error(x->reply, ERR_NO_KEY);
        return;
    }
    reply_array(x->reply, (r->flags & RECORD_BLESSED) != 0);
    if (r->flags & RECORD_BLESSED) reply_bulk(x->reply, BYTES_LIT("NO-EVICT"));
}

static void run_scan(struct exec *x)
{
    if (has_known_flag(x, 3)) scan_keys(x, 2, SCAN_BLESSED);
}

// clang-format off
#define OF_BLESS .group = "generic", .since = "8.12.0"
#define OF_KEY OF_BLESS, .keys = {2, 2, 1}, .spread = SPREAD_KEY, .preset = PRESET_DATA, .complexity = "O(1)", .copy = COPIES_NOTHING
#define CHANGES .arity = 4, OF_KEY, .acl = ACL_DANGEROUS, .key_flags = KEY_RW | KEY_UPDATE, .syntax = "key NO-EVICT"

static const struct cmd_spec subs[] = {
    {.name = "CLEAR", .run = run_clear, CHANGES, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_FAST, .traits = TRAIT_RUNS_WHEN_FULL, .temporal = HISTORY_RECORDED,
     .summary = "Lets a key be evicted again."},
    {.name = "GET", .run = run_get, .arity = 3, OF_KEY, .flags = CMD_NO_VALUE | CMD_READONLY | CMD_FAST, .acl = ACL_KEYSPACE, .key_flags = KEY_RO,
     .summary = "Returns the protections of a key.", .syntax = "key"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, OF_BLESS, .flags = CMD_LOADING | CMD_STALE, .spread = SPREAD_CONN, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT,
     .complexity = "O(1)", .summary = "Tells what the subcommands of BLESS do.", .syntax = ""},
    {.name = "SCAN", .run = run_scan, .arity = -4, OF_BLESS, .flags = CMD_NO_VALUE | CMD_READONLY, .acl = ACL_KEYSPACE, .spread = SPREAD_CURSOR, .preset = PRESET_ADMIN,
     .workspace = IN_WS_SCAN, .proxy = VIA_SCAN, .tips = "nondeterministic_output request_policy:special response_policy:special",
     .complexity = "O(1) for each call, O(N) for a whole iteration, N the number of keys", .summary = "Iterates over the protected keys of the database.",
     .syntax = "cursor NO-EVICT [COUNT count]"},
    {.name = "SET", .run = run_set, CHANGES, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_DENYOOM | CMD_FAST, .summary = "Protects a key from eviction."},
};

static const struct cmd_spec rows[] = {
    {.name = "BLESS", .run = replay, .opcode = OP_BLESS, .arity = -2, OF_BLESS, .complexity = "Depends on subcommand.", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN,
     .subs = subs, .subs_count = COUNT_OF(subs), .summary = "Container of commands that protect keys from eviction.", .syntax = ""},
};
// clang-format on

const struct cmd_table bless_cmds = {.rows = rows, .count = COUNT_OF(rows)};
