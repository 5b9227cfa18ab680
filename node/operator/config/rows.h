/* node/operator/config/rows.h: the types and macros for tables of directives. A subject is a group of
 * settings with a file of its own. Each row there describes one directive: its name, the field
 * that holds its value, its default (`preset`) and its bounds. The tables are constant, so any
 * thread may read them. */
#ifndef MOON_NODE_OPERATOR_CONFIG_ROWS_H
#define MOON_NODE_OPERATOR_CONFIG_ROWS_H

#include "node/operator/config/config.h"

enum config_type {
    CONFIG_BOOL,   /* The target is a bool. */
    CONFIG_U32,    /* The target is a uint32_t. */
    CONFIG_I64,    /* The target is an int64_t. */
    CONFIG_SIZE,   /* The target is a uint64_t. The text may have a unit, as "100mb". */
    CONFIG_ENUM,   /* The target is an enum as large as a uint32_t; see `names`. */
    CONFIG_OCTAL,  /* The target is a uint32_t. */
    CONFIG_STRING, /* The target is a char[cap]. */
    CONFIG_LIST,   /* The directive's `parse` and `print` define the form. */
};
enum config_mode {
    /* Like MODE_KEPT (stored but ignored) without the warning, for settings whose effect users
     * would not miss. */
    MODE_SILENT,
    MODE_LIVE,  /* CONFIG SET takes effect. */
    MODE_START, /* The setting is read only at startup, and CONFIG SET refuses to change it. */
    MODE_KEPT, /* The setting is stored and shown but has no effect. Using it causes one warning. */
    MODE_REFUSED, /* Any value but the default is refused with a reason. */
};
struct config_name {
    const char *name; /* NULL ends the list. */
    uint32_t value;
};
struct directive {
    const char *name, *alias; /* The alias may be NULL. */
    enum config_type type;
    enum config_mode mode;
    const char *preset; /* The default, as text. */
    void *target;       /* If this is NULL, config.c stores the value as text. */
    size_t cap;         /* The size of a CONFIG_STRING's target. */
    int64_t min, max;   /* Numbers outside this range are refused. */
    /* Numbers are clamped to this range, as Redis does for some settings, unless both ends are
     * 0. */
    int64_t least, most;
    /* The values of a CONFIG_ENUM, in the order in which errors list them. */
    const struct config_name *names;
    /* The reason for MODE_REFUSED. For MODE_KEPT it tells what to use instead, and may be NULL. */
    const char *why;
    /* parse() and print() handle a CONFIG_LIST. Without `apply`, parse() only validates. *error_out
     * is a static text. */
    bool (*parse)(struct bytes text, bool apply, const char **error_out);
    void (*print)(struct buf *out);
    /* Optional checks beyond those of the type. Only CONFIG SET calls check_live. */
    bool (*check)(struct bytes text, const char **error_out);
    bool (*check_live)(struct bytes text, const char **error_out);
    void (*applied)(void); /* Called after each change, and once at the start. */
    bool immutable;        /* CONFIG SET refuses even the current value, as Redis does. */
    /* CONFIG SET accepts this MODE_START setting while cluster mode is off, to prepare CLUSTER
     * ENABLE. */
    bool before_cluster;
    /* Stating the default value means something other than leaving the setting out. CONFIG REWRITE
     * therefore writes it once it has been stated. */
    bool stating_matters;
    bool guarded; /* CONFIG SET needs enable-protected-configs. */
    /* A CONFIG_SIZE may also be a share of maxmemory, as "50%". The target then holds the
     * negated percentage. */
    bool percent;
    /* The target is a uint32_t, although larger numbers are accepted. They count as UINT32_MAX
     * and are shown as they were given. */
    bool wide;
    bool
        shared; /* In a cluster, CONFIG SET changes the setting on all nodes (node/cluster/catalog). */
    bool sensitive;      /* The value is hidden from logs and messages. */
    bool hidden;         /* CONFIG GET shows the setting only when asked for its exact name. */
    bool listens;        /* A change reopens the listeners. */
    bool denied_loading; /* CONFIG SET answers LOADING while the data is being loaded. */
    bool repeats;        /* Several lines add up instead of replacing each other. */
    bool several;        /* The directive takes several words, as with CONFIG_LIST or `repeats`. */
    /* The directive may be given without a value. For a CONFIG_BOOL that means yes. */
    bool or_none;
    const char *off; /* Another spelling of the default. */
};
/* The directives of one file. subjects.def lists all subjects. */
struct config_subject {
    const struct directive *rows;
    uint32_t count;
    /* The fields from here on are optional. settle() runs once all settings are known, and adds
     * a line to *why for each fault. */
    void (*settle)(struct buf *why);
    /* Runs after CONFIG SET has changed a directive of any subject. */
    void (*changed)(const struct directive *d);
    /* The subject handles the lines of a file that begin with these words, and writes them for
     * CONFIG REWRITE. */
    const char *line_words[2];
    void (*take_line)(const struct bytes *words, int n, const char *where);
    void (*write_lines)(struct buf *out);
    void (*rewritten)(void); /* Runs after CONFIG REWRITE has saved those lines. */
};
#define X(subject) extern const struct config_subject config__##subject;
#include "node/operator/config/subjects.def"
#undef X

