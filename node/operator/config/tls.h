/* node/operator/config/tls.h: the TLS settings. A text that was not given is empty. */
#ifndef MOON_NODE_OPERATOR_CONFIG_TLS_H
#define MOON_NODE_OPERATOR_CONFIG_TLS_H

#include <stdbool.h>
#include <stdint.h>

enum tls_user { TLS_USER_OFF, TLS_USER_CN, TLS_USER_URI };
struct tls_opts {
    /* These settings apply to clients and to the cluster bus. */
    char cert[256], key[256], key_pass[256], client_cert[256], client_key[256],
        client_key_pass[256];
    char ca_file[256], ca_dir[256], ciphersuites[256];
    /* These settings apply to clients only. */
    char protocols[64], ciphers[256], dh_params[256];
    uint32_t ask;  /* An enum tls_ask: whether clients must show a certificate. */
    uint32_t user; /* An enum tls_user: which part of a client's certificate names its user. */
    bool own_order, resume;
    uint32_t sessions_max, session_s;
    /* A replica checks that its primary's certificate has this name. If it is empty, any name is
     * accepted. */
    char primary_name[256];
    /* These settings apply to the cluster bus only. */
    bool cluster;
    char cluster_name[256];
};
extern struct tls_opts tls_opts;

struct tls_files; /* Defined in shard/rt/tls.h. */
struct tls_files tls_files_of(const struct tls_opts *t);

#endif
