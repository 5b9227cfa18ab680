/* node/config/foreign.c: settings of the original Moon, written in Rust. They are accepted with
 * a warning so that its files and command lines work, but have no effect. They are parsed at
 * startup and by CONFIG SET. */
#include "node/config/rows.h"

#define FOREIGN ADVICE("it describes the storage of another server")

NAMES(on_off_auto, {"auto", 0}, {"on", 0}, {"off", 0});
NAMES(fpi_names, {"enable", 0}, {"disable", 0});

// clang-format off
static const struct directive rows[] = {
    CHOICE("wal-kv-log", on_off_auto, "auto", FOREIGN),
    BYTES("wal-segment-size", "16777216", I64, FOREIGN),
    BYTES("max-wal-size", "268435456", I64, FOREIGN),
    CHOICE("wal-fpi", fpi_names, "enable", FOREIGN),
    WORDS("wal-compression", "lz4", FOREIGN),
    NUMBER("wal-max-checkpoint-lag-ms", "10000", I64, FOREIGN),
    WORDS("pagecache-size", "", FOREIGN),
    NUMBER("memory-arenas-cap", "8", 1, 256, FOREIGN),
    NUMBER("segment-warm-after", "3600", I64, FOREIGN),
    NUMBER("segment-cold-after", "0", I64, FOREIGN),
    WORDS("segment-cold-min-qps", "", FOREIGN),
    BYTES("vec-warm-mmap-budget", "2147483648", I64, FOREIGN),
    CHOICE("vec-codes-mlock", fpi_names, "enable", FOREIGN),
    NUMBER("vec-diskann-beam-width", "0", I64, FOREIGN),
    NUMBER("vec-diskann-cache-levels", "0", I64, FOREIGN),
    NUMBER("ft-search-workers", "0", I64, FOREIGN),
    NUMBER("max-unflushed-immutable-segments", "20", I64, FOREIGN),
    NUMBER("graph-merge-max-segments", "8", I64, FOREIGN),
    WORDS("graph-merge-dead-edge-trigger", "0.20", FOREIGN),
    NUMBER("mvcc-committed-prune-margin", "1000", I64, FOREIGN),
    NUMBER("mvcc-old-snapshot-threshold-secs", "600", I64, FOREIGN),
    NUMBER("manifest-tombstone-retain-epochs", "2", I64, FOREIGN),
    NUMBER("manifest-tombstone-retain-secs", "300", I64, FOREIGN),
    CHOICE("autovacuum", fpi_names, "enable", FOREIGN),
    NUMBER("autovacuum-interval-secs", "30", I64, FOREIGN),
    NUMBER("autovacuum-budget-ms-min", "5", I64, FOREIGN),
    NUMBER("autovacuum-budget-ms-max", "200", I64, FOREIGN),
    NUMBER("autovacuum-target-p95-ms", "10", I64, FOREIGN),
    NUMBER("autovacuum-starvation-cap-secs", "300", I64, FOREIGN),
    NUMBER("uring-sqpoll", "0", I64, FOREIGN),
    FLAG("memory-thp", "no", FOREIGN, .or_none = true),
    NUMBER("lazyfree-threshold", "64", I64, FOREIGN),
    NUMBER("aof-fsync-timeout-ms", "2000", I64, FOREIGN),
    NUMBER("checkpoint-timeout", "300", I64, FOREIGN),
    WORDS("checkpoint-completion", "0.9", FOREIGN),
    NUMBER("cold-orphan-sweep-interval-secs", "60", I64, FOREIGN),
    NUMBER("engine-offload-idle-secs", "3600", I64, FOREIGN),
    NUMBER("graph-result-cache-entries", "256", I64, FOREIGN),
    BYTES("graph-result-cache-bytes", "4194304", I64, FOREIGN),
    NUMBER("vector-rerank-mult", "4", 1, 64, FOREIGN),
    FLAG("vector-exact-beam", "no", FOREIGN, .or_none = true),
    NUMBER("vector-ef-runtime", "0", I64, ADVICE("give EF_RUNTIME to FT.CREATE or to the query")),
    WORDS("disk-offload-threshold", "0.85", ADVICE("use disk-offload-memory-percent")),
    NUMBER("mem-full-pct", "95", 0, 100, ADVICE("Moon watches the memory limit of the process by itself")),
    NUMBER("disk-free-min-pct", "5", 0, 95, ADVICE("Moon refuses writes when the WAL cannot be written")),
    BYTES("client-output-buffer-limit-normal", "268435456", I64, ADVICE("use client-output-buffer-limit")),
    BYTES("client-query-buffer-limit-preauth", "65536", I64, ADVICE("requests before the login have a fixed limit")),
    FLAG("unsafe-multishard-aof", "no", FOREIGN, .or_none = true),
    FLAG("experimental-per-shard-rewrite", "no", FOREIGN, .or_none = true),
};
// clang-format on

CONFIG_SUBJECT(foreign);
