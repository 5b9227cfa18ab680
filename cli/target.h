/* cli/target.h: which node a verb connects to, and as which user, from the options, a URL, a named
 * context or the environment. */
#ifndef MOON_CLI_TARGET_H
#define MOON_CLI_TARGET_H

#include "cli/args.h"
#include "cli/cli.h"

struct target { /* The strings in this struct are NULL unless given, and are never freed. */
    const char *host, *socket, *url, *context;
    uint32_t port, db;
    const char *user, *password, *password_file;
    const char *auth_variable; /* The environment variable to read instead of MOONCTL_AUTH. */
    const char *auth_advice;   /* What to say after a refusal, in place of naming MOONCTL_AUTH. */
    bool ask_password, tls;
    const char *ca_file, *cert_file, *key_file, *server_name;
    const char *ca_dir, *known_cert, *name_pattern;
    double timeout_s; /* The timeout to connect and for each reply, or 0 for none. */
    /* If not NULL, this flag ends any wait for the node in place of cli_interrupted. */
    const atomic_bool *gives_up;
};
#define TARGET_NO_DB UINT32_MAX
#define TARGET_PRESET {.db = TARGET_NO_DB, .timeout_s = 10}
// clang-format off
#define TARGET_DB_OPTION(t) {.letter = 'n', .name = "db", .kind = ARGS_U32, .target = &(t)->db, .max = 255, .help = "database (0)"}
#define TARGET_TEXT(letter_, name_, field, value_, help_) {.letter = letter_, .name = name_, .kind = ARGS_TEXT, .target = &(field), .value = value_, .help = help_, .shared = true}
#define TARGET_OPTIONS(t) \
    TARGET_TEXT('h', "host", (t)->host, "HOST", "of the node (127.0.0.1)"), \
    {.letter = 'p', .name = "port", .kind = ARGS_U32, .target = &(t)->port, .min = 1, .max = 65535, .help = "of the node (6379)", .shared = true}, \
    TARGET_TEXT('s', "socket", (t)->socket, "PATH", "Unix socket instead of host and port"), \
    TARGET_TEXT('u', "url", (t)->url, "URL", "redis[s]://[user@]host[:port][/db] (MOON_URL)"), \
    TARGET_TEXT('c', "context", (t)->context, "NAME", "the URL of that name in ~/.config/moon/contexts"), \
    TARGET_TEXT(0, "user", (t)->user, "NAME", "ACL user (default)"), \
    TARGET_TEXT(0, "password-file", (t)->password_file, "FILE", "its first line is the password (MOONCTL_AUTH)"), \
    {.name = "askpass", .kind = ARGS_FLAG, .target = &(t)->ask_password, .help = "ask for the password", .shared = true}, \
    {.name = "tls", .kind = ARGS_FLAG, .target = &(t)->tls, .help = "use TLS", .shared = true}, \
    TARGET_TEXT(0, "cacert", (t)->ca_file, "FILE", "who signed the node's certificate (the system's list, and SSL_CERT_FILE)"), \
    TARGET_TEXT(0, "cacertdir", (t)->ca_dir, "DIR", "the same, as a directory that `openssl rehash` has indexed"), \
    TARGET_TEXT(0, "known-cert", (t)->known_cert, "FILE", "accept a node that shows this very certificate"), \
    TARGET_TEXT(0, "name-pattern", (t)->name_pattern, "GLOBS", "accept any certificate with such a name, instead of the host's"), \
    TARGET_TEXT(0, "cert", (t)->cert_file, "FILE", "client certificate"), \
    TARGET_TEXT(0, "key", (t)->key_file, "FILE", "its private key (passphrase: MOONCTL_KEY_PASS)"), \
    TARGET_TEXT(0, "sni", (t)->server_name, "NAME", "name in the node's certificate (the host)"), \
    {.name = "timeout", .kind = ARGS_SECONDS, .target = &(t)->timeout_s, .help = "to connect and for each reply (10s; 0: none)", .shared = true}
// clang-format on

/* Fills in whatever the options did not set. Prints any error. */
enum cli_exit target_resolve(struct target *t);
/* Sets the password from `password_file`. Returns false, with errno set, if that cannot be read. */
bool target_read_password_file(struct target *t);
/* Parses "host", "host:port", "[::1]:port" or "::1:port". An empty host changes nothing. Returns
 * false if the port is invalid. */
bool target_set_address(struct target *t, struct bytes address);

#endif
