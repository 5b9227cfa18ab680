/* shard/exec/foreign.h: foreign commands: those that another server has already run, and that come
 * from its AOF or replication stream. Where that server's behavior differs from ours, we follow its
 * behavior, so that both end with the same data. */
#ifndef MOON_EXEC_FOREIGN_H
#define MOON_EXEC_FOREIGN_H

#include "shard/exec/exec.h"

/* The importer appends this argument to a JSON.DEL from RedisJSON before version 8, which keeps a
 * document after its last member is deleted. */
#define FOREIGN_KEEP_EMPTY "KEEPEMPTY"

/* True for a command from another server's log, or from a copying tool that has sent CLIENT
 * IMPORT-SOURCE. */
static inline bool exec_is_foreign(const struct exec *x)
{
    return (x->access & (ACCESS_FOREIGN | ACCESS_EXPIRED)) != 0;
}

#endif
