/* Values are loaded into records by the same functions that commands call. Their encodings
 * therefore follow this node's settings, whatever they were in the file. */
#include <math.h>

#include "shard/rdb/module.h"
#include "shard/rdb/packed.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/templates.h"
#include "shard/rdb/types.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/str.h"
#include "shard/types/stream.h"
#include "shard/types/value.h"
#include "shard/types/zset.h"

/* A table is sized in advance for at most this many of the elements that a file announces. Beyond
 * that it grows as they arrive. */
#define EXPECT_MAX 65536u
#define TIME_MS_MAX ((UINT64_C(1) << 46) - 1) /* the latest expiry time of a field, as in Redis */

struct build {
    struct rdb_in *in;
    struct record *r;
    struct bytes key;
    int64_t expire_ms;
    bool is_set;
    uint64_t from; /* the offset at which the value begins */
};

static bool no_memory(struct build *b)
{
    return rdb_fail_at(b->in, b->from, RC_NOMEM, "no memory for a value");
}

static bool twice(struct build *b)
{
    return rdb_fail_at(b->in, b->from, RC_CORRUPT, "an element is there twice");
}

/* ---- elements */

static bool add_to_list(struct build *b, struct bytes element)
{
    return list_try_push(&b->r, LIST_TAIL, element) || no_memory(b);
}

static bool add_to_set(struct build *b, struct bytes member, uint64_t expected)
{
    if (b->r == NULL) {
        b->r = set_try_new(b->key, member, expected < EXPECT_MAX ? expected : EXPECT_MAX,
                           b->expire_ms);
        if (b->r == NULL) return no_memory(b);
    }
    int added = set_add(&b->r, member);
    if (likely(added == 1)) return true;
    return added == 0 ? twice(b) : no_memory(b);
}

static bool add_to_hash(struct build *b, struct bytes field, struct bytes value)
{
    enum hash_set_result result = hash_set(&b->r, field, value);
    if (likely(result == HASH_ADDED)) return true;
    return result == HASH_UPDATED ? twice(b) : no_memory(b);
}

/* A time_ms of 0 means that the field does not expire. */
static bool add_timed(struct build *b, struct bytes field, struct bytes value, uint64_t time_ms)
{
    if (time_ms > TIME_MS_MAX)
        return rdb_fail_at(b->in, b->from, RC_CORRUPT, "a field expires at no time");
    if (!(b->is_set ? add_to_set(b, field, 0) : add_to_hash(b, field, value))) return false;
    return time_ms == 0 || timed_try_set(&b->r, field, (int64_t)time_ms) || no_memory(b);
}

static bool add_to_zset(struct build *b, struct bytes member, double score)
{
    if (unlikely(isnan(score)))
        return rdb_fail_at(b->in, b->from, RC_CORRUPT, "a score that is not a number");
    int added = zset_put(&b->r, member, score);
    if (likely(added == 1)) return true;
    return added == 0 ? twice(b) : no_memory(b);
}

/* ---- Values that are stored as a sequence of separate elements */

static bool load_string(struct build *b)
{
    struct rdb_text text;
    if (!rdb_text_begin(b->in, &text)) return false;
    b->r = str_try_new(b->key, text.left == 0 ? text.piece : BYTES_LIT(""), b->expire_ms);
    if (b->r == NULL) return no_memory(b);
    if (likely(text.left == 0)) return true;
    size_t len = text.piece.len + text.left;
    rdb_begin_text_room(b->in);
    uint8_t *to = str_try_resize(&b->r, len) ? str_try_edit(&b->r, len) : NULL;
    rdb_end_text_room(b->in);
    return to != NULL ? rdb_text_copy(b->in, &text, to) : no_memory(b);
}

static bool load_list(struct build *b)
{
    uint64_t count;
    struct bytes element;
    if (!rdb_take_length(b->in, &count)) return false;
    for (; count > 0; count--)
        if (!rdb_take_text(b->in, RDB_PASSING, &element) || !add_to_list(b, element)) return false;
    return true;
}

static bool load_set(struct build *b)
{
    uint64_t count;
    struct bytes member;
    if (!rdb_take_length(b->in, &count)) return false;
    for (uint64_t left = count; left > 0; left--)
        if (!rdb_take_text(b->in, RDB_PASSING, &member) || !add_to_set(b, member, count))
            return false;
    return true;
}

