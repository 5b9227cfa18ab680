/* node/operator/config/sources.c: reads settings from files and their includes, standard input, the
 * environment and the command line, and hands the lines to merge.c. It runs on the main thread
 * at the start. */
#include <ctype.h>
#include <errno.h>
#include <glob.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "node/core/node.h"
#include "node/core/restart.h"
#include "node/operator/config/config_priv.h"
#include "shard/base/text_file.h"
#include "version.h"

#define INCLUDE_DEPTH_MAX 16
#define FILE_BYTES_MAX (1u << 20)

/* ---- Reading configuration files */

bool config__read_file(const char *path, struct buf *out)
{
    buf_init(out, MEM_NODE);
    return strcmp(path, "-") == 0 ? text_file_read_fd(STDIN_FILENO, FILE_BYTES_MAX, out)
                                  : text_file_read(path, FILE_BYTES_MAX, out);
}

/* The location of a line, and how deeply its file is included. */
struct place {
    const char *where;
    enum config_source source;
    uint32_t depth;
};
static void take_text(struct bytes text, const char *path, const struct place *from);

static void take_file(const char *path, const struct place *from)
{
    struct buf text;
    if (config__read_file(path, &text)) {
        take_text(buf_bytes(&text), path, from);
    } else if (from->depth > 0 && errno == ENOENT) {
        config__take_fault(from->where, "include '%s': no such file", path);
    } else {
        config__take_fault(from->where, "cannot read the configuration file %s: %s%s", path,
                           strerror(errno), text_file_lookalike(bytes_of(path)));
    }
    buf_free(&text);
}

/* A pattern may match nothing, but a plain name must exist. */
static void include(struct bytes pattern, const struct place *from)
{
    char path[4096];
    struct place below = *from;
    if (pattern.len >= sizeof path || ++below.depth > INCLUDE_DEPTH_MAX) {
        config__take_fault(from->where, "files include each other more than %d deep",
                           INCLUDE_DEPTH_MAX);
        return;
    }
    if (pattern.len > 0) memcpy(path, pattern.data, pattern.len);
    path[pattern.len] = 0;
    if (strpbrk(path, "*?[") == NULL) {
        take_file(path, &below);
        return;
    }
    glob_t found;
    if (glob(path, 0, NULL, &found) != 0) return;
    for (size_t i = 0; i < found.gl_pathc; i++)
        take_file(found.gl_pathv[i], &below);
    globfree(&found);
}

static void take_words(const struct bytes *words, int n, const struct place *at)
{
    if (!bytes_is(words[0], "include"))
        config__take(words, n, at->source, at->where);
    else if (n == 2)
        include(words[1], at);
    else
        config__take_fault(at->where,
                           "'include' takes one path; put it in quotes if it has spaces");
}

static void take_line(struct bytes line, const struct place *at)
{
    struct config_words words;
    config__read_words(line, &words);
    if (words.count < 0)
        config__take_fault(at->where, "quotes do not match: a closing one ends its word");
    else if (words.count > 0)
        take_words(words.at, words.count, at);
    config__free_words(&words);
}

static void take_text(struct bytes text, const char *path, const struct place *from)
{
    char where[4200];
    struct place at = {.where = where, .source = from->source, .depth = from->depth};
    uint32_t number = 1;
    for (size_t i = 0; i < text.len; number++) {
        const uint8_t *start = text.data + i, *end = memchr(start, '\n', text.len - i);
        size_t len = end != NULL ? (size_t)(end - start) : text.len - i;
        (void)snprintf(where, sizeof where, "%s:%u", path, number);
        take_line(bytes_view(start, len), &at);
        i += len + 1;
    }
}

void config__take_text(struct bytes text, const char *path)
{
    take_text(text, path, &(struct place){.where = path, .source = FROM_FILE});
}

/* ---- Reading the MOON_* environment variables */

/* Docker and Kubernetes set <SERVICE>_PORT=tcp://address:port in every container that can reach
 * a service. For a service named "moon" or "moon-tls" that looks like a setting, and must be
 * ignored. */
static bool is_service_link(const struct directive *d, const char *value)
{
    size_t len = strlen(d->name);
    if (len < 4 || strcmp(d->name + len - 4, "port") != 0) return false;
    const char *scheme_end = strstr(value, "://");
    return scheme_end != NULL && scheme_end - value <= 4;
}

/* `name` is the part of the variable's name after MOON_. Not all such variables are settings, so
 * only a near miss causes a warning. */
static void take_variable(const char *where, const char *name, const char *value)
{
    char folded[64];
    size_t len = 0;
    for (; name[len] != 0 && len < sizeof folded; len++)
        folded[len] = (char)(name[len] == '_' ? '-' : tolower((uint8_t)name[len]));
    const struct bytes words[] = {bytes_view(folded, len), bytes_of(value)};
    const struct directive *d = config__find(words[0]);
    if (d == NULL) {
        const char *meant = config__nearest(words[0]);
        if (meant != NULL) config__warn("%s: no such setting; did you mean '%s'?", where, meant);
        return;
    }
    if (is_service_link(d, value)) return;
    /* Compose files pass on unset variables as empty ones. */
    if (value[0] == 0 && (!d->or_none || d->type == CONFIG_BOOL)) return;
    config__take(words, 2, FROM_ENVIRONMENT, where);
}

