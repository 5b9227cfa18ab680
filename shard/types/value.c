/* Blobs are handled here, full encodings by their type's table (types_priv.h). */
#include "shard/types/value.h"

#include "shard/ds/intset.h"
#include "shard/ds/listpack.h"
#include "shard/ds/table.h"
#include "shard/types/cold.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/str.h"
#include "shard/types/stream.h"
#include "shard/types/timed.h"
#include "shard/types/types_priv.h"
#include "shard/types/value_walk.h"
#include "shard/types/zset.h"

struct type_limits type_limits = {
    .hash_listpack_entries = 512,
    .hash_listpack_value = 64,
    .set_intset_entries = 512,
    .set_listpack_entries = 128,
    .set_listpack_value = 64,
    .zset_listpack_entries = 128,
    .zset_listpack_value = 64,
    .list_listpack_size = -2,
    .list_compress_depth = 0,
    .stream_node_bytes = 4096,
    .stream_node_entries = 100,
};

const struct full_ops *full_ops_of(const struct record *r)
{
    assert(record_is_full(r));
    assert(!record_is_cold(r));
    switch ((unsigned)record_type(r)) {
    case VALUE_LIST:
        return &list_full_ops;
    case VALUE_SET:
        return &set_full_ops;
    case VALUE_ZSET:
        return &zset_full_ops;
    case VALUE_STREAM:
        return &stream_full_ops;
    case VALUE_HASH:
        return &hash_full_ops;
    default:
        assert(record_is_engine(r));
        return &engine_full_ops;
    }
}

static void *full_of(const struct record *r)
{
    return record_out(r)->ptr;
}

void full_free(struct record *r)
{
    if (unlikely(record_is_cold(r))) {
        cold_release(r);
        return;
    }
    /* A value that a snapshot is walking may have shrunk since, so that it is freed at once. */
    while (!value_walk_lets_go(r, UINT32_MAX)) {
    }
    while (!full_ops_of(r)->free_slice(full_of(r), UINT32_MAX)) {
    }
}

/* ---- names and sizes */

const char *value_type_name(enum value_type t)
{
    static const char *const names[] = {
        [VALUE_STRING] = "string", [VALUE_LIST] = "list", [VALUE_SET] = "set",
        [VALUE_ZSET] = "zset",     [VALUE_HASH] = "hash", [VALUE_STREAM] = "stream",
    };
    if (t == VALUE_NONE) return "none";
    return (size_t)t < COUNT_OF(names) ? names[t] : engine_type_by_id(t)->name;
}

enum value_type value_type_by_name(struct bytes name)
{
    for (unsigned t = VALUE_STRING; t <= ENGINE_TYPE_LAST; t++) {
        if (t >= ENGINE_TYPE_FIRST && engine_type_by_id(t) == NULL) continue;
        if (bytes_is(name, value_type_name((enum value_type)t))) return (enum value_type)t;
    }
    return VALUE_NONE;
}

/* Returns true if Redis would keep this hash with field TTLs in its packed encoding, which has its
 * own name in OBJECT ENCODING. */
static bool is_small_with_times(const struct record *r)
{
    char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
    struct hash_iter it;
    struct bytes f, v;
    if (record_type(r) != VALUE_HASH || hash_times(r) == 0) return false;
    if (hash_len(r) > type_limits.hash_listpack_entries) return false;
    hash_iter_start(r, &it);
    while (hash_iter_next(&it, tmp_f, tmp_v, &f, &v))
        if (f.len > type_limits.hash_listpack_value || v.len > type_limits.hash_listpack_value)
            return false;
    return true;
}

const char *value_encoding_name(const struct record *r)
{
    static const char *const names[] = {
        [ENC_RAW] = "raw",
        [ENC_EMBSTR] = "embstr",
        [ENC_INT] = "int",
        [ENC_LISTPACK] = "listpack",
        [ENC_QUICKLIST] = "quicklist",
        [ENC_INTSET] = "intset",
        [ENC_HASHTABLE] = "hashtable",
        [ENC_SKIPLIST] = "skiplist",
        [ENC_STREAM] = "stream",
        [ENC_ENGINE] = "raw", /* Redis reports "raw" for the values of modules. */
    };
    enum value_encoding e = record_encoding(r);
    assert((size_t)e < COUNT_OF(names));
    if (e == ENC_QUICKLIST && !list_is_quick(r)) return names[ENC_LISTPACK];
    if ((e == ENC_LISTPACK && (r->flags & RECORD_TIMED)) ||
        (e == ENC_HASHTABLE && is_small_with_times(r)))
        return "listpackex";
    return names[e];
}

/* Returns the number of listpack entries for one element of this type. */
static uint32_t entries_per_element(enum value_type t)
{
    return t == VALUE_HASH || t == VALUE_ZSET ? 2 : 1;
}

