/* node/migration/migration.h: slots that move between groups, as the rest of the node sees them. */
#ifndef MOON_NODE_MIGRATION_MIGRATION_H
#define MOON_NODE_MIGRATION_MIGRATION_H

#include "node/worker.h"

/* ---- any thread */
void migration_wake(void); /* all workers begin a pass, and so take the newest map */

/* ---- a worker in cluster mode */

/* By worker: a slot is moving to or from this group, so requests have to pass migration_admit(). */
extern bool migration_moving[SHARDS_MAX];
enum migration_verdict {
    MIGRATION_ROUTE,   /* the slot map decides */
    MIGRATION_ASKED,   /* it runs here though the slot is not ours yet */
    MIGRATION_STOPPED, /* it was answered, or will be parsed again later */
};
enum migration_verdict migration_admit(struct conn *c, const struct request *rq);
void migration_asking(struct conn *c); /* ASKING */
/* The slot is ours and not being handed over: the node itself may change its keys. */
bool migration_is_stable(const struct worker *w, uint16_t slot);
/* By CLUSTER SETSLOT. */
bool migration_is_importing(const struct worker *w, uint16_t slot);
bool migration_is_migrating(const struct worker *w, uint16_t slot);
/* Of a command that a script calls: why it may not run, or NULL. */
const char *migration_refuses_script(struct worker *w, const struct request *rq);

/* Whether a record that a client has sent may be run: an effect on a key, or an entry of history. */
bool migration_is_well_formed(const struct shard *s, const struct journal_unit *u);

#endif
