/* node/config/config_priv.h: what the files that read, judge and write settings ask of each other. */
#ifndef MOON_NODE_CONFIG_CONFIG_PRIV_H
#define MOON_NODE_CONFIG_CONFIG_PRIV_H

#include "node/config/rows.h"

/* All subjects, then NULL; and all their rows, in that order. */
extern const struct config_subject *const config__subjects[];
/* The subject whose line_word this is, or NULL. */
const struct config_subject *config__subject_of_line(struct bytes word);
extern const struct directive *config__table;
extern uint32_t config__count;
void config__list(void); /* prints it for the manual */
void config__join(void); /* makes the table; before all else */

/* Checks text; with apply it becomes the value. False: *error_out says why, in Redis's words (static text,
 * until the next call). */
bool config__set(const struct directive *d, struct bytes text, bool apply, const char **error_out);
/* text means the value that d has now. */
bool config__is_value(const struct directive *d, struct bytes text);
/* "yes" or "no"; false: neither. In files and on the command line also true, 1, false, 0. */
bool config__parse_bool(struct bytes text, bool *out);
bool config__lenient_bool(struct bytes text, bool *out);
void config__print(const struct directive *d, struct buf *out); /* appends the value as text */
bool config__is_preset(const struct directive *d);
void config__start(
    void); /* calls `applied` of all rows, which waits for it while settings are loaded */

/* ---- words.c */

/* Splits text into words by Redis's quoting rules (double quotes with escapes, single quotes). -1: quotes
 * do not match, or more than words_max. Words are views into scratch, which must hold text.len bytes. */
int config__split(struct bytes text, char *scratch, struct bytes *words, int words_max);
/* The words of a line of a file, without its comment. */
struct config_words {
    struct bytes *at;
    int count; /* -1: quotes do not match */
    uint32_t room;
    char *scratch;
    size_t scratch_bytes;
};
void config__read_words(struct bytes line, struct config_words *out);
void config__free_words(struct config_words *w);
/* Words as the text of a value: one space between. */
void config__join_words(const struct bytes *words, int n, struct buf *out);

/* ---- sources.c: who gives settings */

/* Reads a file by text_file_read(); "-" is standard input. */
bool config__read_file(const char *path, struct buf *out);
/* Takes the lines of a text; path for messages. */
void config__take_text(struct bytes text, const char *path);

/* ---- merge.c: what they gave, judged together */

/* One line: the name and n - 1 words. where: for messages. A stronger source wins, in one source the last line. */
void config__take(const struct bytes *words, int n, enum config_source source, const char *where);
/* Something that is no setting and stops the start. */
void config__take_fault(const char *where, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* The directive that a misspelt name means, probably. NULL: none. */
const char *config__nearest(struct bytes name);
/* Sets what is in force. False: *why has a line for each reason. */
bool config__judge(struct buf *why);
void config__forget(void);           /* what was given */
struct bytes config__warnings(void); /* lines; until they are logged */

void config__settle_background(void); /* process.c, when all settings are known */

/* ---- config_file.c */

/* For CONFIG REWRITE: while the value is text, the lines of d may stay as they are. Empty: each has to say the value. */
void config__remember(const struct directive *d, struct bytes text);
/* What a file that holds `old` shall hold for the values in force; all: presets, too. */
void config__render(struct bytes old, bool all, struct buf *out);
/* Rewrites the loaded file in place. False: *why. */
bool config__rewrite(bool all, struct buf *why);
/* renames.c. Lines "rename-command …" are kept until all settings are known. */
void config__take_rename(const struct bytes *words, int n, const char *where);
void config__settle_renames(struct buf *why);
/* By name or alias, any case, '_' as '-'. NULL: none. */
const struct directive *config__find(struct bytes name);

#endif
