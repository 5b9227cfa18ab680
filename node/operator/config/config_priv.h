/* node/operator/config/config_priv.h: the interface between the files that read, validate and rewrite
 * settings. Loading runs on the main thread; CONFIG commands call in from a worker. */
#ifndef MOON_NODE_OPERATOR_CONFIG_CONFIG_PRIV_H
#define MOON_NODE_OPERATOR_CONFIG_CONFIG_PRIV_H

#include "node/operator/config/rows.h"

/* The subjects (groups of settings, see rows.h), terminated by NULL. config__table has all their
 * directives in the same order. */
extern const struct config_subject *const config__subjects[];
/* Returns the subject that has `word` among its line_words, or NULL. */
const struct config_subject *config__subject_of_line(struct bytes word);
extern const struct directive *config__table;
extern uint32_t config__count;
void config__list(void); /* Prints the table of directives, from which the manual is generated. */
void config__join(void); /* Builds config__table. Call it before any other function here. */

/* Validates `text` and, with `apply`, makes it the value. On failure *error_out gives the reason
 * in Redis's words; it is valid until the next call. */
bool config__set(const struct directive *d, struct bytes text, bool apply, const char **error_out);
/* Returns true if `text` means d's current value. */
bool config__is_value(const struct directive *d, struct bytes text);
/* Parses "yes" or "no", and returns false for anything else. The lenient form, for files and the
 * command line, also takes true, 1, enable, false, 0 and disable. */
bool config__parse_bool(struct bytes text, bool *out);
bool config__lenient_bool(struct bytes text, bool *out);
void config__print(const struct directive *d, struct buf *out); /* Appends the value as text. */
bool config__is_preset(const struct directive *d);
/* Records what config__source_of() answers for d. */
void config__note_source(const struct directive *d, enum config_source source);
/* Calls the `applied` hook of every directive. The hooks are held back until this call. */
void config__start(void);

/* ---- Splitting lines into words (words.c) */

/* Splits text into words by Redis's quoting rules: double quotes with escapes, and single
 * quotes. Returns -1 if quotes do not match or there are more than words_max. The words point
 * into scratch, which must hold text.len bytes. */
int config__split(struct bytes text, char *scratch, struct bytes *words, int words_max);
/* The words of one line of a file, without the line's comment. */
struct config_words {
    struct bytes *at;
    int count; /* -1 if the quotes do not match. */
    uint32_t room;
    char *scratch;
    size_t scratch_bytes;
};
void config__read_words(struct bytes line, struct config_words *out);
void config__free_words(struct config_words *w);
/* Appends the words with single spaces between them. */
void config__join_words(const struct bytes *words, int n, struct buf *out);

/* ---- sources.c: files, the environment and the command line */

/* Reads a file with text_file_read(). The path "-" means standard input. */
bool config__read_file(const char *path, struct buf *out);
/* Collects the lines of a configuration text. The path is used only in messages. */
void config__take_text(struct bytes text, const char *path);

/* ---- merge.c: precedence and validation */

/* Collects one line, which is a name and n - 1 values. `where` locates it in messages. A
 * stronger source wins, and within one source the last line does. */
void config__take(const struct bytes *words, int n, enum config_source source, const char *where);
/* Records an error that will stop the start. */
void config__take_fault(const char *where, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Returns the directive that a misspelt name probably means, or NULL. */
const char *config__nearest(struct bytes name);
/* Applies the collected values that are not overridden. On failure *why has a line for each
 * fault. */
bool config__validate(struct buf *why);
void config__forget(void); /* Frees the collected lines. */
/* Returns the warnings that are not logged yet, one on each line. */
struct bytes config__warnings(void);

/* Daemonizes the process if the settings ask for it (process.c). */
void config__settle_background(void);
/* Applies disable-thp. */
void config__settle_huge_pages(void);

/* ---- Rewriting the configuration file (config_file.c) */

/* Tells CONFIG REWRITE that it may keep the lines of d unchanged as long as d's value is `text`.
 * With an empty text, a line is kept only if it states the value itself. */
void config__remember(const struct directive *d, struct bytes text);
/* Appends the file `old`, updated to the current values. With `all` it also writes the settings
 * that have their default. Returns true if it has written a secret or a user. */
bool config__render(struct bytes old, bool all, struct buf *out);
/* Rewrites the loaded file in place. On failure *why gives the reason. */
bool config__rewrite(bool all, struct buf *why);
/* renames.c collects the `rename-command` lines, and applies them once all settings are known. */
void config__take_rename(const struct bytes *words, int n, const char *where);
void config__settle_renames(struct buf *why);
/* Finds a directive by name or alias, ignoring case and reading '_' as '-'. Returns NULL if
 * there is none. */
const struct directive *config__find(struct bytes name);

#endif
