/* node/txn/rules.h: what becomes of a command inside TXN. */
#ifndef MOON_NODE_TXN_RULES_H
#define MOON_NODE_TXN_RULES_H

#include "shard/exec/shard.h"

enum txn_rule {
    RULE_REFUSED,
    RULE_MULTI,     /* refused without harm to the transaction */
    RULE_PLAIN,     /* looks at no data */
    RULE_KEYS,      /* runs on the draft */
    RULE_PREDICATE, /* reads committed data, and names no keys */
    RULE_LISTING,   /* the same, with the draft's keys in its reply */
    RULE_PUSH,      /* added to its queue by the commit */
    RULE_MESSAGE,   /* sent after the commit */
};
/* Of a request that may be unknown or have too few arguments: those are RULE_PLAIN, and admission refuses them. */
enum txn_rule txn_rule_of(const struct request *rq);

#endif