static bool load_hash(struct build *b)
{
    uint64_t count;
    struct bytes field, value;
    if (!rdb_take_length(b->in, &count)) return false;
    for (; count > 0; count--)
        if (!rdb_take_text(b->in, RDB_KEPT, &field) || !rdb_take_text(b->in, RDB_PASSING, &value) ||
            !add_to_hash(b, field, value))
            return false;
    return true;
}

static bool load_hash_with_shared_names(struct build *b, uint8_t type)
{
    struct rdb_in plain, *in = b->in;
    if (!rdb_rewrite_hash(in, type)) return false;
    rdb_in_init(&plain, buf_bytes(&in->text[RDB_REWRITTEN]));
    b->in = &plain;
    bool ok = load_hash(b) || rdb_fail_at(in, b->from, plain.rc, "%s", plain.bad);
    b->in = in;
    rdb_in_free(&plain);
    return ok;
}

/* Loads a hash or set whose elements have TTLs, in the layout that save.c writes. */
static bool load_timed(struct build *b)
{
    uint64_t first_ms, count, later;
    struct bytes field, value = {0};
    if (!rdb_take_u64(b->in, &first_ms) || !rdb_take_length(b->in, &count)) return false;
    for (; count > 0; count--) {
        if (!rdb_take_length(b->in, &later) || !rdb_take_text(b->in, RDB_KEPT, &field) ||
            !(b->is_set || rdb_take_text(b->in, RDB_PASSING, &value)))
            return false;
        bool fits = first_ms <= TIME_MS_MAX && later <= TIME_MS_MAX;
        uint64_t time_ms = later == 0 ? 0 : fits ? first_ms + later - 1 : UINT64_MAX;
        if (!add_timed(b, field, value, time_ms)) return false;
    }
    return true;
}

/* The layout is: count | (field | value | expiry time i64, or -1)… */
static bool load_valkey_hash(struct build *b)
{
    uint64_t count, time_ms;
    struct bytes field, value;
    if (!rdb_take_length(b->in, &count)) return false;
    for (; count > 0; count--) {
        if (!rdb_take_text(b->in, RDB_KEPT, &field) || !rdb_take_text(b->in, RDB_VALUE, &value) ||
            !rdb_take_u64(b->in, &time_ms) ||
            !add_timed(b, field, value, time_ms == UINT64_MAX ? 0 : time_ms))
            return false;
    }
    return true;
}

static bool load_zset(struct build *b, bool as_text)
{
    uint64_t count;
    struct bytes member;
    double score;
    if (!rdb_take_length(b->in, &count)) return false;
    for (; count > 0; count--) {
        if (!rdb_take_text(b->in, RDB_KEPT, &member)) return false;
        if (!(as_text ? rdb_take_text_double(b->in, &score) : rdb_take_double(b->in, &score)))
            return false;
        if (!add_to_zset(b, member, score)) return false;
    }
    return true;
}

/* ---- packed values */

static bool damaged(struct build *b, uint64_t at)
{
    return rdb_fail_at(b->in, at, RC_CORRUPT, "packed elements are damaged");
}

static bool add_pair(struct build *b, enum value_type type, struct bytes first, struct bytes second)
{
    double score;
    if (type == VALUE_HASH) return add_to_hash(b, first, second);
    return num_parse_double(second, &score)
               ? add_to_zset(b, first, score)
               : rdb_fail_at(b->in, b->from, RC_CORRUPT, "a score that is not a number");
}

static bool add_packed(struct build *b, enum value_type type, enum rdb_packing packing,
                       struct bytes blob, uint64_t at)
{
    struct rdb_packed p;
    struct bytes first, second;
    if (!rdb_packed_start(&p, packing, blob)) return damaged(b, at);
    for (;;) {
        enum rdb_packed_next next = rdb_packed_next(&p, &first);
        if (next == RDB_PACKED_END) return true;
        if (next == RDB_PACKED_BAD) return damaged(b, at);
        bool ok;
        if (type == VALUE_LIST)
            ok = add_to_list(b, first);
        else if (type == VALUE_SET)
            ok = add_to_set(b, first, p.count != UINT32_MAX ? p.count : 0);
        else if (rdb_packed_next(&p, &second) != RDB_PACKED_ONE)
            return damaged(b, at);
        else
            ok = add_pair(b, type, first, second);
        if (!ok) return false;
    }
}

