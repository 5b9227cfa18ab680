/* node/operator/http/settings.c: the settings of the admin port. They are parsed at startup and by CONFIG
 * SET. */
#include "node/operator/config/rows.h"
#include "node/operator/http/http.h"

static void note_asked_for(void)
{
    http_opts.asked_for = config__source_of("admin-port") != FROM_PRESET ||
                          config__source_of("admin-bind") != FROM_PRESET || http_opts.tls;
}

static bool parse_bind(struct bytes text, bool apply, const char **error_out)
{
    return config__parse_addresses(text, apply, http_opts.bind, &http_opts.bind_count, error_out);
}

static void print_bind(struct buf *out)
{
    config__print_addresses(out, (const char (*)[64])http_opts.bind, http_opts.bind_count);
}

static bool check_origins(struct bytes text, const char **error_out)
{
    *error_out = "name each origin in full, as https://tools.example.com: with * any web site "
                 "could run commands";
    return text.len == 0 || (memchr(text.data, '*', text.len) == NULL &&
                             memmem(text.data, text.len, "://", 3) != NULL);
}

// clang-format off
static const struct directive rows[] = {
    U32("admin-port", http_opts.port, "9100", 0, 65535, START, .applied = note_asked_for),
    {.name = "admin-bind", .type = CONFIG_LIST, START, .preset = "127.0.0.1", .parse = parse_bind, .print = print_bind},
    BOOL("admin-tls", http_opts.tls, "no", START),
    TEXT("admin-backup-url", http_opts.backup_url, "backups", START),
    BOOL("admin-protected-mode", http_opts.policy.protected_mode, "yes", LIVE),
    BOOL("admin-metrics-login", http_opts.policy.metrics_login, "yes", LIVE),
    TEXT("admin-hosts", http_opts.policy.hosts, "", LIVE, .several = true),
    TEXT("admin-cors-origins", http_opts.policy.origins, "", LIVE, .several = true, .check = check_origins),
    U32("admin-rate-limit", http_opts.policy.rate_limit, "1000", 0, INT32_MAX, LIVE, ALSO("console-rate-limit")),
    U32("admin-rate-burst", http_opts.policy.rate_burst, "0", 0, INT32_MAX, LIVE, ALSO("console-rate-burst")),
    BOOL("console-auth-required", http_opts.policy.auth_required, "no", START, .or_none = true),
    TEXT("console-auth-secret", http_opts.secret, "", START, .sensitive = true),
    TEXT("console-cors-origin", http_opts.policy.console_origins, "", LIVE, .repeats = true, .check = check_origins),
    U32("admin-session-seconds", http_opts.policy.session_s, "28800", 1, INT32_MAX, LIVE),
    BOOL("metrics-redis-names", http_opts.policy.redis_names, "yes", LIVE),
};
// clang-format on

static void settle(struct buf *why)
{
    (void)why;
    if (http_opts.policy.auth_required && http_opts.secret[0] == 0)
        config__warn("console-auth-required has no console-auth-secret: only users with a "
                     "password can log in to the console");
}

CONFIG_SUBJECT(http, .settle = settle);