/* ---- Helpers for the callbacks of directives */

/* Splits a value into words at spaces. Returns -1 if there are more than words_max. */
int config__words(struct bytes text, struct bytes *words, int words_max);
/* Parse and print a list of addresses, as for bind and cluster-bus-bind. */
bool config__parse_addresses(struct bytes text, bool apply, char (*at)[64], uint32_t *count,
                             const char **error_out);
void config__print_addresses(struct buf *out, const char (*at)[64], uint32_t count);
enum config_source {
    FROM_PRESET,
    FROM_PROFILE,
    FROM_FILE,
    FROM_ENVIRONMENT,
    FROM_ARGUMENTS,
    FROM_COMMAND
};
/* Returns the source that a setting's value came from. FROM_COMMAND stands for CONFIG SET. */
enum config_source config__source_of(const char *name);
void config__warn(const char *fmt, ...) PRINTF_LIKE(1, 2);
/* Appends a reason to *why, on a new line if it already holds one. */
void config__add_reason(struct buf *why, const char *where, const char *fmt, ...) PRINTF_LIKE(3, 4);

/* ---- Macros that write the rows of a table */

/* Defines a subject from the file's array `rows`. Further arguments set the optional fields of
 * struct config_subject. */
#define CONFIG_SUBJECT(subject, ...)                                                               \
    const struct config_subject config__##subject = {                                              \
        .rows = rows, .count = COUNT_OF(rows), __VA_ARGS__}
#define NAMES(list, ...) static const struct config_name list[] = {__VA_ARGS__, {NULL, 0}}

#define I32 0, INT32_MAX
#define I64 0, INT64_MAX
#define BOOL(n, field, preset_, ...)                                                               \
    {.name = n, .type = CONFIG_BOOL, .preset = preset_, .target = &field, __VA_ARGS__}
#define U32(n, field, preset_, lo, hi, ...)                                                        \
    {.name = n,                                                                                    \
     .type = CONFIG_U32,                                                                           \
     .preset = preset_,                                                                            \
     .target = &field,                                                                             \
     .min = lo,                                                                                    \
     .max = hi,                                                                                    \
     __VA_ARGS__}
#define SIZE(n, field, preset_, lo, hi, ...)                                                       \
    {.name = n,                                                                                    \
     .type = CONFIG_SIZE,                                                                          \
     .preset = preset_,                                                                            \
     .target = &field,                                                                             \
     .min = lo,                                                                                    \
     .max = hi,                                                                                    \
     __VA_ARGS__}
#define TEXT(n, field, preset_, ...)                                                               \
    {.name = n,                                                                                    \
     .type = CONFIG_STRING,                                                                        \
     .preset = preset_,                                                                            \
     .target = field,                                                                              \
     .cap = sizeof field,                                                                          \
     __VA_ARGS__}
#define ENUM(n, field, names_, preset_, ...)                                                       \
    {.name = n,                                                                                    \
     .type = CONFIG_ENUM,                                                                          \
     .preset = preset_,                                                                            \
     .target = &field,                                                                             \
     .names = names_,                                                                              \
     __VA_ARGS__}
/* These rows have no target, and by default no effect. FLAG is yes or no, NUMBER and BYTES have
 * bounds, CHOICE has names, and WORDS is a text. */
#define FLAG(n, preset_, ...) {.name = n, .type = CONFIG_BOOL, .preset = preset_, __VA_ARGS__}
#define NUMBER_(n, preset_, lo, hi, ...)                                                           \
    {.name = n, .type = CONFIG_I64, .preset = preset_, .min = lo, .max = hi, __VA_ARGS__}
#define NUMBER(n, preset_, ...) NUMBER_(n, preset_, __VA_ARGS__)
#define BYTES_(n, preset_, lo, hi, ...)                                                            \
    {.name = n, .type = CONFIG_SIZE, .preset = preset_, .min = lo, .max = hi, __VA_ARGS__}
#define BYTES(n, preset_, ...) BYTES_(n, preset_, __VA_ARGS__)
#define CHOICE(n, names_, preset_, ...)                                                            \
    {.name = n, .type = CONFIG_ENUM, .preset = preset_, .names = names_, __VA_ARGS__}
#define WORDS(n, preset_, ...) {.name = n, .type = CONFIG_STRING, .preset = preset_, __VA_ARGS__}
/* Options that a row may add. */
#define LIVE .mode = MODE_LIVE
#define START .mode = MODE_START
#define FIXED .immutable = true
#define ALSO(alias_) .alias = alias_
#define NONE .alias = NULL
/* Marks a setting that has no effect and logs one warning with this advice. */
#define ADVICE(why_) .mode = MODE_KEPT, .why = why_
#define REFUSED(why_) .mode = MODE_REFUSED, .why = why_

#endif
