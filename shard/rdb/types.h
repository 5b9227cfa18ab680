/* shard/rdb/types.h: the type bytes and opcodes of an RDB file. */
#ifndef MOON_RDB_TYPES_H
#define MOON_RDB_TYPES_H

enum rdb_type {
    RDB_STRING = 0,
    RDB_LIST = 1,
    RDB_SET = 2,
    RDB_ZSET_TEXT = 3, /* A sorted set whose scores are stored as text. */
    RDB_HASH = 4,
    RDB_ZSET = 5,
    RDB_MODULE_1 = 6,
    RDB_MODULE = 7,
    RDB_HASH_ZIPMAP = 9,
    RDB_LIST_ZIPLIST = 10,
    RDB_SET_INTSET = 11,
    RDB_ZSET_ZIPLIST = 12,
    RDB_HASH_ZIPLIST = 13,
    RDB_LIST_ZIPLISTS = 14,
    RDB_STREAM_1 = 15,
    RDB_HASH_LISTPACK = 16,
    RDB_ZSET_LISTPACK = 17,
    RDB_LIST_LISTPACKS = 18,
    RDB_STREAM_2 = 19,
    RDB_SET_LISTPACK = 20,
    RDB_STREAM_3 = 21,
    /* Two unreleased versions of Redis wrote hashes with expiring fields this way. */
    RDB_HASH_TIMES_1 = 22,
    RDB_HASH_LISTPACK_TIMES_1 = 23,
    RDB_HASH_TIMES = 24,
    RDB_HASH_LISTPACK_TIMES = 25,
    RDB_STREAM_4 = 26, /* Redis 8.6 added the IDs of producers. */
    RDB_STREAM_5 = 27, /* Redis 8.8 added released entries (XNACK). */
    RDB_ARRAY = 28,    /* Redis 8.8 added arrays. */
    /* Hashes that share their field names, from Redis 8.10 on. The types with ID refer to a
     * template in the file. */
    RDB_HASH_NAMES_LISTPACK = 29,
    RDB_HASH_ID_LISTPACK = 30,
    RDB_HASH_NAMES = 31,
    RDB_HASH_ID = 32,
    RDB_TYPE_COUNT,
    RDB_HASH_TIMES_VALKEY =
        128, /* This number is Moon's own, because Valkey reused one of Redis's. */
    /* Only Moon writes this: a set whose members expire, laid out like RDB_HASH_TIMES without values. */
    RDB_SET_TIMES = 200,
    RDB_UNKNOWN = 201, /* This stands for any byte that is no type in its version. */
};
/* The kinds of element in an RDB_ARRAY. An array begins with its count. Then comes 1 and the last
 * inserted index, or 0. Each element is its index, its kind and its value. */
enum rdb_element {
    RDB_ELEMENT_TEXT,
    RDB_ELEMENT_INTEGER,
    RDB_ELEMENT_DOUBLE,
    RDB_ELEMENT_SHORT_TEXT
};
enum rdb_opcode {
    RDB_OP_TEMPLATE = 242,
    RDB_OP_KEY_METADATA = 243, /* Modules attach metadata to keys. */
    RDB_OP_SLOT = 244,         /* a slot, its key count and its count of expiring keys */
    RDB_OP_FUNCTION = 245,
    RDB_OP_FUNCTION_1 = 246,
    RDB_OP_MODULE_AUX = 247,
    RDB_OP_IDLE = 248,
    RDB_OP_FREQUENCY = 249,
    RDB_OP_AUX = 250,
    RDB_OP_SIZES = 251, /* the key count of the database and its count of expiring keys */
    RDB_OP_EXPIRE_MS = 252,
    RDB_OP_EXPIRE = 253,
    RDB_OP_DB = 254,
    RDB_OP_END = 255,
};

#endif
