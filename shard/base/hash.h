/* shard/base/hash.h: the keyed hash for every table whose keys a client can choose. The process has
 * one hash key, which is set at startup before any shard runs. */
#ifndef MOON_BASE_HASH_H
#define MOON_BASE_HASH_H

#include "shard/base/bytes.h"

void hash_seed(const uint8_t key[16]);
/* From now on, hash_bytes() uses AES for short inputs if the CPU has it. Call it right after
 * hash_seed(), before any table has an entry. */
void hash_use_aes(void);
uint64_t hash_bytes(struct bytes data);
uint64_t hash_nocase(struct bytes data);

#endif
