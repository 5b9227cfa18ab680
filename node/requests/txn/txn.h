/* node/requests/txn/txn.h: what routing in a cluster needs to know of a connection's TXN. Call these
 * functions on the worker of a connection that has CONN_TXN. */
#ifndef MOON_NODE_REQUESTS_TXN_TXN_H
#define MOON_NODE_REQUESTS_TXN_TXN_H

#include "engines/txn/draft.h"
#include "node/core/worker.h"

#define TXN_IDLE_ERROR                                                                             \
    "EXECABORT the transaction was rolled back: it was idle for longer than txn-idle-timeout. "    \
    "End it, and retry from TXN BEGIN"

bool txn_is_commit(const struct cmd_spec *spec);
bool txn_reads_committed(const struct conn *c);
/* Returns true if the transaction depends on no data of this node. */
bool txn_is_empty(const struct conn *c);
/* Call it before a command uses data. The first such command decides whether the transaction sees
 * expired keys, because later ones build on what it saw. Returns false if c has switched since. */
MUST_CHECK bool txn_fix_access(struct conn *c);
/* Notes that an empty transaction continues on another node, and calls `each` for every message
 * that it has queued for publishing. */
void txn_send_away(struct conn *c, void (*each)(void *ctx, const struct request *rq), void *ctx);
/* Replies the error that takes the place of a redirect to that slot's node. A client would follow
 * a redirect on another connection, outside the transaction. */
void txn_reply_not_here(const struct conn *c, uint16_t slot, struct reply *reply);
/* Rolls the transaction back if it has used a key whose slot a change of the tag rules alters
 * (node/cluster/member/fence.h). */
void txn_fence(struct conn *c);
void txn_abort(struct conn *c); /* Aborts c's TXN. Does nothing outside a transaction. */

/* ---- For the parts of transactions across nodes. */
#define TXN_ERROR_BYTES 512u
#define TXN_HIDDEN_ERROR                                                                           \
    "ERR this command cannot see the series or graphs that this transaction has written. Send it " \
    "before writing them, or after TXN COMMIT"
const struct draft *txn_draft(const struct conn *c); /* Returns NULL outside a transaction. */
/* The same for a command that another module runs on the draft, which restarts the idle time. Also
 * returns NULL if the transaction was rolled back. */
struct draft *txn_use_draft(struct conn *c);
/* Takes the reply of such a command, whose error may keep the transaction from committing. */
void txn_note_reply(struct conn *c, const struct request *rq, struct bytes reply, bool has_run);
/* Returns the error if a script of c's TXN may not make this call, and otherwise NULL. */
const char *txn_admit_call(const struct conn *c, const struct request *rq);
/* Ends c's TXN and moves its draft to *out, for a commit that another module runs and counts. If
 * the transaction can no longer commit, it returns false with the reason in `error`. */
MUST_CHECK bool txn_hand_over(struct conn *c, struct draft *out,
                              char error[static TXN_ERROR_BYTES]);
void txn_count_outcome(struct conn *c, struct bytes reply);
struct draft txn_empty_draft(const struct worker *w, struct bytes scope);
/* Checks the whole draft against its workspace's quota. Returns false after an error reply. */
bool txn_fits_quota(const struct draft *d, struct reply *reply);

#endif
