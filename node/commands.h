/* node/commands.h: the registry: all command tables joined, found by a hash table over the name in any
 * case. Filled once at start; read by every thread. COMMAND and its subcommands answer from it. */
#ifndef MOON_NODE_COMMANDS_H
#define MOON_NODE_COMMANDS_H

#include "shard/exec/spec.h"

struct request;

/* Copies and numbers all rows (subcommands too), builds the hash. */
void commands_init(void);
/* Top-level command or NULL. A few ns. */
const struct cmd_spec *commands_find(struct bytes name);
/* Subcommand of a container or NULL. */
const struct cmd_spec *commands_find_sub(const struct cmd_spec *container, struct bytes name);
/* The row of a whole call, subcommand included, or NULL. */
const struct cmd_spec *commands_find_call(const struct bytes *argv, uint32_t argc);
/* Must logs hide argument i of this call? */
bool commands_is_secret(const struct request *rq, uint32_t i);
/* By the name commands_full_name() gives, any case: "get", "config|get". */
const struct cmd_spec *commands_find_full(struct bytes name);
/* Dense ids 0 … count-1, subcommands included: they come after the top-level commands. */
uint32_t commands_count(void);
uint32_t commands_top_count(void);
const struct cmd_spec *commands_by_id(uint32_t id);
/* "get", "config|set": as statistics and errors name it. */
const char *commands_full_name(const struct cmd_spec *spec);
/* rename-command, after commands_init(): clients and scripts find the command by `to` only; empty: not at all.
 * NULL: done; else why not, and the names are to be given anew. */
const char *commands_rename(struct bytes from, struct bytes to);
void commands_own_names(void); /* as if none had been renamed */
bool commands_has_name(const struct cmd_spec *spec);
uint32_t commands_named_count(void); /* of the top-level ones */
/* Whatever clients call it. Slow. */
const struct cmd_spec *commands_by_own_name(const char *name);
/* Row that replays an opcode; array of commands_opcodes() entries, NULL where there is none. */
const struct cmd_spec *const *commands_by_opcode(void);
uint32_t commands_opcodes(void);

/* The tables that run on the connection's worker. Those of data commands: shard/cmd/cmd.h. */
#define X(table) extern const struct cmd_table table;
#include "node/families.def"
#undef X

#endif
