/* node/config/tls.h: settings of TLS: texts as given, empty if not. */
#ifndef MOON_NODE_CONFIG_TLS_H
#define MOON_NODE_CONFIG_TLS_H

#include <stdbool.h>
#include <stdint.h>

enum tls_user { TLS_USER_OFF, TLS_USER_CN, TLS_USER_URI };
struct tls_opts {
    /* Clients, and the cluster bus */
    char cert[256], key[256], key_pass[256], client_cert[256], client_key[256],
        client_key_pass[256];
    char ca_file[256], ca_dir[256], ciphersuites[256];
    /* Clients */
    char protocols[64], ciphers[256], dh_params[256];
    uint32_t ask;  /* enum tls_ask */
    uint32_t user; /* enum tls_user: what of their certificates names their user */
    bool own_order, resume;
    uint32_t sessions_max, session_s;
    /* A replica checks that its primary's certificate has this name. Empty: any will do. */
    char primary_name[256];
    /* The cluster bus */
    bool cluster, cluster_given; /* "no" that somebody wrote is another one than the preset */
    char cluster_name[256];
};
extern struct tls_opts tls_opts;
/* A certificate or key was set. The cluster bus clears this when it reads them, on worker 0. */
extern bool tls_files_changed;

struct tls_files; /* shard/rt/tls.h */
struct tls_files tls_files_given(void);

#endif
