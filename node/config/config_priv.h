/* node/config/config_priv.h: what a directive is, for the tables (rows.h), and what the files of this folder that work
 * with it ask of each other. */
#ifndef MOON_NODE_CONFIG_CONFIG_PRIV_H
#define MOON_NODE_CONFIG_CONFIG_PRIV_H

#include "node/config/config.h"

enum config_type {
    CONFIG_BOOL,   /* bool */
    CONFIG_U32,    /* uint32_t */
    CONFIG_I64,    /* int64_t */
    CONFIG_SIZE,   /* uint64_t, "100mb" */
    CONFIG_ENUM,   /* uint32_t-sized enum, names below */
    CONFIG_OCTAL,  /* uint32_t */
    CONFIG_STRING, /* char[cap] */
    CONFIG_LIST,   /* text of its own form, by parse and print */
};
enum config_mode {
    MODE_SILENT,  /* as MODE_KEPT, for settings whose absence nobody would miss (no warning) */
    MODE_LIVE,    /* CONFIG SET takes effect */
    MODE_START,   /* read at start only: CONFIG SET refuses to change it */
    MODE_KEPT,    /* known, kept and shown, without effect here: one warning if given */
    MODE_REFUSED, /* asking for other than the default is an error that says why */
};
struct config_name {
    const char *name; /* NULL ends the list */
    uint32_t value;
};
struct directive {
    const char *name, *alias; /* alias NULL: none */
    enum config_type type;
    enum config_mode mode;
    const char *preset; /* built-in value, as text */
    void *target;       /* NULL: text is kept in config__text() */
    size_t cap;         /* CONFIG_STRING: of target */
    int64_t min, max;   /* numbers */
    int64_t least,
        most; /* numbers outside are taken as these, as Redis does for some; both 0: they are not */
    const struct config_name *names; /* CONFIG_ENUM, in the order of the error text */
    const char
        *why; /* MODE_REFUSED: the reason; MODE_KEPT: what stands in its place (may be NULL) */
    /* CONFIG_LIST. parse with apply false only checks. error_out: static text. */
    bool (*parse)(struct bytes text, bool apply, const char **error_out);
    void (*print)(struct buf *out);
    /* What the type does not see; may be NULL. check_live: asked by CONFIG SET only. */
    bool (*check)(struct bytes text, const char **error_out);
    bool (*check_live)(struct bytes text, const char **error_out);
    void (*applied)(void); /* after a change, at start too */
    bool immutable;        /* CONFIG SET refuses even the value it has, as Redis does */
    bool guarded;          /* CONFIG SET asks enable-protected-configs */
    bool percent;   /* CONFIG_SIZE: or a share of maxmemory, "50%"; the target is its negative */
    bool wide;      /* CONFIG_U32, CONFIG_SIZE: the target is a uint32_t, larger values count as
                            * its greatest and are shown as they were given */
    bool sensitive; /* hidden from logs */
    bool hidden;    /* shown by CONFIG GET only if asked for by its name */
    bool listens;   /* a change closes and opens the listeners */
    bool denied_loading; /* CONFIG SET answers LOADING while the data is loaded */
    bool repeats;        /* several lines in a file add up */
    bool several;        /* takes several words: as CONFIG_LIST and what repeats */
    bool or_none;        /* no value at all is one, too */
    const char *off;     /* a text that means the preset, too */
};
/* The rows of one file, named in subjects.def. */
struct config_subject {
    const struct directive *rows;
    uint32_t count;
};
#define X(subject) extern const struct config_subject config__##subject;
#include "node/config/subjects.def"
#undef X
/* All of them, in that order. */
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

/* Splits text into words at spaces, for values of several words; -1: more than words_max. */
int config__words(struct bytes text, struct bytes *words, int words_max);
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
/* " (it holds …)" if text has characters that only look like a space, a quote or a dash, as copied text does; else "". */
const char *config__lookalike(struct bytes text);
/* What a file holds, whatever editor and system wrote it: UTF-8 without a mark, lines that end in \n. */
void config__clean(struct buf *text);

/* ---- sources.c: who gives settings */

/* "-": standard input. False: errno, and *out is empty. */
bool config__read_file(const char *path, struct buf *out);
/* Takes the lines of a text; path for messages. */
void config__take_text(struct bytes text, const char *path);

/* ---- merge.c: what they gave, judged together */

enum config_source { FROM_PRESET, FROM_PROFILE, FROM_FILE, FROM_ENVIRONMENT, FROM_ARGUMENTS };
/* One line: the name and n - 1 words. where: for messages. A stronger source wins, in one source the last line. */
void config__take(const struct bytes *words, int n, enum config_source source, const char *where);
/* Something that is no setting and stops the start. */
void config__take_fault(const char *where, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* The directive that a misspelt name means, probably. NULL: none. */
const char *config__nearest(struct bytes name);
/* Sets what is in force. False: *why has a line for each reason. */
bool config__judge(struct buf *why);
/* Whose value is in force. Until the start. */
enum config_source config__source_of(const char *name);
void config__forget(void); /* what was given */
void config__warn(const char *fmt, ...) PRINTF_LIKE(1, 2);
struct bytes config__warnings(void); /* lines; until they are logged */
/* After a reason in *why there may be another one, on a line of its own. */
void config__add_reason(struct buf *why, const char *where, const char *fmt, ...) PRINTF_LIKE(3, 4);

/* ---- what follows from several settings, when all are known */

/* users.c, process.c, persistence.c */
void config__settle_log(void);
void config__settle_users(struct buf *why);
void config__settle_background(void);

/* ---- config_file.c */

/* For CONFIG REWRITE: while the value is text, the lines of d may stay as they are. Empty: each has to say the value. */
void config__remember(const struct directive *d, struct bytes text);
/* What a file that holds `old` shall hold for the values in force; all: presets, too. */
void config__render(struct bytes old, bool all, struct buf *out);
/* Rewrites the loaded file in place. False: *why. */
bool config__rewrite(bool all, struct buf *why);
/* Lists of addresses: bind, cluster-bus-bind. */
bool config__parse_addresses(struct bytes text, bool apply, char (*at)[64], uint32_t *count,
                             const char **error_out);
void config__print_addresses(struct buf *out, const char (*at)[64], uint32_t count);
/* renames.c. Lines "rename-command …" are kept until all settings are known. */
void config__take_rename(const struct bytes *words, int n, const char *where);
void config__settle_renames(struct buf *why);
/* By name or alias, any case, '_' as '-'. NULL: none. */
const struct directive *config__find(struct bytes name);

#endif
