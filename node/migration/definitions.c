/* Indexes, workspaces and functions belong to no slot, and a primary that joined after they were made lacks them. The source of its
 * first slots sends them as the commands that make them. */
#include "engines/engines.h"
#include "engines/search/units.h"
#include "engines/temporal/temporal.h"
#include "engines/workspace/units.h"
#include "node/migration/export.h"
#include "shard/exec/engines.h"
#include "shard/script/script.h"

static void add_command(struct export_definitions *d, const char *name, const struct bytes *args,
                        uint32_t argc)
{
    struct reply r = {.out = &d->commands, .proto = 2};
    reply_array(&r, argc + 1);
    reply_bulk_text(&r, name);
    for (uint32_t i = 0; i < argc; i++)
        reply_bulk(&r, args[i]);
    d->count++;
}

static void add_workspace(struct export_definitions *d, const struct engine_unit *u)
{
    assert(u->argc <= WORKSPACE_UNIT_ARGS_MAX);
    struct bytes args[1 + WORKSPACE_UNIT_ARGS_MAX] = {BYTES_LIT("CREATE")};
    memcpy(args + 1, u->args, u->argc * sizeof *args);
    add_command(d, "WS", args, u->argc + 1);
}

static void add_unit(void *d, uint8_t engine, const struct engine_unit *u)
{
    static const char *const commands[] = {[UNIT_DEFINE] = "FT.CREATE",
                                           [UNIT_ALIAS] = "FT.ALIASUPDATE",
                                           [UNIT_WORDS] = "FT.DICTADD",
                                           [UNIT_SYNONYMS] = "FT.SYNUPDATE"};
    if (engine == ENGINE_ID(workspace) && u->kind == WORKSPACE_UNIT_DEFINE) add_workspace(d, u);
    if (engine == ENGINE_ID(search) && u->kind < COUNT_OF(commands) && commands[u->kind] != NULL)
        add_command(d, commands[u->kind], u->args + 1, u->argc - 1);
    if (engine == ENGINE_ID(temporal) && u->kind == TEMPORAL_RULE && u->argc == 3)
        add_command(d, "TEMPORAL.RETAIN", u->args, 2);
}

static void add_library(void *d, struct bytes text)
{
    add_command(d, "FUNCTION", (const struct bytes[]){BYTES_LIT("LOAD"), text}, 2);
}

void export_list_definitions(const struct shard *s, struct export_definitions *d)
{
    engines_restate(s, add_unit, d);
    script_each_library(add_library, d);
}

void export__collect_definitions(const struct shard *s)
{
    assert(workers_are_paused() && slot_export.definitions.count == 0);
    const struct slotmap *map = slot_export.map;
    assert(slotmap_group_find(map, slot_export.migration->target) != SLOTMAP_NONE);
    if (map->groups[slotmap_group_find(map, slot_export.migration->target)].slots_count > 0) return;
    export_list_definitions(s, &slot_export.definitions);
}
