/* Parses the options of a verb. Each value is validated as it is parsed, so that an error can name
 * the option. */
#include "cli/args.h"

#include "cli/cli.h"
#include "shard/base/assert.h"
#include "shard/base/num.h"

#include <ctype.h>
#include <math.h>
#include <stdio.h>

#define OPTIONS_MAX 64u
#define ACTIONS_MAX 16u
/* The maximum for duration options that have no limit of their own. In milliseconds it still fits
 * an int. */
#define SECONDS_MAX 2e6
#define NAME_BYTES_MAX 64u

static const char *value_name(const struct args_option *o)
{
    if (o->value != NULL) return o->value;
    switch (o->kind) {
    case ARGS_FLAG:
        return "";
    case ARGS_U64:
    case ARGS_U32:
        return "N";
    case ARGS_DOUBLE:
        return "X";
    case ARGS_SECONDS:
        return "TIME";
    case ARGS_TEXT:
        return "TEXT";
    case ARGS_CHOICE:
        return "NAME";
    }
    __builtin_unreachable();
}

static void print_options(const struct args *a, bool shared, const char *title)
{
    for (size_t i = 0; i < a->options_count; i++) {
        const struct args_option *o = &a->options[i];
        char letter[5] = "    ";
        char left[64];
        if (o->shared != shared) continue;
        if (o->letter != 0) snprintf(letter, sizeof letter, "-%c, ", o->letter);
        snprintf(left, sizeof left, "%s--%s %s", letter, o->name, value_name(o));
        printf("%s  %-28s %s\n", title, left, o->help);
        title = "";
    }
}

static void print_help(const struct args *a)
{
    printf("usage: %s\n\n", a->usage);
    print_options(a, false, "");
    printf("  %-28s %s\n", "    --help", "this text");
    if (a->epilogue != NULL) printf("\n%s", a->epilogue);
    print_options(a, true, "\ncommon options:\n");
}

/* Finds a verb's actions: the lower-case words of its usage line, after the verb and outside
 * brackets. */
static size_t find_actions(const struct args *a, const char *actions[ACTIONS_MAX])
{
    char *rest = cli_keep(bytes_of(a->usage)), *word;
    size_t count = 0;
    bool optional = false;
    /* The verb may have two words. */
    size_t first = strncmp(rest, "moonctl cluster ", 16) == 0 ? 3 : 2;
    for (size_t i = 0; count < ACTIONS_MAX && (word = strsep(&rest, " |")) != NULL; i++) {
        if (i >= first && !optional && islower((uint8_t)word[0])) actions[count++] = word;
        optional = (optional || word[0] == '[') && strchr(word, ']') == NULL;
    }
    return count;
}

/* Prints the verb's actions and options for shell completion (completion.c). */
static void print_words(const struct args *a)
{
    const char *actions[ACTIONS_MAX];
    for (size_t i = 0, count = find_actions(a, actions); i < count; i++)
        puts(actions[i]);
    for (size_t i = 0; i < a->options_count; i++)
        printf("--%s\n", a->options[i].name);
}

int args_action(const struct args *a, const char *word)
{
    const char *actions[ACTIONS_MAX];
    size_t count = find_actions(a, actions);
    for (size_t i = 0; i < count && word != NULL; i++)
        if (bytes_is(bytes_of(word), actions[i])) return (int)i;
    if (word == NULL)
        cli_fail(CLI_USAGE, a->usage, "a word is missing");
    else
        cli_fail(CLI_USAGE, a->usage, "unknown word \"%.64s\"", word);
    return -1;
}

static bool in_range(const struct args_option *o, double v)
{
    if (o->min == 0 && o->max == 0) return true;
    return v >= o->min && v <= o->max;
}

static bool read_number(const struct args_option *o, struct bytes text)
{
    uint64_t v = 0;
    if (!num_parse_size(text, &v) || !in_range(o, (double)v)) return false;
    if (o->kind == ARGS_U64) {
        *(uint64_t *)o->target = v;
        return true;
    }
    if (v > UINT32_MAX) return false;
    *(uint32_t *)o->target = (uint32_t)v;
    return true;
}

static bool read_seconds(const struct args_option *o, const char *text)
{
    static const struct {
        const char *name;
        double seconds;
    } units[] = {{"", 1},     {"ms", 1e-3}, {"s", 1},     {"m", 60},
                 {"min", 60}, {"h", 3600},  {"d", 86400}, {"w", 604800}};
    size_t digits = strspn(text, "0123456789.");
    double v = 0;
    if (!num_parse_double(bytes_view(text, digits), &v)) return false;
    for (size_t i = 0; i < COUNT_OF(units); i++) {
        if (!bytes_is(bytes_of(text + digits), units[i].name)) continue;
        *(double *)o->target = v *= units[i].seconds;
        return (o->max > 0 || v <= SECONDS_MAX) && in_range(o, v);
    }
    return false;
}

static bool read_choice(const struct args_option *o, const char *text)
{
    for (uint32_t i = 0; o->choices[i] != NULL; i++) {
        if (strcmp(o->choices[i], text) != 0) continue;
        *(uint32_t *)o->target = i;
        return true;
    }
    return false;
}

static bool read_value(const struct args_option *o, const char *text)
{
    double v = 0;
    switch (o->kind) {
    case ARGS_U64:
    case ARGS_U32:
        return read_number(o, bytes_of(text));
    case ARGS_DOUBLE:
        if (!num_parse_double(bytes_of(text), &v) || !isfinite(v) || !in_range(o, v)) return false;
        *(double *)o->target = v;
        return true;
    case ARGS_SECONDS:
        return read_seconds(o, text);
    case ARGS_TEXT:
        *(const char **)o->target = text;
        return true;
    case ARGS_CHOICE:
        return read_choice(o, text);
    case ARGS_FLAG:
        break;
    }
    return false;
}

