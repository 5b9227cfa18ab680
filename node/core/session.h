/* node/core/session.h: a client's identity and per-connection options. The session is a field of
 * struct conn, and belongs to the connection's worker. */
#ifndef MOON_NODE_CORE_SESSION_H
#define MOON_NODE_CORE_SESSION_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/bytes.h"

/* Users are identified by number (session.user). A number is reused only after all others have
 * been used. */
#define ACL_USERS_MAX 65536u
#define ACL_NOBODY 0u /* The user of a client that has not authenticated. */
#define ACL_DEFAULT 1u
/* The user of a connection from this node to itself. The original request was already
 * authorized. */
#define ACL_NODE 2u
/* The user of a connection from another node, until that node names its client's user. */
#define ACL_PEER 3u

/* True for each user without restrictions, whose requests skip the ACL check. acl/ writes it. */
extern bool acl_free[ACL_USERS_MAX];
static inline bool acl_may_all(uint16_t user)
{
    return acl_free[user];
}

enum reply_mode {
    REPLY_ON,
    REPLY_OFF,
    REPLY_SKIP_NEXT,
    REPLY_SKIP_THIS,
    REPLY_AFTER_PUSHES, /* Like REPLY_ON, and conn.preface goes before the reply. */
};

struct session {
    uint8_t db;
    uint8_t proto;      /* RESP version: 2 or 3. */
    uint16_t user;      /* The ACL user (acl/acl.h). */
    bool authenticated; /* The connection has a user. */
    uint8_t access;     /* Bits of enum exec_access. */
    bool no_evict;
    bool readonly; /* Set by READONLY: a replica may answer reads. */
    /* Set by CLIENT CAPA proxy: serve the client as under `cluster-mode proxy`. */
    bool wants_proxy;
    /* Set by CLIENT CAPA node: serve the client as under `cluster-mode redirect`. */
    bool wants_node;
    bool takes_redirects;  /* Set by CLIENT CAPA redirect. */
    uint8_t reply_mode;    /* An enum reply_mode. */
    uint8_t trigger_depth; /* How many triggers in a row have led to this connection's command. */
    /* Set by CLIENT SETNAME, or NULL. The session owns it (MEM_CONN, strlen + 1 bytes). */
    char *name;
    char *lib_name, *lib_ver;
};

struct conn;
struct request;
/* The ACL functions that lower layers need. acl/ sets this pointer at startup. */
extern const struct authority {
    /* True if a client that does not log in becomes the default user. */
    bool (*default_is_open)(void);
    bool (*find_user)(struct bytes name, uint16_t *user_out);
    /* Logs in as the user that a certificate names. Returns false if that user is unknown or
     * disabled. */
    bool (*become)(struct session *s, struct bytes name);
    /* Checks a request against the ACL without recording a denial in the ACL log. */
    bool (*allows)(const struct conn *c, const struct request *rq);
    /* Checks a queued command again at EXEC. Returns NULL, or the error as static text. */
    const char *(*recheck)(const struct conn *c, uint16_t user, const struct request *rq);
    /* True if the user may read the key `scope` + `name`. If name.data is NULL, it checks all
     * keys that begin with `scope`. */
    bool (*may_read)(uint16_t user, struct bytes scope, struct bytes name);
    void (*reset_denials)(void); /* Called by CONFIG RESETSTAT. */
} *authority;

#endif
