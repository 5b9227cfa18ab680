/* node/operator/config/graph.c: the settings of graphs. They are parsed at startup and by CONFIG SET. */
#include "engines/graph/graph.h"
#include "node/operator/config/rows.h"

// clang-format off
static const struct directive rows[] = {
    {.name = "graph-timeout-ms", .type = CONFIG_I64, LIVE, .preset = "30000", .target = &graph_settings.timeout_ms, .max = INT32_MAX},
    {.name = "graph-timeout-max-ms", .type = CONFIG_I64, LIVE, .preset = "0", .target = &graph_settings.timeout_max_ms, .max = INT32_MAX},
    {.name = "graph-query-memory", .type = CONFIG_SIZE, LIVE, .preset = "1073741824", .target = &graph_settings.query_bytes, .max = INT64_MAX},
    {.name = "graph-result-rows", .type = CONFIG_I64, LIVE, .preset = "-1", .target = &graph_settings.result_rows, .min = -1, .max = INT64_MAX},
    {.name = "graph-udf-timeout-ms", .type = CONFIG_I64, LIVE, .preset = "10000", .target = &graph_settings.udf_timeout_ms, .min = 1, .max = INT32_MAX},
    {.name = "graph-udf-memory", .type = CONFIG_SIZE, LIVE, .preset = "134217728", .target = &graph_settings.udf_bytes, .min = 16 << 20, .max = INT64_MAX},
    {.name = "graph-import-folder", .type = CONFIG_STRING, START, .preset = "", .target = graph_settings.import_folder, .cap = sizeof graph_settings.import_folder},
};
// clang-format on

CONFIG_SUBJECT(graph);