static void take_environment(void)
{
    for (char **at = environ; *at != NULL; at++) {
        char where[80] = "";
        const char *value = strchr(*at, '=');
        if (strncmp(*at, "MOON_", 5) != 0 || value == NULL) continue;
        if ((size_t)(value - *at) >= sizeof where) continue; /* No setting has such a long name. */
        memcpy(where, *at, (size_t)(value - *at));
        take_variable(where, where + 5, value + 1);
    }
}

/* ---- Reading the command line */

static void print_help(void)
{
    (void)printf(
        "Usage: moon [FILE] [-] [--directive value …]\n"
        "       moon --check-config FILE\n"
        "       moon --check-log DIR [--log-repair yes]\n\n"
        "FILE has the form of redis.conf; - reads more of it from standard input. A command line "
        "option\n"
        "wins over an environment variable (MOON_MAXMEMORY=1gb), which wins over the file.\n\n"
        "  moon --port 7000 --dir /var/lib/moon --shards 4\n"
        "  moon /etc/moon/moon.conf --appendfsync always\n"
        "  echo 'maxmemory 2gb' | moon -\n\n"
        "--check-log reads the WAL of a stopped node, says what is damaged and what a repair would "
        "lose,\n"
        "and exits: 0 whole or repaired, 1 failed, 3 no log there, 5 in use, 10 "
        "damaged.\n\nDirectives and their built-in values:\n");
    for (uint32_t i = 0; i < config__count; i++) {
        const struct directive *d = &config__table[i];
        if (d->mode == MODE_LIVE || d->mode == MODE_START)
            (void)printf("  --%s %s\n", d->name, d->preset[0] != 0 ? d->preset : "\"\"");
    }
    (void)printf("Other servers' directives are accepted without effect: the manual's page on the "
                 "configuration lists them.\n");
}

/* Stores the absolute form of a path, or an empty text if the file does not exist or the path is
 * too long. */
static void store_path(const char *path, char *to, size_t cap)
{
    char *absolute = realpath(path, NULL);
    to[0] = 0;
    if (absolute != NULL && strlen(absolute) < cap) memcpy(to, absolute, strlen(absolute) + 1);
    free(absolute); /* lint: allow banned-calls, realpath took it from libc */
}

/* The state of reading the command line. Each option is gathered like the words of a line in a
 * file. */
struct arguments {
    struct bytes *words;
    int count; /* 0 until an option has begun. */
    bool check_only;
};

static void take_main_file(struct bytes name)
{
    char path[4096];
    if (name.len >= sizeof path) name.len = sizeof path - 1;
    memcpy(path, name.data, name.len);
    path[name.len] = 0;
    take_file(path, &(struct place){.where = "", .source = FROM_FILE});
    if (strcmp(path, "-") != 0) store_path(path, node.config_file, sizeof node.config_file);
}

/* Handles the options that are not directives. Returns false if the option must still be handled
 * as a directive. */
static bool take_own(struct arguments *a, const char *name)
{
    struct bytes value = a->count > 1 ? a->words[1] : BYTES_LIT("");
    if (strcmp(name, "config") == 0 || strcmp(name, "check-config") == 0) {
        a->check_only |= name[1] == 'h';
        if (value.len > 0) take_main_file(value);
        return true;
    }
    if (strcmp(name, "check-log") == 0) {
        config.check_log = true;
        a->words[0] = BYTES_LIT("dir");
        return a->count == 1;
    }
    if (strcmp(name, "copy-log") == 0 && a->count == COUNT_OF(config.copy_log) + 1) {
        config.check_log = true;
        for (int i = 1; i < a->count; i++)
            /* The words point into argv, so they are terminated and stay valid. */
            config.copy_log[i - 1] = (const char *)a->words[i].data;
        return true;
    }
    if (strcmp(name, "decrypt-dump") == 0 && a->count == COUNT_OF(config.decrypt_dump) + 1) {
        config.check_log = true;
        config.decrypt_dump[0] = (const char *)a->words[1].data;
        config.decrypt_dump[1] = (const char *)a->words[2].data;
        return true;
    }
    return false;
}

static void end_option(struct arguments *a)
{
    char where[96], name[64] = "";
    if (a->count == 0) return;
    if (a->words[0].len < sizeof name) memcpy(name, a->words[0].data, a->words[0].len);
    (void)snprintf(where, sizeof where, "--%.*s",
                   (int)(a->words[0].len < 80 ? a->words[0].len : 80),
                   (const char *)a->words[0].data);
    if (!take_own(a, name))
        take_words(a->words, a->count, &(struct place){.where = where, .source = FROM_ARGUMENTS});
    a->count = 0;
}

