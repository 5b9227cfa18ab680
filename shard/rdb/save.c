/* Saves every collection as a plain sequence of elements, whatever its encoding in Moon. Redis has
 * read these formats since version 4 (RDB 8), and converts them to its packed encodings according
 * to its own settings. */
#include "shard/base/crc.h"
#include "shard/base/slot.h"
#include "shard/rdb/module.h"
#include "shard/rdb/outlet.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/types.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/str.h"
#include "shard/types/stream.h"
#include "shard/types/value.h"
#include "shard/types/value_walk.h"
#include "shard/types/zset.h"

#define DUMP_PIECE_BYTES (1u << 20)
#define LENGTH_BYTES_MAX 9u
#define INT32_TEXT_MAX 11u
#define PLAIN_VERSION 8u /* Redis 4 reads this version. */
#define FILE_VERSION 10u /* Redis 7.0 reads this version. */

/* ---- lengths and strings, as in.c reads them */

void rdb_add_length(struct buf *out, uint64_t v)
{
    uint8_t *to = buf_room(out, LENGTH_BYTES_MAX);
    size_t bytes = v <= UINT32_MAX ? 4 : 8;
    if (v < 1u << 6) {
        to[0] = (uint8_t)v;
        out->len += 1;
        return;
    }
    if (v < 1u << 14) {
        to[0] = (uint8_t)(0x40 | v >> 8);
        to[1] = (uint8_t)v;
        out->len += 2;
        return;
    }
    to[0] = bytes == 4 ? 0x80 : 0x81;
    for (size_t i = bytes; i > 0; i--, v >>= 8)
        to[i] = (uint8_t)v;
    out->len += 1 + bytes;
}

static void add_int(struct buf *out, int32_t v)
{
    uint8_t form = v == (int8_t)v ? 0 : v == (int16_t)v ? 1 : 2;
    buf_add_byte(out, 0xc0 | form);
    buf_add(out, &v, (size_t)1 << form);
}

bool rdb_compression = true;
_Thread_local size_t rdb_plain_below;
_Thread_local struct rdb_outlet rdb_outlet;

/* Shorter strings are not compressed, because they would not shrink. */
#define PACK_BYTES_MIN 21u
#define PACK_GAIN_MIN 4u
/* The longest string that is compressed, which takes about a millisecond. */
#define PACK_BYTES_MAX (256u << 10)
#define LONG_ELEMENT_BYTES (1u << 20)
#define PACK_HEAD_MAX (1 + 2 * LENGTH_BYTES_MAX)

/* Returns false if compression does not shorten the string. */
static bool add_packed(struct buf *out, struct bytes v)
{
    size_t at = out->len;
    uint8_t *to = (uint8_t *)buf_room(out, PACK_HEAD_MAX + v.len) + PACK_HEAD_MAX;
    size_t len = rdb_pack(v, to, v.len - PACK_GAIN_MIN);
    if (len == 0) return false;
    buf_add_byte(out, 0xc3);
    rdb_add_length(out, len);
    rdb_add_length(out, v.len);
    memmove(out->data + out->len, out->data + at + PACK_HEAD_MAX, len);
    out->len += len;
    return true;
}

/* The last part is a full one and stays in the buffer, so the caller ends its piece there. */
static void add_in_parts(struct buf *out, struct bytes v)
{
    size_t at = v.len % PACK_BYTES_MAX;
    rdb_add_length(out, v.len);
    buf_add(out, v.data, at);
    for (; at < v.len; at += PACK_BYTES_MAX) {
        rdb_outlet.take(rdb_outlet.ctx);
        buf_add(out, v.data + at, PACK_BYTES_MAX);
    }
}

void rdb_add_text(struct buf *out, struct bytes v)
{
    int64_t number;
    if (unlikely(v.len > LONG_ELEMENT_BYTES) && out == rdb_outlet.out) {
        add_in_parts(out, v);
        return;
    }
    if (v.len <= INT32_TEXT_MAX && num_parse_i64(v, &number) && number == (int32_t)number) {
        add_int(out, (int32_t)number);
        return;
    }
    if (v.len >= PACK_BYTES_MIN && v.len >= rdb_plain_below && rdb_compression &&
        add_packed(out, v))
        return;
    rdb_add_length(out, v.len);
    buf_add_bytes(out, v);
}

/* ---- values */

/* Each of these functions appends elements until `out` has `end` bytes, and returns true if more
 * remain. */

static bool save_list(struct buf *out, const struct record *r, struct rdb_pieces *p, size_t end)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes v;
    if (!p->begun && !list_iter_start(r, 0, 1, &p->at.list)) return false;
    while (out->len < end) {
        if (!list_iter_next(&p->at.list, tmp, &v)) return false;
        rdb_add_text(out, v);
    }
    return true;
}

