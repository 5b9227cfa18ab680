/* Serializes a value for the offload file, and rebuilds it. The format is:
 *
 *   value:    encoding u32 | blob length, or whether a list is a quicklist u32 | blob or elements
 *   element:  name length u32 | value length u32 | name | value (of a field, or a score)
 *
 * For an engine's value, each element's name holds a sequence of effects. */
#include "shard/offload/codec.h"

#include "shard/base/assert.h"
#include "shard/types/value.h"

#define HEAD_BYTES (2 * sizeof(uint32_t))
/* The maximum number of elements in a chunk. Decoding that many takes about 50 µs. */
#define CHUNK_ELEMENTS 512u

/* ---- Encoding a value. */

static void set_parts(struct encoder *e, size_t a, size_t b)
{
    e->head[0] = (uint32_t)a;
    e->head[1] = (uint32_t)b;
    e->part[0] = bytes_view(e->head, HEAD_BYTES);
}

void encoder_begin(struct encoder *e, const struct record *r)
{
    enum value_type type = record_type(r);
    e->record = r;
    e->left = 0;
    e->part[1] = e->part[2] = bytes_view(NULL, 0);
    if (!record_is_full(r)) {
        e->part[1] = record_blob(r);
        set_parts(e, record_encoding(r), e->part[1].len);
        return;
    }
    set_parts(e, record_encoding(r), type == VALUE_LIST && list_is_quick(r));
    e->left = record_is_engine(r) || type == VALUE_STREAM ? 1 : value_len(r);
    if (record_is_engine(r)) e->at.engine = (struct engine_cursor){.frozen = false};
    if (type == VALUE_STREAM) stream_encoder_begin(&e->at.stream, stream_of(r));
    if (type == VALUE_SET) set_iter_start(r, &e->at.set);
    if (type == VALUE_HASH) hash_iter_start(r, &e->at.hash);
    if (type == VALUE_ZSET) zset_iter_start(r, 0, 1, &e->at.zset);
    if (type == VALUE_LIST && !list_iter_start(r, 0, 1, &e->at.list)) e->left = 0;
}

void encoder_end(struct encoder *e)
{
    buf_free(&e->effects);
}

static struct bytes next_effects(struct encoder *e)
{
    struct engine_value *v = engine_value_of(e->record);
    e->effects.tag = MEM_EXEC;
    e->effects.len = 0;
    e->left = v->type->save(v, &e->at.engine, &e->effects);
    return buf_bytes(&e->effects);
}

static bool next_element(struct encoder *e, struct bytes *name, struct bytes *value)
{
    if (record_is_engine(e->record)) {
        *name = next_effects(e);
        return true;
    }
    switch ((unsigned)record_type(e->record)) {
    case VALUE_LIST:
        return list_iter_next(&e->at.list, e->digits[0], name);
    case VALUE_SET:
        return set_iter_next(&e->at.set, e->digits[0], name);
    case VALUE_HASH:
        return hash_iter_next(&e->at.hash, e->digits[0], e->digits[1], name, value);
    case VALUE_STREAM:
        e->left = stream_encoder_next(&e->at.stream, name, value);
        return true;
    default:
        *value = bytes_view(&e->score, sizeof e->score);
        return zset_iter_next(&e->at.zset, e->digits[0], name, &e->score);
    }
}

/* Moves bytes from `part` to `out`, until `out` has `max` bytes. Returns false if some remain in
 * `part`. */
static bool put_part(struct bytes *part, struct buf *out, size_t max)
{
    size_t n = part->len < max - out->len ? part->len : max - out->len;
    if (n > 0) {
        buf_add(out, part->data, n);
        *part = bytes_view(part->data + n, part->len - n);
    }
    return part->len == 0;
}

bool encoder_next(struct encoder *e, struct buf *out, size_t max)
{
    for (uint32_t n = 0; n < CHUNK_ELEMENTS; n++) {
        for (size_t i = 0; i < COUNT_OF(e->part); i++)
            if (!put_part(&e->part[i], out, max)) return true;
        if (e->left == 0) return false;
        e->left--;
        bool found = next_element(e, &e->part[1], &e->part[2]);
        assert(found);
        set_parts(e, e->part[1].len, e->part[2].len);
    }
    return true;
}

/* ---- Decoding a value. */

