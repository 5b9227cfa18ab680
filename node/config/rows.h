/* node/config/rows.h: how the tables of directives are written: one row a line, in the file of its subject, whose
 * first words are name, value in a struct of options, preset, bounds. */
#ifndef MOON_NODE_CONFIG_ROWS_H
#define MOON_NODE_CONFIG_ROWS_H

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
    bool
        before_cluster; /* MODE_START: CONFIG SET takes it while cluster mode is off, for CLUSTER ENABLE */
    bool guarded;   /* CONFIG SET asks enable-protected-configs */
    bool percent;   /* CONFIG_SIZE: or a share of maxmemory, "50%"; the target is its negative */
    bool wide;      /* CONFIG_U32, CONFIG_SIZE: the target is a uint32_t, larger values count as
                            * its greatest and are shown as they were given */
    bool shared;    /* in a cluster CONFIG SET sets it on all nodes (node/catalog) */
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
    /* The rest is optional. settle() runs when all settings are known, and adds a line to *why for each fault. */
    void (*settle)(struct buf *why);
    /* Runs after CONFIG SET has changed a directive of any subject. */
    void (*changed)(const struct directive *d);
    /* The subject takes the lines of a file that begin with this word, and writes them for CONFIG REWRITE. */
    const char *line_word;
    void (*take_line)(const struct bytes *words, int n, const char *where);
    void (*write_lines)(struct buf *out);
};
#define X(subject) extern const struct config_subject config__##subject;
#include "node/config/subjects.def"
#undef X

/* ---- for the functions that rows name */

/* Splits text into words at spaces, for values of several words; -1: more than words_max. */
int config__words(struct bytes text, struct bytes *words, int words_max);
/* Lists of addresses: bind, cluster-bus-bind. */
bool config__parse_addresses(struct bytes text, bool apply, char (*at)[64], uint32_t *count,
                             const char **error_out);
void config__print_addresses(struct buf *out, const char (*at)[64], uint32_t count);
enum config_source { FROM_PRESET, FROM_PROFILE, FROM_FILE, FROM_ENVIRONMENT, FROM_ARGUMENTS };
/* Whose value is in force. Until the start. */
enum config_source config__source_of(const char *name);
void config__warn(const char *fmt, ...) PRINTF_LIKE(1, 2);
/* After a reason in *why there may be another one, on a line of its own. */
void config__add_reason(struct buf *why, const char *where, const char *fmt, ...) PRINTF_LIKE(3, 4);

/* ---- rows */

/* Ends the file of a subject: joins its `rows`. Further arguments set the optional fields of struct config_subject. */
#define CONFIG_SUBJECT(subject, ...)                                                               \
    const struct config_subject config__##subject = {                                              \
        .rows = rows, .count = COUNT_OF(rows), __VA_ARGS__}
#define NAMES(list, ...) static const struct config_name list[] = {__VA_ARGS__, {NULL, 0}}

#define I32 0, INT32_MAX
#define I64 0, INT64_MAX
#define BOOL(n, field, preset_, ...)                                                               \
    {                                                                                              \
        .name = n, .type = CONFIG_BOOL, .preset = preset_, .target = &field, __VA_ARGS__           \
    }
#define U32(n, field, preset_, lo, hi, ...)                                                        \
    {                                                                                              \
        .name = n, .type = CONFIG_U32, .preset = preset_, .target = &field, .min = lo, .max = hi,  \
        __VA_ARGS__                                                                                \
    }
#define SIZE(n, field, preset_, lo, hi, ...)                                                       \
    {                                                                                              \
        .name = n, .type = CONFIG_SIZE, .preset = preset_, .target = &field, .min = lo, .max = hi, \
        __VA_ARGS__                                                                                \
    }
#define TEXT(n, field, preset_, ...)                                                               \
    {                                                                                              \
        .name = n, .type = CONFIG_STRING, .preset = preset_, .target = field, .cap = sizeof field, \
        __VA_ARGS__                                                                                \
    }
#define ENUM(n, field, names_, preset_, ...)                                                       \
    {                                                                                              \
        .name = n, .type = CONFIG_ENUM, .preset = preset_, .target = &field, .names = names_,      \
        __VA_ARGS__                                                                                \
    }
/* Known, kept, shown, without effect. FLAG yes or no; NUMBER, BYTES with bounds; CHOICE; WORDS: a text. */
#define FLAG(n, preset_, ...)                                                                      \
    {                                                                                              \
        .name = n, .type = CONFIG_BOOL, .preset = preset_, __VA_ARGS__                             \
    }
#define NUMBER_(n, preset_, lo, hi, ...)                                                           \
    {                                                                                              \
        .name = n, .type = CONFIG_I64, .preset = preset_, .min = lo, .max = hi, __VA_ARGS__        \
    }
#define NUMBER(n, preset_, ...) NUMBER_(n, preset_, __VA_ARGS__)
#define BYTES_(n, preset_, lo, hi, ...)                                                            \
    {                                                                                              \
        .name = n, .type = CONFIG_SIZE, .preset = preset_, .min = lo, .max = hi, __VA_ARGS__       \
    }
#define BYTES(n, preset_, ...) BYTES_(n, preset_, __VA_ARGS__)
#define CHOICE(n, names_, preset_, ...)                                                            \
    {                                                                                              \
        .name = n, .type = CONFIG_ENUM, .preset = preset_, .names = names_, __VA_ARGS__            \
    }
#define WORDS(n, preset_, ...)                                                                     \
    {                                                                                              \
        .name = n, .type = CONFIG_STRING, .preset = preset_, __VA_ARGS__                           \
    }
/* What a row of these may add. */
#define LIVE .mode = MODE_LIVE
#define START .mode = MODE_START
#define FIXED .immutable = true
#define ALSO(alias_) .alias = alias_
#define NONE .alias = NULL
#define TOLD(why_) .mode = MODE_KEPT, .why = why_ /* one warning */
#define REFUSED(why_) .mode = MODE_REFUSED, .why = why_

#endif
