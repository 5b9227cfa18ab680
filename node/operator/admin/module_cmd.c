/* node/operator/admin/module_cmd.c: the MODULE command, on the connection's worker. Moon cannot load
 * modules. */
#include <inttypes.h>
#include <stdio.h>

#include "engines/search/settings.h"
#include "node/core/commands.h"
#include "node/core/worker.h"
#include "node/operator/admin/info.h"

/* The built-in engines that are modules in Redis, where clients look for them in MODULE LIST.
 * Each is listed with the version whose commands Moon implements. */
static const struct {
    const char *name;
    int64_t version;
} modules[] = {
    {"search", 21005},     /* FT.* */
    {"ReJSON", 81000},     /* JSON.* */
    {"bf", 81000},         /* BF.*, CF.*, CMS.*, TOPK.*, TDIGEST.* */
    {"timeseries", 81000}, /* TS.* */
    {"graph", 41603},      /* GRAPH.* */
    {"vectorset", 1},      /* VADD and the other vector set commands. */
};

static void run_module_list(struct call *c)
{
    reply_array(c->reply, COUNT_OF(modules));
    for (uint32_t i = 0; i < COUNT_OF(modules); i++) {
        reply_map(c->reply, 4);
        reply_bulk_text(c->reply, "name");
        reply_bulk_text(c->reply, modules[i].name);
        reply_bulk_text(c->reply, "ver");
        reply_i64(c->reply, modules[i].version);
        reply_bulk_text(c->reply, "path");
        reply_bulk_text(c->reply, "");
        reply_bulk_text(c->reply, "args");
        reply_array(c->reply, 0);
    }
}

void modules_info(struct info_writer *w, const struct info_sums *t)
{
    char line[128];
    (void)t;
    for (uint32_t i = 0; i < COUNT_OF(modules); i++) {
        (void)snprintf(line, sizeof line,
                       "name=%s,ver=%" PRId64 ",api=1,filters=0,usedby=[],using=[],options=[]",
                       modules[i].name, modules[i].version);
        info_str(w, "module", line);
    }
    for (char name[] = "search_dialect_1"; name[15] <= '4'; name[15]++)
        info_u64(w, name, search_dialects_used >> (name[15] - '0') & 1);
}

static void run_module_refused(struct call *c)
{
    reply_error(c->reply, "ERR modules cannot be loaded");
}

static void run_module_unload(struct call *c)
{
    reply_error(c->reply, "ERR Error unloading module: no such module with that name");
}

#define MODULES                                                                                    \
    .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_ASYNC_LOADING, .group = "server",                   \
    .complexity = "O(1)"

// clang-format off
static const struct cmd_spec module_subs[] = {
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "server", .preset = PRESET_ADMIN, .since = "5.0.0", .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "LIST", .run_conn = run_module_list, .arity = 2, .flags = CMD_ADMIN | CMD_NOSCRIPT, .group = "server", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .since = "4.0.0", .complexity = "O(1)", .summary = "Lists the built-in engines under the names of the Redis modules that they stand in for.", .syntax = "", .tips = "nondeterministic_output_order"},
    {.name = "LOAD", .run_conn = run_module_refused, .arity = -3, MODULES, .preset = PRESET_ADMIN, .since = "4.0.0", .summary = "Refused.", .syntax = "path [arg [arg ...]]"},
    {.name = "LOADEX", .run_conn = run_module_refused, .arity = -3, MODULES, .preset = PRESET_ADMIN, .since = "7.0.0", .summary = "Refused.", .syntax = "path [CONFIG name value [CONFIG name value ...]] [ARGS args [args ...]]"},
    {.name = "UNLOAD", .run_conn = run_module_unload, .arity = 3, MODULES, .preset = PRESET_ADMIN, .since = "4.0.0", .summary = "Refused.", .syntax = "name"},
};
static const struct cmd_spec rows[] = {
    {.name = "MODULE", .arity = -2, .group = "server", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "4.0.0", .complexity = "Depends on subcommand.", .summary = "A container for commands about modules.", .syntax = "", .subs = module_subs, .subs_count = COUNT_OF(module_subs)},
};
// clang-format on

const struct cmd_table module_cmds = {.rows = rows, .count = COUNT_OF(rows)};
