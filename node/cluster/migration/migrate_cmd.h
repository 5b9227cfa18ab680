/* node/cluster/migration/migrate_cmd.h: the state of one MIGRATE command. Each runs on its own thread,
 * which is a client of both this node and the target, so no shard waits for the network. */
#ifndef MOON_NODE_CLUSTER_MIGRATION_MIGRATE_CMD_H
#define MOON_NODE_CLUSTER_MIGRATION_MIGRATE_CMD_H

#include "shard/link/link.h"

/* KEY_OUT: the key does not exist here, or the target has refused it. */
enum migrate_key { KEY_OUT, KEY_IN, KEY_SENT };

struct migration {
    struct link here, there;
    const struct bytes *keys;
    uint8_t *state; /* An enum migrate_key for each key. */
    uint32_t count;
    int64_t timeout_ms;
    struct bytes host, db, user, password; /* `data` is NULL for an option that was not given. */
    uint16_t port;
    bool copy, replace, cluster;
    struct buf said; /* The complete reply, in RESP. */
};
/* Moves the keys and writes the reply to m->said. m->here must be connected and the arguments
 * set. */
void migrate_keys(struct migration *m);

#endif
