/* node/data/persistence/aside.h: makes a safety copy of the node's files before its data is replaced by
 * older or unrelated data. Each copy is a data directory of its own under <dir>/aside, and `moonctl
 * data` lists, restores and deletes them. Finished WAL files are hard-linked, so a copy takes
 * little time, and takes space only once a checkpoint has replaced them. */
#ifndef MOON_NODE_DATA_PERSISTENCE_ASIDE_H
#define MOON_NODE_DATA_PERSISTENCE_ASIDE_H

#include <stdatomic.h>

#include "cluster/failover/lineage.h"

enum aside_kind {
    ASIDE_AHEAD,   /* The node's data is replaced by data that may lack acknowledged writes. */
    ASIDE_FOREIGN, /* The data belongs to another group or installation. */
    /* An async failover dropped the node's last writes, or an import may. Only the newest few
     * such copies are kept. */
    ASIDE_FAILOVER,
    /* The data is replaced by that of a REPLICAOF primary or an import, or the node by another. */
    ASIDE_REPLACED,
    ASIDE_DIFFERS, /* A comparison has found slots that differ from the primary's. */
    ASIDE_DAMAGED, /* A member could not open its WAL, and copies its group's data. */
};
#define ASIDE_NAME_BYTES 64u

/* Makes a safety copy of the node's files, and blocks meanwhile. `lineage` may be NULL. On false,
 * the reason is in the server log. The WAL should be idle. */
MUST_CHECK bool aside_make(enum aside_kind kind, const struct lineage *lineage,
                           char name_out[static ASIDE_NAME_BYTES]);
/* Moves the WAL, which must not be open, into a safety copy of kind ASIDE_DAMAGED. It blocks. */
MUST_CHECK bool aside_move_wal(char name_out[static ASIDE_NAME_BYTES]);
/* Moves those of the files, which end with NULL, that exist into the copy of that name. It blocks, and
 * may be repeated after a crash. On false errno has the reason. */
MUST_CHECK bool aside_move(enum aside_kind kind, const char *name, const char *const *files);
bool aside_can_move(const char *folder); /* Returns false for a symbolic link or a mount point. */
void aside_choose_name(enum aside_kind kind, char out[static ASIDE_NAME_BYTES]);
/* Writes to the server log that a safety copy was made, and what the operator can do with it. */
void aside_announce(const char *name);
uint64_t aside_count_keys(void);     /* Returns the number of keys in all databases. */
void aside_delete(const char *name); /* Deletes a safety copy. It blocks. */

/* A job that runs aside_make() on a background thread, so that a worker does not block. */
struct aside_job {
    /* An enum aside_stage. The job's owner resets it after seeing ASIDE_DONE. */
    _Atomic uint32_t stage;
    enum aside_kind kind;
    bool has_lineage;
    struct lineage lineage;
    uint64_t retry_at_ms;
};
enum aside_stage { ASIDE_IDLE, ASIDE_RUNS, ASIDE_DONE };
/* Starts the job if it is idle. A failed job becomes idle again after a delay. Returns true once
 * the safety copy has been made. `lineage` may be NULL. */
bool aside_advance(struct aside_job *job, enum aside_kind kind, const struct lineage *lineage);

struct aside_facts {
    uint32_t copies; /* The number of safety copies, not counting those of kind ASIDE_FAILOVER. */
    bool fails;      /* The last attempt has failed. */
};
/* Returns the state of the safety copies, on any thread. The count dates from the last
 * aside_look(), which blocks. */
struct aside_facts aside_facts(void);
void aside_look(void);

#endif