/* A hash with expiring fields is: earliest time u64 | count | (time - earliest + 1, or 0 for none |
 * field | value)…. A set with expiring members is the same without values. */
static void save_first_time(struct buf *out, const struct record *r, struct rdb_pieces *p)
{
    struct hash_times_iter times;
    struct bytes name;
    timed_start(r, &times);
    if (hash_times_next(&times, &name, &p->first_ms))
        buf_add(out, &p->first_ms, sizeof p->first_ms);
    else
        p->first_ms = -1;
}

static inline void save_time(struct buf *out, const struct record *r, struct bytes name,
                             const struct rdb_pieces *p)
{
    if (likely(p->first_ms < 0)) return;
    int64_t time_ms = timed_get(r, name);
    rdb_add_length(out, time_ms < 0 ? 0 : (uint64_t)(time_ms - p->first_ms) + 1);
}

static bool save_set(struct buf *out, const struct record *r, struct rdb_pieces *p, size_t end)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes v;
    if (!p->begun) set_iter_start(r, &p->at.set);
    while (out->len < end) {
        if (!set_iter_next(&p->at.set, tmp, &v)) return false;
        save_time(out, r, v, p);
        rdb_add_text(out, v);
    }
    return true;
}

static bool save_hash(struct buf *out, const struct record *r, struct rdb_pieces *p, size_t end)
{
    char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
    struct bytes f, v;
    if (!p->begun) hash_iter_start(r, &p->at.hash);
    while (out->len < end) {
        if (!hash_iter_next(&p->at.hash, tmp_f, tmp_v, &f, &v)) return false;
        save_time(out, r, f, p);
        rdb_add_text(out, f);
        rdb_add_text(out, v);
    }
    return true;
}

/* Saves the highest score first. Redis then inserts each member at the head of its skiplist, which
 * is the cheapest position. */
static bool save_zset(struct buf *out, const struct record *r, struct rdb_pieces *p, size_t end)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes v;
    double score;
    if (!p->begun) zset_iter_start(r, zset_len(r) - 1, -1, &p->at.zset);
    while (out->len < end) {
        if (!zset_iter_next(&p->at.zset, tmp, &v, &score)) return false;
        rdb_add_text(out, v);
        buf_add(out, &score, sizeof score);
    }
    return true;
}

/* A long string is not compressed, because compression could not be split into pieces. */
static bool save_string(struct buf *out, const struct record *r, struct rdb_pieces *p, size_t end)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes v = str_view(r, tmp);
    if (!p->begun && (v.len <= PACK_BYTES_MAX || v.len <= end - out->len)) {
        rdb_add_text(out, v);
        return false;
    }
    if (!p->begun) {
        rdb_add_length(out, v.len);
        p->at.string = 0;
    }
    size_t n = out->len < end ? end - out->len : 1, left = v.len - p->at.string;
    if (n > left) n = left;
    buf_add(out, v.data + p->at.string, n);
    p->at.string += n;
    return n < left;
}

uint8_t rdb_type_of(const struct record *r)
{
    if (record_is_engine(r)) {
        const struct rdb_form *form = engine_value_of(r)->type->forms;
        return form != NULL && form->module == NULL ? RDB_ARRAY : RDB_MODULE;
    }
    switch (record_type(r)) {
    case VALUE_STRING:
        return RDB_STRING;
    case VALUE_LIST:
        return RDB_LIST;
    case VALUE_SET:
        return r->flags & RECORD_TIMED ? RDB_SET_TIMES : RDB_SET;
    case VALUE_ZSET:
        return RDB_ZSET;
    case VALUE_HASH:
        return r->flags & RECORD_TIMED ? RDB_HASH_TIMES : RDB_HASH;
    case VALUE_STREAM:
        return RDB_STREAM_2;
    case VALUE_NONE:
        break;
    }
    assert(false);
    return RDB_STRING;
}

bool rdb_save_piece(struct buf *out, const struct record *r, struct rdb_pieces *p, size_t bytes)
{
    bool more = false;
    size_t end = bytes > SIZE_MAX - out->len ? SIZE_MAX : out->len + bytes;
    enum value_type type = record_type(r);
    if (!p->begun && type >= VALUE_LIST && type <= VALUE_HASH) {
        save_first_time(out, r, p);
        rdb_add_length(out, value_len(r));
    }
    if (type == VALUE_STRING) more = save_string(out, r, p, end);
    if (type == VALUE_STREAM)
        more = rdb_save_stream(out, stream_of(r), &p->at.stream, p->begun, end);
    if (record_is_engine(r)) more = rdb_save_module(out, r, p, end);
    if (type == VALUE_LIST) more = save_list(out, r, p, end);
    if (type == VALUE_SET) more = save_set(out, r, p, end);
    if (type == VALUE_HASH) more = save_hash(out, r, p, end);
    if (type == VALUE_ZSET) more = save_zset(out, r, p, end);
    p->begun = true;
    return more;
}

