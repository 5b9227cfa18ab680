/* node/core/memory_wait.h: connections that wait for working memory (shard/base/memory/account.h). These
 * functions run on the connection's worker. */
#ifndef MOON_NODE_CORE_MEMORY_WAIT_H
#define MOON_NODE_CORE_MEMORY_WAIT_H

#include "node/core/conn.h"

bool memory_wait__admits(struct conn *c, size_t more);
/* Returns true if c may begin a request, or read `more` bytes of one. Otherwise c has WAIT_MEMORY, and
 * is resumed when its account has room or its turn has come. */
static inline bool memory_wait_admits(struct conn *c, size_t more)
{
    return likely(c->module[CONN_MODULE(memory_wait)] == NULL &&
                  !account_is_full(c->unread.tenant, more)) ||
           memory_wait__admits(c, more);
}
/* The same for requests that another shard has sent back. They belong to the turn that sent them. */
bool memory_wait_admits_resend(struct conn *c);
bool memory_wait_has_turn(const struct conn *c); /* True if c goes on in a full account. */

#endif
