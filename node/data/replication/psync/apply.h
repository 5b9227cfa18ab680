/* node/data/replication/psync/apply.h: runs a primary's commands on this replica. Any thread may
 * prepare a command. Worker 0 then runs it with all shards paused, which preserves the primary's
 * order. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_APPLY_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_APPLY_H

#include "node/core/worker.h"

/* Looks up the command and hashes its key. The result's `spec` is NULL if the command is unknown
 * or has the wrong arity. Any thread may call it. */
struct request apply_prepare(uint8_t db, const struct bytes *argv, uint32_t argc);

/* Call the functions below on worker 0, between cross_take_all() and cross_leave_all(). After a
 * failure, apply_last_refusal() has the reason. RC_INVALID means that this node lacks or refuses the command, and
 * would do so again. Any other error means that memory or the WAL was unavailable. */
bool apply_has_room(void); /* Returns true if every shard's WAL can take more writes now. */
enum rc apply_request(struct worker *w, const struct request *rq, int64_t now_ms);
enum rc apply_words(struct worker *w, uint8_t db, const struct bytes *argv, uint32_t argc);
enum rc apply_record(struct worker *w, struct journal_record u);
enum rc apply_encoded_record(struct worker *w, struct bytes encoded);
const char *apply_last_refusal(void);
/* Returns how many of the primary's commands failed. Any thread may call it. */
uint64_t apply_refusals(void);

#endif
