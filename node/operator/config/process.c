/* node/operator/config/process.c: the settings of the process: how it starts and stops, and which risky
 * commands it allows. They are parsed at startup and by CONFIG SET. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "node/core/background.h"
#include "node/operator/config/config_priv.h"
#include "shard/base/cpu.h"
#include "shard/base/memory/huge.h"

NAMES(permit_names, {"no", DEBUG_NO}, {"local", DEBUG_LOCAL}, {"yes", DEBUG_YES});
/* The service manager that watches the process. Under one, the process stays in the foreground. */
static enum { ALONE, BY_UPSTART, BY_SYSTEMD, BY_EITHER } supervised;
NAMES(supervised_names, {"upstart", BY_UPSTART}, {"systemd", BY_SYSTEMD}, {"auto", BY_EITHER},
      {"no", ALONE});
/* merge.c applies the profile by its name, so the values do not matter. */
NAMES(profile_names, {"none", 0}, {"standalone", 0});

const char *config_supervisor(void)
{
    if (supervised & BY_UPSTART && getenv("UPSTART_JOB") != NULL) return "upstart";
    return supervised & BY_SYSTEMD && getenv("NOTIFY_SOCKET") != NULL ? "systemd" : NULL;
}

/* Like redis-server, Moon does not daemonize under a supervisor. Nor does it daemonize as
 * process 1, because the parent's exit would end the container. */
void config__settle_background(void)
{
    if (!config.daemonize || config_supervisor() != NULL) return;
    if (getpid() == 1)
        config__warn("'daemonize yes' has no effect: the container would end");
    else
        background_begin();
}

static bool disables_thp;

static bool has_huge_page_mode(const char *mode)
{
    char modes[64];
    FILE *f = fopen("/sys/kernel/mm/transparent_hugepage/enabled", "re");
    if (f == NULL) return false;
    bool has = fgets(modes, sizeof modes, f) != NULL && strstr(modes, mode) != NULL;
    (void)fclose(f);
    return has;
}

/* Huge pages are off until the settings are read. The heap's and the program's first ones would waste
 * 8 MB for good. */
static bool has_suspended_huge_pages;
__attribute__((no_sanitize("address", "thread"))) static void suspend_huge_pages(void)
{
    has_suspended_huge_pages = prctl(PR_GET_THP_DISABLE, 0ul, 0ul, 0ul, 0ul) == 0 &&
                               prctl(PR_SET_THP_DISABLE, 1ul, 0ul, 0ul, 0ul) == 0;
}
static void (*const before_heap)(void)
    __attribute__((section(".preinit_array"), used)) = suspend_huge_pages;

#define THP_EXCEPT_ADVISED 2ul /* PR_THP_DISABLE_EXCEPT_ADVISED of Linux 6.18. */

/* A kernel that gives huge pages unasked keeps the heap's free pages resident, and takes back those
 * that were released. That uses up a container's margin. Those that Moon asks for stay on, if the
 * kernel can tell them apart. */
void config__settle_huge_pages(void)
{
    bool is_always = has_huge_page_mode("[always]"), stay_off = disables_thp && is_always;
    if (has_suspended_huge_pages)
        (void)prctl(PR_SET_THP_DISABLE, (unsigned long)stay_off,
                    stay_off ? THP_EXCEPT_ADVISED : 0ul, 0ul, 0ul);
    /* It may also be inherited, as after SHUTDOWN RESTART. */
    int off = prctl(PR_GET_THP_DISABLE, 0ul, 0ul, 0ul, 0ul);
    bool except_advised = off == (1 | THP_EXCEPT_ADVISED);
    huge_pages_come_on_request =
        is_always ? except_advised
                  : (off == 0 || except_advised) && has_huge_page_mode("[madvise]");
    if (stay_off && off <= 0)
        config__warn(
            "cannot turn off transparent huge pages, so the process takes more memory. Set "
            "/sys/kernel/mm/transparent_hugepage/enabled to madvise");
}

/* Checks a title template. Each opening brace must be closed, and must enclose a known name such
 * as {title}. */
static bool check_title(struct bytes text, const char **error_out)
{
    static const char *const names[] = {"title",    "listen-addr", "server-mode", "port",
                                        "tls-port", "unixsocket",  "config-file"};
    *error_out = "template format is invalid or contains unknown variables";
    if (text.len == 0) return false;
    for (size_t i = 0; i < text.len; i++) {
        if (text.data[i] != '{') continue;
        const uint8_t *end = memchr(text.data + i, '}', text.len - i);
        if (end == NULL) return false;
        struct bytes name = bytes_view(text.data + i + 1, (size_t)(end - text.data) - i - 1);
        bool known = false;
        for (size_t k = 0; k < COUNT_OF(names); k++)
            known |= bytes_equal(name, bytes_of(names[k]));
        if (!known) return false;
        i = (size_t)(end - text.data);
    }
    return true;
}

