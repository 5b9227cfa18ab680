/* cli/args.h: a verb's options as a table, which drives parsing, range checks, --help and the "did
 * you mean" for a misspelt option. The long forms are "--name value" and "--name=value", the short
 * ones "-p 1" and "-p1". */
#ifndef MOON_CLI_ARGS_H
#define MOON_CLI_ARGS_H

#include "cli/cli.h"

enum args_kind {
    ARGS_FLAG, /* Sets a bool to true, and takes no value. */
    ARGS_U64,  /* A uint64_t, such as "100", "4k" (4000), "4kb" (4096) or "1m". */
    ARGS_U32,
    ARGS_DOUBLE,  /* A finite double. */
    ARGS_SECONDS, /* A double, such as "1.5", "500ms", "30s", "2m" or "1h". */
    ARGS_TEXT,    /* A const char *, borrowed from argv. */
    ARGS_CHOICE   /* A uint32_t, which is an index into `choices`. */
};
struct args_option {
    char letter;      /* The short form's letter, or 0 if the option has only a long form. */
    const char *name; /* The long name, without dashes. */
    enum args_kind kind;
    /* Where the value is stored, with the type that `kind` names. It is unchanged if the option is
     * absent. */
    void *target;
    /* The inclusive bounds of a number or of seconds. If both are 0, any value is allowed. */
    double min, max;
    const char *const *choices; /* The array ends with NULL. */
    /* The value's name in the help. If NULL, it is derived from `kind`. */
    const char *value;
    const char *help;
    bool shared; /* Other verbs have the option too, so the help lists it separately. */
};
struct args {
    const char *usage;    /* The usage line, such as "moonctl bench [OPTION…]". */
    const char *epilogue; /* Examples to print below the options, or NULL. */
    const struct args_option *options;
    size_t options_count;
    char **rest; /* Set by parsing: the first argument that is not an option, and all after it. */
    uint32_t rest_count;
};
// clang-format off
#define ARGS(usage_, options_, epilogue_) {.usage = (usage_), .epilogue = (epilogue_), .options = (options_), .options_count = COUNT_OF(options_)}
#define CONSENT_OPTIONS(of) \
    {.name = "dry-run", .kind = ARGS_FLAG, .target = &(of)->dry_run, .help = "only show what would change"}, \
    {.name = "yes", .kind = ARGS_FLAG, .target = &(of)->yes, .help = "do not ask"}
// clang-format on
enum args_result {
    ARGS_DONE,
    ARGS_HELPED, /* --help was given, and the help was printed. */
    ARGS_BAD     /* The error was printed on stderr. */
};

/* Parses the options; argv[0] is the verb. Stops at the first argument that does not begin with
 * '-', or after "--". */
MUST_CHECK enum args_result args_parse(struct args *a, int argc, char **argv);
/* Like args_parse(), for a verb with positional arguments, which may be mixed with options. The
 * first `max` of them go to `words`, whose unused entries are NULL. *count_out is their total
 * number. */
MUST_CHECK enum args_result args_parse_words(struct args *a, int argc, char **argv,
                                             const char *words[], uint32_t max,
                                             uint32_t *count_out);
/* Like args_parse_words(), but refuses more than `max` positional arguments. If it returns false,
 * the verb must end with *code_out. */
MUST_CHECK bool args_read(struct args *a, int argc, char **argv, const char *words[], uint32_t max,
                          enum cli_exit *code_out);
/* Returns the index of `word` among the actions in the usage line ("moonctl node list|drain"), or
 * -1 after printing an error. */
int args_action(const struct args *a, const char *word);

#endif
