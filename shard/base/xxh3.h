/* shard/base/xxh3.h: the 64-bit XXH3 of libxxhash, with its default secret and seed. DIGEST shows it to clients, and backups
 * store it. It has no key, so it is not for hash tables. */
#ifndef MOON_BASE_XXH3_H
#define MOON_BASE_XXH3_H

#include "shard/base/bytes.h"

uint64_t xxh3(struct bytes data);

#endif
