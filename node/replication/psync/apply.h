/* node/replication/psync/apply.h: a primary's commands, run on this node. */
#ifndef MOON_NODE_REPLICATION_PSYNC_APPLY_H
#define MOON_NODE_REPLICATION_PSYNC_APPLY_H

#include "node/worker.h"

/* Any thread: finds the command (rq.spec NULL: there is none) and hashes its key. */
struct request apply_prepare(uint8_t db, const struct bytes *argv, uint32_t argc);

/* The rest on worker 0, between cross_take_all() and cross_leave_all(). RC_OK, or the reason was logged: RC_INVALID: this node
 * does not have the command, or refuses it, and would do so again; else it lacks memory or a log. */
bool apply_has_room(void); /* in all logs */
enum rc apply_request(struct worker *w, const struct request *rq, int64_t now_ms);
enum rc apply_words(struct worker *w, uint8_t db, const struct bytes *argv, uint32_t argc);
enum rc apply_unit(struct worker *w, struct journal_unit u);
enum rc apply_encoded_unit(struct worker *w, struct bytes encoded);
uint64_t apply_refusals(void); /* any thread */

#endif