uint64_t value_len(const struct record *r)
{
    if (record_is_full(r)) return full_ops_of(r)->len(full_of(r));
    if (record_type(r) == VALUE_STRING) return str_len(r);
    if (record_encoding(r) == ENC_INTSET) return intset_count(record_blob(r));
    if (r->flags & RECORD_TIMED) return hash_len(r);
    return lp_count(record_blob(r)) / entries_per_element(record_type(r));
}

size_t value_bytes(const struct record *r)
{
    size_t bytes = record_block_bytes(r);
    if (record_is_full(r))
        return bytes + (record_is_cold(r) ? 0 : full_ops_of(r)->bytes(full_of(r)));
    return bytes + (r->flags & RECORD_OUT ? slab_good_size(record_out(r)->cap) : 0);
}

/* ---- Copying and freeing values. */

struct record *value_try_copy(const struct record *r, struct bytes key)
{
    struct record *copy;
    int64_t expire_ms = record_expire_ms(r);
    if (!record_is_full(r)) {
        copy =
            record_try_new_blob(key, record_type(r), record_encoding(r), record_blob(r), expire_ms);
        if (copy == NULL) return NULL;
    } else {
        copy = record_try_new(key, record_type(r), record_encoding(r), 0, true, expire_ms);
        if (copy == NULL) return NULL;
        record_out(copy)->ptr = full_ops_of(r)->try_copy(full_of(r));
        if (record_out(copy)->ptr == NULL) {
            record_free_shell(copy);
            return NULL;
        }
        record_out(copy)->due_ms = record_out(r)->due_ms;
    }
    copy->flags |= r->flags & (RECORD_TIMED | RECORD_BLESSED);
    memcpy(copy->lru, r->lru, sizeof copy->lru);
    return copy;
}

uint64_t value_free_cost(const struct record *r)
{
    return record_is_full(r) && !record_is_cold(r) ? full_ops_of(r)->cost(full_of(r)) : 1;
}

bool value_free_slice(struct record *r, uint32_t max)
{
    if (!record_is_full(r) || record_is_cold(r)) {
        record_free(r);
        return true;
    }
    if (!value_walk_lets_go(r, max)) return false;
    if (!full_ops_of(r)->free_slice(full_of(r), max)) return false;
    record_free_shell(r);
    return true;
}

/* ---- Prefetching. */

/* Returns the table of a large hash, set or sorted set. Their structs begin with it
 * (types_priv.h). */
static const struct table *table_of(const struct record *r)
{
    enum value_encoding e = record_encoding(r);
    return e == ENC_HASHTABLE || e == ENC_SKIPLIST ? full_of(r) : NULL;
}

void value_prefetch_bucket(const struct record *r, uint64_t element_hash)
{
    const struct table *t = table_of(r);
    if (t != NULL) table_prefetch_bucket(t, element_hash);
}

bool value_prefetch_item(const struct record *r, uint64_t element_hash)
{
    const struct table *t = table_of(r);
    return t != NULL && table_prefetch_item(t, element_hash);
}

void value_prefetch_overflow(const struct record *r, uint64_t element_hash)
{
    const struct table *t = table_of(r);
    if (t != NULL) table_prefetch_overflow(t, element_hash);
}

/* ---- digest */

/* Mixes 64 bits well. It has no key, because two nodes must get the same digest. */
static uint64_t mix(uint64_t h, uint64_t v)
{
    h = (h ^ v) * UINT64_C(0x9e3779b97f4a7c15);
    h = (h ^ h >> 32) * UINT64_C(0xd6e8feb86659fd93);
    return h ^ h >> 29;
}

static uint64_t mix_bytes(uint64_t h, struct bytes b)
{
    h = mix(h, b.len);
    for (size_t at = 0; at < b.len; at += 8) {
        uint64_t word = 0;
        memcpy(&word, b.data + at, b.len - at < 8 ? b.len - at : 8);
        h = mix(h, word);
    }
    return h;
}

static uint64_t digest_list(const struct record *r)
{
    uint64_t h = 0;
    struct list_iter it;
    struct bytes element;
    char tmp[NUM_I64_TEXT_MAX];
    if (!list_iter_start(r, 0, 1, &it)) return h;
    while (list_iter_next(&it, tmp, &element))
        h = mix_bytes(h, element);
    return h;
}

static uint64_t digest_times(const struct record *r)
{
    uint64_t sum = 0;
    struct hash_times_iter it;
    struct bytes name;
    int64_t time_ms;
    for (timed_start(r, &it); hash_times_next(&it, &name, &time_ms);)
        sum += mix(mix_bytes(4, name), (uint64_t)time_ms);
    return sum;
}

static uint64_t digest_set(const struct record *r)
{
    uint64_t sum = 0;
    struct set_iter it;
    struct bytes member;
    char tmp[NUM_I64_TEXT_MAX];
    set_iter_start(r, &it);
    while (set_iter_next(&it, tmp, &member))
        sum += mix_bytes(1, member);
    return sum + digest_times(r);
}

