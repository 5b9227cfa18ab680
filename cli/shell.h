/* cli/shell.h: between the files of moonctl shell. `docs` is the reply of COMMAND DOCS. */
#ifndef MOON_CLI_SHELL_H
#define MOON_CLI_SHELL_H

#include "cli/cli.h"
#include "shard/resp/fields.h"
#include "shard/resp/parse.h"

/* ---- shell_text.c */
/* Words as redis-cli reads them, in the arena. False: quotes do not match, or the line is too long. */
bool shell_split(struct arena *arena, struct bytes line, struct resp_request *out);
/* A reply for people, with a line end. */
void shell_format(struct buf *out, const struct resp_value *reply);

/* ---- shell_docs.c */
/* Appends what may follow the words so far. */
void shell_hint(const struct resp_value *docs, const struct resp_request *typed, struct buf *out);
/* Appends, a line each, the commands, subcommands or options that begin with `start`. */
void shell_candidates(const struct resp_value *docs, const struct resp_request *before,
                      struct bytes start, struct buf *out);
/* False unless the node has said that no argument of this line is a secret. */
bool shell_may_remember(const struct resp_value *docs, const struct resp_request *command);
/* Prints `help COMMAND`, `help @GROUP` or `help @all`. */
enum cli_exit shell_help(const struct resp_value *docs, const struct resp_request *topic);

/* ---- shell_editor.c: the terminal */
void editor_open(void);
/* The line lasts until the next call. NULL: the end. */
const char *editor_read(const struct resp_value *docs, const char *prompt);
void editor_remember(const char *line);
void editor_close(void);

#endif
