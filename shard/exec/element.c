/* Limits the size of an element that grows over several commands (element.h). */
#include "shard/exec/element.h"

#include <stdio.h>

#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/exec/foreign.h"

const char *element_refusal(const struct exec *x, struct bytes key, size_t bytes)
{
    static _Thread_local char refusal[sizeof ERR_ELEMENT + 2 * NUM_I64_TEXT_MAX];
    if (likely(bytes <= headroom_element_max()) || x->replay != 0 || exec_is_foreign(x) ||
        account_quota(work_memory_for(key).tenant) == 0)
        return NULL;
    (void)snprintf(refusal, sizeof refusal, ERR_ELEMENT, bytes, headroom_element_max());
    return refusal;
}
