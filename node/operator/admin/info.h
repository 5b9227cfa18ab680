/* node/operator/admin/info.h: the building blocks of INFO. A section consists of pieces. Each piece is a
 * line in sections.def and a function in the module that has the figures, which writes
 * name:value lines with shard/base/info.h. */
#ifndef MOON_NODE_OPERATOR_ADMIN_INFO_H
#define MOON_NODE_OPERATOR_ADMIN_INFO_H

#include "node/core/worker.h"
#include "shard/base/info.h"

/* The counters of all shards, summed once per INFO by reading them in place. */
struct info_sums {
    struct shard_stats s;
    uint64_t ops, in_per_s, out_per_s, connections;
    struct shard_log_stats log;
};

/* Writes some lines of an INFO section. It runs on the connection's worker, or outside any
 * worker for the metrics. */
typedef void info_lines(struct info_writer *w, const struct info_sums *t);
#define X(section, by_default, write) info_lines write;
#include "node/operator/admin/sections.def"
#undef X

/* Writes the node's problems. It appends CLUSTER INFO to `info`, which has the default sections. */
void problems_info(struct info_writer *w, struct buf *info);

/* Returns true if the client of the running INFO must see a single primary without replicas. */
bool info_is_standalone(void);

#endif
