/* node/migration/migrate_cmd.h: keys that move to another node, by a thread that is a client of both. */
#ifndef MOON_NODE_MIGRATION_MIGRATE_CMD_H
#define MOON_NODE_MIGRATION_MIGRATE_CMD_H

#include "shard/link/link.h"

enum migrate_key { KEY_OUT, KEY_IN, KEY_SENT }; /* OUT: not there, or refused by the other node */

struct migration {
    struct link here, there;
    const struct bytes *keys;
    uint8_t *state; /* enum migrate_key, of each */
    uint32_t count;
    int64_t timeout_ms;
    struct bytes host, db, user, password; /* without data: none */
    uint16_t port;
    bool copy, replace, cluster;
    struct buf said; /* the reply, a whole one */
};
/* `here` is connected; the rest but `said` is set. */
void migrate_keys(struct migration *m);

#endif
