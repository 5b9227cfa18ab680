/* Skips a value, reading only as much of it as is needed to find its end. */
#include "shard/rdb/module.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/templates.h"
#include "shard/rdb/types.h"

static bool skip_texts(struct rdb_in *in, uint64_t each, uint64_t beside)
{
    uint64_t count;
    if (!rdb_take_length(in, &count)) return false;
    for (; count > 0; count--) {
        for (uint64_t i = 0; i < each; i++)
            if (!rdb_skip_text(in)) return false;
        if (beside > 0 && !rdb_skip(in, beside)) return false;
    }
    return true;
}

static bool skip_text_scores(struct rdb_in *in)
{
    uint64_t count;
    uint8_t len;
    if (!rdb_take_length(in, &count)) return false;
    for (; count > 0; count--)
        if (!rdb_skip_text(in) || !rdb_take_byte(in, &len) || !rdb_skip(in, len < 253 ? len : 0))
            return false;
    return true;
}

static bool skip_chunks(struct rdb_in *in)
{
    uint64_t count, kind;
    if (!rdb_take_length(in, &count)) return false;
    for (; count > 0; count--)
        if (!rdb_take_length(in, &kind) || !rdb_skip_text(in)) return false;
    return true;
}

static bool skip_timed(struct rdb_in *in, bool has_values)
{
    uint64_t count, later;
    if (!rdb_skip(in, 8) || !rdb_take_length(in, &count)) return false;
    for (; count > 0; count--)
        if (!rdb_take_length(in, &later) || !rdb_skip_text(in) ||
            (has_values && !rdb_skip_text(in)))
            return false;
    return true;
}

static bool skip_array(struct rdb_in *in)
{
    uint64_t count, has_cursor, number, kind;
    if (!rdb_take_length(in, &count) || !rdb_take_length(in, &has_cursor) ||
        (has_cursor != 0 && !rdb_take_length(in, &number)))
        return false;
    for (; count > 0; count--)
        if (!rdb_take_length(in, &number) || !rdb_take_length(in, &kind) ||
            !(kind == RDB_ELEMENT_INTEGER || kind == RDB_ELEMENT_DOUBLE ? rdb_skip(in, 8)
                                                                        : rdb_skip_text(in)))
            return false;
    return true;
}

bool rdb_skip_value(struct rdb_in *in, uint8_t type)
{
    struct record *none;
    switch (type) {
    case RDB_STRING:
    case RDB_HASH_ZIPMAP:
    case RDB_LIST_ZIPLIST:
    case RDB_SET_INTSET:
    case RDB_ZSET_ZIPLIST:
    case RDB_HASH_ZIPLIST:
    case RDB_HASH_LISTPACK:
    case RDB_ZSET_LISTPACK:
    case RDB_SET_LISTPACK:
        return rdb_skip_text(in);
    case RDB_LIST:
    case RDB_SET:
    case RDB_LIST_ZIPLISTS:
        return skip_texts(in, 1, 0);
    case RDB_HASH:
        return skip_texts(in, 2, 0);
    case RDB_ZSET:
        return skip_texts(in, 1, 8);
    case RDB_STREAM_1:
    case RDB_STREAM_2:
    case RDB_STREAM_3:
    case RDB_STREAM_4:
    case RDB_STREAM_5:
        return rdb_skip_stream(in, type);
    case RDB_HASH_TIMES:
    case RDB_SET_TIMES:
        return skip_timed(in, type == RDB_HASH_TIMES);
    case RDB_HASH_TIMES_VALKEY:
        return skip_texts(in, 2, 8);
    case RDB_HASH_LISTPACK_TIMES:
        return rdb_skip(in, 8) && rdb_skip_text(in);
    case RDB_ZSET_TEXT:
        return skip_text_scores(in);
    case RDB_LIST_LISTPACKS:
        return skip_chunks(in);
    case RDB_HASH_NAMES_LISTPACK:
    case RDB_HASH_ID_LISTPACK:
    case RDB_HASH_NAMES:
    case RDB_HASH_ID:
        return rdb_rewrite_hash(in, type);
    case RDB_ARRAY:
        return skip_array(in);
    case RDB_MODULE:
    case RDB_MODULE_1:
        return rdb_skip_module(in);
    default: /* An unknown type cannot be loaded either, so fail with an error that names it. */
        return rdb_load_value(in, type, bytes_view("", 0), -1, &none);
    }
}
