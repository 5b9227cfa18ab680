/* node/http/http.h: the admin port, as the rest of the node sees it. */
#ifndef MOON_NODE_HTTP_HTTP_H
#define MOON_NODE_HTTP_HTTP_H

#include "node/config/config.h"

/* What CONFIG SET may change. No barrier pauses the port's threads: each request takes a copy under config_lock(). */
struct http_policy {
    bool protected_mode, metrics_login, redis_names, auth_required;
    char hosts[1024], origins[1024], console_origins[1024];
    uint32_t rate_limit, rate_burst, session_s;
};
extern struct http_opts {
    uint32_t port, bind_count;
    char bind[CONFIG_BIND_MAX][64];
    bool tls;
    bool asked_for;       /* else the node does without the port if it cannot have it */
    char backup_url[512]; /* A folder or s3://bucket/prefix. */
    char secret[256];     /* The setting console-auth-secret; empty if there is none. */
    struct http_policy policy;
} http_opts;

/* The main thread. Before there are workers; false: why was logged, and the node must not start. */
bool http_bind(void);
void http_start(void); /* when the workers run */
void http_stop(void);  /* before they end; waits for the port's threads */

#endif