static struct record *new_blob(const struct record *like, enum value_encoding e, uint32_t len)
{
    struct record *r =
        record_try_new(record_key(like), record_type(like), e, 0, true, record_expire_ms(like));
    if (r == NULL) mem_die(len);
    struct record_out *o = record_out(r);
    o->ptr = record_blob_try_alloc(len, &o->cap);
    if (o->ptr == NULL) mem_die(len);
    o->len = len;
    return r;
}

/* Creates an empty collection with the key and type of `like`, in the full (not the compact)
 * encoding. */
static struct record *new_collection(const struct record *like, bool quick)
{
    struct bytes key = record_key(like);
    int64_t expire_ms = record_expire_ms(like);
    struct record *r;
    bool ok;
    switch ((unsigned)record_type(like)) {
    case VALUE_LIST:
        r = list_try_new(key, expire_ms);
        ok = r != NULL && list_try_unpack(&r, quick);
        break;
    case VALUE_SET:
        r = set_try_new(key, BYTES_LIT(""), 0, expire_ms);
        ok = r != NULL && set_try_unpack(&r);
        break;
    case VALUE_HASH:
        r = hash_try_new(key, expire_ms);
        ok = r != NULL && hash_try_expect(&r, SIZE_MAX);
        break;
    case VALUE_ZSET:
        r = zset_try_new(key, expire_ms);
        ok = r != NULL && zset_try_expect(&r, 0, SIZE_MAX);
        break;
    case VALUE_STREAM:
        r = stream_try_new(key, expire_ms);
        ok = r != NULL;
        break;
    default:
        r = engine_record_try_new(engine_type_by_id(record_type(like)), key, expire_ms);
        ok = r != NULL;
    }
    if (!ok) mem_die(key.len);
    return r;
}

static bool add_element(struct decoder *d, struct bytes name, struct bytes value)
{
    struct record **r = &d->record;
    double score;
    if (record_is_engine(*r)) return engine_value_apply(engine_value_of(*r), name) == RC_OK;
    switch ((unsigned)record_type(*r)) {
    case VALUE_LIST:
        return list_try_push(r, LIST_TAIL, name);
    case VALUE_SET:
        return set_add(r, name) >= 0;
    case VALUE_HASH:
        return hash_set(r, name, value) != HASH_NOMEM;
    case VALUE_STREAM:
        return stream_decoder_add(&d->stream, stream_of(*r), name, value);
    default:
        assert(value.len == sizeof score);
        memcpy(&score, value.data, sizeof score);
        return zset_put(r, name, score) >= 0;
    }
}

static void feed_elements(struct decoder *d, struct bytes chunk)
{
    size_t at = 0;
    buf_add_bytes(&d->carry, chunk);
    while (d->carry.len - at >= HEAD_BYTES) {
        uint32_t len[2];
        memcpy(len, d->carry.data + at, HEAD_BYTES);
        size_t bytes = HEAD_BYTES + len[0] + len[1];
        if (d->carry.len - at < bytes) break;
        const uint8_t *name = d->carry.data + at + HEAD_BYTES;
        if (!add_element(d, bytes_view(name, len[0]), bytes_view(name + len[0], len[1])))
            mem_die(bytes);
        at += bytes;
    }
    if (at > 0) buf_consume(&d->carry, at);
}

void decoder_feed(struct decoder *d, const struct record *like, struct bytes chunk)
{
    if (d->record == NULL) {
        uint32_t head[2];
        struct record kind = {0};
        assert(chunk.len >= HEAD_BYTES);
        memcpy(head, chunk.data, HEAD_BYTES);
        chunk = bytes_view(chunk.data + HEAD_BYTES, chunk.len - HEAD_BYTES);
        record_set_kind(&kind, record_type(like), (enum value_encoding)head[0]);
        d->record = record_is_full(&kind) ? new_collection(like, head[1] != 0)
                                          : new_blob(like, record_encoding(&kind), head[1]);
        d->record->flags |= like->flags & RECORD_BLESSED;
        memcpy(d->record->lru, like->lru, sizeof like->lru);
        buf_init(&d->carry, MEM_EXEC);
    }
    if (record_is_full(d->record)) {
        feed_elements(d, chunk);
        return;
    }
    const struct record_out *o = record_out(d->record);
    assert(chunk.len <= o->len - d->filled);
    memcpy((uint8_t *)o->ptr + d->filled, chunk.data, chunk.len);
    d->filled += (uint32_t)chunk.len;
}

struct record *decoder_end(struct decoder *d)
{
    assert(d->carry.len == 0);
    buf_free(&d->carry);
    return d->record;
}
