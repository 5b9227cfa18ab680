/* cli/args.h: options of a verb as a table: parsing, ranges, --help and the "did you mean" of a
 * misspelt one all read it. Long forms "--name value" and "--name=value", short ones "-p 1", "-p1". */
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
    char letter;      /* It is 0 if the option has only a long form. */
    const char *name; /* The long name, without dashes. */
    enum args_kind kind;
    /* It has the type that `kind` names, and keeps its value if the option is absent. */
    void *target;
    /* The inclusive bounds of a number or of seconds. If both are 0, any value is allowed. */
    double min, max;
    const char *const *choices; /* The array ends with NULL. */
    /* The value's name in the help. If it is NULL, it follows from the kind. */
    const char *value;
    const char *help;
    bool shared; /* Other verbs have the option too, so the help lists it apart. */
};
struct args {
    const char *usage;    /* The usage line, such as "moonctl bench [OPTION…]". */
    const char *epilogue; /* Examples to print below the options, or NULL. */
    const struct args_option *options;
    size_t options_count;
    char **rest; /* Parsing sets this to the first word that is not an option, and all after it. */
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

/* argv[0] is the verb. Stops at the first word that does not begin with '-', or after "--". */
MUST_CHECK enum args_result args_parse(struct args *a, int argc, char **argv);
/* The same for a verb that has words of its own; options may stand anywhere among them. The first `max` go to `words`, the
 * others are NULL; *count_out: how many there are in all. */
MUST_CHECK enum args_result args_parse_words(struct args *a, int argc, char **argv,
                                             const char *words[], uint32_t max,
                                             uint32_t *count_out);
/* Does the same, and refuses more than `max` words. If it returns false, the verb ends with
 * *code_out. */
MUST_CHECK bool args_read(struct args *a, int argc, char **argv, const char *words[], uint32_t max,
                          enum cli_exit *code_out);
/* Which of the actions in the usage line ("moonctl node list|drain") the word is, from 0. -1: none, which was said. */
int args_action(const struct args *a, const char *word);

#endif
