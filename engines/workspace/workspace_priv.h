/* engines/workspace/workspace_priv.h: declarations shared by the files of the workspace engine. */
#ifndef MOON_WORKSPACE_WORKSPACE_PRIV_H
#define MOON_WORKSPACE_WORKSPACE_PRIV_H

#include "engines/workspace/workspace.h"

/* A workspace can exceed its quota by a quarter, and by this much more of unclaimed memory. */
#define WORKSPACE_ALLOWANCE_BYTES (8 << 20)

struct engine_state {
    struct engine_host *host;
    struct buf workspaces;        /* Pointers to the workspaces, sorted by id. */
    struct workspace *found_last; /* One request looks its workspace up several times. */
    bool counts;       /* True once the shard has a workspace. Usage is counted only then. */
    bool has_inactive; /* A hint: it may be true even if all workspaces are active. */
};

struct database_usage { /* What a workspace has in one database of a shard. */
    int64_t keys, bytes;
    int64_t tables_bytes; /* It is not included in `bytes`. */
};

/* ---- catalog.c */
struct workspace *workspace__at(const struct engine_state *e, uint32_t i);
/* Creates the workspace if it is unknown. */
struct workspace *workspace__get(struct engine_state *e, struct bytes scope);

/* ---- usage.c */
void workspace__set_quota(struct workspace_totals *t, int64_t bytes);
void workspace__note_growth(const struct shard *s, struct workspace_totals *t, bool is_replayed);
void workspace__note_refusal(struct workspace_totals *t);
/* Returns about how much the BYTES quotas promise beyond what is used. */
int64_t workspace__unused_quotas(void);
void workspace__count_all(struct engine_state *e);
void workspace__resized(struct engine_state *e, const struct db_key *key, int64_t bytes);
void workspace__on_change(struct engine_state *e, const struct engine_change *c);
void workspace__flushed(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots);

#endif
