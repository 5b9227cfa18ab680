/* node/txn/rights.h: the writes of a transaction, kept so that its commit can judge them by the rights of that moment. Only the
 * connection's thread uses the list. */
#ifndef MOON_NODE_TXN_RIGHTS_H
#define MOON_NODE_TXN_RIGHTS_H

#include "node/conn.h"

void txn_rights_note(struct buf *list, const struct conn *c, const struct request *rq);
/* Returns NULL, or the error of the first write that is not allowed any more. */
const char *txn_rights_recheck(const struct buf *list, const struct conn *c);

#endif