static enum args_result refuse_value(const struct args *a, const struct args_option *o,
                                     const char *text)
{
    char next[256];
    size_t used = 0;
    if (o->kind == ARGS_CHOICE) {
        used = (size_t)snprintf(next, sizeof next, "One of:");
        for (uint32_t i = 0; o->choices[i] != NULL && used < sizeof next; i++) {
            used += (size_t)snprintf(next + used, sizeof next - used, " %s", o->choices[i]);
        }
    } else if (o->min != 0 || o->max != 0) {
        snprintf(next, sizeof next, "A number from %.15g to %.15g.", o->min, o->max);
    } else if (o->kind == ARGS_SECONDS) {
        snprintf(next, sizeof next, "A time such as 500ms, 30s, 2m or 1h.");
    } else {
        snprintf(next, sizeof next, "See `%.*s --help`.", (int)strcspn(a->usage, "["), a->usage);
    }
    cli_fail(CLI_USAGE, next, "--%s: cannot take \"%.64s\"", o->name, text);
    return ARGS_BAD;
}

static enum args_result refuse_option(const struct args *a, const char *word, size_t name_len)
{
    const char *names[OPTIONS_MAX];
    char name[NAME_BYTES_MAX];
    char next[96] = "--help lists the options.";
    assert(a->options_count <= OPTIONS_MAX);
    for (size_t i = 0; i < a->options_count; i++)
        names[i] = a->options[i].name;
    snprintf(name, sizeof name, "%.*s", (int)name_len, word);
    const char *nearest = cli_nearest(name, names, a->options_count);
    if (nearest != NULL) snprintf(next, sizeof next, "Did you mean --%s?", nearest);
    cli_fail(CLI_USAGE, next, "unknown option \"%s\"", name);
    return ARGS_BAD;
}

static const struct args_option *find_long(const struct args *a, const char *name, size_t len)
{
    for (size_t i = 0; i < a->options_count; i++) {
        const char *n = a->options[i].name;
        if (strlen(n) == len && memcmp(n, name, len) == 0) return &a->options[i];
    }
    return NULL;
}

static const struct args_option *find_short(const struct args *a, char letter)
{
    for (size_t i = 0; i < a->options_count; i++) {
        if (a->options[i].letter == letter) return &a->options[i];
    }
    return NULL;
}

/* Parses the option at argv[*at], and advances *at past its value. */
static enum args_result parse_one(const struct args *a, int argc, char **argv, int *at)
{
    const char *word = argv[*at];
    const struct args_option *o = NULL;
    /* The option's value, if it is in the same argument, as in --name=value. */
    const char *value = NULL;
    if (word[1] == '-') {
        size_t len = strcspn(word + 2, "=");
        if (word[2 + len] == '=') value = word + 2 + len + 1;
        o = find_long(a, word + 2, len);
        if (o == NULL) return refuse_option(a, word + 2, len);
    } else {
        if (word[2] != '\0') value = word + 2;
        o = find_short(a, word[1]);
        if (o == NULL) return refuse_option(a, word, strlen(word));
    }
    *at += 1;
    if (o->kind == ARGS_FLAG) {
        if (value != NULL) return refuse_value(a, o, value);
        *(bool *)o->target = true;
        return ARGS_DONE;
    }
    if (value == NULL) {
        if (*at == argc) {
            cli_fail(CLI_USAGE, "--help lists the options.", "--%s needs a value", o->name);
            return ARGS_BAD;
        }
        value = argv[(*at)++];
    }
    return read_value(o, value) ? ARGS_DONE : refuse_value(a, o, value);
}

enum args_result args_parse(struct args *a, int argc, char **argv)
{
    int at = 1;
    assert(argc >= 1);
    while (at < argc && argv[at][0] == '-' && argv[at][1] != '\0') {
        if (isdigit((uint8_t)argv[at][1]) && find_short(a, argv[at][1]) == NULL)
            break; /* This is a negative number, not an option. */
        if (strcmp(argv[at], "--words") == 0) {
            print_words(a);
            return ARGS_HELPED;
        }
        if (strcmp(argv[at], "--help") == 0) {
            print_help(a);
            return ARGS_HELPED;
        }
        if (strcmp(argv[at], "--") == 0) {
            at++;
            break;
        }
        enum args_result r = parse_one(a, argc, argv, &at);
        if (r != ARGS_DONE) return r;
    }
    a->rest = argv + at;
    a->rest_count = (uint32_t)(argc - at);
    return ARGS_DONE;
}

enum args_result args_parse_words(struct args *a, int argc, char **argv, const char *words[],
                                  uint32_t max, uint32_t *count_out)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < max; i++)
        words[i] = NULL;
    for (;;) {
        enum args_result r = args_parse(a, argc, argv);
        if (r != ARGS_DONE) return r;
        if (a->rest_count == 0) break;
        if (count < max) words[count] = a->rest[0];
        count++;
        /* Continue parsing after this positional argument, which takes the place of the verb in
         * argv[0]. */
        argc = (int)a->rest_count;
        argv = a->rest;
    }
    *count_out = count;
    return ARGS_DONE;
}

bool args_read(struct args *a, int argc, char **argv, const char *words[], uint32_t max,
               enum cli_exit *code_out)
{
    uint32_t count = 0;
    enum args_result result = args_parse_words(a, argc, argv, words, max, &count);
    *code_out = result == ARGS_BAD ? CLI_USAGE : CLI_OK;
    if (count > max) *code_out = cli_fail(CLI_USAGE, a->usage, "%s: too many words", argv[0]);
    return result == ARGS_DONE && count <= max;
}
