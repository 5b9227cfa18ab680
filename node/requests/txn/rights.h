/* node/requests/txn/rights.h: records the writes of a transaction, so that its commit can check them
 * against the ACL as it is then. Only the connection's thread uses the list. */
#ifndef MOON_NODE_REQUESTS_TXN_RIGHTS_H
#define MOON_NODE_REQUESTS_TXN_RIGHTS_H

#include "node/core/conn.h"

void txn_rights_note(struct buf *list, const struct conn *c, const struct request *rq);
/* Returns NULL, or the error for the first write that is no longer allowed. */
const char *txn_rights_recheck(const struct buf *list, const struct conn *c);

#endif
