/* node/requests/dispatch/condition.h: the conditions of EXEC. Each is queued as a read of its key, GET or
 * EXISTS, so that routing, rights and locks need not know about them. Whoever runs the transaction
 * runs these reads first, and judges their replies. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_CONDITION_H
#define MOON_NODE_REQUESTS_DISPATCH_CONDITION_H

#include "shard/resp/reply.h"

enum condition_kind { NO_CONDITION, IF_EQUAL, IF_UNEQUAL, IF_MISSING, IF_PRESENT };
struct condition {
    enum condition_kind kind;
    struct bytes value; /* For IF_EQUAL and IF_UNEQUAL. */
};

static inline bool condition_has_value(enum condition_kind kind)
{
    return kind == IF_EQUAL || kind == IF_UNEQUAL;
}
struct bytes condition_word(enum condition_kind kind);
/* Returns the kind of the condition that begins at argv[at], or NO_CONDITION if it is malformed. */
enum condition_kind condition_at(const struct bytes *argv, uint32_t argc, uint32_t at);
/* `read` is the reply of the condition's read, in RESP2. On false, *exec has the reply of EXEC. */
bool condition_holds(struct condition c, struct bytes read, struct reply *exec);

#endif
