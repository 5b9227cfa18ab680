/* node/data/site/site.h: whether this cluster or node is independent or the standby of another site, and
 * whether it is closed to writes. The record is an item in the Raft log, so it outlasts restarts.
 * Any thread may call a function unless its comment says otherwise. */
#ifndef MOON_NODE_DATA_SITE_SITE_H
#define MOON_NODE_DATA_SITE_SITE_H

#include "cluster/topology/site_item.h"
#include "cluster/topology/topology.h"
#include "node/core/worker.h"
#include "shard/resp/job.h"

#define SITE_NAME_BYTES 48u
#define ERR_SITE_CLOSED                                                                            \
    "NOREPLICAS Another site has taken over, so this one refuses writes. SITE OPEN ends that."

enum site_flag {
    SITE_STANDBY = 1 << 0,
    SITE_CLOSED = 1 << 1,
    SITE_FOLLOWED = 1 << 2, /* Only 0.3.0 reads this. */
    SITE_MISNAMED = 1 << 3, /* Some dead letters have the names of the source's tag rules. */
    SITE_PLACED = 1 << 4, /* The standby's place in its source's changes is stored with its keys. */
};
enum job_kind { JOB_BACKUP, JOB_STANDBY, JOB_KINDS };
#define JOB_BYTES 2560u
/* The site's record, as it is stored in the Raft log. Later versions may append fields. */
struct site_record {
    uint64_t epoch, flags;
    /* The cluster's id when the record was first written. CLUSTER RECOVER does not change it. */
    struct topo_cluster_id name;
    char
        peer[SITE_NAME_BYTES]; /* The source of a standby, or the other side of the last cutover. */
    uint8_t gaps[SLOT_COUNT / 8]; /* The slots of which a standby has no complete copy. */
    /* The rest is stored only once a job has been declared. */
    int64_t promoted_us;
    char job_password[48];
    char jobs[JOB_KINDS][JOB_BYTES]; /* Each is a declaration (shard/resp/job.h), or empty. */
};
#define SITE_PLAIN_BYTES offsetof(struct site_record, promoted_us)

/* Reads the site's record from the topology. Returns its version, or 0 if there is none. */
uint64_t site_read(const struct topology *t, struct site_record *out);
/* Puts the site's record in this topology into effect. Call it on the thread of the Raft log. */
void site_observe(const struct topology *t);
void site_get(struct site_record *out);
uint64_t site_flags(void);
uint64_t site_epoch(void);
/* Returns the Raft index at which a migration last ended, or UINT64_MAX while one is open. */
uint64_t site_last_move(void);

/* Returns the error for a request of this connection, or NULL. `c` is NULL for a script. */
const char *site_refuses(const struct conn *c, bool writes);
void site_attach(struct conn *c, uint64_t epoch);
/* Returns the site epoch that c is attached to, or 0. */
uint64_t site_attached_to(const struct conn *c);
/* Notes that this standby has all the data that its source had age_ms ago. */
void site_report(uint64_t age_ms);
void site_describe(struct buf *out); /* Appends the lines of SITE INFO. */
/* Opens a closed site in the background, for CONFIG SET min-replicas-to-write 0. */
void site_open_soon(void);
/* Proposes to the Raft log that the site be opened. Worker 0 calls it. */
void site_propose_open(void);

#endif