/* Tells whether the current option still needs a value. The next argument is then that value
 * even if it begins with dashes, as a random password may. */
static bool wants_value(const struct arguments *a)
{
    if (a->count != 1) return false;
    const struct directive *d = config__find(a->words[0]);
    return d != NULL && !d->or_none;
}

static void take_argument(struct arguments *a, const char *arg, char *scratch, int words_max)
{
    /* A bare "--" is an option without a name, and is ignored. */
    bool option = arg[0] == '-' && arg[1] == '-';
    if (a->count > 0 && (!option || wants_value(a))) {
        a->words[a->count++] = bytes_of(arg);
        return;
    }
    end_option(a);
    /* An option and its values may be one argument, as "--save 20 1" in the argument list of a
     * container. */
    if (option) a->count = config__split(bytes_of(arg + 2), scratch, a->words, words_max);
    if (!option) a->words[a->count++] = bytes_of(arg);
    if (a->count >= 0) return;
    config__take_fault(arg, "quotes do not match");
    a->count = 0;
}

/* A "-" means standard input if no option has begun, or if it comes last and the option already
 * has a value. */
static bool is_stdin(const struct arguments *a, const char *arg, bool last)
{
    return strcmp(arg, "-") == 0 && (a->count == 0 || (last && a->count > 1));
}

static void take_arguments(int argc, char **argv, struct arguments *a)
{
    size_t bytes = 0;
    for (int i = 0; i < argc; i++)
        bytes += strlen(argv[i]) + 1;
    /* There cannot be more words than bytes. */
    a->words = mem_alloc(MEM_NODE, bytes * sizeof *a->words);
    char *scratch = mem_alloc(MEM_NODE, bytes);
    int i = 1;
    if (argc > 1 && argv[1][0] != '-') take_main_file(bytes_of(argv[i++]));
    for (size_t used = 0; i < argc; used += strlen(argv[i++])) {
        if (is_stdin(a, argv[i], i == argc - 1))
            take_file("-", &(struct place){.where = "", .source = FROM_FILE});
        else
            take_argument(a, argv[i], scratch + used, (int)bytes);
    }
    end_option(a);
    mem_free(MEM_NODE, scratch, bytes);
    mem_free(MEM_NODE, a->words, bytes * sizeof *a->words);
}

static bool is_secret_option(const char *arg)
{
    struct bytes name = bytes_view(arg + 2, strcspn(arg + 2, " \t"));
    const struct directive *d = config__find(name);
    return (d != NULL && d->sensitive) || bytes_is(name, "user");
}

/* Overwrites secrets in argv, which every user of the machine can read. The settings have their
 * own copies by now. */
static void hide_secrets(int argc, char **argv)
{
    bool hides = false, wants_first = false;
    for (int i = 1; i < argc; i++) {
        char *value = argv[i];
        if (strncmp(value, "--", 2) == 0 && !wants_first) {
            hides = is_secret_option(value);
            value += strcspn(value, " \t");
            wants_first = hides && *value == 0;
            value += *value != 0;
        } else {
            wants_first = false;
        }
        if (hides) memset(value, '*', strlen(value));
    }
}

/* Handles the options that print something instead of starting the node, and exits after them. */
static void answer(const char *option)
{
    if (strcmp(option, "--help") == 0 || strcmp(option, "-h") == 0) {
        print_help();
        exit(0);
    }
    if (strcmp(option, "--list-settings") == 0) {
        config__list();
        exit(0);
    }
    if (strcmp(option, "--version") == 0 || strcmp(option, "-v") == 0) {
        (void)printf("Moon server v=%s\n", MOON_VERSION);
        exit(0);
    }
    if (strcmp(option, "--test-memory") == 0 || strcmp(option, "--check-system") == 0) {
        (void)fprintf(stderr, "moon: %s: Moon has no such test; memtester tests memory\n", option);
        exit(1);
    }
}

bool config_load(int argc, char **argv, struct buf *why)
{
    struct arguments a = {0};
    config__join();
    if (argc > 1) answer(argv[1]);
    take_arguments(argc, argv, &a);
    hide_secrets(argc, argv);
    take_environment();
    store_path("/proc/self/exe", node.executable, sizeof node.executable);
    if (!config__validate(why)) return false;
    config.checks_restart = a.check_only && getenv(RESTART_CHECK_VARIABLE) != NULL;
    if (config.checks_restart) return true;
    if (a.check_only) {
        struct bytes warnings = config__warnings();
        (void)fprintf(stderr, "%.*s", (int)warnings.len, (const char *)warnings.data);
        (void)printf("configuration is good\n");
        exit(0);
    }
    config__settle_huge_pages();
    /* Forking must happen before any thread exists. */
    if (!config.check_log) config__settle_background();
    config__start();
    config__forget();
    return true;
}
