/* node/operator/http/http.h: the admin port, as the rest of the node sees it. The main thread starts and
 * stops it. */
#ifndef MOON_NODE_OPERATOR_HTTP_HTTP_H
#define MOON_NODE_OPERATOR_HTTP_HTTP_H

#include "node/operator/config/config.h"

/* The settings that CONFIG SET may change. No barrier pauses the threads of the port, so each
 * request copies them under config_lock(). */
struct http_policy {
    bool protected_mode, metrics_login, redis_names, auth_required;
    char hosts[1024], origins[1024], console_origins[1024];
    uint32_t rate_limit, rate_burst, session_s;
};
extern struct http_opts {
    uint32_t port, bind_count;
    char bind[CONFIG_BIND_MAX][64];
    bool tls;
    /* The user has set the port. If not, and the default port is in use, the node runs without
     * an admin port. */
    bool asked_for;
    char backup_url[512]; /* A folder or s3://bucket/prefix. */
    char secret[256];     /* The setting console-auth-secret; empty if there is none. */
    struct http_policy policy;
} http_opts;

/* Binds the port before the workers exist. Returns false, with the reason in the server log, if
 * the node must not start. */
bool http_bind(void);
void http_start(void); /* Begins to accept. The workers must be running. */
void http_stop(void);  /* Waits for the threads of the port. The workers must still be running. */

#endif
