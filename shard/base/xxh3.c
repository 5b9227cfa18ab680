#include "shard/base/xxh3.h"

#include <xxhash.h>

uint64_t xxh3(struct bytes data)
{
    return XXH3_64bits(data.data, data.len);
}
