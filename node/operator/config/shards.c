/* node/operator/config/shards.c: the settings of the shard threads: how many there are, how they wait for
 * I/O, and how they share work. They are parsed at startup and by CONFIG SET. */
#include "node/operator/config/rows.h"

NAMES(io_names, {"auto", IO_AUTO}, {"uring", IO_URING}, {"epoll", IO_EPOLL});
NAMES(threads_names, {"load", THREADS_LOAD}, {"all", THREADS_ALL}, {"shuffle", THREADS_SHUFFLE});
NAMES(order_names, {"relaxed", false}, {"strict", true});

// clang-format off
static const struct directive rows[] = {
    U32("shards", config.shards, "0", 0, SHARDS_MAX, START),
    ENUM("shard-threads", config.threads, threads_names, "load", LIVE),
    BOOL("shard-lending", config.lending, "yes", LIVE),
    ENUM("io", config.io, io_names, "auto", START, ALSO("io-driver")),
    U32("io-busy-poll-us", config.io_busy_poll_us, "0", 0, 1000000, START),
    NUMBER("initial-keyspace-hint", "0", I64, NONE),
    NUMBER("uring-entries", "1024", 256, 32768, NONE),
    NUMBER("conn-park-secs", "60", I32, NONE),
    ENUM("pipeline-order", config.strict_order, order_names, "strict", LIVE),
};
// clang-format on

CONFIG_SUBJECT(shards);
