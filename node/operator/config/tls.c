/* node/operator/config/tls.c: the TLS settings for clients (node/core/secure.h) and for the cluster bus. They
 * are parsed at startup and by CONFIG SET. */
#include "node/operator/config/tls.h"

#include "node/operator/config/rows.h"
#include "shard/rt/tls.h"

struct tls_opts tls_opts;

NAMES(ask_names, {"no", TLS_ASK_NO}, {"yes", TLS_ASK_YES}, {"optional", TLS_ASK_OPTIONAL});
NAMES(user_names, {"off", TLS_USER_OFF}, {"CN", TLS_USER_CN}, {"URI", TLS_USER_URI});

struct tls_files tls_files_of(const struct tls_opts *t)
{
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

// clang-format off
static const struct directive rows[] = {
    U32("tls-port", config.tls_port, "0", 0, 65535, LIVE, .listens = true),
    TEXT("tls-cert-file", tls_opts.cert, "", LIVE),
    TEXT("tls-key-file", tls_opts.key, "", LIVE),
    TEXT("tls-key-file-pass", tls_opts.key_pass, "", LIVE, .sensitive = true),
    TEXT("tls-client-cert-file", tls_opts.client_cert, "", LIVE),
    TEXT("tls-client-key-file", tls_opts.client_key, "", LIVE),
    TEXT("tls-client-key-file-pass", tls_opts.client_key_pass, "", LIVE, .sensitive = true),
    TEXT("tls-ca-cert-file", tls_opts.ca_file, "", LIVE),
    TEXT("tls-ca-cert-dir", tls_opts.ca_dir, "", LIVE),
    TEXT("tls-ciphersuites", tls_opts.ciphersuites, "", LIVE),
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
    BOOL("tls-cluster", tls_opts.cluster, "no", START, .before_cluster = true, .stating_matters = true),
    TEXT("tls-cluster-name", tls_opts.cluster_name, "", START, .before_cluster = true),
};
// clang-format on

CONFIG_SUBJECT(tls);
