/* node/core/commands.h: the command registry. It joins the command specs of all families and engines,
 * and finds them by name through a case-insensitive hash table. The main thread fills it at
 * startup, and every thread reads it afterwards. COMMAND and its subcommands answer from it. */
#ifndef MOON_NODE_CORE_COMMANDS_H
#define MOON_NODE_CORE_COMMANDS_H

#include "shard/exec/spec.h"

struct request;

/* Copies and numbers all command specs, including subcommands, and builds the hash table. */
void commands_init(void);
/* Returns the top-level command of that name, or NULL. A lookup takes a few nanoseconds. */
const struct cmd_spec *commands_find(struct bytes name);
/* Returns the subcommand of a container command such as CONFIG, or NULL. */
const struct cmd_spec *commands_find_sub(const struct cmd_spec *container, struct bytes name);
/* Returns the spec for a call, resolving the subcommand if it has one, or NULL. */
const struct cmd_spec *commands_find_call(const struct bytes *argv, uint32_t argc);
/* True if argument i is a secret, such as a password, that logs must not show. */
bool commands_is_secret(const struct request *rq, uint32_t i);
/* Finds a command by its full name in any case: "get", "config|get". */
const struct cmd_spec *commands_find_full(struct bytes name);
/* Command ids run from 0 to commands_count() - 1. Subcommands follow the top-level commands. */
uint32_t commands_count(void);
uint32_t commands_top_count(void);
const struct cmd_spec *commands_by_id(uint32_t id);
/* Returns the name that statistics and error messages use: "get", "config|set". */
const char *commands_full_name(const struct cmd_spec *spec);
/* Implements rename-command; call it after commands_init(). Clients and scripts then find the
 * command only as `to`, or not at all if `to` is empty. Returns NULL on success. Otherwise it
 * returns the reason, and the caller must start over with commands_own_names(). */
const char *commands_rename(struct bytes from, struct bytes to);
void commands_own_names(void); /* Undoes all renames. */
bool commands_has_name(const struct cmd_spec *spec);
/* Counts top-level commands that rename-command has not disabled. */
uint32_t commands_named_count(void);
/* Finds a command by its original name, ignoring renames. This is a linear search. */
const struct cmd_spec *commands_by_own_name(const char *name);
/* Returns an array of commands_opcodes() entries that maps each WAL opcode to the command that
 * replays it. Unused opcodes map to NULL. */
const struct cmd_spec *const *commands_by_opcode(void);
uint32_t commands_opcodes(void);

/* Declares the tables of commands that run on the connection's worker. The tables of data
 * commands are in shard/cmd/cmd.h. */
#define X(table) extern const struct cmd_table table;
#include "node/core/families.def"
#undef X

#endif
