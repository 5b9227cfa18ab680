/* node/backup/backup.h: what the files of this folder share. */
#ifndef MOON_NODE_BACKUP_BACKUP_H
#define MOON_NODE_BACKUP_BACKUP_H

#include "node/worker.h"
#include "shard/journal/ship.h"

/* ---- timeline.c. Any worker. */
void timeline_follow(struct worker *w); /* at the begin of a pass, in cluster mode */
/* Replies a line for each change of this node's slots after that time, and for the one that was in force then. */
void timeline_reply(struct reply *r, int64_t since_us);
/* The WAL shows the data of this node's slots as it was at any moment from then on. INT64_MAX: not even as it is now. */
int64_t timeline_whole_since_us(void);

/* ---- read.c */
void backup_read(struct call *c, const struct log_range *range, int64_t until_us);
/* Any worker: the directory of the WAL, or NULL. It stays open until backup_leave_log(). */
struct journal_set *backup_enter_log(const struct worker *w);
void backup_leave_log(void);
#define ERR_BACKUP_NO_LOG                                                                          \
    "ERR the node keeps no log (appendonly no), or is still writing its first checkpoint"

/* ---- apply.c */
cmd_run backup_run_apply, backup_run_horizon;

/* ---- recovery.c: -1 if the node may start, else its exit status. */
int recovery_run(struct io *io);

#endif