static bool load_packed(struct build *b, enum value_type type, enum rdb_packing packing)
{
    struct bytes blob;
    uint64_t at = rdb_offset(b->in);
    return rdb_take_text(b->in, RDB_PASSING, &blob) && add_packed(b, type, packing, blob, at);
}

/* The layout is: earliest expiry time u64 | a listpack of field, value, expiry time (or 0) … */
static bool load_timed_listpack(struct build *b)
{
    struct rdb_packed p;
    struct bytes blob, part[3];
    uint64_t first_ms, time_ms, at;
    if (!rdb_take_u64(b->in, &first_ms)) return false;
    at = rdb_offset(b->in);
    if (!rdb_take_text(b->in, RDB_PASSING, &blob)) return false;
    if (!rdb_packed_start(&p, RDB_LISTPACK, blob)) return damaged(b, at);
    for (;;) {
        enum rdb_packed_next next = rdb_packed_next(&p, &part[0]);
        if (next == RDB_PACKED_END) return true;
        for (size_t i = 1; i < COUNT_OF(part) && next == RDB_PACKED_ONE; i++)
            next = rdb_packed_next(&p, &part[i]);
        if (next != RDB_PACKED_ONE || !num_parse_u64(part[2], &time_ms)) return damaged(b, at);
        if (!add_timed(b, part[0], part[1], time_ms)) return false;
    }
}

/* Loads a list that is stored as packed chunks. From RDB version 10 on, an element too large for a
 * chunk is stored as a plain string. */
static bool load_chunks(struct build *b, bool ziplists)
{
    enum { ALONE = 1, LISTPACK = 2 };
    uint64_t count, kind = LISTPACK;
    struct bytes blob;
    if (!rdb_take_length(b->in, &count)) return false;
    for (; count > 0; count--) {
        if (!ziplists && !rdb_take_length(b->in, &kind)) return false;
        uint64_t at = rdb_offset(b->in);
        if (kind != ALONE && kind != LISTPACK) return damaged(b, at);
        if (!rdb_take_text(b->in, RDB_PASSING, &blob)) return false;
        bool ok = kind == ALONE
                      ? add_to_list(b, blob)
                      : add_packed(b, VALUE_LIST, ziplists ? RDB_ZIPLIST : RDB_LISTPACK, blob, at);
        if (!ok) return false;
    }
    return true;
}

/* ---- Loading a value of any type. */

static bool refuse(struct rdb_in *in, uint8_t type)
{
    uint64_t at = rdb_offset(in);
    if (type == RDB_HASH_TIMES_1 || type == RDB_HASH_LISTPACK_TIMES_1)
        return rdb_fail_at(in, at, RC_UNSUPPORTED,
                           "a hash whose fields expire, as test versions of Redis 7.4 wrote it");
    return rdb_fail_at(in, at, RC_CORRUPT, "0x%02x is no kind of value", type);
}

