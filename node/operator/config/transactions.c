/* node/operator/config/transactions.c: the settings of TXN. They are parsed at startup and by CONFIG SET. */
#include "engines/txn/draft.h"
#include "node/operator/config/rows.h"

// clang-format off
static const struct directive rows[] = {
    {.name = "txn-idle-timeout", .type = CONFIG_I64, LIVE, .preset = "60", .target = &txn_settings.idle_s, .max = INT32_MAX},
    {.name = "txn-max-keys", .type = CONFIG_I64, LIVE, .preset = "10000", .target = &txn_settings.keys_max, .min = 1, .max = INT32_MAX},
    {.name = "txn-max-bytes", .type = CONFIG_SIZE, LIVE, .preset = "67108864", .target = &txn_settings.bytes_max, .min = 1024, .max = 1 << 30},
};
// clang-format on

CONFIG_SUBJECT(transactions);
