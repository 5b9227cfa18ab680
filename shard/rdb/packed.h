/* shard/rdb/packed.h: reads the elements of the packed collections in RDB files, in the formats of
 * all Redis versions. The functions are pure, and read nothing outside the given bytes. */
#ifndef MOON_RDB_PACKED_H
#define MOON_RDB_PACKED_H

#include "shard/base/attr.h"
#include "shard/base/buf.h"
#include "shard/base/num.h"
#include "shard/ds/listpack.h"

enum rdb_packing { RDB_ZIPMAP, RDB_ZIPLIST, RDB_INTSET, RDB_LISTPACK };

struct rdb_packed {
    const uint8_t *at, *end;
    enum rdb_packing packing;
    uint32_t count; /* the count from the header, or UINT32_MAX if it has none */
    uint32_t seen;
    uint32_t before; /* the size of the previous entry of a ziplist, or the width of an intset */
    bool value;      /* Whether the next entry of a zipmap is a value. */
    char tmp[3][NUM_I64_TEXT_MAX];
};
/* Returns false if the header is damaged. */
MUST_CHECK bool rdb_packed_start(struct rdb_packed *p, enum rdb_packing packing, struct bytes blob);
enum rdb_packed_next { RDB_PACKED_BAD, RDB_PACKED_END, RDB_PACKED_ONE };
/* Appends a Redis listpack that holds `numbers`, followed by `elements`, which are in the format of
 * ds/listpack.h. */
void rdb_add_listpack(struct buf *out, const int64_t *numbers, size_t count, struct bytes elements);

/* Reads the next element. It stays valid until two more have been read. */
enum rdb_packed_next rdb_packed_next(struct rdb_packed *p, struct bytes *out);

#endif
