/* node/operator/config/hll.c: the settings of HyperLogLogs. They are parsed at startup and by CONFIG SET. */
#include "node/core/node.h"
#include "node/operator/config/rows.h"

static uint64_t sparse_max;

static void apply_sparse_max(void)
{
    atomic_store_explicit(&node.shared.hll_sparse_max, sparse_max, memory_order_relaxed);
}

// clang-format off
static const struct directive rows[] = {
    SIZE("hll-sparse-max-bytes", sparse_max, "3000", 0, INT64_MAX, LIVE, .applied = apply_sparse_max),
};
// clang-format on

CONFIG_SUBJECT(hll);
