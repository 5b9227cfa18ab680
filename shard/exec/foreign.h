/* shard/exec/foreign.h: a command that another server has run already, and that comes from its log or its replication stream. Where
 * that server's rules differ from ours, its rules count, so that both end with the same data. */
#ifndef MOON_EXEC_FOREIGN_H
#define MOON_EXEC_FOREIGN_H

#include "shard/exec/exec.h"

/* The importer adds this word to a JSON.DEL of a RedisJSON before version 8, which keeps a document whose last member goes. */
#define FOREIGN_KEEP_EMPTY "KEEPEMPTY"

/* A tool that copies commands has sent CLIENT IMPORT-SOURCE. */
static inline bool exec_is_foreign(const struct exec *x)
{
    return (x->access & (ACCESS_FOREIGN | ACCESS_EXPIRED)) != 0;
}

#endif
