/* shard/base/memory/pin.h: data that only a workspace's running query keeps alive, such as an old version of a
 * graph. It counts as that workspace's working memory (account.h), so it evicts no key, and holds back
 * the workspace's next requests. A workspace without a quota pins nothing. */
#ifndef MOON_BASE_MEMORY_PIN_H
#define MOON_BASE_MEMORY_PIN_H

#include <stddef.h>
#include <stdint.h>

struct pin { /* A zeroed struct holds nothing. */
    struct account *account;
    size_t bytes;
};
void pin_add(struct pin *p, uint64_t tenant, size_t bytes);
void pin_release(struct pin *p);

#endif