static uint64_t digest_hash(const struct record *r)
{
    uint64_t sum = 0;
    struct hash_iter it;
    struct bytes field, value;
    char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
    hash_iter_start(r, &it);
    while (hash_iter_next(&it, tmp_f, tmp_v, &field, &value))
        sum += mix_bytes(mix_bytes(2, field), value);
    return sum + digest_times(r);
}

static uint64_t digest_zset(const struct record *r)
{
    uint64_t sum = 0, bits;
    struct zset_iter it;
    struct bytes member;
    double score;
    char tmp[NUM_I64_TEXT_MAX];
    zset_iter_start(r, 0, 1, &it);
    while (zset_iter_next(&it, tmp, &member, &score)) {
        score += 0.0; /* This turns -0 into 0, as a packed set does. */
        memcpy(&bits, &score, sizeof bits);
        sum += mix(mix_bytes(3, member), bits);
    }
    return sum;
}

static uint64_t mix_id(uint64_t h, struct stream_id id)
{
    return mix(mix(h, id.ms), id.seq);
}

/* The digest leaves out when consumers were last seen, since a read changes that without a
 * write. */
static uint64_t digest_group(uint64_t h, const struct stream_group *g)
{
    h = mix(mix_id(mix_bytes(h, stream_group_name(g)), g->last), (uint64_t)g->read);
    for (uint64_t i = 0; i < g->consumers.count; i++)
        h = mix_bytes(h, stream_consumer_name(stream_names_at(&g->consumers, i)));
    struct idtree_cursor at = idtree_from(&g->pending, STREAM_ID_MIN);
    for (; at.leaf != NULL; idtree_step(&at, false)) {
        const struct stream_nack *n = idtree_at(at)->item;
        h = mix_bytes(mix_id(h, idtree_at(at)->id), stream_consumer_name(n->consumer));
        h = mix(mix(h, (uint64_t)n->delivered_ms), n->deliveries);
    }
    return h;
}

static uint64_t digest_stream(const struct record *r)
{
    const struct stream *s = stream_of(r);
    uint64_t h = mix_id(mix_id(s->added, s->last), s->max_deleted);
    struct stream_iter it;
    struct bytes field, value;
    char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
    stream_iter_start(s, STREAM_ID_MIN, STREAM_ID_MAX, false, &it);
    while (stream_iter_next(&it)) {
        h = mix_id(h, it.id);
        for (uint32_t i = 0; i < it.pairs; i++) {
            stream_iter_pair(&it, tmp_f, tmp_v, &field, &value);
            h = mix_bytes(mix_bytes(h, field), value);
        }
    }
    for (uint64_t i = 0; i < s->groups.count; i++)
        h = digest_group(h, stream_names_at(&s->groups, i));
    return h;
}

uint64_t value_digest(const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    uint64_t type = record_type(r);
    switch ((unsigned)record_type(r)) {
    case VALUE_STRING:
        return mix_bytes(type, str_view(r, tmp));
    case VALUE_LIST:
        return mix(type, digest_list(r));
    case VALUE_SET:
        return mix(type, digest_set(r));
    case VALUE_ZSET:
        return mix(type, digest_zset(r));
    case VALUE_STREAM:
        return mix(type, digest_stream(r));
    case VALUE_HASH:
        return mix(type, digest_hash(r));
    default:
        return mix(type, engine_value_of(r)->type->digest(engine_value_of(r)));
    }
}

/* ---- Checking the invariants. */

static bool zset_blob_sorted(const struct record *r)
{
    struct zset_iter it;
    struct bytes member, before = {0};
    double score, last = 0;
    char tmp[2][NUM_I64_TEXT_MAX];
    bool any = false;
    zset_iter_start(r, 0, 1, &it);
    for (int turn = 0; zset_iter_next(&it, tmp[turn], &member, &score); turn ^= 1) {
        if (any && (score < last || (!(score > last) && bytes_compare(before, member) >= 0)))
            return false;
        before = member;
        last = score;
        any = true;
    }
    return true;
}

bool value_check(const struct record *r)
{
    enum value_type t = record_type(r);
    if (record_is_full(r)) return record_is_cold(r) || full_ops_of(r)->check(full_of(r));
    if (r->flags & RECORD_OUT && record_out(r)->len > record_out(r)->cap) return false;
    if (t == VALUE_STRING)
        return record_encoding(r) != ENC_INT || record_blob(r).len == sizeof(int64_t);
    if (record_encoding(r) == ENC_INTSET) return t == VALUE_SET && intset_check(record_blob(r));
    if (r->flags & RECORD_TIMED)
        return lp_check(record_blob(r)) && lp_count(record_blob(r)) % 3 == 1 && hash_times(r) > 0;
    if (!lp_check(record_blob(r)) || lp_count(record_blob(r)) % entries_per_element(t) != 0)
        return false;
    return t != VALUE_ZSET || zset_blob_sorted(r);
}
