/* node/session.h: what a client said about itself and chose: lives in its connection. */
#ifndef MOON_NODE_SESSION_H
#define MOON_NODE_SESSION_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/bytes.h"

/* Users go by number: session.user. A number is given anew only when all others were. */
#define ACL_USERS_MAX 65536u
#define ACL_NOBODY 0u /* has not said who he is */
#define ACL_DEFAULT 1u
#define ACL_NODE 2u /* this node, on a connection to itself: what was asked of it was allowed */
#define ACL_PEER 3u /* another node, for a client whose rights it has checked */

/* By user: it has no restrictions, so none of its requests is checked. Written by acl/. */
extern bool acl_free[ACL_USERS_MAX];
static inline bool acl_may_all(uint16_t user)
{
    return acl_free[user];
}

enum reply_mode { REPLY_ON, REPLY_OFF, REPLY_SKIP_NEXT, REPLY_SKIP_THIS };

struct session {
    uint8_t db;
    uint8_t proto;      /* 2 or 3 */
    uint16_t user;      /* whose rights it has (acl/acl.h) */
    bool authenticated; /* it has a user */
    uint8_t access;     /* enum exec_access */
    bool no_evict;
    bool readonly;        /* READONLY: may be answered by a replica */
    bool takes_redirects; /* CLIENT CAPA redirect */
    uint8_t reply_mode;   /* enum reply_mode */
    char *name;           /* NULL: none. CLIENT SETNAME; owned (MEM_CONN, strlen + 1 bytes) */
    char *lib_name, *lib_ver;
};

struct conn;
struct request;
/* What the lower floors ask about users. acl/ supplies it at the start. */
extern const struct authority {
    bool (*default_is_open)(void); /* a client that does not log in is the default user */
    bool (*find_user)(struct bytes name, uint16_t *user_out);
    /* Logs in by a certificate's name. False: there is no such user, or it is off. */
    bool (*become)(struct session *s, struct bytes name);
    bool (*allows)(const struct conn *c, const struct request *rq); /* a refusal is not logged */
    /* At EXEC: checks a queued command again. Returns NULL or the error, a static text. */
    const char *(*recheck)(const struct conn *c, uint16_t user, const struct request *rq);
    /* May the user read the key `scope` + `name`? With name.data NULL: all keys that begin with `scope`. */
    bool (*may_read)(uint16_t user, struct bytes scope, struct bytes name);
    void (*reset_denials)(void); /* CONFIG RESETSTAT */
} * authority;

#endif
