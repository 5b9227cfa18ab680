/* node/operator/admin/admin_cmd.c: TIME and LOLWUT, which run on the connection's worker. */
#include "node/core/commands.h"
#include "node/core/text.h"
#include "node/core/worker.h"
#include "version.h"

static void run_time(struct call *c)
{
    int64_t us = clock_wall_us(&clock_real);
    reply_array(c->reply, 2);
    reply_bulk_i64(c->reply, us / 1000000);
    reply_bulk_i64(c->reply, us % 1000000);
}

static void run_lolwut(struct call *c)
{
    static const char text[] = "\n"
                               "        .-'''-.\n"
                               "      .'  o    '.\n"
                               "     /      O    \\\n"
                               "    |  .     o    |\n"
                               "     \\    O   .  /\n"
                               "      '. .     .'\n"
                               "        '-...-'\n\n"
                               "Moon " MOON_VERSION "\n";
    reply_verbatim(c->reply, "txt", BYTES_LIT(text));
}

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "LOLWUT", .run_conn = run_lolwut, .arity = -1, .flags = CMD_READONLY | CMD_FAST, .group = "server", .since = "5.0.0", .complexity = "O(1)", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .script = IN_SCRIPT_RUNS,
     .summary = "Shows a moon and the version.", .syntax = "[VERSION version]"},
    {.name = "TIME", .run_conn = run_time, .arity = 1, .flags = CMD_LOADING | CMD_STALE | CMD_FAST, .group = "server", .since = "2.6.0", .complexity = "O(1)", .preset = PRESET_SESSION, .proxy = VIA_ANY_NODE, .script = IN_SCRIPT_TIME,
     .summary = "Returns the server's time in seconds and microseconds.", .syntax = "", .tips = "nondeterministic_output"},
};
// clang-format on

const struct cmd_table admin_cmds = {.rows = rows, .count = COUNT_OF(rows)};
