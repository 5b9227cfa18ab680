/* shard/base/kinship.h: finds the family of the keys that one request uses. A family is a common
 * prefix that ends with a word, and that can be a tag rule. */
#ifndef MOON_BASE_KINSHIP_H
#define MOON_BASE_KINSHIP_H

#include "shard/base/bytes.h"

#define FAMILY_BYTES_MAX 64u

struct kinship { /* A zeroed struct has no keys. */
    uint8_t common[FAMILY_BYTES_MAX];
    uint32_t len, keys;
    bool ends_word; /* In some key, no letter or digit follows the common prefix. */
};
void kinship_add(struct kinship *k, struct bytes key);
/* Returns the family, which borrows from `k`. It is empty if there is none, or if some key has a
 * hash tag or a rule already. */
struct bytes kinship_family(const struct kinship *k);

static inline bool family_has(struct bytes family, struct bytes name)
{
    return name.len >= family.len && bytes_equal(family, bytes_view(name.data, family.len));
}

#endif
