/* node/data/backup/backup.h: declarations shared by this folder, which lets moonctl read a node's WAL
 * for backups and restore data into it. Each section says which thread calls it. */
#ifndef MOON_NODE_DATA_BACKUP_BACKUP_H
#define MOON_NODE_DATA_BACKUP_BACKUP_H

#include "node/core/worker.h"
#include "node/operator/agent/flags.h"
#include "shard/journal/ship.h"

/* ---- The record of which slots this node owned when (timeline.c). Any worker may call these. */
/* Notes changes of the slot map. In cluster mode, it is called at the start of each event-loop
 * iteration. */
void timeline_follow(struct worker *w);
void timeline_enter_cluster(struct worker *w);
/* Replies with one line for each change of this node's slots after since_us, plus the one in
 * effect at that time. */
void timeline_reply(const struct worker *w, struct reply *r, int64_t since_us);
/* Returns the earliest time from which the WAL is a complete history of this node's slots.
 * INT64_MAX means that the WAL is not even up to date. */
int64_t timeline_whole_since_us(void);
/* Returns when this node last held a primary's lease, or INT64_MAX if it does now. */
int64_t timeline_led_until_us(void);
/* The node's last time as a primary before this process began, as NOTE_PROMOTED and NOTE_DEMOTED. */
struct tenure {
    int64_t promoted_us, demoted_us;
};
struct tenure timeline_former_tenure(void);
/* Returns when this node last was an async replica: 0 for never, INT64_MAX if it is one now. */
int64_t timeline_async_until_us(void);

/* ---- Reading the WAL for a backup (read.c). Any worker may call these. */
void backup_read(struct call *c, const struct log_range *range, int64_t until_us);
/* Returns the WAL directory, or NULL if there is none. It stays open until backup_leave_log(),
 * which any thread may call. */
struct journal_set *backup_enter_log(const struct worker *w);
void backup_leave_log(void);
#define ERR_BACKUP_NO_LOG                                                                          \
    "ERR the node keeps no log (appendonly no), or is still writing its first checkpoint"

/* ---- BACKUP.DIGEST (digest.c). */
void backup_run_digest(struct call *c);
module_asks backup_digest_runs;

/* Returns VITALS_RESTORING while moonctl restores into this node. Any thread may call it (commands.c). */
agent_flags_of backup_vitals_flags;

/* ---- The commands that restore data (apply.c). They run on the shards. */
cmd_run backup_run_apply, backup_run_horizon;

/* ---- Point-in-time recovery at startup (recovery.c), on the main thread. recovery_run()
 * returns -1 if the node may start, otherwise its exit status. */
int recovery_run(struct io *io);

#endif
