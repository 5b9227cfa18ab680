/* node/config/tls.c: the TLS settings for clients (node/secure.h) and for the cluster bus. They
 * are parsed at startup and by CONFIG SET. */
#include "node/config/tls.h"

#include "node/config/rows.h"
#include "shard/rt/tls.h"

struct tls_opts tls_opts;
bool tls_files_changed;

NAMES(ask_names, {"no", TLS_ASK_NO}, {"yes", TLS_ASK_YES}, {"optional", TLS_ASK_OPTIONAL});
NAMES(user_names, {"off", TLS_USER_OFF}, {"CN", TLS_USER_CN}, {"URI", TLS_USER_URI});

struct tls_files tls_files_given(void)
{
    const struct tls_opts *t = &tls_opts;
    return (struct tls_files){.cert = t->cert,
                              .key = t->key,
                              .key_pass = t->key_pass,
                              .client_cert = t->client_cert,
                              .client_key = t->client_key,
                              .client_key_pass = t->client_key_pass,
                              .ca_file = t->ca_file,
                              .ca_dir = t->ca_dir,
                              .ciphersuites = t->ciphersuites};
}

static void apply_tls_cluster(void)
{
    tls_opts.cluster_given = config__source_of("tls-cluster") != FROM_PRESET;
}

static void note_files_changed(void)
{
    tls_files_changed = true;
}

/* Defines a setting that both the client listener and the cluster bus use. */
#define FILE_OF_BOTH(n, field, ...)                                                                \
    TEXT(n, tls_opts.field, "", LIVE, .applied = note_files_changed, __VA_ARGS__)

// clang-format off
static const struct directive rows[] = {
    U32("tls-port", config.tls_port, "0", 0, 65535, LIVE, .listens = true),
    FILE_OF_BOTH("tls-cert-file", cert, NONE),
    FILE_OF_BOTH("tls-key-file", key, NONE),
    FILE_OF_BOTH("tls-key-file-pass", key_pass, .sensitive = true),
    FILE_OF_BOTH("tls-client-cert-file", client_cert, NONE),
    FILE_OF_BOTH("tls-client-key-file", client_key, NONE),
    FILE_OF_BOTH("tls-client-key-file-pass", client_key_pass, .sensitive = true),
    FILE_OF_BOTH("tls-ca-cert-file", ca_file, NONE),
    FILE_OF_BOTH("tls-ca-cert-dir", ca_dir, NONE),
    FILE_OF_BOTH("tls-ciphersuites", ciphersuites, NONE),
    TEXT("tls-dh-params-file", tls_opts.dh_params, "", LIVE),
    TEXT("tls-protocols", tls_opts.protocols, "", LIVE),
    TEXT("tls-ciphers", tls_opts.ciphers, "", LIVE),
    ENUM("tls-auth-clients", tls_opts.ask, ask_names, "yes", LIVE),
    ENUM("tls-auth-clients-user", tls_opts.user, user_names, "off", LIVE),
    BOOL("tls-prefer-server-ciphers", tls_opts.own_order, "no", LIVE),
    BOOL("tls-session-caching", tls_opts.resume, "yes", LIVE),
    U32("tls-session-cache-size", tls_opts.sessions_max, "20480", 0, INT32_MAX, LIVE),
    U32("tls-session-cache-timeout", tls_opts.session_s, "300", 0, INT32_MAX, LIVE),
    BOOL("tls-replication", config.tls_replication, "no", LIVE),
    TEXT("tls-replication-name", tls_opts.primary_name, "", LIVE),
    BOOL("tls-cluster", tls_opts.cluster, "no", START, .before_cluster = true, .applied = apply_tls_cluster),
    TEXT("tls-cluster-name", tls_opts.cluster_name, "", START, .before_cluster = true),
};
// clang-format on

CONFIG_SUBJECT(tls);