static bool load(struct build *b, uint8_t type)
{
    switch (type) {
    case RDB_STRING:
        return load_string(b);
    case RDB_LIST:
        return load_list(b);
    case RDB_SET:
        return load_set(b);
    case RDB_HASH:
        return load_hash(b);
    case RDB_HASH_TIMES:
    case RDB_SET_TIMES:
        b->is_set = type == RDB_SET_TIMES;
        return load_timed(b);
    case RDB_HASH_TIMES_VALKEY:
        return load_valkey_hash(b);
    case RDB_HASH_LISTPACK_TIMES:
        return load_timed_listpack(b);
    case RDB_ZSET_TEXT:
    case RDB_ZSET:
        return load_zset(b, type == RDB_ZSET_TEXT);
    case RDB_STREAM_1:
    case RDB_STREAM_2:
    case RDB_STREAM_3:
    case RDB_STREAM_4:
    case RDB_STREAM_5:
        return rdb_load_stream(b->in, type, stream_of(b->r));
    case RDB_HASH_ZIPMAP:
        return load_packed(b, VALUE_HASH, RDB_ZIPMAP);
    case RDB_HASH_ZIPLIST:
        return load_packed(b, VALUE_HASH, RDB_ZIPLIST);
    case RDB_HASH_LISTPACK:
        return load_packed(b, VALUE_HASH, RDB_LISTPACK);
    case RDB_LIST_ZIPLIST:
        return load_packed(b, VALUE_LIST, RDB_ZIPLIST);
    case RDB_LIST_ZIPLISTS:
    case RDB_LIST_LISTPACKS:
        return load_chunks(b, type == RDB_LIST_ZIPLISTS);
    case RDB_SET_INTSET:
        return load_packed(b, VALUE_SET, RDB_INTSET);
    case RDB_SET_LISTPACK:
        return load_packed(b, VALUE_SET, RDB_LISTPACK);
    case RDB_ZSET_ZIPLIST:
        return load_packed(b, VALUE_ZSET, RDB_ZIPLIST);
    case RDB_ZSET_LISTPACK:
        return load_packed(b, VALUE_ZSET, RDB_LISTPACK);
    case RDB_HASH_NAMES_LISTPACK:
    case RDB_HASH_ID_LISTPACK:
    case RDB_HASH_NAMES:
    case RDB_HASH_ID:
        return load_hash_with_shared_names(b, type);
    case RDB_ARRAY:
        return rdb_load_array(b->in, b->key, b->expire_ms, &b->r);
    case RDB_MODULE:
    case RDB_MODULE_1:
        return rdb_load_module(b->in, b->key, b->expire_ms, &b->r);
    default:
        return refuse(b->in, type);
    }
}

/* Creates the empty value for an RDB type. A set is created later, with its first member, which
 * decides its encoding. */
static bool make_empty(struct build *b, uint8_t type)
{
    switch (type) {
    case RDB_LIST:
    case RDB_LIST_ZIPLIST:
    case RDB_LIST_ZIPLISTS:
    case RDB_LIST_LISTPACKS:
        b->r = list_try_new(b->key, b->expire_ms);
        break;
    case RDB_HASH:
    case RDB_HASH_ZIPMAP:
    case RDB_HASH_ZIPLIST:
    case RDB_HASH_LISTPACK:
    case RDB_HASH_TIMES:
    case RDB_HASH_TIMES_VALKEY:
    case RDB_HASH_LISTPACK_TIMES:
    case RDB_HASH_NAMES_LISTPACK:
    case RDB_HASH_ID_LISTPACK:
    case RDB_HASH_NAMES:
    case RDB_HASH_ID:
        b->r = hash_try_new(b->key, b->expire_ms);
        break;
    case RDB_ZSET:
    case RDB_ZSET_TEXT:
    case RDB_ZSET_ZIPLIST:
    case RDB_ZSET_LISTPACK:
        b->r = zset_try_new(b->key, b->expire_ms);
        break;
    case RDB_STREAM_1:
    case RDB_STREAM_2:
    case RDB_STREAM_3:
    case RDB_STREAM_4:
    case RDB_STREAM_5:
        b->r = stream_try_new(b->key, b->expire_ms);
        break;
    default:
        return true;
    }
    return b->r != NULL || no_memory(b);
}

static bool is_empty(const struct record *r)
{
    if (record_is_engine(r) && engine_value_of(r)->type->may_be_empty) return false;
    return record_type(r) != VALUE_STRING && record_type(r) != VALUE_STREAM && value_len(r) == 0;
}

bool rdb_load_value(struct rdb_in *in, uint8_t type, struct bytes key, int64_t expire_ms,
                    struct record **out)
{
    struct build b = {.in = in, .key = key, .expire_ms = expire_ms, .from = rdb_offset(in)};
    bool ok = make_empty(&b, type) && load(&b, type);
    if (ok && (b.r == NULL || is_empty(b.r))) {
        if (b.r != NULL) record_free(b.r);
        b.r = NULL;
    }
    if (!ok && b.r != NULL) record_free(b.r);
    *out = ok ? b.r : NULL;
    return ok;
}
