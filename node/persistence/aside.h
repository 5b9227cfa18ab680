/* node/persistence/aside.h: keeps the node's files before its data is replaced by less, or by
 * something else. Each copy is a data directory of its own under <dir>/aside, and `moonctl data`
 * lists, restores and deletes them. Finished WAL files are hard-linked, so a copy takes little
 * time, and takes space only once a checkpoint has replaced them. */
#ifndef MOON_NODE_PERSISTENCE_ASIDE_H
#define MOON_NODE_PERSISTENCE_ASIDE_H

#include <stdatomic.h>

#include "cluster/failover/lineage.h"

enum aside_kind {
    ASIDE_AHEAD,    /* The data that replaces it may lack acknowledged writes. */
    ASIDE_FOREIGN,  /* The data belongs to another group or installation. */
    ASIDE_FAILOVER, /* An async failover dropped its last writes. Only the newest few are kept. */
    ASIDE_REPLACED, /* A primary of REPLICAOF, or an import, replaces the data. */
};
#define ASIDE_NAME_BYTES 64u

/* Sets the files aside, and blocks meanwhile. `lineage` may be NULL. On false, the reason is in
 * the server log. The WAL should be idle. */
MUST_CHECK bool aside_make(enum aside_kind kind, const struct lineage *lineage,
                           char name_out[static ASIDE_NAME_BYTES]);
/* Says in the server log that a copy was made, and what to do about it. */
void aside_announce(const char *name);
uint64_t aside_count_keys(void);     /* Returns the node's keys in all databases. */
void aside_delete(const char *name); /* Blocks. */

/* The same on a background thread, for a worker. */
struct aside_job {
    _Atomic uint32_t stage; /* An enum aside_stage. Its owner resets ASIDE_DONE. */
    enum aside_kind kind;
    struct lineage lineage;
    uint64_t retry_at_ms;
};
enum aside_stage { ASIDE_IDLE, ASIDE_RUNS, ASIDE_DONE };
/* Starts the job if it is idle, which it is again some time after a failure. Returns true once
 * the files have been set aside. `lineage` may be NULL. */
bool aside_advance(struct aside_job *job, enum aside_kind kind, const struct lineage *lineage);

struct aside_facts {
    uint32_t copies; /* Without those of ASIDE_FAILOVER. */
    bool fails;      /* The last attempt has failed. */
};
/* Any thread may call it. The count is that of the last aside_look(), which blocks. */
struct aside_facts aside_facts(void);
void aside_look(void);

#endif
