/* node/data/backup/apply.c: commands that restore what no ordinary command can express: history
 * entries, the horizons of retention rules and of slots, and effects on keys.
 * BACKUP.APPLY runs on its key's shard, and BACKUP.HORIZON on every shard. */
#include "engines/engines.h"
#include "engines/temporal/temporal.h"
#include "node/cluster/migration/export.h"
#include "node/cluster/migration/migration.h"
#include "node/data/backup/backup.h"
#include "shard/exec/replay.h"

#define CLOCK_SKEW_MS_MAX (INT64_C(86400) * 1000)

/* Restores a slot's history horizon. That WAL record has no key, so the command's key only
 * identifies the slot. */
static void apply_slot_horizon(struct exec *x)
{
    int64_t ms;
    if (x->argc != 5) {
        exec_reply_arity(x);
        return;
    }
    if (!exec_arg_range(x, 4, 0, x->now_ms + CLOCK_SKEW_MS_MAX, NULL, &ms)) return;
    temporal_raise_slot_horizon(x->shard, slot_of_key(x->argv[1]), ms);
    reply_ok(x->reply);
}

/* Implements BACKUP.APPLY key engine opcode argument … */
void backup_run_apply(struct exec *x)
{
    int64_t engine, opcode;
    if (!exec_arg_range(x, 2, 0, ENGINE_ID_MAX, NULL, &engine) ||
        !exec_arg_range(x, 3, 0, UINT8_MAX, NULL, &opcode))
        return;
    (void)exec_peek_type(x, &x->key); /* Inside MULTI, this takes `x` to the key's shard. */
    if (engine == ENGINE_ID(temporal) && opcode == TEMPORAL_SLOT) {
        apply_slot_horizon(x);
        return;
    }
    struct bytes *args = arena_alloc(x->scratch, (x->argc - 3) * sizeof *args);
    args[0] = x->argv[1];
    memcpy(args + 1, x->argv + 4, (x->argc - 4) * sizeof *args);
    const struct journal_record u = {.args = args,
                                     .argc = x->argc - 3,
                                     .opcode = (uint32_t)opcode,
                                     .slot = slot_of_key(args[0]),
                                     .db = x->key.db,
                                     .engine = (uint8_t)engine};
    const struct engine_record entry = {
        .kind = u.opcode, .slot = u.slot, .db = u.db, .args = args, .argc = u.argc};
    bool of_history = engine == ENGINE_ID(temporal) &&
                      (opcode == TEMPORAL_ENTRY || (opcode == TEMPORAL_FORGET && u.argc == 1));
    bool of_key = engine == 0 && effect_is_of_key(u.opcode) && opcode != OP_MOVE;
    if (!(of_history || of_key) || !migration_is_well_formed(x->shard, &u))
        reply_error(
            x->reply,
            "ERR BACKUP.APPLY does not accept this kind of record, or the record is malformed");
    else if (of_history && opcode == TEMPORAL_ENTRY && !temporal_may_append(x->shard, &entry))
        reply_error(x->reply,
                    "ERR the key has a newer history here: it was written during the restore");
    else if (of_history ? temporal_import(x->shard, &entry) == RC_OK
                        : shard_apply_admitted(x->shard, u))
        reply_ok(x->reply);
    else
        reply_error(x->reply, "ERR the record does not fit the value of that key");
}

/* Implements BACKUP.HORIZON prefix milliseconds [index] */
void backup_run_horizon(struct exec *x)
{
    int64_t ms;
    if (x->argc > 4) {
        exec_reply_arity(x);
        return;
    }
    if (!exec_arg_range(x, 2, 0, INT64_MAX, NULL, &ms)) return;
    if (temporal_set_horizon(x, x->argv[1], x->argc > 3 ? x->argv[3] : bytes_view(NULL, 0), ms))
        reply_ok(x->reply);
    else
        reply_error(x->reply, "ERR no such retention rule: TEMPORAL.RULES lists them");
}
