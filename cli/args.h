/* cli/args.h: options of a verb as a table: parsing, ranges, --help and the "did you mean" of a
 * misspelt one all read it. Long forms "--name value" and "--name=value", short ones "-p 1", "-p1". */
#ifndef MOON_CLI_ARGS_H
#define MOON_CLI_ARGS_H

#include "cli/cli.h"

enum args_kind {
    ARGS_FLAG, /* bool *target = true; takes no value */
    ARGS_U64,  /* uint64_t; "100", "4k" = 4000, "4kb" = 4096, "1m" */
    ARGS_U32,
    ARGS_DOUBLE,  /* double, finite */
    ARGS_SECONDS, /* double; "1.5", "500ms", "30s", "2m", "1h" */
    ARGS_TEXT,    /* const char *, borrowed from argv */
    ARGS_CHOICE   /* uint32_t: index into choices */
};
struct args_option {
    char letter;      /* 0: long form only */
    const char *name; /* without dashes */
    enum args_kind kind;
    void *target;    /* of the type that kind names; keeps its value when the option is absent */
    double min, max; /* of numbers and seconds: inclusive; both 0: any value of the type */
    const char *const *choices; /* NULL-terminated */
    const char *value;          /* what the help calls the value; NULL: from the kind */
    const char *help;
    bool shared; /* with other verbs: the help lists it apart */
};
struct args {
    const char *usage;    /* "moonctl bench [OPTION…]" */
    const char *epilogue; /* printed below the options: examples; may be NULL */
    const struct args_option *options;
    size_t options_count;
    char **rest; /* out: the first word that is no option, and all that follow it */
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
    ARGS_HELPED, /* --help was asked for and printed */
    ARGS_BAD     /* said on stderr */
};

/* argv[0] is the verb. Stops at the first word that does not begin with '-', or after "--". */
MUST_CHECK enum args_result args_parse(struct args *a, int argc, char **argv);
/* The same for a verb that has words of its own; options may stand anywhere among them. The first `max` go to `words`, the
 * others are NULL; *count_out: how many there are in all. */
MUST_CHECK enum args_result args_parse_words(struct args *a, int argc, char **argv,
                                             const char *words[], uint32_t max,
                                             uint32_t *count_out);
/* The same, and more than `max` words are refused. False: the verb ends with *code_out. */
MUST_CHECK bool args_read(struct args *a, int argc, char **argv, const char *words[], uint32_t max,
                          enum cli_exit *code_out);
/* Which of the actions in the usage line ("moonctl node list|drain") the word is, from 0. -1: none, which was said. */
int args_action(const struct args *a, const char *word);

#endif