/* ---- shutdown-on-sigint and shutdown-on-sigterm take words in any order. They have no effect,
 * because a stop always flushes the WAL. */

static const char *const shutdown_words[] = {"save", "nosave", "now", "force", "safe", "failover"};
static uint32_t on_sigint, on_sigterm; /* One bit for each of shutdown_words. 0 means "default". */

static bool parse_shutdown(struct bytes text, bool apply, uint32_t *to, const char **error_out)
{
    struct bytes words[8];
    uint32_t bits = 0;
    int n = config__words(text, words, 8);
    *error_out = "argument(s) must be one of the following: default, save, nosave, now, force, "
                 "safe, failover";
    if (n <= 0) return false;
    for (int i = 0; i < n; i++) {
        uint32_t k = 0;
        while (k < COUNT_OF(shutdown_words) && !bytes_is(words[i], shutdown_words[k]))
            k++;
        if (k == COUNT_OF(shutdown_words) && !bytes_is(words[i], "default")) return false;
        if (k < COUNT_OF(shutdown_words)) bits |= 1u << k;
    }
    if (apply) *to = bits;
    return true;
}

static void print_shutdown(struct buf *out, uint32_t bits)
{
    const char *space = "";
    if (bits == 0) buf_addf(out, "default");
    for (uint32_t k = 0; k < COUNT_OF(shutdown_words); k++) {
        if ((bits >> k & 1) == 0) continue;
        buf_addf(out, "%s%s", space, shutdown_words[k]);
        space = " ";
    }
}

#define ON_SIGNAL(signal)                                                                          \
    static bool parse_##signal(struct bytes text, bool apply, const char **error_out)              \
    {                                                                                              \
        return parse_shutdown(text, apply, &on_##signal, error_out);                               \
    }                                                                                              \
    static void print_##signal(struct buf *out)                                                    \
    {                                                                                              \
        print_shutdown(out, on_##signal);                                                          \
    }
ON_SIGNAL(sigint)
ON_SIGNAL(sigterm)

static bool check_cpus(struct bytes text, const char **error_out)
{
    char list[sizeof config.server_cpulist];
    cpu_set_t set;
    *error_out = "CPUs are given as in 0,2 or 0-3 or 0-7:2";
    if (text.len == 0) return true;
    if (text.len >= sizeof list) return false;
    memcpy(list, text.data, text.len);
    list[text.len] = '\0';
    return cpu_parse_list(list, &set);
}

// clang-format off
static const struct directive rows[] = {
    BOOL("daemonize", config.daemonize, "no", START, FIXED),
    ENUM("supervised", supervised, supervised_names, "no", START, FIXED),
    TEXT("pidfile", config.pidfile, "", START, FIXED),
    FLAG("always-show-logo", "no", FIXED),
    FLAG("set-proc-title", "yes", FIXED),
    WORDS("proc-title-template", "{title} {listen-addr} {server-mode}", .check = check_title, .several = true),
    U32("databases", config.databases, "16", 1, DATABASES_MAX, START, FIXED),
    U32("hz", config.hz, "10", 0, INT32_MAX, LIVE, .least = 1, .most = 500),
    FLAG("dynamic-hz", "yes", NONE),
    FLAG("activerehashing", "yes", NONE),
    NUMBER("active-expire-effort", "1", 1, 10, NONE),
    ENUM("enable-debug-command", config.enable_debug_command, permit_names, "no", START, FIXED),
    ENUM("enable-protected-configs", config.enable_protected_configs, permit_names, "no", START, FIXED),
    CHOICE("enable-module-command", permit_names, "no", FIXED),
    U32("shutdown-timeout", config.shutdown_timeout_s, "10", 0, INT32_MAX, LIVE),
    {.name = "shutdown-on-sigint", .type = CONFIG_LIST, .preset = "default", .parse = parse_sigint, .print = print_sigint},
    {.name = "shutdown-on-sigterm", .type = CONFIG_LIST, .preset = "default", .parse = parse_sigterm, .print = print_sigterm},
    BOOL("disable-thp", disables_thp, "yes", START, FIXED),
    WORDS("locale-collate", "", NONE),
    WORDS("ignore-warnings", "", NONE),
    FLAG("extended-redis-compatibility", "no", NONE),
    TEXT("server-cpulist", config.server_cpulist, "", START, FIXED, ALSO("server_cpulist"), .check = check_cpus),
    WORDS("bio-cpulist", "", FIXED, ALSO("bio_cpulist")),
    WORDS("aof-rewrite-cpulist", "", FIXED, ALSO("aof_rewrite_cpulist")),
    WORDS("bgsave-cpulist", "", FIXED, ALSO("bgsave_cpulist")),
    NUMBER("watchdog-period", "0", I32, .hidden = true),
    FLAG("use-exit-on-panic", "no", .hidden = true),
    CHOICE("profile", profile_names, "none", START),
};
// clang-format on

CONFIG_SUBJECT(process);
