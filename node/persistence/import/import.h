/* node/persistence/import/import.h: data of redis-server in the directory of a node that has none of its own: an RDB file, or an
 * append-only file of one or several parts. Read once, into the shards and their logs, before the node serves. */
#ifndef MOON_NODE_PERSISTENCE_IMPORT_IMPORT_H
#define MOON_NODE_PERSISTENCE_IMPORT_IMPORT_H

#include <signal.h>

#include "node/worker.h"

/* ---- calls of load.c */

/* Main, the log was checked and not yet replayed: what it holds of an import that was cut off is forgotten. */
void import_drop_part(struct io *io);
/* Main, the logs are open. False: why not was logged, or the node stops. */
MUST_CHECK bool import_run(struct io *io, const sigset_t *signals);
/* A worker, meanwhile. False: the node stops. */
MUST_CHECK bool import_follow(struct worker *w);

/* The time at which a command that Redis has logged or replicated is to run; mostly 0, so that no key counts as expired. */
int64_t import_time_of(const struct request *rq);

/* The row for a command that Redis only logs and replicates, such as FT._CREATEIFNX. NULL: the name is none of them. */
const struct cmd_spec *import_find_internal(struct bytes name);

/* ---- for INFO: files that were read, and that are there but were not; empty: none */
const char *import_read_files(void);
const char *import_unread_files(void);

#endif
