/* A pin remembers the account, which stays valid while it has bytes, even if the quota is removed. */
#include "shard/base/memory/pin.h"

#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"

void pin_add(struct pin *p, uint64_t tenant, size_t bytes)
{
    if (p->bytes == 0) p->account = account__of(tenant);
    if (p->account == NULL) return;
    p->bytes += bytes;
    account__charge(p->account, (int64_t)bytes);
    budget_count_as_work((int64_t)bytes);
}

void pin_release(struct pin *p)
{
    if (p->bytes == 0) return;
    account__charge(p->account, -(int64_t)p->bytes);
    budget_count_as_work(-(int64_t)p->bytes);
    p->bytes = 0;
}
