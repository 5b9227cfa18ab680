/* engines/workspace/workspace_priv.h: what the files of this folder share. */
#ifndef MOON_WORKSPACE_WORKSPACE_PRIV_H
#define MOON_WORKSPACE_WORKSPACE_PRIV_H

#include "engines/workspace/workspace.h"

struct engine_state {
    struct engine_host *host;
    struct buf workspaces; /* pointers, sorted by id */
    bool counts;           /* from the first workspace on */
    bool has_inactive;     /* may be set when there is none */
};

/* ---- catalog.c */
struct workspace *workspace__at(const struct engine_state *e, uint32_t i);
struct workspace *workspace__get(struct engine_state *e, struct bytes scope); /* made if unknown */

/* ---- usage.c */
void workspace__count_all(struct engine_state *e);
void workspace__resized(struct engine_state *e, const struct db_key *key, int64_t bytes);
void workspace__on_change(struct engine_state *e, const struct engine_change *c);
void workspace__flushed(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots);

#endif