void rdb_save_elements_head(struct buf *out, const struct record *r)
{
    rdb_add_length(out,
                   record_is_engine(r) ? rdb_module_id(engine_value_of(r)->type) : value_len(r));
}

void rdb_save_elements(struct buf *out, const struct value_walk *w, void *const *nodes,
                       uint32_t count)
{
    if (value_walk_is_engine(w) && count == 0) rdb_save_module_end(out);
    for (uint32_t i = 0; i < count; i++) {
        struct value_element e = value_walk_element(w, nodes[i]);
        if (value_walk_is_engine(w))
            rdb_save_module_effect(out, e.name);
        else
            rdb_add_text(out, e.name);
        if (w->type == VALUE_HASH) rdb_add_text(out, e.value);
        if (w->type == VALUE_ZSET) buf_add(out, &e.score, sizeof e.score);
    }
}

void rdb_save_value(struct buf *out, const struct record *r)
{
    struct rdb_pieces p; /* This is not zeroed, because its iterators are large. */
    p.begun = false;
    bool more = rdb_save_piece(out, r, &p, SIZE_MAX);
    assert(!more);
}

void rdb_save_without_times(struct buf *out, const struct record *r)
{
    struct rdb_pieces p;
    p.begun = false;
    p.first_ms = -1;
    rdb_add_length(out, value_len(r));
    (void)(record_type(r) == VALUE_SET ? save_set : save_hash)(out, r, &p, SIZE_MAX);
}

/* Each element is bounded by its size in memory plus a margin. The margin covers numbers that are
 * written as text, scores that take 8 bytes, and expiry times, which are written as lengths. */
size_t rdb_value_bytes_max(const struct record *r)
{
    if (record_is_engine(r))
        return engine_value_saved_bytes(engine_value_of(r), 1 + LENGTH_BYTES_MAX) +
               LENGTH_BYTES_MAX + 1;
    size_t elements = record_type(r) == VALUE_STRING ? 1 : (size_t)value_len(r);
    size_t each = 2 * (LENGTH_BYTES_MAX + NUM_I64_TEXT_MAX) + LENGTH_BYTES_MAX;
    /* Count stream entries twice, because a pending entry is written for both its group and its
     * consumer. */
    if (record_type(r) == VALUE_STREAM) elements *= 2;
    return value_bytes(r) + LENGTH_BYTES_MAX + PACK_HEAD_MAX + elements * each;
}

/* ---- payloads: type | value | version u16 | crc64 of all before */

static uint16_t version_of(uint8_t type)
{
    if (type == RDB_ARRAY) return 14;                 /* Redis 8.8 */
    if (type == RDB_HASH_TIMES) return 12;            /* Redis 7.4 */
    return type == RDB_STREAM_2 ? 10 : PLAIN_VERSION; /* Redis 7.0 */
}

/* Appends the version and the checksum. `crc` is the checksum of the bytes before `from`. */
static void seal(struct buf *out, size_t from, uint16_t version, uint64_t crc)
{
    buf_add(out, &version, sizeof version);
    crc = crc64(crc, out->data + from, out->len - from);
    buf_add(out, &crc, sizeof crc);
}

void rdb_add_seal(struct buf *out, uint64_t crc)
{
    seal(out, out->len, PLAIN_VERSION, crc);
}

void rdb_seal(struct buf *out, size_t from)
{
    seal(out, from, PLAIN_VERSION, 0);
}

/* For many short elements, rdb_value_bytes_max() is far too high to allocate. */
static bool try_save_elements(struct buf *out, const struct record *r)
{
    struct rdb_pieces p;
    p.begun = false;
    do {
        if (!buf_try_room(out, 2 * (size_t)DUMP_PIECE_BYTES)) return false;
    } while (rdb_save_piece(out, r, &p, DUMP_PIECE_BYTES));
    return true;
}

