/* cli/shell.h: declarations shared by the files of moonctl shell. `docs` is the reply of COMMAND
 * DOCS. */
#ifndef MOON_CLI_SHELL_H
#define MOON_CLI_SHELL_H

#include "cli/cli.h"
#include "shard/resp/fields.h"
#include "shard/resp/parse.h"

/* Returns true if the word, in any case, is one of the names, which are separated by blanks. */
bool shell_is_one_of(struct bytes word, const char *names);

/* ---- Input lines (shell_input.c) */
/* The lines of one command, joined into one. */
struct shell_command {
    struct buf text;
    size_t lines, quoted_at;
    uint8_t quote; /* The quote that is open, or 0. */
};
/* Returns false if the command continues on the next line, after a backslash or inside quotes. */
bool shell_add_line(struct shell_command *command, struct bytes line);
/* Splits a line into words in the arena, as redis-cli does. Returns false if quotes do not match,
 * or the line is too long. */
bool shell_split(struct arena *arena, struct bytes line, struct resp_request *out);

/* ---- Formatting replies (shell_text.c, shell_table.c, shell_values.c) */
/* A vector of at least VECTOR_LONG numbers is shown as only its first VECTOR_SHOWN. */
#define VECTOR_LONG 16u
#define VECTOR_SHOWN 3u
#define ON_ONE_LINE (-1)
/* Formats a reply as redis-cli does, with a trailing newline. With `decodes`, its strings go
 * through shell_add_decoded(). */
void shell_format(struct buf *out, const struct resp_value *reply, bool decodes);
/* These two functions append nothing and return false for input that they cannot format. `indent`
 * may be ON_ONE_LINE. */
bool shell_add_table(struct buf *out, struct bytes command, const struct resp_value *reply);
bool shell_add_decoded(struct buf *out, struct bytes text, int indent);

/* ---- Hints, completion and help (shell_docs.c) */
/* Appends a syntax hint for the arguments that may follow those typed so far. */
void shell_hint(const struct resp_value *docs, const struct resp_request *typed, struct buf *out);
/* Appends the commands, subcommands or options that begin with `start`, one per line. */
void shell_candidates(const struct resp_value *docs, const struct resp_request *before,
                      struct bytes start, struct buf *out);
/* Returns true if the next argument may be a key. */
bool shell_expects_key(const struct resp_value *docs, const struct resp_request *before);
/* True if the line may be saved in the history: the node's command docs show that none of its
 * arguments is a secret. */
bool shell_may_remember(const struct resp_value *docs, const struct resp_request *command);
/* Prints `help COMMAND`, `help @GROUP` or `help @all`. */
enum cli_exit shell_help(const struct resp_value *docs, const struct resp_request *topic);

/* ---- Line editing (shell_editor.c) */
/* `find_keys` appends some keys that begin with `start`, one per line and quoted as the user would
 * type them. */
void editor_open(void (*find_keys)(void *arg, struct bytes start, struct buf *out), void *arg);
/* editor_read() returns a line that is valid until its next call, NULL at the end of input, or
 * editor_cancelled after Ctrl-C. */
extern const char editor_cancelled[];
const char *editor_read(const struct resp_value *docs, const char *prompt);
void editor_remember(const char *line);
void editor_close(void);

#endif