bool rdb_try_dump(struct buf *out, const struct record *r)
{
    uint16_t version = version_of(rdb_type_of(r));
    size_t from = out->len, most = rdb_value_bytes_max(r),
           likely_bytes = value_bytes(r) + 2 * (size_t)DUMP_PIECE_BYTES;
    bool is_in_pieces = record_is_engine(r) ? rdb_module_has_pieces(r) : most > likely_bytes;
    if (record_is_engine(r) && !engine_value_can_save(engine_value_of(r), most)) return false;
    if (!buf_try_room(out, 1 + (is_in_pieces ? likely_bytes : most) + RDB_SEAL_BYTES)) return false;
    buf_add_byte(out, rdb_type_of(r));
    if (!is_in_pieces) {
        rdb_save_value(out, r);
    } else if (!try_save_elements(out, r)) {
        out->len = from;
        return false;
    }
    seal(out, from, version, 0);
    return true;
}

uint32_t rdb_takes_newer_payloads;

static bool unseal(struct bytes payload, uint8_t *type, struct bytes *inside_out)
{
    uint16_t version;
    uint64_t crc;
    if (payload.len < RDB_SEAL_BYTES) return false;
    const uint8_t *seal = payload.data + payload.len - RDB_SEAL_BYTES;
    memcpy(&version, seal, sizeof version);
    memcpy(&crc, seal + sizeof version, sizeof crc);
    *inside_out = bytes_view(payload.data, payload.len - RDB_SEAL_BYTES);
    /* Zero stands for no checksum, as Redis writes it with `rdbchecksum no` and for its replicas. */
    *type = rdb_type_in(version, *type);
    return (rdb_known_version(version) == version || rdb_takes_newer_payloads) &&
           (crc == 0 || crc == crc64(0, payload.data, payload.len - sizeof crc));
}

bool rdb_unseal(struct bytes payload, struct bytes *inside_out)
{
    uint8_t none = 0;
    return unseal(payload, &none, inside_out);
}

bool rdb_payload_open(struct bytes payload, uint8_t *type_out, struct bytes *value_out)
{
    struct bytes inside;
    if (payload.len <= RDB_SEAL_BYTES) return false;
    *type_out = payload.data[0];
    if (!unseal(payload, type_out, &inside)) return false;
    *value_out = bytes_view(inside.data + 1, inside.len - 1);
    return true;
}

/* ---- files */

void rdb_save_about(struct buf *out, const char *name, struct bytes value)
{
    buf_add_byte(out, RDB_OP_AUX);
    rdb_add_text(out, bytes_of(name));
    rdb_add_text(out, value);
}

bool rdb_library_is_javascript(struct bytes text)
{
    const struct bytes mark = BYTES_LIT("#!javascript ");
    return text.len >= mark.len && bytes_equal(bytes_view(text.data, mark.len), mark);
}

void rdb_save_library(struct buf *out, struct bytes text)
{
    if (rdb_library_is_javascript(text)) {
        rdb_save_about(out, RDB_JAVASCRIPT, text);
        return;
    }
    buf_add_byte(out, RDB_OP_FUNCTION);
    rdb_add_text(out, text);
}

void rdb_save_head(struct buf *out, const char *redis_version, int64_t now_s)
{
    char now[NUM_I64_TEXT_MAX];
    buf_addf(out, "REDIS%04u", FILE_VERSION);
    rdb_save_about(out, "redis-ver", bytes_of(redis_version));
    rdb_save_about(out, "redis-bits", BYTES_LIT("64"));
    rdb_save_about(out, "ctime", bytes_view(now, num_format_i64(now, now_s)));
    rdb_save_about(out, RDB_OURS, BYTES_LIT("1"));
}

void rdb_save_key(struct buf *out, int32_t *last_db, uint8_t db, const struct record *r,
                  struct rdb_use use)
{
    int64_t expire_ms = record_expire_ms(r);
    if (*last_db != db) {
        buf_add_byte(out, RDB_OP_DB);
        rdb_add_length(out, db);
        *last_db = db;
    }
    if (r->flags & RECORD_BLESSED) rdb_save_about(out, RDB_BLESSED, BYTES_LIT("1"));
    if (expire_ms != -1) {
        buf_add_byte(out, RDB_OP_EXPIRE_MS);
        buf_add(out, &expire_ms, sizeof expire_ms);
    }
    if (use.idle_s >= 0) {
        buf_add_byte(out, RDB_OP_IDLE);
        rdb_add_length(out, (uint64_t)use.idle_s);
    }
    if (use.frequency >= 0) {
        buf_add_byte(out, RDB_OP_FREQUENCY);
        buf_add_byte(out, (uint8_t)use.frequency);
    }
    buf_add_byte(out, rdb_type_of(r));
    rdb_add_text(out, record_key(r));
}

void rdb_save_end(struct buf *out, uint64_t crc)
{
    uint8_t end = RDB_OP_END;
    crc = crc64(crc, &end, 1);
    buf_add_byte(out, end);
    buf_add(out, &crc, sizeof crc);
}
